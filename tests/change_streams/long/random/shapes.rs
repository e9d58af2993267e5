//! Compares what a handler gets with the raw event, byte by byte.

use mongodb::{
    bson::{
        Bson, Document, RawBsonRef, RawDocument, RawDocumentBuf, deserialize_from_slice, rawdoc,
        serialize_to_bson,
    },
    change_stream::event::ChangeStreamEvent,
};
use serde::{Deserialize, de::DeserializeOwned};

/// A type that a user may choose for the documents.
pub(super) trait Shape: DeserializeOwned + Clone + Send + Sync + 'static {
    fn decode(stored: &RawDocument) -> Option<Self>;
    fn encode(&self) -> RawDocumentBuf;
}

impl Shape for Document {
    /// Not by serde, which takes some keys for Extended JSON.
    fn decode(stored: &RawDocument) -> Option<Self> {
        stored.try_into().ok()
    }

    fn encode(&self) -> RawDocumentBuf {
        self.try_into().unwrap()
    }
}

impl Shape for RawDocumentBuf {
    fn decode(stored: &RawDocument) -> Option<Self> {
        Some(stored.to_owned())
    }

    fn encode(&self) -> RawDocumentBuf {
        self.clone()
    }
}

#[derive(Clone, Deserialize)]
pub(super) struct Order {
    status: String,
    total: i32,
}

impl Shape for Order {
    fn decode(stored: &RawDocument) -> Option<Self> {
        deserialize_from_slice(stored.as_bytes()).ok()
    }

    fn encode(&self) -> RawDocumentBuf {
        rawdoc! { "status": self.status.as_str(), "total": self.total }
    }
}

/// The fields of an event that have a value, by their paths.
pub(super) type Fields = Vec<(&'static str, RawDocumentBuf)>;

const IMAGES: [&str; 2] = ["fullDocument", "fullDocumentBeforeChange"];
const OTHERS: [&str; 11] = [
    "operationType",
    "ns",
    "documentKey",
    "clusterTime",
    "wallTime",
    "lsid",
    "txnNumber",
    "updateDescription.updatedFields",
    "updateDescription.removedFields",
    "updateDescription.truncatedArrays",
    "updateDescription.disambiguatedPaths",
];

/// A handler cannot tell an empty part of `updateDescription` from one that the pipeline has removed.
fn field(path: &'static str, value: Bson) -> Option<(&'static str, RawDocumentBuf)> {
    let is_empty = [Bson::Null, Bson::Array(Vec::new()), Document::new().into()].contains(&value);
    (!is_empty).then(|| (path, Document::from_iter([(String::new(), value)]).encode()))
}

pub(super) fn delivered<T: Shape>(event: &ChangeStreamEvent<T>) -> Fields {
    let update = event.update_description.as_ref();
    let others: [Bson; 11] = [
        serialize_to_bson(&event.operation_type).unwrap(),
        serialize_to_bson(&event.ns).unwrap(),
        event.document_key.clone().into(),
        event.cluster_time.into(),
        event.wall_time.into(),
        event.lsid.clone().into(),
        event.txn_number.into(),
        update.map(|update| update.updated_fields.clone()).into(),
        update.map(|update| update.removed_fields.clone()).into(),
        serialize_to_bson(&update.map(|update| &update.truncated_arrays)).unwrap(),
        update
            .and_then(|update| update.disambiguated_paths.clone())
            .into(),
    ];
    let images = IMAGES
        .into_iter()
        .zip([&event.full_document, &event.full_document_before_change]);
    let images = images.filter_map(|(path, image)| Some((path, image.as_ref()?.encode())));
    let others = OTHERS
        .into_iter()
        .zip(others)
        .filter_map(|(path, value)| field(path, value));
    images.chain(others).collect()
}

/// `None` if the event cannot be decoded.
pub(super) fn stored<T: Shape>(event: &RawDocument) -> Option<Fields> {
    let mut fields = Fields::new();
    for path in IMAGES {
        if let Some(RawBsonRef::Document(image)) = event.get(path).unwrap() {
            fields.push((path, T::decode(image)?.encode()));
        }
    }
    for path in OTHERS {
        let mut value = Some(RawBsonRef::Document(event));
        for key in path.split('.') {
            value = value.and_then(|outer| outer.as_document()?.get(key).unwrap());
        }
        if let Some(value) = value {
            fields.extend(field(path, value.try_into().ok()?));
        }
    }
    Some(fields)
}
