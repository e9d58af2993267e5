//! [`Holder`]: what the name in a lock stands for, an instance or a pause.
//!
//! A pause is an ordinary lock, so that every version and every tool obeys it. Only the holder's name distinguishes it from a leadership.

use std::time::Duration;

use super::{
    error::InvalidInput,
    types::{InstanceId, Ttl},
};

const PREFIX: &str = "paused: ";

/// The user name that the operator writes into the holder of its pauses.
pub(crate) const DECLARED: &str = "spec.paused";

/// The holder of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder<'a> {
    /// The id of an instance, which may belong to another tool.
    Instance(&'a str),
    /// The `REASON (USER)` of a pause.
    Pause(&'a str),
}

impl<'a> Holder<'a> {
    pub(crate) fn of(name: &'a str) -> Self {
        match name.strip_prefix(PREFIX) {
            Some(pause) if pause.ends_with(')') => Self::Pause(pause),
            _ => Self::Instance(name),
        }
    }

    /// The name of a pause: `paused: REASON (USER)`. It differs from any id that an elector makes, because those never end with `)`.
    pub(crate) fn pause_id(reason: &str, user: &str) -> Result<InstanceId, InvalidInput> {
        if reason.trim().is_empty() || reason.len() > 500 || reason.contains(char::is_control) {
            let text =
                "the reason for a pause must be one line of 1 to 500 bytes, without control characters";
            return Err(InvalidInput(text.to_owned()));
        }
        InstanceId::new(format!("{PREFIX}{reason} ({user})"))
    }

    /// The Pod or host. `None` for a pause.
    pub(crate) fn replica(self) -> Option<&'a str> {
        match self {
            Self::Instance(id) => Some(replica_name(id)),
            Self::Pause(_) => None,
        }
    }

    /// `REASON (USER)`, if this is a pause.
    pub(crate) fn pause(self) -> Option<&'a str> {
        match self {
            Self::Instance(_) => None,
            Self::Pause(pause) => Some(pause),
        }
    }

    pub(crate) fn is_pause(self) -> bool {
        matches!(self, Self::Pause(_))
    }

    /// The reason and the user, if this is a pause.
    pub(crate) fn reason_and_user(self) -> Option<(&'a str, &'a str)> {
        self.pause()?.strip_suffix(')')?.rsplit_once(" (")
    }

    /// Whether this is a pause that the operator holds for a `ChangeStreamLeader`.
    pub(crate) fn is_declared_pause(self) -> bool {
        self.reason_and_user().is_some_and(|(_, user)| user == DECLARED)
    }

    /// Whether this is a pause without an end, given that its lock lasts for `length`. Such a pause begins with the longest TTL.
    pub(crate) fn is_endless_pause(self, length: Duration) -> bool {
        self.is_pause() && length > Ttl::MAX.as_duration() / 2
    }

    /// If this is a pause, returns a message that says why `stream` is paused and how to resume it.
    pub(crate) fn explain_pause(self, stream: &str) -> Option<String> {
        let advice = if self.is_declared_pause() {
            "To end the pause, remove spec.paused from its ChangeStreamLeader"
        } else {
            "`leasewarden resume` ends the pause"
        };
        Some(format!("{stream} is paused: {}. {advice}", self.pause()?))
    }
}

/// The Pod or host in the id of an instance. The id is that name, an underscore and a random part, as with client-go. The name may have
/// underscores too.
pub(crate) fn replica_name(holder: &str) -> &str {
    holder.rsplit_once('_').map_or(holder, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_the_whole_name_of_its_replica() {
        for name in ["billing", "billing_eu", "_", "a__b_"] {
            assert_eq!(replica_name(InstanceId::unique(name).unwrap().as_str()), name);
        }
        assert_eq!(replica_name("other-tool"), "other-tool");
    }

    #[test]
    fn a_pause_is_told_from_any_leader() {
        let holder = Holder::pause_id("schema (v2)", "kim").unwrap();
        assert_eq!(Holder::of(holder.as_str()).pause(), Some("schema (v2) (kim)"));
        let leader = InstanceId::unique(holder.as_str()).unwrap();
        assert_eq!(Holder::of(leader.as_str()).pause(), None);
        for reason in ["", " ", "a\nb", &"x".repeat(501)] {
            let error = Holder::pause_id(reason, "kim").unwrap_err();
            assert!(error.to_string().contains("one line"), "{reason:?}");
        }
    }
}
