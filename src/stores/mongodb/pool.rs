//! Decides how many calls may run at once: one for each open connection, and a few that open new ones. `admission.rs` makes the others wait.
//!
//! The driver binds a call to the connection that it opens, even if others become free. If a server admits only 15 connections a second, a
//! burst of calls that all open one runs out of time. A nearby server needs only a few connections for such a burst. A distant one needs
//! many, and each takes long to open. So the round trip to the server decides how many are opened at once.

use std::{
    collections::{HashMap, HashSet},
    time::{Duration, Instant},
};

use mongodb::{event::cmap::CmapEvent, options::ServerAddress};

use super::connection::LIMIT;

/// The driver's default for `maxConnecting`.
const CONNECTING_MIN: usize = 2;
/// The round trip divided by this gives the number of connections to open at once. So 40 jobs that are 0.4 s away connect together.
const ROUND_TRIP_PER_CONNECTING: Duration = Duration::from_millis(10);
/// A connection that is opened after this long without a handshake begins a new burst.
const BURST_GAP: Duration = Duration::from_millis(250);

/// The driver's connections, as its events describe them.
#[derive(Default)]
pub(super) struct Pool {
    /// The open connections by server and id (ids are unique only per server). The value is the checkout time of a busy connection.
    open: HashMap<(ServerAddress, u32), Option<Instant>>,
    /// The connections whose handshake is under way.
    opening: HashSet<(ServerAddress, u32)>,
    /// Until when a new connection belongs to the same burst as the last one.
    burst_end: Option<Instant>,
    /// The first measurement's time, and the least latency since then. Each burst measures anew, because the server may have moved away.
    /// Handshakes count too, because writes can be slow on a nearby server.
    measured: Option<(Instant, Duration)>,
    round_trip: Duration,
    max_connecting: usize,
    max_calls: usize,
}

impl Pool {
    pub(super) fn new(size: u16, max_connecting: u32) -> Self {
        Self {
            max_connecting: max_connecting.try_into().unwrap_or(usize::MAX),
            // The change stream keeps one connection.
            max_calls: size.saturating_sub(1).into(),
            ..Self::default()
        }
    }

    pub(super) fn observe(&mut self, event: CmapEvent, now: Instant) {
        match event {
            CmapEvent::ConnectionCreated(event) => {
                self.opening.insert((event.address, event.connection_id));
                let end = self.burst_end.replace(now + LIMIT);
                self.measured.take_if(|_| end < Some(now));
            }
            CmapEvent::ConnectionReady(event) => {
                let connection = (event.address, event.connection_id);
                self.opening.remove(&connection);
                // While other handshakes wait in the server's queue, a new burst would take that wait for distance.
                if self.opening.is_empty() {
                    self.burst_end = Some(now + BURST_GAP);
                }
                self.measure(now, event.duration);
                self.open.insert(connection, None);
            }
            CmapEvent::ConnectionCheckedOut(event) => {
                let connection = self.open.entry((event.address, event.connection_id));
                connection.and_modify(|checked_out| *checked_out = Some(now));
            }
            CmapEvent::ConnectionCheckedIn(event) => {
                let connection = self.open.get_mut(&(event.address, event.connection_id));
                if let Some(began) = connection.and_then(Option::take) {
                    let (first, least) = self.measure(now, now - began);
                    // Trust only a request that began after the first measurement, because one stall delays all running requests.
                    if began >= first {
                        self.round_trip = least;
                    }
                }
            }
            CmapEvent::ConnectionClosed(event) => {
                let connection = (event.address, event.connection_id);
                self.opening.remove(&connection);
                self.open.remove(&connection);
            }
            _ => {}
        }
    }

    fn measure(&mut self, now: Instant, latency: Duration) -> (Instant, Duration) {
        let (first, least) = self.measured.unwrap_or((now, latency));
        *self.measured.insert((first, least.min(latency)))
    }

    pub(super) fn calls(&self) -> usize {
        let connecting = self.round_trip.as_millis() / ROUND_TRIP_PER_CONNECTING.as_millis();
        let connecting = usize::try_from(connecting).unwrap_or(usize::MAX);
        let connecting = connecting.max(CONNECTING_MIN).min(self.max_connecting);
        self.open
            .len()
            .saturating_add(connecting)
            .min(self.max_calls)
            .max(1)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use mongodb::event::cmap::ConnectionReadyEvent;
    use serde::de::DeserializeOwned;

    use super::*;

    /// Builds an event about `connection` from JSON, because the driver's events have no constructors.
    pub(in crate::stores::mongodb) fn about<T: DeserializeOwned>(connection: u32) -> T {
        serde_json::from_value(serde_json::json!({ "connectionId": connection, "reason": "error" })).unwrap()
    }

    /// A pool, and the time of its next event.
    struct Timeline(Pool, Instant);

    impl Timeline {
        fn new() -> Self {
            Self(Pool::new(100, 50), Instant::now())
        }

        fn after(&mut self, millis: u64, event: CmapEvent) {
            self.1 += Duration::from_millis(millis);
            self.0.observe(event, self.1);
        }

        fn open(&mut self, connection: u32, millis: u64) {
            self.after(0, CmapEvent::ConnectionCreated(about(connection)));
            let mut ready: ConnectionReadyEvent = about(connection);
            ready.duration = Duration::from_millis(millis);
            self.after(millis, CmapEvent::ConnectionReady(ready));
        }

        /// Returns how many connections may be opened after this request.
        fn request(&mut self, connection: u32, millis: u64) -> usize {
            self.after(0, CmapEvent::ConnectionCheckedOut(about(connection)));
            self.after(millis, CmapEvent::ConnectionCheckedIn(about(connection)));
            self.0.calls() - self.0.open.len()
        }
    }

    #[test]
    fn the_quickest_request_decides_how_many_connections_are_opened() {
        let mut pool = Timeline::new();
        assert_eq!(pool.0.calls(), 2);
        // A slow handshake alone may be the queue of a nearby server.
        pool.open(1, 3000);
        assert_eq!(pool.0.calls(), 1 + 2);
        // The last two requests are as slow as the polls of the change stream.
        for (millis, connecting) in [(4000, 50), (400, 40), (1, 2), (30_000, 2), (30_000, 2)] {
            assert_eq!(pool.request(1, millis), connecting);
        }

        // A distant server takes over.
        pool.after(0, CmapEvent::ConnectionClosed(about(1)));
        pool.open(2, 400);
        assert_eq!(pool.request(2, 4000), 40);
        pool.after(0, CmapEvent::ConnectionClosed(about(2)));
        assert_eq!(pool.0.calls(), 40);
    }

    #[test]
    fn a_new_burst_notices_a_longer_round_trip_but_not_a_stall() {
        for (latencies, connecting) in [([400, 400], [2, 40]), ([2000, 1], [2, 2])] {
            let mut pool = Timeline::new();
            pool.open(1, 1);
            pool.request(1, 1);
            pool.after(1000, CmapEvent::ConnectionCreated(about(2)));
            assert_eq!(latencies.map(|millis| pool.request(1, millis)), connecting);
        }
    }

    #[test]
    fn slow_writes_and_a_queue_for_connections_do_not_make_a_nearby_server_distant() {
        let mut pool = Timeline::new();
        pool.open(1, 1);
        for connection in 2..10 {
            pool.open(connection, 400);
        }
        // The driver may open one more while others wait, also long after the last handshake has ended.
        pool.after(0, CmapEvent::ConnectionCreated(about(10)));
        pool.after(1000, CmapEvent::ConnectionCreated(about(11)));
        pool.open(12, 400);
        pool.after(1000, CmapEvent::ConnectionCreated(about(13)));
        assert_eq!([400, 400].map(|millis| pool.request(9, millis)), [2, 2]);
    }
}
