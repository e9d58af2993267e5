//! Which of many streams had a leader at which time, from what the replicas have printed.

use std::{collections::HashMap, thread::sleep, time::Duration};

use leasewarden_harness::{
    electors::{Elector, Event, What},
    now,
};

use crate::{
    Error,
    election::stage::{LIMIT, seconds},
};

/// The beginnings and ends of all leaderships, in order. All times are those of [`now`].
pub(super) struct Leaders(Vec<Event>);

impl Leaders {
    pub(super) fn of(replicas: &[Elector]) -> Self {
        Self::new(replicas.iter().flat_map(Elector::events).collect())
    }

    pub(super) fn new(mut events: Vec<Event>) -> Self {
        events.retain(|event| matches!(event.event, What::Elected | What::Ended));
        events.sort_by_key(|event| event.at);
        Self(events)
    }

    /// For each stream that has a leader at that time, the election of the latest one.
    fn at(&self, time: u64) -> HashMap<&str, &Event> {
        let mut latest = HashMap::new();
        for event in self.0.iter().take_while(|event| event.at <= time) {
            let lease = event.lease.as_str();
            if event.event == What::Elected {
                latest.insert(lease, event);
            } else if latest.get(lease).is_some_and(|leader| leader.id == event.id) {
                latest.remove(lease);
            }
        }
        latest
    }

    /// How many streams have a leader at that time.
    pub(super) fn led_at(&self, time: u64) -> usize {
        self.at(time).len()
    }

    /// How many streams have had one leader, and no second one, for this whole time.
    pub(super) fn led_throughout(&self, from: u64, to: u64) -> usize {
        self.at(to).values().filter(|elected| elected.at <= from).count()
    }

    /// The first moment in this time at which each of these streams has a leader.
    pub(super) fn first_led(&self, leases: &[String], from: u64, to: u64) -> Option<u64> {
        let changes = self.0.iter().filter(|event| leases.contains(&event.lease));
        let changes = changes
            .map(|event| event.at)
            .filter(|at| (from..=to).contains(at));
        std::iter::once(from).chain(changes).find(|&time| {
            let leaders = self.at(time);
            leases.iter().all(|lease| leaders.contains_key(lease.as_str()))
        })
    }
}

/// Returns the seconds that it has waited.
pub(super) fn until_all_led(replicas: &[Elector], streams: usize) -> Result<f64, Error> {
    let began = now();
    while Leaders::of(replicas).led_at(now()) < streams {
        if seconds(began, now()) > LIMIT.as_secs_f64() {
            return Err("not all streams got a leader in time".into());
        }
        sleep(Duration::from_millis(250));
    }
    Ok(seconds(began, now()))
}
