//! Shares out among the namespaces how many objects are reconciled at the same time.
//!
//! A namespace never takes more slots than it leaves free. So if it has thousands of changes, or a webhook that hangs, the others do not
//! wait for it.

use std::{collections::HashMap, sync::Mutex};

use crate::support::mutex::lock;

/// How many slots each namespace has taken.
#[derive(Default)]
pub(crate) struct Slots(Mutex<HashMap<Option<String>, u16>>);

/// It is free again when this is dropped.
pub(crate) struct Slot<'a> {
    slots: &'a Slots,
    namespace: Option<String>,
}

impl Slots {
    pub(crate) const ALL: u16 = 100;

    pub(crate) fn take(&self, namespace: Option<String>) -> Option<Slot<'_>> {
        let mut taken = lock(&self.0);
        let free = Self::ALL - taken.values().sum::<u16>();
        (taken.get(&namespace).copied().unwrap_or(0) < free).then(|| {
            *taken.entry(namespace.clone()).or_default() += 1;
            Slot {
                slots: self,
                namespace,
            }
        })
    }
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        let mut taken = lock(&self.slots.0);
        if let Some(count @ 2..) = taken.remove(&self.namespace) {
            taken.insert(self.namespace.take(), count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_greedy_namespace_leaves_slots_for_the_next() {
        let slots = Slots::default();
        let take_all = |namespace: &str| -> Vec<_> {
            std::iter::from_fn(|| slots.take(Some(namespace.to_owned()))).collect()
        };
        let taken = ["a", "b", "c"].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [50, 25, 13]);
        drop(taken);
        assert!(lock(&slots.0).is_empty());
    }
}
