//! Many streams with the default TTL and a simulated server, on paused time.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use tokio::{
    task::JoinSet,
    time::{sleep, sleep_until, timeout_at},
};

use super::*;
use crate::{
    lease::throttle::admission::{Admission, Call},
    lock::{StreamName, Ttl, random_below},
};

const PHASE: Duration = Duration::from_secs(30);

struct Simulation {
    admission: Arc<Admission>,
    /// The writes per second, and the least and longest delay of each in milliseconds.
    server: Mutex<(u32, u64, u64)>,
    busy_until: Mutex<Instant>,
    led: AtomicU32,
    lost: AtomicU32,
}

impl Simulation {
    /// Returns when the write was sent, if it has succeeded within the `limit`.
    async fn write(&self, call: Call, limit: Duration) -> Option<Instant> {
        let stream = StreamName::new("s").unwrap();
        let due = Instant::now();
        let admitted = self
            .admission
            .admit(call, &stream, Ttl::DEFAULT, None, limit, usize::MAX);
        let mut permit = admitted.await.ok()?;
        // The last try cuts off a renewal that is still under way.
        let end = match call {
            Call::Renewal => due + limit.saturating_sub(Ttl::DEFAULT.last_reply_margin()),
            _ => Instant::now() + limit,
        };
        let (sent, (capacity, least, most)) = (Instant::now(), *lock(&self.server));
        let done = sent.max(*lock(&self.busy_until)) + Duration::from_secs(1) / capacity;
        *lock(&self.busy_until) = done;
        let reply = sleep_until(done + Duration::from_millis(fastrand::u64(least..=most)));
        timeout_at(end, reply).await.ok()?;
        permit.answered(sent, true);
        permit.end(None, false);
        Some(sent)
    }

    async fn stream(self: Arc<Self>) {
        let ttl = Ttl::DEFAULT.as_duration();
        let share = Ttl::DEFAULT.holder_share();
        loop {
            let mut renewed = self.write(Call::Acquisition, share).await;
            if renewed.is_none() {
                continue;
            }
            self.led.fetch_add(1, Relaxed);
            while let Some(sent) = renewed {
                sleep_until(sent + ttl * 3 / 10 + random_below(ttl / 15)).await;
                renewed = self
                    .write(Call::Renewal, share.saturating_sub(sent.elapsed()))
                    .await;
            }
            self.led.fetch_sub(1, Relaxed);
            self.lost.fetch_add(1, Relaxed);
        }
    }
}

/// Runs 750 streams, which need 150 writes per second, for a [`PHASE`] with each server. Returns how many are led at the end, and how many
/// were lost in the last two phases.
async fn led_and_lost(servers: &[(u32, u64, u64)]) -> (u32, u32) {
    fastrand::seed(1);
    let simulation = Arc::new(Simulation {
        admission: Admission::new(),
        server: Mutex::default(),
        busy_until: Mutex::new(Instant::now()),
        led: AtomicU32::new(0),
        lost: AtomicU32::new(0),
    });
    let _streams: JoinSet<_> = (0..750).map(|_| Arc::clone(&simulation).stream()).collect();
    for (phase, server) in servers.iter().enumerate() {
        if phase + 2 == servers.len() {
            simulation.lost.store(0, Relaxed);
        }
        *lock(&simulation.server) = *server;
        sleep(PHASE).await;
    }
    (simulation.led.load(Relaxed), simulation.lost.load(Relaxed))
}

const HEALTHY: (u32, u64, u64) = (1000, 5, 5);

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn with_a_third_of_the_capacity_as_many_streams_as_fit_stay_led() {
        let busy = (50, 5, 5);
        // A start on a busy server loses locks once, because only timeouts distinguish a busy server from a slow one.
        for servers in [&[busy; 5][..], &[HEALTHY, busy, busy, busy, busy, busy]] {
            let (led, lost) = led_and_lost(servers).await;
            assert!(led >= 250 && lost == 0, "{servers:?}: {led} led, {lost} lost");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_webhook_costs_none_of_many_streams() {
        for server in [
            (1000, 800, 800),
            (1000, 3000, 3000),
            (1000, 6000, 6000),
            (1000, 1000, 6000),
        ] {
            assert_eq!(led_and_lost(&[HEALTHY, server]).await, (750, 0), "{server:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_streams_are_acquired_behind_a_slow_webhook() {
        for (server, phases) in [
            ((1000, 800, 800), 1),
            ((1000, 800, 2000), 2),
            ((1000, 1200, 1200), 2),
            ((1000, 3000, 3000), 3),
        ] {
            assert_eq!(led_and_lost(&vec![server; phases]).await, (750, 0), "{server:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn streams_that_need_one_and_a_half_times_the_capacity_are_all_kept() {
        assert_eq!(
            led_and_lost(&[HEALTHY, (100, 5, 300), (100, 5, 300)]).await,
            (750, 0)
        );
    }
}
