use std::{
    hint::spin_loop,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
};

use futures_util::FutureExt;

use super::*;
use crate::lock::{InMemoryLockService, LockError, NotHeld, Ttl};

mod long {
    use super::*;

    #[tokio::test]
    async fn a_loss_during_the_check_of_a_waiter_is_noticed() {
        let locks: Arc<dyn LockService> = Arc::new(InMemoryLockService::new());
        let stream = StreamName::new("orders").unwrap();
        let grant = Grant::new(locks.clock().now(), Ttl::MAX, None);
        for round in 0..2000 {
            let released = CancellationToken::new();
            let (leadership, state) = Leadership::new(
                stream.clone(),
                String::new(),
                grant.clone(),
                Arc::clone(&locks),
                released,
            );
            let ready = AtomicBool::new(false);
            let go = AtomicBool::new(false);
            let mut lost = pin!(leadership.lost());
            let heard = std::thread::scope(|threads| {
                threads.spawn(|| {
                    ready.store(true, SeqCst);
                    while !go.load(SeqCst) {
                        spin_loop();
                    }
                    (0..round % 50).for_each(|_| spin_loop());
                    state.send_modify(|state| state.error = Some(LockError::NotHeld(NotHeld::Deleted)));
                });
                while !ready.load(SeqCst) {
                    std::thread::yield_now();
                }
                go.store(true, SeqCst);
                lost.as_mut().now_or_never().is_some()
            });
            assert!(heard || lost.now_or_never().is_some(), "missed in round {round}");
            // Tokio lets a task do only so much before it yields.
            tokio::task::yield_now().await;
        }
    }
}
