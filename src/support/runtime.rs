//! The thread that keeps locks alive.
//!
//! Requests, connections, the watch and the renewals of all locks run on one Tokio runtime with one thread. So code that blocks
//! the program's own runtime does not delay a renewal. Nothing that runs here may block.

use std::{
    cell::Cell,
    sync::{Mutex, OnceLock, mpsc},
    time::{Duration, Instant},
};

use tokio::{
    runtime::{Builder, Handle, Runtime, RuntimeFlavor},
    task::block_in_place,
};
use tracing::{
    dispatcher::{self, Dispatch},
    subscriber::NoSubscriber,
};

use super::mutex::lock;

/// The runtime, started at first use. It lives as long as the process.
pub(crate) fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name("leasewarden").enable_all();
        builder.on_thread_start(|| {
            IS_OUR_THREAD.set(true);
            silence_dependencies();
        });
        // If the process cannot start a thread, it cannot do its work either.
        #[allow(clippy::expect_used)]
        let runtime = builder
            .build()
            .expect("the operating system refused to start a thread");
        runtime.spawn(beat());
        runtime
    })
}

/// The caller's runtime, if a test has paused its time. Tokio does not tell, so this looks whether its clock follows the machine's.
pub(crate) fn paused() -> Option<Handle> {
    let (handle, before) = (Handle::try_current().ok()?, tokio::time::Instant::now());
    let real = Instant::now();
    // Bounded, because a tool such as faketime can stop the machine's clock too.
    let has_passed = (0..100_000).any(|_| Instant::now() > real);
    (has_passed && tokio::time::Instant::now() == before).then_some(handle)
}

thread_local! {
    static IS_OUR_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// Runs a task on our [`runtime`], and blocks the calling thread until the task has ended. `None` if the task has panicked.
///
/// The caller may itself run on that runtime, as a user's lock service does. Then another thread takes over the renewals and all other tasks.
pub(crate) fn wait_for<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> Option<T> {
    let wait = || {
        let (sender, output) = mpsc::channel();
        runtime().spawn(async move { drop(sender.send(task.await)) });
        output.recv().ok()
    };
    // Use `block_in_place` only on our thread and in a multi-thread runtime, because it panics in a current-thread runtime. The user may run
    // such a runtime even on one of our threads, inside `spawn_blocking`.
    let has_threads = |handle: Handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread;
    if IS_OUR_THREAD.get() && Handle::try_current().is_ok_and(has_threads) {
        block_in_place(wait)
    } else {
        wait()
    }
}

/// Gives a permit back only after this time, unless the runtime has ended.
pub(crate) fn return_after(permit: impl Send + 'static, time: Duration) {
    let Ok(runtime) = Handle::try_current() else {
        return;
    };
    runtime.spawn(async move {
        tokio::time::sleep(time).await;
        drop(permit);
    });
}

/// Turns off `tracing` on this thread, because kube and its HTTP stack would log here, and a subscriber may block. Our own events go
/// through [`emit`](crate::support::log::emit).
fn silence_dependencies() {
    // Do nothing if the program has no subscriber. `tracing` may then pass events on to the `log` crate, and setting a subscriber here
    // would end that for the whole program.
    if !dispatcher::get_default(Dispatch::is::<NoSubscriber>) {
        std::mem::forget(dispatcher::set_default(&Dispatch::none()));
    }
}

/// When the thread last ran.
static LAST_BEAT: Mutex<Option<Instant>> = Mutex::new(None);

async fn beat() {
    loop {
        *lock(&LAST_BEAT) = Some(Instant::now());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The answer to a liveness probe if [`is_alive`] is false.
pub(crate) const STOPPED: &str =
    "the thread that renews this replica's lock has stopped. Restart the replica";

/// Whether the thread has run within the last ten seconds. Also true if it was never needed.
pub(crate) fn is_alive() -> bool {
    lock(&LAST_BEAT).is_none_or(|last| last.elapsed() < Duration::from_secs(10))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_paused_time_counts_as_paused() {
        assert!((0..100_000).all(|_| paused().is_none()));
        tokio::time::pause();
        assert!(paused().is_some());
    }

    #[tokio::test]
    async fn any_thread_can_wait_for_a_task() {
        let wait = async || wait_for(async { 7 });
        assert_eq!(wait().await, Some(7));
        assert_eq!(runtime().spawn(wait()).await.unwrap(), Some(7));
        let nested = move || Builder::new_current_thread().build().unwrap().block_on(wait());
        assert_eq!(runtime().spawn_blocking(nested).await.unwrap(), Some(7));
    }
}
