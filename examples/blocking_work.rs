//! Work that cannot be dropped: a blocking thread and a child process. `docs/rust.md` shows the thread.
//!
//! The child must stop when its standard input is closed, or it outlives a leader that is killed. If it starts other processes, give it a
//! process group of its own, and kill the group.

use std::{io, process::ExitStatus, process::Stdio, time::Duration};

use leasewarden::{LeaderElector, Leadership, lock::InMemoryLockService};
use tokio::{
    process::{Child, Command},
    time::timeout,
};

#[allow(clippy::needless_pass_by_value)] // It ends with the work.
// [thread]
/// Runs on a thread, for example with `tokio::task::spawn_blocking`.
fn work_on_a_thread(leadership: Leadership, mut piece_of_work: impl FnMut(&Leadership)) {
    while !leadership.is_stop_requested() {
        piece_of_work(&leadership);
    }
    drop(leadership); // the lock is released after this
}
// [thread]

/// Runs a child process while this process leads. Run this with `tokio::spawn`, so that it is not dropped half-way.
async fn work_in_a_child(leadership: Leadership, mut command: Command) -> io::Result<ExitStatus> {
    if let Some(token) = leadership.token() {
        command.env("FENCING_TOKEN", token.to_string());
    }
    // If `main` fails, Tokio drops this future, and so releases the lock. The child must not go on then.
    let mut child = command.stdin(Stdio::piped()).kill_on_drop(true).spawn()?;
    // `leadership` is kept until the child has ended, so the lock is not released before.
    supervise(&leadership, &mut child).await
}

async fn supervise(leadership: &Leadership, child: &mut Child) -> io::Result<ExitStatus> {
    // The child should stop when its standard input is closed. That also happens if this process is killed.
    let stdin = child.stdin.take();
    tokio::select! {
        status = child.wait() => return status,
        () = leadership.stop_requested() => drop(stdin),
    }
    // The child has 10 seconds to finish, or less if this process stops leading.
    if let Ok(Ok(status)) = leadership
        .run(timeout(Duration::from_secs(10), child.wait()))
        .await
    {
        return status;
    }
    child.kill().await?;
    child.wait().await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let elector = LeaderElector::new(InMemoryLockService::new());

    let leadership = elector.lead("thread").await?;
    let thread = leadership.clone();
    tokio::task::spawn_blocking(|| {
        work_on_a_thread(thread, |leadership| {
            println!("working with fencing token {:?}", leadership.token());
            std::thread::sleep(Duration::from_millis(200));
        });
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    leadership.release().await; // asks the thread to stop, and waits for it

    let leadership = elector.lead("child").await?;
    let child = tokio::spawn(work_in_a_child(leadership.clone(), Command::new("cat")));
    leadership.release().await;
    println!("the child ended: {}", child.await??);
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::{
        path::Path,
        sync::{
            Arc, Mutex,
            atomic::{AtomicUsize, Ordering::SeqCst},
            mpsc,
        },
    };

    use leasewarden::{
        Grant, InstanceId, LockError, LockService, LockState, StreamName, Ttl,
        lock::{Clock, ManualClock},
    };
    use tokio::task::JoinHandle;

    use super::*;

    /// A lock service that records, at each release, whether the child was still running.
    #[derive(Clone)]
    struct Watched {
        locks: InMemoryLockService,
        pid_file: Arc<tempfile::NamedTempFile>,
        releases: Arc<Mutex<Vec<bool>>>,
    }

    impl Watched {
        fn new(locks: InMemoryLockService) -> Self {
            Self {
                locks,
                pid_file: Arc::new(tempfile::NamedTempFile::new().unwrap()),
                releases: Arc::default(),
            }
        }

        fn child_runs(&self) -> bool {
            let text = std::fs::read_to_string(self.pid_file.path()).unwrap();
            text.strip_suffix('\n')
                .is_some_and(|pid| Path::new("/proc").join(pid).exists())
        }

        /// For each release, whether the child was still running.
        fn releases(&self) -> Vec<bool> {
            self.releases.lock().unwrap().clone()
        }

        async fn lead(&self) -> Leadership {
            LeaderElector::new(self.clone()).lead("orders").await.unwrap()
        }

        /// Leads with a shell script as the child, and waits until it runs.
        async fn lead_with(&self, script: &str) -> (Leadership, JoinHandle<io::Result<ExitStatus>>) {
            let leadership = self.lead().await;
            let mut command = Command::new("sh");
            command.args(["-c", &format!("echo $$ > \"$PID_FILE\"; {script}")]);
            command.env("PID_FILE", self.pid_file.path());
            let child = tokio::spawn(work_in_a_child(leadership.clone(), command));
            eventually("the child runs", || self.child_runs()).await;
            (leadership, child)
        }
    }

    #[async_trait::async_trait]
    impl LockService for Watched {
        async fn try_acquire(
            &self,
            stream: &StreamName,
            id: &InstanceId,
            ttl: Ttl,
        ) -> Result<Grant, LockError> {
            self.locks.try_acquire(stream, id, ttl).await
        }

        async fn renew(&self, stream: &StreamName, id: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
            self.locks.renew(stream, id, ttl).await
        }

        async fn release(&self, stream: &StreamName, id: &InstanceId) -> Result<(), LockError> {
            self.releases.lock().unwrap().push(self.child_runs());
            self.locks.release(stream, id).await
        }

        async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
            self.locks.record(stream).await
        }

        async fn changed(&self, stream: &StreamName, id: &InstanceId, held: bool) {
            self.locks.changed(stream, id, held).await;
        }

        fn clock(&self) -> &dyn Clock {
            self.locks.clock()
        }
    }

    async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
        let wait = async {
            while !holds() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(60), wait).await;
        waited.unwrap_or_else(|_| panic!("never: {what}"));
    }

    #[tokio::test]
    async fn a_child_that_ends_with_its_stdin_finishes_before_the_release() {
        let watched = Watched::new(InMemoryLockService::new());
        let (leadership, child) = watched.lead_with("cat; test \"$FENCING_TOKEN\" -gt 0").await;
        leadership.release().await;
        assert_eq!(watched.releases(), [false]);
        assert!(child.await.unwrap().unwrap().success());
    }

    #[tokio::test]
    async fn a_child_that_does_not_stop_is_killed_before_the_release() {
        let watched = Watched::new(InMemoryLockService::new());
        let (leadership, child) = watched.lead_with("exec sleep 600").await;
        leadership.release().await;
        assert_eq!(watched.releases(), [false]);
        assert!(!child.await.unwrap().unwrap().success());
    }

    #[tokio::test]
    async fn a_child_is_killed_when_its_task_is_dropped() {
        let watched = Watched::new(InMemoryLockService::new());
        let (_leadership, child) = watched.lead_with("exec sleep 600").await;
        child.abort();
        eventually("the child is gone", || !watched.child_runs()).await;
    }

    #[tokio::test]
    async fn a_child_is_killed_when_the_lock_cannot_be_renewed() {
        let clock = ManualClock::new();
        let watched = Watched::new(InMemoryLockService::with_clock(clock.clone()));
        let (leadership, _child) = watched.lead_with("exec sleep 600").await;
        watched.locks.fail_requests(true);
        clock.advance(leadership.remaining());
        eventually("the child is gone", || !watched.child_runs()).await;
        watched.locks.fail_requests(false);
        let state = watched
            .lock_state(&StreamName::new("orders").unwrap())
            .await
            .unwrap();
        assert!(state.is_some(), "nobody else can lead yet");
    }

    #[tokio::test]
    async fn the_lock_is_not_released_while_a_thread_works() {
        let watched = Watched::new(InMemoryLockService::new());
        let leadership = watched.lead().await;
        let (unblock, blocked) = mpsc::channel::<()>();
        let pieces = Arc::new(AtomicUsize::new(0));
        let (begun, thread) = (Arc::clone(&pieces), leadership.clone());
        tokio::task::spawn_blocking(move || {
            work_on_a_thread(thread, |_| {
                begun.fetch_add(1, SeqCst);
                let _ = blocked.recv(); // until the sender is dropped
            });
        });
        eventually("the thread works", || pieces.load(SeqCst) == 1).await;
        let released = tokio::spawn(leadership.release());
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(watched.releases().is_empty());
        drop(unblock);
        released.await.unwrap();
        assert_eq!((watched.releases().len(), pieces.load(SeqCst)), (1, 1));
    }

    #[tokio::test]
    async fn a_thread_stops_when_leadership_is_lost() {
        let watched = Watched::new(InMemoryLockService::new());
        let leadership = watched.lead().await;
        let thread = tokio::task::spawn_blocking(move || {
            work_on_a_thread(leadership, |_| std::thread::sleep(Duration::from_millis(1)));
        });
        watched.locks.delete(&StreamName::new("orders").unwrap());
        tokio::time::timeout(Duration::from_secs(60), thread)
            .await
            .unwrap()
            .unwrap();
    }

    #[test]
    fn the_page_shows_this_code() {
        let page = include_str!("../docs/rust.md");
        let code = include_str!("blocking_work.rs")
            .split("// [thread]\n")
            .nth(1)
            .unwrap();
        assert!(page.contains(&format!("```rust\n{code}```")));
    }
}
