use std::{fs::File, time::SystemTime};

use tempfile::{TempDir, tempdir};

use super::*;

fn origin(pod: &'static str, container: &'static str, start: u64) -> Origin<'static> {
    let id = format!("{start:08x}").leak();
    Origin {
        start: Start { pod, container, id },
        first_process: start,
    }
}

fn worker(start: u64) -> Origin<'static> {
    origin("pod", "worker", start)
}

fn orders() -> StreamName {
    StreamName::new("orders").unwrap()
}

/// Leaves the file of a process that was killed during a call of `instance`.
fn crashed(folder: &TempDir, origin: Origin<'_>, instance: &str) -> PathBuf {
    let path = folder.path().join(origin.new_file_name());
    fs::write(&path, hash(&orders(), instance)).unwrap();
    path
}

#[test]
fn a_file_has_a_slot_for_each_call_that_runs_at_the_same_time() {
    let folder = tempdir().unwrap();
    let container = Container::open(folder.path(), &worker(1));
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
    let _service = container.list(&orders(), "service").unwrap();
    for number in 0..20_000 {
        container.list(&orders(), &number.to_string()).unwrap();
    }
    let calls = fs::read(&lock(&container.own).path).unwrap();
    assert_eq!(
        calls,
        [hash(&orders(), "service"), hash(&orders(), "19999")].concat()
    );
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
}

#[test]
fn a_crash_loop_keeps_only_the_files_of_its_last_starts() {
    let folder = tempdir().unwrap();
    let files: Vec<_> = (1..=12)
        .map(|start| crashed(&folder, worker(start), &start.to_string()))
        .collect();
    let next = Container::open(folder.path(), &worker(13));
    assert!(next.has_ended(&orders(), "1") && next.has_ended(&orders(), "12"));
    assert!(!next.has_ended(&StreamName::new("other").unwrap(), "12"));
    let (old, recent) = files.split_at(files.len() - STARTS_KEPT);
    assert!(!old.iter().any(|file| file.exists()) && recent.iter().all(|file| file.exists()));
}

#[test]
fn a_later_start_is_no_predecessor() {
    let folder = tempdir().unwrap();
    crashed(&folder, worker(2), "later");
    assert!(!Container::open(folder.path(), &worker(1)).has_ended(&orders(), "later"));
}

#[test]
fn a_file_is_removed_unless_somebody_may_need_it() {
    let (new, old) = (Duration::ZERO, FOREIGN_AGE * 2);
    for (origin, age, is_locked, stays) in [
        (worker(2), new, false, false),
        (worker(2), old, true, true),
        (worker(1), old, false, true),
        (origin("pod", "sibling", 1), old, false, true),
        (origin("other-pod", "worker", 1), new, false, true),
        (origin("other-pod", "worker", 1), old, true, true),
        (origin("other-pod", "worker", 1), old, false, false),
    ] {
        let folder = tempdir().unwrap();
        let path = crashed(&folder, origin, "a");
        let file = File::open(&path).unwrap();
        file.set_modified(SystemTime::now() - age).unwrap();
        if is_locked {
            file.lock().unwrap();
        }
        Container::open(folder.path(), &worker(2));
        assert_eq!(path.exists(), stays, "{origin:?} {age:?} {is_locked}");
    }
}

#[test]
fn other_files_and_a_file_that_is_not_locked_yet_stay() {
    let folder = tempdir().unwrap();
    let names = ["sem.x", "leasewarden_pod_worker", &worker(2).new_file_name()];
    for name in names {
        fs::write(folder.path().join(name), "").unwrap();
    }
    Container::open(folder.path(), &worker(2));
    assert_eq!(fs::read_dir(&folder).unwrap().count(), names.len());
}
