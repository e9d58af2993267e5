use serde_json::{Value, json};

use super::*;

const MARK: &str = "leasewarden-ended:0123456789abcdef0123456789abcdef\n";

fn pod(name: &str, status: &Value) -> ObservedPod {
    serde_json::from_value(json!({"metadata": {"name": name}, "status": status})).unwrap()
}

fn terminated(reason: &str, code: i32, message: &str) -> Value {
    json!({"terminated": {"reason": reason, "exitCode": code, "message": message}})
}

#[test]
fn only_an_ordinary_exit_with_a_mark_is_proof() {
    for (state, proofs) in [
        (terminated("OOMKilled", 137, MARK), 1),
        (terminated("Completed", 0, MARK), 1),
        (terminated("Error", 254, MARK), 1),
        (terminated("Error", 137, ""), 0),
        // A killed shim, lost runtime state, CRI-O, and a start that timed out.
        (terminated("Error", 255, MARK), 0),
        (terminated("Unknown", 255, MARK), 0),
        (terminated("Error", -1, MARK), 0),
        (terminated("StartError", 128, MARK), 0),
        // The kubelet and virtual kubelet invent these.
        (terminated("ContainerStatusUnknown", 137, MARK), 0),
        (terminated("NotFound", -137, "Container was not found"), 0),
        (json!({"waiting": {"reason": "Error", "message": MARK}}), 0),
        (Value::Null, 0),
    ] {
        for kind in [
            "containerStatuses",
            "initContainerStatuses",
            "ephemeralContainerStatuses",
        ] {
            for field in ["state", "lastState"] {
                let status = json!({"phase": "Failed", "message": MARK, kind: [{}, {"restartCount": 3, field: state}]});
                assert_eq!(proven_exits(&pod("a", &status)).count(), proofs, "{status}");
            }
        }
    }
}

#[test]
fn an_exit_is_remembered_while_its_pod_shows_it_and_a_little_longer() {
    let crashed = pod(
        "a",
        &json!({"containerStatuses": [{"state": terminated("Error", 1, MARK)}]}),
    );
    let hash = hash_in(MARK).unwrap();
    let now = Instant::now();
    for (events, stays) in [
        (vec![Event::Apply(crashed.clone())], true),
        (vec![Event::Init, Event::InitApply(crashed.clone())], true),
        (vec![Event::Delete(pod("b", &json!({})))], true),
        (vec![Event::Init], false),
        (vec![Event::Apply(pod("a", &json!({})))], false),
        (vec![Event::Delete(crashed.clone())], false),
    ] {
        let mut exits = Exits::default();
        assert!(exits.apply(&Event::Apply(crashed.clone()), now));
        assert!(events.iter().all(|event| !exits.apply(event, now)));
        assert!(exits.get(&hash).is_some());
        exits.apply(&Event::Apply(pod("b", &json!({}))), now + RETENTION);
        assert_eq!(exits.get(&hash).is_some(), stays, "{events:?}");
    }
}
