//! A replica's note, and its text in the store. Readers ignore fields that they do not know.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE64;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use sha2::{Digest, Sha256};

/// A replica can spread at most this many streams, because its note must fit into the 256 KiB of a Lease's annotations.
pub(super) const STREAMS_MAX: usize = 10_000;
const TEXT_MAX: usize = 250_000;

/// Occurs only in a note that has claims. Claims are the last field, so that a server can send them without the rest of the note.
pub(super) const CLAIMS_MARKER: &str = r#""claims":[{"#;

/// Identifies a stream: the first 8 bytes of the SHA-256 of its name.
pub(super) type Key = u64;

pub(super) fn key(stream: &str) -> Key {
    let hash = Sha256::digest(stream);
    u64::from_be_bytes(std::array::from_fn(|byte| hash[byte]))
}

/// The streams and claims of one writer. A note with neither means that the writer has left, unless the writer is in backoff.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Note {
    /// The writer's name, followed by a random part.
    pub(super) id: String,
    pub(super) name: String,
    /// When the writer started, in milliseconds since 1970.
    pub(super) started: u64,
    /// Whether all processes with this name count as one replica. `leasewarden run` needs this, because it has one process per stream.
    pub(super) shares_load: bool,
    /// A replica in backoff claims nothing, and is last in line.
    // Notes have had this name since the format of commit 4b267a7e.
    #[serde(rename = "reserve")]
    pub(super) in_backoff: bool,
    /// How many backoffs the replica has had recently. After a crash, the next process inherits the count.
    pub(super) failures: u32,
    /// The streams that the replica leads, with their fencing tokens.
    #[serde(serialize_with = "pack_leads", deserialize_with = "unpack_leads")]
    pub(super) leads: BTreeMap<Key, i64>,
    #[serde(serialize_with = "pack_keys", deserialize_with = "unpack_keys")]
    pub(super) stands_by: BTreeSet<Key>,
    /// The streams that a transfer has brought here lately. No replica may claim them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    #[serde(serialize_with = "pack_keys", deserialize_with = "unpack_keys")]
    pub(super) keeps: BTreeSet<Key>,
    pub(super) claims: Vec<Claim>,
}

/// Asks one leadership to end. It names the fencing token, so a claim that is late or forgotten cannot stop the next leader too.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claim {
    pub(super) stream: Key,
    pub(super) token: i64,
    /// The id of the note whose writer should get the lock. `None` for whoever is next in line.
    pub(super) to: Option<String>,
}

impl Note {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.len() > TEXT_MAX {
            return Err(format!("it has more than {TEXT_MAX} bytes"));
        }
        serde_json::from_str(text).map_err(|error| format!("{:.200}", error.to_string()))
    }

    pub(super) fn text(&self) -> String {
        // Numbers and strings always serialise.
        serde_json::to_string(self).unwrap_or_default()
    }

    pub(super) fn has(&self, stream: Key) -> bool {
        self.leads.contains_key(&stream) || self.stands_by.contains(&stream)
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = Key> {
        self.leads.keys().chain(&self.stands_by).copied()
    }

    /// False for the note of a command, and of a replica that has left.
    pub(super) fn has_streams(&self) -> bool {
        self.streams().next().is_some()
    }
}

/// Parses the claims from the end of a note, which starts at [`CLAIMS_MARKER`]. Returns no claims if the text is malformed.
pub(super) fn claims_in(end: &str) -> Vec<Claim> {
    #[derive(Deserialize)]
    struct End {
        claims: Vec<Claim>,
    }
    serde_json::from_str(&format!("{{{end}")).map_or_else(|_| Vec::new(), |end: End| end.claims)
}

fn pack<S: Serializer>(words: impl Iterator<Item = u64>, serializer: S) -> Result<S::Ok, S::Error> {
    let bytes: Vec<_> = words.flat_map(u64::to_be_bytes).collect();
    serializer.serialize_str(&BASE64.encode(&bytes))
}

/// Reads base64 as entries of `N` numbers of 8 bytes each.
fn unpack<'de, const N: usize, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<[u64; N]>, D::Error> {
    let text = String::deserialize(deserializer)?;
    let bytes = BASE64.decode(text.as_bytes()).map_err(D::Error::custom)?;
    if bytes.len() % (8 * N) != 0 {
        return Err(D::Error::custom("a list of streams is cut off"));
    }
    let words: Vec<_> = bytes
        .as_chunks()
        .0
        .iter()
        .copied()
        .map(u64::from_be_bytes)
        .collect();
    Ok(words.as_chunks().0.to_vec())
}

fn pack_keys<S: Serializer>(keys: &BTreeSet<Key>, serializer: S) -> Result<S::Ok, S::Error> {
    pack(keys.iter().copied(), serializer)
}

fn unpack_keys<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeSet<Key>, D::Error> {
    Ok(unpack(deserializer)?.into_iter().map(|[key]| key).collect())
}

fn pack_leads<S: Serializer>(leads: &BTreeMap<Key, i64>, serializer: S) -> Result<S::Ok, S::Error> {
    let words = leads
        .iter()
        .flat_map(|(key, token)| [*key, token.cast_unsigned()]);
    pack(words, serializer)
}

fn unpack_leads<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<Key, i64>, D::Error> {
    let entries = unpack(deserializer)?.into_iter();
    Ok(entries.map(|[key, token]| (key, token.cast_signed())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas of different versions read each other's notes, so this text must stay readable.
    const FORMAT_1: &str = r#"{"id":"a_1","name":"a","started":5,"sharesLoad":false,"reserve":true,"failures":1,"leads":"AAAAAAAAAAEAAAAAAAAABw==","standsBy":"AAAAAAAAAAI=","claims":[{"stream":2,"token":9,"to":"a_1"}]}"#;

    #[test]
    fn the_format_stays_the_same() {
        let note = Note::parse(&FORMAT_1.replacen('{', r#"{"later":1,"#, 1)).unwrap();
        assert_eq!(note.leads, [(1, 7)].into());
        assert_eq!(note.stands_by, [2].into());
        assert_eq!(note.text(), FORMAT_1);
        let keeping = FORMAT_1.replace(r#""claims""#, r#""keeps":"AAAAAAAAAAE=","claims""#);
        let note = Note::parse(&keeping).unwrap();
        assert_eq!((note.text(), note.keeps), (keeping, [1].into()));
        let end = &FORMAT_1[FORMAT_1.find(CLAIMS_MARKER).unwrap()..];
        assert_eq!(claims_in(end), note.claims);
        assert_eq!(key("abc"), 0xba78_16bf_8f01_cfea);
    }

    #[test]
    fn the_largest_note_is_read_and_a_damaged_one_is_not() {
        let name = "n".repeat(1000);
        let claim = Claim {
            stream: Key::MAX,
            token: i64::MAX,
            to: Some(name.clone()),
        };
        let largest = Note {
            id: name.clone(),
            name,
            leads: (0..).zip(0..).take(STREAMS_MAX).collect(),
            claims: vec![claim; 32],
            ..Note::default()
        };
        assert_eq!(Note::parse(&largest.text()), Ok(largest));
        let padded = FORMAT_1.to_owned() + &" ".repeat(TEXT_MAX);
        let cut_off = FORMAT_1.replace("AAAAAAAAAAEAAAAAAAAABw==", "AAAAAAAAAAI=");
        for text in ["", "{}", "[1]", &FORMAT_1.replace("AAI=", "!"), &cut_off, &padded] {
            assert!(Note::parse(text).is_err(), "{text:.200}");
        }
    }
}
