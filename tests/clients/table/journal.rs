//! The file to which the work of both replicas appends `TOKEN REPLICA WORD [ID]`. Its order is that of time, so it needs no clock.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::Write,
    path::PathBuf,
    time::Duration,
};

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

pub(super) struct Journal {
    folder: TempDir,
    name: String,
}

impl Journal {
    pub(super) fn new() -> Self {
        Self::named("journal")
    }

    pub(super) fn named(name: &str) -> Self {
        let journal = Self {
            folder: tempfile::tempdir().unwrap(),
            name: name.to_owned(),
        };
        fs::write(journal.path(), "").unwrap();
        journal
    }

    pub(super) fn path(&self) -> PathBuf {
        self.folder.path().join(&self.name)
    }

    /// Appends an entry of the test itself.
    pub(super) fn note(&self, word: &str) {
        let mut file = File::options().append(true).open(self.path()).unwrap();
        file.write_all(format!("0 test {word}\n").as_bytes()).unwrap();
    }

    /// Fails if work has overlapped.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let entries = self.unchecked_entries();
        assert_eq!(overlap(&entries), None);
        entries
    }

    pub(super) fn unchecked_entries(&self) -> Vec<Entry> {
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
        lines.map(parse).collect()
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

/// Describes the first entry that a run has written after a later one has begun.
pub(super) fn overlap(entries: &[Entry]) -> Option<String> {
    let mut pairs = entries.iter().zip(entries.iter().skip(1));
    pairs.find_map(|(earlier, later)| {
        let is_in_order = if later.word == "begins" {
            later.token > earlier.token
        } else {
            (later.token, &later.replica) == (earlier.token, &earlier.replica)
        };
        (!is_in_order).then(|| format!("work has overlapped: {later:?} follows {earlier:?}"))
    })
}

impl Drop for Journal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let text = fs::read_to_string(self.path()).unwrap_or_default();
            let mut lines: Vec<_> = text.lines().collect();
            lines.dedup();
            eprintln!("--- {}, without repeated lines\n{}", self.name, lines.join("\n"));
        }
    }
}
