//! The file to which the work of both replicas appends `TOKEN REPLICA WORD [ID]`. Its order is that of time, so it needs no clock.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use leasewarden_harness::eventually_within;
use tempfile::TempDir;

/// Enough for a minimum hold, and far less than the TTL of a lock that must be released.
const LIMIT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) token: i64,
    pub(super) replica: String,
    pub(super) word: String,
    /// Of a follower's event.
    id: Option<u32>,
}

pub(super) struct Journal(TempDir);

impl Journal {
    pub(super) fn new() -> Self {
        let journal = Self(tempfile::tempdir().unwrap());
        fs::write(journal.path(), "").unwrap();
        journal
    }

    pub(super) fn path(&self) -> PathBuf {
        self.0.path().join("journal")
    }

    /// Fails if work has overlapped: a run has written after a later one has begun.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let text = fs::read_to_string(self.path()).unwrap();
        let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let parse = |line: &str| {
            let words: Vec<_> = line.split_whitespace().collect();
            Entry {
                token: words[0].parse().unwrap(),
                replica: words[1].to_owned(),
                word: words[2].to_owned(),
                id: words.get(3).map(|id| id.parse().unwrap()),
            }
        };
        let entries: Vec<_> = lines.map(parse).collect();
        for (earlier, later) in entries.iter().zip(entries.iter().skip(1)) {
            let is_in_order = if later.word == "begins" {
                later.token > earlier.token
            } else {
                (later.token, &later.replica) == (earlier.token, &earlier.replica)
            };
            assert!(is_in_order, "work has overlapped: {later:?} follows {earlier:?}");
        }
        entries
    }

    /// Waits for such an entry.
    pub(super) async fn gets(&self, what: &str, such: impl Fn(&Entry) -> bool) -> Entry {
        eventually_within(LIMIT, what, async || self.entries().into_iter().find(&such)).await
    }

    /// Waits for a new step, and returns it.
    pub(super) async fn next_step(&self) -> Entry {
        let old = self.entries().len();
        let step = async || {
            self.entries()
                .into_iter()
                .skip(old)
                .find(|entry| entry.word == "works")
        };
        eventually_within(LIMIT, "the work goes on", step).await
    }

    /// Fails if a follower has handled an event, but not one before it.
    pub(super) fn assert_no_gap(&self) {
        let entries = self.entries();
        let handled = entries.iter().filter(|entry| entry.word == "works");
        let handled: BTreeSet<_> = handled.filter_map(|entry| entry.id).collect();
        let first = entries.iter().find_map(|entry| entry.id).unwrap();
        assert_eq!(
            handled,
            (first..=*handled.last().unwrap()).collect(),
            "an event is missing"
        );
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let text = fs::read_to_string(self.path()).unwrap_or_default();
            let mut lines: Vec<_> = text.lines().collect();
            lines.dedup();
            eprintln!("--- the journal, without repeated lines\n{}", lines.join("\n"));
        }
    }
}
