//! Logging that never blocks.
//!
//! A `tracing` subscriber may block, for example when standard output is a full pipe. That must not delay a renewal. So our
//! events go into a bounded queue, and a separate thread passes them to the subscriber.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
        mpsc::{SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use tokio::{sync::oneshot, time::timeout};

type Event = Box<dyn FnOnce() + Send>;

/// How many events wait for a slow subscriber.
const QUEUE: usize = 4096;

/// Logs as the macros of `tracing` do, but through [`emit`]: `log!(warn, target: ELECTION, %stream = self.stream, token, "{stream} is late")`.
///
/// The message and the fields with `%`, which come first, become strings at once. So they may borrow.
macro_rules! log {
    ($level:ident, target: $target:expr, $(%$shown:ident $(= $text:expr)?,)* $($field:ident $(= $value:expr)?,)* $message:literal $(, $argument:expr)*) => {{
        $($(let $shown = &$text;)?)*
        $($(let $field = $value;)?)*
        let message = format!($message $(, $argument)*);
        $(let $shown = $shown.to_string();)*
        $crate::support::log::emit(move || tracing::$level!(target: $target, $(%$shown,)* $($field,)* "{message}"));
    }};
}
pub(crate) use log;

/// Runs `event` soon, on the logging thread, in the order of the calls. If the queue is full, the event is dropped. A later log
/// line then says how many are missing.
pub(crate) fn emit(event: impl FnOnce() + Send + 'static) {
    match emitter() {
        Some(emitter) => emitter.emit(event),
        // The thread could not be started.
        None => event(),
    }
}

/// Waits until earlier events have been passed on, but for at most a second. If the queue is full, this does not wait.
pub(crate) async fn flush() {
    const LIMIT: Duration = Duration::from_secs(1);
    if emitter().is_none_or(|emitter| Arc::strong_count(&emitter.pending) == 1) {
        return;
    }
    if super::runtime::paused().is_some() {
        // Block instead of awaiting, because paused time would jump while a task waits for another thread.
        let (done, emitted) = sync_channel::<()>(0);
        emit(move || drop(done));
        let _ = emitted.recv_timeout(LIMIT);
    } else {
        let (done, emitted) = oneshot::channel::<()>();
        emit(move || drop(done));
        let _ = timeout(LIMIT, emitted).await;
    }
}

fn emitter() -> Option<&'static Emitter> {
    static EMITTER: OnceLock<Option<Emitter>> = OnceLock::new();
    EMITTER.get_or_init(Emitter::start).as_ref()
}

struct Emitter {
    queue: SyncSender<Event>,
    missed: AtomicU64,
    /// Each event has a clone until it has been passed on.
    pending: Arc<()>,
}

impl Emitter {
    fn start() -> Option<Self> {
        let (queue, events) = sync_channel::<Event>(QUEUE);
        let run = move || {
            for event in events {
                // If the subscriber panics, the next event must still get through. Dropping the panic's payload may panic again,
                // so forget it.
                let _ = catch_unwind(AssertUnwindSafe(event)).map_err(std::mem::forget);
            }
        };
        let thread = thread::Builder::new().name("leasewarden-log".to_owned());
        thread.spawn(run).ok()?;
        let missed = AtomicU64::new(0);
        Some(Self {
            queue,
            missed,
            pending: Arc::default(),
        })
    }

    fn emit(&self, event: impl FnOnce() + Send + 'static) {
        let missed = self.missed.swap(0, Ordering::Relaxed);
        let pending = Arc::clone(&self.pending);
        let event = move || {
            if missed > 0 {
                tracing::warn!(target: crate::support::telemetry::ELECTION, "{missed} log events were dropped here, because the tracing subscriber is too slow");
            }
            event();
            drop(pending);
        };
        if self.queue.try_send(Box::new(event)).is_err() {
            self.missed.fetch_add(missed + 1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc::channel, time::Instant};

    use super::*;

    /// Longer than anything here takes, even on a busy machine.
    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn events_that_do_not_fit_are_counted_and_do_not_block() {
        let emitter = Emitter::start().unwrap();
        let (unblock, blocked) = channel::<()>();
        let (begin, has_begun) = channel();
        emitter.emit(move || {
            begin.send(()).unwrap();
            let _ = blocked.recv();
        });
        has_begun.recv_timeout(LIMIT).unwrap();
        let seen = Arc::<AtomicU64>::default();
        let sent = QUEUE as u64 + 10;
        for _ in 0..sent {
            let seen = Arc::clone(&seen);
            emitter.emit(move || {
                seen.fetch_add(1, Ordering::Relaxed);
            });
        }
        let missed = emitter.missed.load(Ordering::Relaxed);
        assert_eq!(missed, 10);
        assert_eq!(seen.load(Ordering::Relaxed), 0, "the subscriber is still blocked");
        drop(unblock);
        let begin = Instant::now();
        while seen.load(Ordering::Relaxed) < sent - missed {
            assert!(begin.elapsed() < LIMIT);
            thread::sleep(Duration::from_millis(5));
        }
    }

    #[test]
    fn a_subscriber_that_panics_still_gets_later_events() {
        struct Twice;

        impl Drop for Twice {
            fn drop(&mut self) {
                panic!("and another");
            }
        }

        let emitter = Emitter::start().unwrap();
        emitter.emit(|| std::panic::panic_any(Twice));
        let (tell, told) = channel();
        emitter.emit(move || tell.send(()).unwrap());
        told.recv_timeout(LIMIT).unwrap();
    }
}
