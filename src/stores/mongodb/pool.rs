//! Decides how many calls may run at once: one for each open connection, and a few that open new ones. `admission.rs` makes the others wait.
//!
//! The driver binds a call to the connection that it opens, even if others become free. If a server admits only 15 connections a second, a
//! burst of calls that all open one runs out of time. A nearby server needs only a few connections for such a burst. A distant one needs
//! many, and each takes long to open. So the round trip to the server decides how many are opened at once.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use mongodb::{event::cmap::CmapEvent, options::ServerAddress};

/// The driver's default for `maxConnecting`.
const CONNECTING_MIN: usize = 2;
/// Forty jobs that are 0.4 s from the server open their connections at once.
const ROUND_TRIP_PER_CONNECTING: Duration = Duration::from_millis(10);
/// A request that runs for longer says nothing about the round trip now. The change stream's requests do.
const LONG_REQUEST: Duration = Duration::from_secs(1);

/// The driver's connections, as its events describe them.
pub(super) struct Pool {
    /// The driver numbers the connections of each server.
    open: HashMap<(ServerAddress, u32), Usage>,
    /// That of the quickest recent request on any open connection. It outlasts idle connections, so that the next jobs find it.
    round_trip: Duration,
    max_connecting: usize,
    max_calls: usize,
}

struct Usage {
    checked_out: Option<Instant>,
    /// The latencies of the last two requests, because one can be slow on a nearby server too. The handshake counts as a request.
    latencies: [Duration; 2],
}

impl Pool {
    pub(super) fn new(size: u16, max_connecting: u32) -> Self {
        Self {
            open: HashMap::new(),
            round_trip: Duration::ZERO,
            max_connecting: max_connecting.try_into().unwrap_or(usize::MAX),
            // The change stream keeps one connection.
            max_calls: size.saturating_sub(1).into(),
        }
    }

    pub(super) fn observe(&mut self, event: CmapEvent, now: Instant) {
        match event {
            CmapEvent::ConnectionReady(event) => {
                let usage = Usage {
                    checked_out: None,
                    latencies: [event.duration; 2],
                };
                self.open.insert((event.address, event.connection_id), usage);
            }
            CmapEvent::ConnectionCheckedOut(event) => {
                if let Some(usage) = self.open.get_mut(&(event.address, event.connection_id)) {
                    usage.checked_out = Some(now);
                }
            }
            CmapEvent::ConnectionCheckedIn(event) => {
                if let Some(usage) = self.open.get_mut(&(event.address, event.connection_id))
                    && let Some(began) = usage.checked_out.take()
                {
                    usage.latencies = [usage.latencies[1], now - began];
                    let is_current =
                        |usage: &&Usage| usage.checked_out.is_none_or(|at| now - at < LONG_REQUEST);
                    let latencies = self
                        .open
                        .values()
                        .filter(is_current)
                        .flat_map(|usage| usage.latencies);
                    self.round_trip = latencies.min().unwrap_or_default();
                }
            }
            CmapEvent::ConnectionClosed(event) => {
                self.open.remove(&(event.address, event.connection_id));
            }
            _ => {}
        }
    }

    /// How many calls may run at once.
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

    /// The driver's events have no constructors.
    pub(in crate::stores::mongodb) fn about<T: DeserializeOwned>(connection: u32) -> T {
        serde_json::from_value(serde_json::json!({ "connectionId": connection, "reason": "error" })).unwrap()
    }

    fn open(pool: &mut Pool, connection: u32, millis: u64) {
        let mut ready: ConnectionReadyEvent = about(connection);
        ready.duration = Duration::from_millis(millis);
        pool.observe(CmapEvent::ConnectionReady(ready), Instant::now());
    }

    fn request(pool: &mut Pool, connection: u32, millis: u64) {
        let began = Instant::now();
        pool.observe(CmapEvent::ConnectionCheckedOut(about(connection)), began);
        let ended = began + Duration::from_millis(millis);
        pool.observe(CmapEvent::ConnectionCheckedIn(about(connection)), ended);
    }

    #[test]
    fn the_quickest_request_on_an_open_connection_decides_how_many_are_opened() {
        let (mut pool, now) = (Pool::new(100, 50), Instant::now());
        assert_eq!(pool.calls(), 2);
        // A slow handshake alone may be the queue of a nearby server.
        open(&mut pool, 1, 3000);
        assert_eq!(pool.calls(), 1 + 2);
        for (millis, connecting) in [(4000, 50), (400, 40), (1, 2), (4000, 2)] {
            request(&mut pool, 1, millis);
            assert_eq!(pool.calls(), 1 + connecting);
        }

        // A distant server takes over.
        pool.observe(CmapEvent::ConnectionClosed(about(1)), now);
        open(&mut pool, 2, 400);
        request(&mut pool, 2, 4000);
        assert_eq!(pool.calls(), 41);
        pool.observe(CmapEvent::ConnectionClosed(about(2)), now);
        assert_eq!(pool.calls(), 40);
    }

    #[test]
    fn old_requests_are_forgotten_also_on_the_connection_of_the_change_stream() {
        let mut pool = Pool::new(100, 50);
        open(&mut pool, 1, 1);
        open(&mut pool, 2, 1);
        pool.observe(CmapEvent::ConnectionCheckedOut(about(2)), Instant::now());
        for (millis, connecting) in [(400, 2), (1400, 40), (1, 2)] {
            request(&mut pool, 1, millis);
            assert_eq!(pool.calls(), 2 + connecting);
        }
    }
}
