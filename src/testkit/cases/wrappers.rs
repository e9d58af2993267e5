//! A service that wraps another one passes on only what still fits it.

use crate::{
    lock::Notes,
    testkit::contender::{Contender, long},
};

super::cases! { "Leasewarden":
    notes_refer_to_the_same_locks,
}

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
