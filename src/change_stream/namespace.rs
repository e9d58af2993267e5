//! The name of a followed collection or database, as the field `source` of a checkpoint has it.

use std::fmt;

use mongodb::bson::{Bson, Document, doc};

use crate::support::text::printable;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Namespace {
    pub(super) database: String,
    /// `None` for the whole database.
    pub(super) collection: Option<String>,
}

impl Namespace {
    /// The source of a checkpoint. `None` if it names none, so that any follower may have it.
    pub(crate) fn of(checkpoint: &Document) -> Option<Self> {
        let source = checkpoint.get_document("source").ok()?;
        Some(Self {
            database: source.get_str("db").ok()?.to_owned(),
            collection: source.get_str("coll").ok().map(str::to_owned),
        })
    }

    /// Whether both have events in common.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let collections = self.collection.as_ref().zip(other.collection.as_ref());
        self.database == other.database && collections.is_none_or(|(ours, theirs)| ours == theirs)
    }
}

impl From<Namespace> for Bson {
    fn from(namespace: Namespace) -> Self {
        let mut fields = doc! { "db": namespace.database };
        fields.extend(namespace.collection.map(|name| ("coll".to_owned(), name.into())));
        fields.into()
    }
}

/// Such as `shop.orders`, or `the database shop`.
impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&printable(&match &self.collection {
            Some(collection) => format!("{}.{collection}", self.database),
            None => format!("the database {}", self.database),
        }))
    }
}
