//! Proves that the table has every pair of values that can exist.

use std::collections::BTreeSet;

use super::{Event, Language, Locks, Manner, ROWS, Watchdog, Work};

const IMPOSSIBLE: [(&str, &str, &str); 5] = [
    ("Asyncio", "Follower", "the Python follower needs a thread"),
    ("Node", "Follower", "this client has no follower"),
    ("Java", "Follower", "this client has no follower"),
    ("Bash", "Follower", "this client has no follower"),
    (
        "Follower",
        "Polls",
        "the loop is the follower's, and the handler gets called",
    ),
];

#[test]
fn each_possible_pair_has_a_row() {
    let factors = [
        Language::names(),
        Work::names(),
        Watchdog::names(),
        Manner::names(),
        Event::names(),
    ];
    let mut missing = BTreeSet::new();
    for (index, factor) in factors.iter().enumerate() {
        for other in factors[index + 1..].concat() {
            missing.extend(factor.iter().map(|&value| (value, other)));
        }
    }
    for row in ROWS {
        let values = format!(
            "{:?} {:?} {:?} {:?} {:?}",
            row.language, row.work, row.watchdog, row.manner, row.event
        );
        let has = |name| values.split(' ').any(|value| value == name);
        missing.retain(|&(first, second)| !(has(first) && has(second)));
    }
    for (first, second, reason) in IMPOSSIBLE {
        assert!(
            missing.remove(&(first, second)),
            "a row has {first} and {second}, but {reason}"
        );
    }
    assert!(missing.is_empty(), "no row has {missing:?}");
}

/// `hack/test.sh` finds a test's servers by its module.
#[test]
fn each_row_names_its_servers() {
    for row in ROWS {
        assert_eq!(row.module == "mongodb", row.work == Work::Follower, "{row:?}");
        assert_eq!(row.module == "redis", row.locks == Locks::Redis, "{row:?}");
    }
}
