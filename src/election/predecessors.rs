//! Proves that a holder ran in an earlier start of this container, and so has ended.
//!
//! In a Pod, each process has a [`ProcessLock`] in `/dev/shm`, which outlives a container. The file's name says where the process runs, and
//! its content lists the calls that may hold a lock. A process trusts such a list only if its `flock` is free, and its [`Origin`] precedes
//! that of this process. Any failure here only means that there is no proof, and the TTL counts.

use std::{
    collections::{BTreeSet, HashSet},
    fs,
    io::{self, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    sync::{Mutex, OnceLock},
    time::Duration,
};

use sha2::{Digest, Sha256};

use crate::{
    lock::StreamName,
    support::{
        container::{Mounts, Start, first_process_start},
        log::log,
        mutex::lock,
        process_lock::{ProcessLock, open_ended},
        telemetry::ELECTION,
    },
};

const FOLDER: &str = "/dev/shm";
const PREFIX: &str = "leasewarden";
/// The files of this many earlier starts stay. Other processes of the container need them too, and a start may crash before its release.
const STARTS_KEPT: usize = 10;
/// With `hostIPC`, a file outlives its Pod. Other Pods remove it once it has this age, and its process has ended.
const FOREIGN_AGE: Duration = Duration::from_hours(24);

/// Names a call in a file: the hash of its stream and its instance id.
type CallHash = [u8; 32];

fn hash(stream: &StreamName, instance: &str) -> CallHash {
    Sha256::digest(format!("{stream}\0{instance}")).into()
}

/// Where a process runs.
#[derive(Debug, Clone, Copy)]
struct Origin<'a> {
    start: Start<'a>,
    /// When the process with id 1 started.
    first_process: u64,
}

impl<'a> Origin<'a> {
    fn new_file_name(&self) -> String {
        let (Start { pod, container, id }, random) = (self.start, uuid::Uuid::new_v4().simple());
        format!("{PREFIX}_{pod}_{container}_{id}_{}_{random}", self.first_process)
    }

    fn of_file(name: &'a str) -> Option<Self> {
        let [PREFIX, pod, container, id, first_process, _] = name.split('_').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            start: Start { pod, container, id },
            first_process: first_process.parse().ok()?,
        })
    }

    fn is_same_container(&self, other: &Self) -> bool {
        (self.start.pod, self.start.container) == (other.start.pod, other.start.container)
    }

    /// Whether all processes of this origin have been killed before `later` began. A free `flock` alone does not prove that, because a
    /// child may have closed the descriptor.
    fn precedes(&self, later: &Self) -> bool {
        // Other containers share the folder, and with `hostIPC`, other Pods do too.
        self.is_same_container(later)
            && self.start.id != later.start.id
            // With `shareProcessNamespace` or `hostPID`, the first process stays, and children may outlive their container.
            && self.first_process < later.first_process
    }
}

/// The container of this process, with the calls of its earlier starts.
pub(super) struct Container {
    ended_calls: HashSet<CallHash>,
    own: Mutex<OwnCalls>,
}

/// This process's list of calls. A call that has ended stays in it until another one takes its slot. That is harmless, because the call
/// also ends with the container.
struct OwnCalls {
    path: PathBuf,
    /// Created for the first call.
    lock: Option<ProcessLock>,
    slots: u64,
    free_slots: Vec<u64>,
}

/// Keeps a call in the list until it is dropped.
pub(super) struct Listed<'a> {
    container: &'a Container,
    slot: u64,
}

static THIS: OnceLock<Option<Container>> = OnceLock::new();

impl Container {
    /// `None` outside a Pod.
    pub(super) fn this() -> Option<&'static Self> {
        let find = || {
            let mounts = Mounts::read();
            let origin = Origin {
                start: mounts.start()?,
                first_process: first_process_start()?,
            };
            // This runs on the thread that renews the locks, which a disk could block.
            mounts
                .is_in_memory(FOLDER)
                .then(|| Self::open(Path::new(FOLDER), &origin))
        };
        THIS.get_or_init(find).as_ref()
    }

    /// Reads the lists of the earlier starts, and removes the files that no later start needs.
    fn open(folder: &Path, own: &Origin<'_>) -> Self {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        let names: Vec<_> = entries
            .flat_map(|entry| entry.file_name().into_string())
            .collect();
        let files = || {
            names
                .iter()
                .filter_map(|name| Some((name, Origin::of_file(name)?)))
        };
        let earlier = files().filter(|(_, origin)| origin.precedes(own));
        let starts: BTreeSet<_> = earlier.map(|(_, origin)| origin.first_process).collect();
        let oldest_kept = starts.into_iter().nth_back(STARTS_KEPT - 1).unwrap_or(0);
        let mut ended_calls = HashSet::new();
        for (name, origin) in files() {
            let path = folder.join(name);
            let Ok(metadata) = fs::metadata(&path) else {
                continue;
            };
            let is_old = || Some(metadata.modified().ok()?.elapsed().ok()? > FOREIGN_AGE);
            let is_ours = if origin.start == own.start {
                // Another process of this start may be about to lock its new file.
                metadata.len() > 0
            } else {
                origin.is_same_container(own) || origin.start.pod != own.start.pod && is_old() == Some(true)
            };
            let Some(mut file) = is_ours.then(|| open_ended(&path)).flatten() else {
                continue;
            };
            let mut calls = Vec::new();
            if origin.precedes(own) && file.read_to_end(&mut calls).is_ok() {
                ended_calls.extend(calls.as_chunks().0.iter().copied::<CallHash>());
            }
            if !origin.precedes(own) || origin.first_process < oldest_kept {
                let _ = fs::remove_file(path);
            }
        }
        let own = Mutex::new(OwnCalls {
            path: folder.join(own.new_file_name()),
            lock: None,
            slots: 0,
            free_slots: Vec::new(),
        });
        Self { ended_calls, own }
    }

    /// Whether `holder` was a call for `stream` in an earlier start of this container.
    pub(super) fn has_ended(&self, stream: &StreamName, holder: &str) -> bool {
        !self.ended_calls.is_empty() && self.ended_calls.contains(&hash(stream, holder))
    }

    /// Lets the next start of this container release the lock of `instance`. Call it before the first request.
    pub(super) fn list(&self, stream: &StreamName, instance: &str) -> Option<Listed<'_>> {
        match lock(&self.own).add(&hash(stream, instance)) {
            Ok(slot) => Some(Listed {
                container: self,
                slot,
            }),
            Err(error) => {
                log!(debug, target: ELECTION, %error, "cannot write to {FOLDER}, so a restart of this container will not free its lock");
                None
            }
        }
    }
}

/// Removes the file of this process, unless a call may still hold a lock.
pub(super) fn remove_unused_file() {
    if let Some(Some(container)) = THIS.get() {
        let mut own = lock(&container.own);
        if own.free_slots.len() as u64 == own.slots {
            own.lock = None;
        }
    }
}

impl OwnCalls {
    fn add(&mut self, call: &CallHash) -> io::Result<u64> {
        let lock = match &mut self.lock {
            Some(lock) => lock,
            none => {
                super::exit::install_handler();
                none.insert(ProcessLock::create(self.path.clone())?)
            }
        };
        let slot = self.free_slots.last().copied().unwrap_or(self.slots);
        lock.file.seek(SeekFrom::Start(slot * call.len() as u64))?;
        lock.file.write_all(call)?;
        if self.free_slots.pop().is_none() {
            self.slots += 1;
        }
        Ok(slot)
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        lock(&self.container.own).free_slots.push(self.slot);
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests;
