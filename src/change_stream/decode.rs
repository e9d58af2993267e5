//! Turns a raw event into the driver's type.
//!
//! Serde alone cannot do that. It mistakes a key such as `$date` for extended JSON, and requires fields that a `$project` removes.

use std::any::Any;

use mongodb::{
    bson::{
        Document, RawBsonRef, RawDocument, RawDocumentBuf, deserialize_from_slice, error::Error, raw::cstr,
        rawdoc,
    },
    change_stream::event::ChangeStreamEvent,
};
use serde::de::DeserializeOwned;

pub(super) fn decode<T: DeserializeOwned + 'static>(
    raw: &RawDocument,
) -> Result<ChangeStreamEvent<T>, Error> {
    // The envelope is the event without the user's data, so serde can decode it.
    let mut envelope = RawDocumentBuf::new();
    let (mut key, mut after, mut before, mut update) = (None, None, None, None);
    for field in raw {
        let (name, value) = field?;
        match (name.as_str(), value) {
            ("documentKey", RawBsonRef::Document(value)) => key = Some(value),
            ("fullDocument", RawBsonRef::Document(value)) => after = Some(value),
            ("fullDocumentBeforeChange", RawBsonRef::Document(value)) => before = Some(value),
            ("updateDescription", RawBsonRef::Document(value)) => {
                update = Some(value);
                envelope.append(name, without_values(value)?);
            }
            ("ns" | "to", RawBsonRef::Document(value)) if value.get("db")?.is_none() => {
                let mut namespace = value.to_owned();
                namespace.append(cstr!("db"), "");
                envelope.append(name, namespace);
            }
            _ => envelope.append(name, value),
        }
    }
    let mut event: ChangeStreamEvent<T> = deserialize_from_slice(envelope.as_bytes())?;
    event.document_key = key.map(Document::try_from).transpose()?;
    for (target, raw) in [
        (&mut event.full_document, after),
        (&mut event.full_document_before_change, before),
    ] {
        let Some(raw) = raw else { continue };
        match (target as &mut dyn Any).downcast_mut::<Option<Document>>() {
            Some(target) => *target = Some(raw.try_into()?),
            None => *target = Some(deserialize_from_slice(raw.as_bytes())?),
        }
    }
    if let Some((target, raw)) = event.update_description.as_mut().zip(update) {
        let field = |name| raw.get_document(name).ok().map(Document::try_from).transpose();
        target.updated_fields = field("updatedFields")?.unwrap_or_default();
        target.disambiguated_paths = field("disambiguatedPaths")?;
    }
    Ok(event)
}

/// Copies an update's description without the values of its fields. A part that the pipeline has removed becomes empty.
fn without_values(update: &RawDocument) -> Result<RawDocumentBuf, Error> {
    let mut names = rawdoc! { "updatedFields": {} };
    match update.get("removedFields")? {
        Some(removed) => names.append(cstr!("removedFields"), removed),
        None => names.append(cstr!("removedFields"), mongodb::bson::RawArrayBuf::new()),
    }
    if let Some(truncated) = update.get("truncatedArrays")? {
        names.append(cstr!("truncatedArrays"), truncated);
    }
    Ok(names)
}
