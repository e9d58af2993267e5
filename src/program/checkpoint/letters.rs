//! The dead letters that wait, and the call that replays them. Only the user's program has the handler, so no command can do that.

use jiff::Timestamp;
use mongodb::bson::{Document, doc};
use serde_json::json;

use super::stored::date;
use crate::{
    StreamName,
    change_stream::{DEAD_LETTERS, letters_after},
};

/// The dead letters of one stream in one database.
pub(crate) struct Letters {
    pub(crate) count: i64,
    /// How many of them lack their event, so that a replay leaves them.
    pub(crate) incomplete: i64,
    /// When the first of them was stored.
    pub(crate) oldest: Option<Timestamp>,
    /// The query that lists them in mongosh.
    pub(crate) query: String,
    /// The replay in Rust, given a `client` and a function `handle`.
    pub(crate) rust: String,
    /// The replay in Python, given a `client` and a function `handle`.
    pub(crate) python: String,
}

impl Letters {
    /// The aggregation that sums up the letters of `stream`. It yields one document, or none if there are no letters.
    pub(super) fn pipeline(stream: &StreamName) -> [Document; 2] {
        let sums = doc! {
            "_id": null,
            "count": { "$sum": 1_i64 },
            "incomplete": { "$sum": { "$cond": ["$complete", 0_i64, 1_i64] } },
            "time": { "$min": "$time" },
        };
        [
            doc! { "$match": letters_after(stream.as_str(), "") },
            doc! { "$group": sums },
        ]
    }

    pub(super) fn new(database: &str, stream: &StreamName, sums: &Document) -> Self {
        let stream = stream.as_str();
        // Quote the names as JSON, because a JSON string is also valid in JavaScript and Python.
        let (quoted_database, quoted_stream) = (json!(database), json!(stream));
        Self {
            count: sums.get_i64("count").unwrap_or_default(),
            incomplete: sums.get_i64("incomplete").unwrap_or_default(),
            oldest: date(sums),
            query: format!(
                "db.getSiblingDB({quoted_database}).getCollection({DEAD_LETTERS:?}).find({{stream: {quoted_stream}}}, {{event: 0}})"
            ),
            rust: format!(
                "DeadLetters::new(&client.database({database:?})).replay({stream:?}, handle).await"
            ),
            python: format!("DeadLetters(client[{quoted_database}]).replay({quoted_stream}, handle)"),
        }
    }

    pub(crate) fn can_be_replayed(&self) -> bool {
        self.count > self.incomplete
    }
}
