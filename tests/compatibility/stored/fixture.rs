//! Finds the fixtures, and moves their times to the present. [`load`](super::load) puts them into a store.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use serde_json::{Map, Value};

/// Every fixture's tokens were raised above this. No resourceVersion gets so high, and no clock before the year 2255. So a higher token
/// can only come from reading the stored one.
pub(super) const RAISED_TOKEN: i64 = 9_000_000_000_000;

const DAY: i64 = 24 * 3600;

/// The files with this name in all folders of `fixtures`, sorted by path.
pub(super) fn files(name: &str) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/compatibility/fixtures");
    let folders = fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = folders.map(|folder| folder.join(name)).collect();
    files.retain(|file| file.exists());
    assert!(!files.is_empty(), "no fixture has a {name}");
    files.sort();
    files
}

/// The data that one commit has written to one store.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Fixture {
    #[serde(skip)]
    file: PathBuf,
    dumped_at: Timestamp,
    /// The clock of a lock file at that moment.
    pub(super) micros_since_boot: Option<i64>,
    pub(super) streams: BTreeMap<String, Expected>,
}

/// The state in which the writer left a stream.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Expected {
    /// Whether a leader, a minimum hold or a pause keeps others from leading.
    pub(super) is_held: bool,
    /// Whether the hold of a job that has crashed keeps other jobs from running.
    #[serde(default)]
    pub(super) has_hold_on_record: bool,
    pub(super) last_token: i64,
    pub(super) shows: Map<String, Value>,
}

impl Fixture {
    /// The fixtures whose data is in a file with this name. Each announces itself when its turn comes, so that a failure names it.
    pub(super) fn all(name: &str) -> impl Iterator<Item = Self> {
        files(name).into_iter().map(|file| {
            println!("with {}", file.display());
            let expected = fs::read_to_string(file.with_extension("expected.json")).unwrap();
            Self {
                file,
                ..serde_json::from_str(&expected).unwrap()
            }
        })
    }

    /// The data, as if it had just been dumped.
    pub(super) fn text(&self) -> String {
        self.text_of_age(Duration::ZERO)
    }

    pub(super) fn text_of_age(&self, age: Duration) -> String {
        let text = fs::read_to_string(&self.file).unwrap();
        move_times(&text, self.dumped_at, Timestamp::now() - age)
    }

    /// Like [`text`](Self::text), for another file of the folder. `None` if there is none.
    pub(super) fn text_of(&self, name: &str) -> Option<String> {
        let file = self.file.with_file_name(name);
        let text = file.exists().then(|| fs::read_to_string(file).unwrap())?;
        Some(move_times(&text, self.dumped_at, Timestamp::now()))
    }

    pub(super) fn days_since_dump(&self) -> i64 {
        Timestamp::now().as_second() / DAY - self.dumped_at.as_second() / DAY
    }
}

/// Moves all wall-clock times by the whole seconds between `from` and `to`, and changes nothing else.
///
/// This works on the text, because times are also inside JSON that is stored as a string. A number counts as a time if it is near `from`.
/// In milliseconds, it may be 70 years later, because a pause without an end is stored with a TTL of 68 years.
fn move_times(text: &str, from: Timestamp, to: Timestamp) -> String {
    let (from, by) = (from.as_second(), to.as_second() - from.as_second());
    let seconds = from - DAY..from + DAY;
    let millis = (from - DAY) * 1000..(from + 70 * 365 * DAY) * 1000;
    let (mut moved, mut rest) = (String::new(), text);
    while let Some(start) = rest.find(|each: char| each.is_ascii_alphanumeric()) {
        moved += &rest[..start];
        rest = &rest[start..];
        let date = rest.get(.."2000-01-01T00:00:00".len());
        let date = date.and_then(|date| Some((date, format!("{date}Z").parse::<Timestamp>().ok()?)));
        let word = rest.split(|each: char| !each.is_ascii_alphanumeric()).next();
        let word = word.unwrap();
        let (old, new) = match (date, word.parse::<i64>()) {
            (Some((date, time)), _) => {
                let time = time + SignedDuration::from_secs(by);
                (date, time.to_string().replace('Z', ""))
            }
            (_, Ok(time)) if seconds.contains(&time) => (word, (time + by).to_string()),
            (_, Ok(time)) if millis.contains(&time) => (word, (time + by * 1000).to_string()),
            _ => (word, word.to_owned()),
        };
        moved += &new;
        rest = &rest[old.len()..];
    }
    moved + rest
}

#[test]
fn times_move_but_tokens_and_ids_stay() {
    let [from, to] = ["2027-01-15T08:00:00Z", "2037-01-15T08:00:01Z"].map(|time| time.parse().unwrap());
    for (old, new) in [
        (
            "\"2027-01-15T07:59:59.250000Z\"",
            "\"2037-01-15T08:00:00.250000Z\"",
        ),
        (r#"{\"last_at\":1800000000}"#, r#"{\"last_at\":2115619201}"#),
        ("(1800000000123,3600000)", "(2115619201123,3600000)"),
        ("9000000000001 a1800000000", "9000000000001 a1800000000"),
    ] {
        assert_eq!(move_times(old, from, to), new);
    }
}
