//! Leases in each state. They are written by hand, so that their tokens are the same in each run.

use k8s_openapi::jiff::Timestamp;
use leasewarden_harness::Namespace;
use serde_json::{Value, json};

pub(crate) const PAUSE: &str = "paused: migration (kim)";
pub(crate) const HOUR: u64 = 3600;

/// One leadership. Each function returns a merge patch.
#[derive(Clone, Copy)]
pub(crate) struct Term<'a>(pub(crate) &'a str, pub(crate) u64);

impl Term<'_> {
    pub(crate) fn held(self, ttl_seconds: u64) -> Value {
        let mut lease = self.lease(json!({}), ttl_seconds);
        lease["spec"]["holderIdentity"] = self.0.into();
        lease
    }

    /// Released in the format of commit bb5ed98e, without a holder.
    pub(crate) fn released(self) -> Value {
        self.lease(json!({"released": true}), HOUR)
    }

    /// Released as today, with an empty holder and a duration of one second.
    pub(crate) fn released_with_empty_holder(self) -> Value {
        let mut lease = self.released();
        lease["spec"]["holderIdentity"] = "".into();
        lease["spec"]["leaseDurationSeconds"] = 1.into();
        lease
    }

    pub(crate) fn crashed(self) -> Value {
        self.lease(json!({"released": true, "crash": "OOMKilled"}), HOUR)
    }

    /// Another tool has removed the holder.
    pub(crate) fn wiped(self, ttl_seconds: u64) -> Value {
        self.lease(json!({}), ttl_seconds)
    }

    fn lease(self, mut term: Value, ttl_seconds: u64) -> Value {
        let Self(holder, number) = self;
        term["id"] = "5f0c2a9e7b1d4c38a6e4d2b09c817f35".into();
        term["holder"] = holder.into();
        term["transitions"] = number.into();
        json!({
            "metadata": {
                "labels": labels(),
                "annotations": {
                    "leasewarden.dev/ttl-ms": (ttl_seconds * 1000).to_string(),
                    "leasewarden.dev/fencing-token": (number * 100).to_string(),
                    "leasewarden.dev/term": term.to_string(),
                },
            },
            "spec": {
                "holderIdentity": null,
                "leaseDurationSeconds": ttl_seconds,
                "acquireTime": format!("2020-01-01T10:{number:02}:00.250000Z"),
                "renewTime": format!("{:.6}", Timestamp::now()),
                "leaseTransitions": number,
            },
        })
    }
}

/// Adds a record of the work.
pub(crate) fn with_work(mut lease: Value, work: Value) -> Value {
    let annotation = &mut lease["metadata"]["annotations"]["leasewarden.dev/term"];
    let mut term: Value = serde_json::from_str(annotation.as_str().unwrap()).unwrap();
    term["work"] = work;
    *annotation = term.to_string().into();
    lease
}

pub(crate) fn labels() -> Value {
    json!({"app.kubernetes.io/managed-by": "leasewarden", "app.kubernetes.io/component": "stream-lock"})
}

/// Changes a Lease, which is created empty if it is missing. Until it has our labels, no watch reports it.
pub(crate) async fn write(namespace: &Namespace, stream: &str, patch: Value) {
    if namespace.lease_if_any(stream).await.is_none() {
        let annotations = json!({"leasewarden.dev/stream": stream});
        namespace.create(stream, annotations, json!({})).await;
    }
    namespace.patch(stream, patch).await;
}
