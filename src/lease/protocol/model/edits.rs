//! Edits of the Lease by other people and tools.

use serde_json::json;

use super::{contender::Contender, server::wall, world::World};
use crate::{
    lease::protocol::{time::micro_time, wire::Lease},
    lock::InstanceId,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Edit {
    /// Adds an annotation that has nothing to do with the lock.
    Label,
    /// Sets `leaseDurationSeconds` to 1.
    Shorten,
    /// Sets `leaseDurationSeconds` to 1 and removes our annotations, as applying an old manifest does.
    Strip,
    /// Removes the holder as a former client-go leader does. It also sets the duration to 1 and renewTime to now.
    Wipe,
    Delete,
}

pub(super) const EDITS: [Edit; 5] = [Edit::Label, Edit::Shorten, Edit::Strip, Edit::Wipe, Edit::Delete];

/// A holder that some processes cannot know about, because somebody edited or deleted the Lease.
#[derive(Debug, Clone)]
pub(super) struct Hidden {
    holder: String,
    from: Vec<usize>,
}

impl World {
    pub(super) fn edit(&mut self, edit: Edit) {
        let Some(found) = self.server.lease.clone() else {
            return;
        };
        let time = std::time::Duration::from_millis(self.time);
        let mut lease = Lease::clone(&found);
        let spec = &mut lease.spec;
        let annotations = &mut lease.metadata.annotations;
        let what = match edit {
            Edit::Label => {
                let time = time.as_millis().to_string();
                annotations.others.insert("team".to_owned(), json!(time));
                "adds an annotation"
            }
            Edit::Shorten => {
                spec.lease_duration_seconds = Some(1);
                "sets leaseDurationSeconds to 1"
            }
            Edit::Strip => {
                spec.lease_duration_seconds = Some(1);
                (annotations.term, annotations.ttl_ms) = (None, None);
                "sets leaseDurationSeconds to 1 and removes our annotations"
            }
            Edit::Wipe => {
                spec.holder_identity = Some(String::new());
                spec.lease_duration_seconds = Some(1);
                spec.renew_time = micro_time(wall(time));
                "removes the holder"
            }
            Edit::Delete => "deletes the Lease",
        };
        self.trace(|| format!("somebody {what}"));
        if let Some(holder) = found.holder_who_may_act() {
            let from = self.hidden_from(edit, holder, &found, &lease);
            if edit == Edit::Delete || !from.is_empty() {
                let holder = holder.to_owned();
                self.hidden.push(Hidden { holder, from });
            }
        }
        if edit == Edit::Delete {
            self.server.delete();
        } else {
            self.server.store(time, lease);
        }
    }

    fn hidden_from(&self, edit: Edit, holder: &str, before: &Lease, after: &Lease) -> Vec<usize> {
        let all = 0..self.known.len();
        let knows = |process: usize| {
            let state = self.known[process].state(self.now(process), self.wall(process), None);
            state.is_some_and(|state| state.holder == holder)
        };
        if edit == Edit::Delete {
            return all.filter(|&process| !knows(process)).collect();
        }
        // Without our annotations, only processes that have seen this write know the TTL, and a holder that was removed looks as
        // if it had released the lock. The next holder may then hand the lock over to any process.
        let knows_ttl = |process: usize| knows(process) && self.known[process].version() == before.version();
        let is_hidden =
            after.holder_who_may_act().is_none() || (edit == Edit::Strip && !all.clone().all(knows_ttl));
        if is_hidden { all.collect() } else { vec![] }
    }

    /// Whether these two may lead at once, because one of them cannot know about the other.
    pub(super) fn is_excused(&self, a: &Contender, b: &Contender) -> bool {
        let hidden = |id: &InstanceId, from: usize| {
            self.hidden
                .iter()
                .any(|hidden| hidden.holder == id.as_str() && hidden.from.contains(&from))
        };
        hidden(&a.own.id, b.process) || hidden(&b.own.id, a.process)
    }
}

/// Makes a holder that another tool removed look as if it had released.
pub(super) fn forgive_wiping(lease: &mut Lease) {
    let is_wiped = lease.holder().is_empty();
    if is_wiped && let Some(term) = &mut lease.metadata.annotations.term {
        term.released = true;
    }
}
