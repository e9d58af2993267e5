//! Names that a store or a wrapper may mix up.

use crate::{
    lock::{InstanceId, LockError, Notes},
    testkit::contender::{Contender, long},
};

super::cases! { "Leasewarden":
    stream_names_are_compared_exactly,
    instance_ids_are_compared_exactly,
    notes_refer_to_the_same_locks,
}

/// A service may refuse a name that it cannot store, but two names must never share a lock.
async fn stream_names_are_compared_exactly(a: Contender, _: Contender) {
    let long_name = "x".repeat(300);
    let longer_name = format!("{long_name}y");
    // Names that are alike stand side by side.
    let names = [
        "Orders",
        "orders",
        "a/b",
        "a:b",
        "a-b",
        "a.b",
        "a b",
        "a_b",
        "a%2Fb",
        "a\\b",
        "../a",
        "a*",
        "a?",
        "🦀",
        "🦞",
        "\u{e9}",
        "e\u{301}",
        "orders ",
        "orders.",
        "orders-",
        &long_name,
        &longer_name,
    ];
    let mut held = Vec::new();
    for name in names {
        let holder = a.on(name).another("a holder");
        match holder.acquire(long()).await {
            Ok(_) => held.push(holder),
            Err(LockError::ActionRequired(_)) => {}
            Err(error) => panic!("nobody holds {name:?}, but: {error}"),
        }
    }
    assert!(held.len() > 1, "the service refuses nearly every name");
    for holder in &held {
        holder.holds().await;
    }
    for released in held.iter().step_by(2) {
        released.releases().await;
    }
    for holder in held.iter().skip(1).step_by(2) {
        holder.holds().await;
    }
}

async fn instance_ids_are_compared_exactly(a: Contender, b: Contender) {
    let id = format!("Host:App:{}", a.id);
    let ids = [
        id.clone(),
        id.to_lowercase(),
        id.to_uppercase(),
        format!("{id} "),
        format!(" {id}"),
        format!("{id}🦀"),
    ];
    let [holder, others @ ..] = ids.map(|id| {
        let valid = InstanceId::new(&id).expect("the kit's ids are valid");
        b.with_id(&id, valid)
    });
    holder.acquires(long(), "a free lock").await;
    holder.holds().await;
    for other in others {
        other
            .cannot_acquire(&format!("a lock that {:?} holds", holder.id))
            .await;
        // `lock_state` shows the id as it is.
        let other = other.on(other.id.as_str());
        other.acquires(long(), "a free lock").await;
        other.holds().await;
    }
}

/// A service that wraps another one passes on only what still fits it.
async fn notes_refer_to_the_same_locks(a: Contender, _: Contender) {
    // A service without notes keeps this rule.
    let Some(Notes(inner)) = a.service().notes() else {
        return;
    };
    a.acquires(long(), "a free lock").await;
    let record = a.ask("record", || inner.record(&a.stream)).await;
    assert!(
        matches!(record, Ok(Some(_))),
        "A holds a lock, but the service behind `notes` has none with that name: {record:?}. \
         If your service changes the names of streams, do not forward `notes`"
    );
}
