//! Starts an elector's process, and reads the lines that it prints.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde::Deserialize;

use crate::{Process, Signal, blocking, command, now};

/// The type of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum What {
    /// The process competes.
    Ready,
    /// It leads: the work begins.
    Elected,
    /// Its leadership was renewed. client-go does not say this.
    Renewed,
    /// The work did something.
    Effect,
    /// A controller has reconciled the object that was created after an outage.
    Noticed,
    /// The work has ended.
    Ended,
    /// It has stopped leading, and released the lock. Only client-go says this.
    Stopped,
    /// It has learned who leads.
    Leader,
}

/// One line of output.
#[derive(Debug, Clone, Deserialize)]
pub struct Event {
    /// The time, as from [`now`].
    pub at: u64,
    /// The type of the event.
    pub event: What,
    /// The Lease. Empty if the line is about the whole process.
    #[serde(default)]
    pub lease: String,
    /// The id of the elector that printed it.
    pub id: String,
    /// With [`What::Leader`]: the leader, or empty if there is none.
    #[serde(default)]
    pub leader: String,
}

#[derive(Debug, Default)]
struct Heard {
    events: Mutex<Events>,
    more: Condvar,
}

#[derive(Debug, Default)]
struct Events {
    all: Vec<Event>,
    /// The process has closed its output.
    end: bool,
}

impl Heard {
    fn lock(&self) -> MutexGuard<'_, Events> {
        self.events.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A process that competes for Leases. It is killed when this is dropped. If we die, its standard input ends, and it exits.
#[derive(Debug)]
pub struct Elector {
    process: Process,
    heard: Arc<Heard>,
    reader: Option<JoinHandle<()>>,
}

impl Elector {
    /// Starts a program that prints such lines. With `loud`, its standard error is ours.
    pub fn start<A: AsRef<str>>(program: &Path, arguments: &[A], loud: bool) -> Self {
        let mut process = Process::start_uncaptured(
            command(program)
                .args(arguments.iter().map(AsRef::as_ref))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .stderr(if loud { Stdio::inherit() } else { Stdio::null() }),
        );
        let heard = Arc::new(Heard::default());
        let listener = Arc::clone(&heard);
        let stdout = process.take_stdout();
        let reader = std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                match serde_json::from_str(&line) {
                    Ok(event) => listener.lock().all.push(event),
                    Err(error) => eprintln!("not a line of an elector ({error}): {line}"),
                }
                listener.more.notify_all();
            }
            listener.lock().end = true;
            listener.more.notify_all();
        });
        Self {
            process,
            heard,
            reader: Some(reader),
        }
    }

    /// All lines so far.
    pub fn events(&self) -> Vec<Event> {
        self.heard.lock().all.clone()
    }

    /// Waits for a line, at most for `limit`, and returns the first one.
    pub fn wait_for(&self, such: impl Fn(&Event) -> bool, limit: Duration) -> Option<Event> {
        self.wait_until(|events| events.iter().find(|event| such(event)).cloned(), limit)
    }

    /// Waits until `look` finds something in the lines so far, at most for `limit`.
    pub fn wait_until<T>(&self, look: impl Fn(&[Event]) -> Option<T>, limit: Duration) -> Option<T> {
        let begun = Instant::now();
        let mut events = self.heard.lock();
        loop {
            if let Some(found) = look(&events.all) {
                return Some(found);
            }
            let left = limit.checked_sub(begun.elapsed())?;
            if events.end {
                return None;
            }
            let woken = self.heard.more.wait_timeout(events, left);
            events = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Whether it leads, by its last line about that.
    pub fn leads(&self, lease: &str) -> bool {
        let heard = self.heard.lock();
        let mut events = heard.all.iter().rev().filter(|event| event.lease == lease);
        events.find_map(|event| match event.event {
            What::Elected => Some(true),
            What::Ended => Some(false),
            _ => None,
        }) == Some(true)
    }

    /// The id of the process.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// SIGTERM: it ends its work, releases, and exits.
    pub fn terminate(&self) {
        self.process.signal(Signal::TERM);
    }

    /// SIGSTOP: pauses the process. Returns a time just before the pause.
    pub fn pause(&self) -> u64 {
        let before = now();
        self.process.signal(Signal::STOP);
        before
    }

    /// SIGCONT.
    pub fn resume(&self) {
        self.process.signal(Signal::CONT);
    }

    /// SIGKILL. When this returns, the process is gone, and all its output was read. Returns a time just before the kill.
    pub fn kill(&mut self) -> u64 {
        let before = now();
        self.process.kill();
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
        before
    }

    /// Whether it has exited.
    pub fn has_ended(&mut self) -> bool {
        !self.process.is_running()
    }

    /// Waits until it has exited after [`terminate`](Self::terminate), and all its output was read. Fails unless it exited with 0.
    pub fn wait_ended_well(&mut self) {
        let status = blocking::eventually("the elector ends", || self.process.status());
        self.kill();
        assert!(status.success(), "the elector ended with {status}");
    }
}

impl Drop for Elector {
    fn drop(&mut self) {
        self.kill();
    }
}
