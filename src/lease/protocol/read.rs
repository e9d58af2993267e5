//! Interprets the fields of a Lease: its holder, its TTL and its fencing token.
//!
//! Other tools change the spec but not our annotations. So the annotations `term` and `ttl-ms` count only while they match the
//! spec: the spec's `leaseTransitions` must equal the one in `term`, and the spec's holder must equal the one in `term` or be empty.
//! Otherwise only the spec counts.
//!
//! [`known`](super::known) decides who may take a Lease.

use std::time::{Duration, SystemTime};

use super::{
    time,
    wire::{Lease, Term},
};
use crate::lock::{FencingToken, Holder, LockError, Outcome, Ttl, WorkRecord};

impl Lease {
    /// Checks that the Lease can be a lock.
    pub(crate) fn check(&self) -> Result<(), LockError> {
        let version = self.metadata.resource_version.as_deref().unwrap_or_default();
        if version.parse::<u64>().is_err() {
            return Err(self.unusable(&format!(
                "its resourceVersion {version:?} is not a number, so it cannot be a fencing token"
            )));
        }
        if self.metadata.uid.as_deref().unwrap_or_default().is_empty() {
            return Err(self.unusable("it has no metadata.uid"));
        }
        Ok(())
    }

    pub(crate) fn unusable(&self, problem: &str) -> LockError {
        let name = &self.metadata.name;
        let namespace = self.metadata.namespace.as_deref().unwrap_or_default();
        LockError::ActionRequired(format!("Lease {namespace}/{name} cannot be used: {problem}"))
    }

    /// The resourceVersion. Kubernetes promises that it is a decimal number, and rises within a resource type.
    pub(crate) fn version(&self) -> u64 {
        let version = self.metadata.resource_version.as_deref();
        version.and_then(|version| version.parse().ok()).unwrap_or(0)
    }

    /// The holder in the spec. Empty if it has none.
    pub(crate) fn holder(&self) -> &str {
        self.spec.holder_identity.as_deref().unwrap_or_default()
    }

    /// `leaseDurationSeconds`, if it is set and positive.
    pub(crate) fn duration(&self) -> Option<Duration> {
        let seconds = u64::try_from(self.spec.lease_duration_seconds?).ok()?;
        (seconds > 0).then(|| Duration::from_secs(seconds))
    }

    pub(crate) fn acquire_time(&self) -> Option<SystemTime> {
        time::parse(self.spec.acquire_time.as_deref()?)
    }

    pub(crate) fn renew_time(&self) -> Option<SystemTime> {
        time::parse(self.spec.renew_time.as_deref()?)
    }

    pub(crate) fn transitions(&self) -> i64 {
        self.spec.lease_transitions.unwrap_or(0)
    }

    /// The process that wrote the Lease, whether the `term` annotation matches the spec or not.
    pub(crate) fn writer(&self) -> Option<&str> {
        Some(&self.metadata.annotations.term.as_ref()?.writer)
    }

    /// The `term` annotation, if it matches the spec.
    pub(crate) fn term(&self) -> Option<&Term> {
        let holder = self.holder();
        self.metadata.annotations.term.as_ref().filter(|term| {
            term.transitions == self.transitions()
                // After a release, the spec has no holder. If it has one, another tool wrote it.
                && (holder.is_empty() || (term.holder == holder && !term.released))
        })
    }

    /// Whether the Lease has our label `component`, or its last holder was one of our instances.
    pub(crate) fn is_ours(&self) -> bool {
        self.is_labelled() || self.term().is_some()
    }

    /// The instance that may act as the holder, even if the lock has expired: the one in the spec, or one that another tool removed
    /// from it. `None` if the lock was never held, or if its holder released it.
    pub(crate) fn holder_who_may_act(&self) -> Option<&str> {
        match self.holder() {
            "" => self
                .term()
                .filter(|term| !term.released)
                .map(|term| term.holder.as_str()),
            holder => Some(holder),
        }
    }

    /// The hash of the holder's [mark](crate::lease::mark), if it has asked for crash takeover.
    pub(crate) fn container(&self) -> Option<&str> {
        self.term().filter(|term| !term.released)?.container.as_deref()
    }

    /// The report of the present or the last holder about its work.
    pub(crate) fn work(&self) -> Option<&WorkRecord> {
        self.term()?.work.as_deref()
    }

    /// When work last finished, in seconds since 1970.
    pub(crate) fn finished_at(&self) -> Option<i64> {
        let (term, work) = (self.term()?, self.work()?);
        // In the format of 0.1.6, a record has no such time. The write that has reported the outcome tells it.
        let has_finished = work.outcome == Some(Outcome::Finished) && !Holder::of(&term.holder).is_pause();
        work.finished_at.or_else(|| {
            self.renew_time()
                .filter(|_| has_finished)
                .map(time::whole_seconds)
        })
    }

    /// How long a contender must see this Lease unchanged before it may take the lock. If somebody shortened
    /// `leaseDurationSeconds`, the TTL that the holder wrote to `ttl-ms` still counts.
    pub(crate) fn contender_ttl(&self) -> Duration {
        self.duration()
            .max(self.holder_ttl())
            .unwrap_or(Ttl::DEFAULT.as_duration())
    }

    /// The length of the minimum hold, if the holder has announced one. `leaseDurationSeconds` is rounded up, so a second is taken off it.
    pub(crate) fn minimum_hold(&self) -> Option<Duration> {
        if !self.work()?.minimum_hold {
            return None;
        }
        let exact = self.holder_ttl()?;
        Some(exact.max(self.contender_ttl().saturating_sub(Duration::from_secs(1))))
    }

    /// Whether `leaseDurationSeconds` is below the holder's TTL. On a held lock, that means an edit, which the next renewal reverts.
    pub(crate) fn is_shortened(&self) -> bool {
        self.holder_ttl() > self.duration()
    }

    /// The holder's exact TTL, for people to read.
    pub(crate) fn shown_ttl(&self) -> Option<Duration> {
        self.holder_ttl().or(self.duration())
    }

    /// The TTL that the holder wrote to `ttl-ms`, if it matches the spec.
    pub(crate) fn holder_ttl(&self) -> Option<Duration> {
        let millis = self.term().and(self.metadata.annotations.ttl_ms.as_deref())?;
        let millis = millis.parse().ok().filter(|&millis| millis > 0)?;
        Some(Duration::from_millis(millis))
    }

    /// When the lock expires unless it is renewed. This is for people to read. No decision depends on it.
    ///
    /// The API server records the time of the write in whole seconds, rounded down. `renewTime` is more exact, and is used if it
    /// agrees.
    pub(crate) fn expires_at(&self) -> Option<SystemTime> {
        const SECOND: Duration = Duration::from_secs(1);
        let written = match (self.metadata.written, self.renew_time()) {
            (Some(written), Some(renewed)) if renewed >= written && renewed < written + SECOND => renewed,
            (Some(written), _) => written + SECOND,
            (None, renewed) => renewed?,
        };
        written.checked_add(self.shown_ttl()?)
    }

    /// The stored token.
    ///
    /// # Errors
    /// The start of the annotation's text, if it is no usable token: not a number, below 1, or `i64::MAX`, after which there is no
    /// higher token.
    pub(crate) fn token(&self) -> Result<Option<FencingToken>, String> {
        let Some(text) = &self.metadata.annotations.fencing_token else {
            return Ok(None);
        };
        let token = text.parse().ok().and_then(FencingToken::new);
        match token.filter(|token| token.get() < i64::MAX) {
            None => Err(text.chars().take(40).collect()),
            token => Ok(token),
        }
    }

    /// The current holder's token. `None` if another tool changed the holder.
    pub(crate) fn shown_token(&self) -> Option<FencingToken> {
        self.term().and(self.token().ok()?)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::{Value, json};

    use super::*;

    pub(crate) fn lease(annotations: &Value, spec: &Value) -> Lease {
        serde_json::from_value(json!({
            "metadata": {"name": "orders", "uid": "u1", "resourceVersion": "7", "annotations": annotations},
            "spec": spec,
        }))
        .unwrap()
    }

    fn term(holder: &str, released: bool) -> String {
        json!({"id": "w", "holder": holder, "transitions": 3, "released": released}).to_string()
    }

    fn held(term: Option<String>, holder: &str, transitions: i64) -> Lease {
        let mut annotations =
            json!({"leasewarden.dev/ttl-ms": "30000", "leasewarden.dev/fencing-token": "5"});
        if let Some(term) = term {
            annotations["leasewarden.dev/term"] = term.into();
        }
        let spec =
            json!({"holderIdentity": holder, "leaseTransitions": transitions, "leaseDurationSeconds": 10});
        lease(&annotations, &spec)
    }

    #[test]
    fn annotations_count_only_while_they_match_the_spec() {
        let (short, long) = (Duration::from_secs(10), Duration::from_secs(30));
        let a = || Some(term("a", false));
        let released = || Some(term("a", true));
        let table = [
            ("ours", held(a(), "a", 3), Some("a"), long),
            ("another took over", held(a(), "b", 4), Some("b"), short),
            ("another, transitions kept", held(a(), "b", 3), Some("b"), short),
            ("same holder again", held(a(), "a", 4), Some("a"), short),
            ("wiped", held(a(), "", 3), Some("a"), long),
            ("released", held(released(), "", 3), None, long),
            (
                "released, then named again",
                held(released(), "a", 3),
                Some("a"),
                short,
            ),
            ("freed by a foreign holder", held(a(), "", 4), None, short),
            ("never ours, held", held(None, "a", 0), Some("a"), short),
            ("never ours, free", held(None, "", 0), None, short),
            ("torn annotation", held(Some("{".into()), "", 0), None, short),
        ];
        for (what, lease, holder, ttl) in table {
            assert_eq!(lease.holder_who_may_act(), holder, "{what}");
            assert_eq!(lease.contender_ttl(), ttl, "{what}");
        }
    }

    #[test]
    fn a_lease_with_no_spec_is_free() {
        let lease = lease(&Value::Null, &Value::Null);
        assert_eq!(lease.holder_who_may_act(), None);
        assert_eq!(lease.contender_ttl(), Ttl::DEFAULT.as_duration());
    }

    // Reported against client-go (#762), ome (#913) and rustfs/operator (#193).
    #[test]
    fn scenario_08_odd_durations_in_a_lease_are_read_without_an_error() {
        for (seconds, read) in [
            (-1, None),
            (0, None),
            (i64::from(i32::MAX), Some(Duration::from_secs(0x7fff_ffff))),
        ] {
            let spec = json!({"holderIdentity": "x", "leaseDurationSeconds": seconds});
            assert_eq!(lease(&json!({}), &spec).duration(), read);
        }
    }

    #[test]
    fn an_unusable_token_is_not_taken_for_a_missing_one() {
        let token = |text: Option<&str>| {
            let mut lease = Lease::default();
            lease.metadata.annotations.fencing_token = text.map(str::to_owned);
            lease.token()
        };
        for text in [
            "18446744073709551615",
            "9223372036854775807",
            "0",
            "-1",
            "",
            "x",
            "1.5",
        ] {
            assert_eq!(token(Some(text)), Err(text.to_owned()));
        }
        assert_eq!(token(None), Ok(None));
        assert_eq!(
            token(Some("9223372036854775806")),
            Ok(FencingToken::new(i64::MAX - 1))
        );
    }
}
