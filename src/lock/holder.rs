//! Reads the holder of a lock: the id of an instance, or a pause.
//!
//! A pause is an ordinary lock, so that every version and every tool obeys it. Only the holder's name distinguishes it from a leadership.

use std::time::Duration;

use super::{
    error::InvalidInput,
    types::{InstanceId, Ttl},
};

const PREFIX: &str = "paused: ";

/// Builds the holder of a pause: `paused: REASON (USER)`. It differs from any id that an elector makes, because those never end with `)`.
pub(crate) fn pause_holder(reason: &str, user: &str) -> Result<InstanceId, InvalidInput> {
    let unusable = || {
        InvalidInput(
            "the reason for a pause must be one line of 1 to 500 bytes, without control characters"
                .to_owned(),
        )
    };
    if reason.trim().is_empty() || reason.len() > 500 || reason.contains(char::is_control) {
        return Err(unusable());
    }
    InstanceId::new(format!("{PREFIX}{reason} ({user})"))
}

/// `REASON (USER)`, if this holder is a pause.
pub(crate) fn pause_reason(holder: &str) -> Option<&str> {
    holder.strip_prefix(PREFIX).filter(|rest| rest.ends_with(')'))
}

/// Whether `holder` is a pause without an end, given that its lock lasts for `length`. Such a pause begins with the longest TTL.
pub(crate) fn is_endless_pause(holder: &str, length: Duration) -> bool {
    pause_reason(holder).is_some() && length > Ttl::MAX.as_duration() / 2
}

/// The user name that the operator writes into the holder of its pauses.
pub(crate) const DECLARED: &str = "spec.paused";

/// Whether this holder is a pause that the operator holds for a `ChangeStreamLeader`.
pub(crate) fn is_declared_pause(holder: &str) -> bool {
    let user = pause_reason(holder).and_then(|reason| reason.strip_suffix(')')?.rsplit_once(" ("));
    user.is_some_and(|(_, user)| user == DECLARED)
}

/// If `holder` is a pause, returns a message that says why `stream` is paused and how to resume it.
pub(crate) fn explain_pause(stream: &str, holder: &str) -> Option<String> {
    let advice = if is_declared_pause(holder) {
        "To end the pause, remove spec.paused from its ChangeStreamLeader"
    } else {
        "`leasewarden resume` ends the pause"
    };
    Some(format!("{stream} is paused: {}. {advice}", pause_reason(holder)?))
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
        let holder = pause_holder("schema (v2)", "kim").unwrap();
        assert_eq!(pause_reason(holder.as_str()), Some("schema (v2) (kim)"));
        let leader = InstanceId::unique(holder.as_str()).unwrap();
        assert_eq!(pause_reason(leader.as_str()), None);
        for reason in ["", " ", "a\nb", &"x".repeat(501)] {
            let error = pause_holder(reason, "kim").unwrap_err();
            assert!(error.to_string().contains("one line"), "{reason:?}");
        }
    }
}
