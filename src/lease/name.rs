//! Turns a stream's name into the name of its Lease.
//!
//! The Lease of the stream `orders` is `orders`, so that people find it. Some names cannot be used as they are: those that are
//! not DNS labels, and those that look like an encoded name. They get a readable part and a hash of the exact bytes. So `Orders`
//! and `orders` are different locks, and so are `a/b` and `a:b`.
//!
//! The exact name is also in an annotation, which is checked on every read. So if two names have the same hash, the second one
//! gets an error. Two streams never share a lock.

use data_encoding::BASE32_NOPAD;
use sha2::{Digest, Sha256};

use super::error::ConnectError;
use crate::lock::StreamName;

/// The longest name that is used as it is. A DNS label has up to 63 characters, and this leaves room for a controller's suffix.
const PLAIN_MAX: usize = 52;
const HASH_LEN: usize = 10;
const MARK: &str = "-x";
const SLUG_MAX: usize = PLAIN_MAX - MARK.len() - HASH_LEN;

/// A prefix for Lease names, so that several applications can share a namespace. It is a DNS label of at most 63 characters.
///
/// A dot follows the prefix. Names after it have no dot, so Leases with different prefixes never have the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Prefix(String);

impl Prefix {
    pub(crate) fn new(prefix: &str) -> Result<Self, ConnectError> {
        if is_dns_label(prefix, 63) {
            Ok(Self(prefix.to_owned()))
        } else {
            Err(ConnectError::Prefix(prefix.to_owned()))
        }
    }
}

/// The name of the Lease that locks `stream`, without a prefix.
pub(crate) fn lease_name(stream: &str) -> String {
    if is_dns_label(stream, PLAIN_MAX) && !looks_encoded(stream) {
        stream.to_owned()
    } else {
        encode(stream)
    }
}

pub(crate) fn prefixed_lease_name(prefix: Option<&Prefix>, stream: &StreamName) -> String {
    match prefix {
        Some(Prefix(prefix)) => format!("{prefix}.{}", lease_name(stream.as_str())),
        None => lease_name(stream.as_str()),
    }
}

/// No lock has a name with this part, because that has at most one dot.
const NOTE: &str = "leasewarden.replica.";

/// The name of the Lease with a replica's note.
pub(super) fn note_lease_name(prefix: Option<&Prefix>, slot: u32) -> String {
    match prefix {
        Some(Prefix(prefix)) => format!("{prefix}.{NOTE}{slot}"),
        None => format!("{NOTE}{slot}"),
    }
}

/// The reverse of [`note_lease_name`].
pub(super) fn note_slot(prefix: Option<&Prefix>, lease: &str) -> Option<u32> {
    let slot = lease.rsplit_once(NOTE)?.1.parse().ok()?;
    (note_lease_name(prefix, slot) == lease).then_some(slot)
}

/// The name prefix of a note's Lease or of a lock's. Empty if it has none.
pub(crate) fn prefix_of(lease: &str) -> &str {
    let start = lease.rsplit_once(NOTE).map_or(lease, |(start, _)| start);
    start.split_once('.').map_or("", |(prefix, _)| prefix)
}

/// Whether the text can be the name of a namespace.
pub(crate) fn is_namespace(text: &str) -> bool {
    is_dns_label(text, 63)
}

fn is_dns_label(text: &str, max: usize) -> bool {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = text.as_bytes();
    match (bytes.first(), bytes.last()) {
        (Some(&first), Some(&last)) => {
            bytes.len() <= max && inner(first) && inner(last) && bytes.iter().all(|&b| inner(b) || b == b'-')
        }
        _ => false,
    }
}

fn looks_encoded(text: &str) -> bool {
    text.len()
        .checked_sub(HASH_LEN)
        .and_then(|at| text.split_at_checked(at))
        .is_some_and(|(slug, hash)| {
            slug.ends_with(MARK)
                && hash
                    .bytes()
                    .all(|b| b.is_ascii_lowercase() || (b'2'..=b'7').contains(&b))
        })
}

fn encode(raw: &str) -> String {
    let mut slug = String::with_capacity(SLUG_MAX);
    for c in raw.chars().map(|c| c.to_ascii_lowercase()) {
        if slug.len() == SLUG_MAX {
            break;
        }
        if c.is_ascii_lowercase() || c.is_ascii_digit() {
            slug.push(c);
        } else if !slug.is_empty() && !slug.ends_with('-') {
            slug.push('-');
        }
    }
    let slug = slug.trim_end_matches('-');
    let slug = if slug.is_empty() { "stream" } else { slug };
    let hash = BASE32_NOPAD.encode(&Sha256::digest(raw)).to_lowercase();
    format!("{slug}{MARK}{}", &hash[..HASH_LEN])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn plain_names_stay_readable() {
        for plain in ["orders", "a", "0", "orders-2", &"x".repeat(52), "a-xb"] {
            assert_eq!(lease_name(plain), plain);
        }
    }

    // Otherwise, two versions of a program would lock different Leases.
    #[test]
    fn the_name_of_a_stream_never_changes() {
        assert_eq!(lease_name("Orders"), "orders-xw7ukzxksfz");
    }

    #[test]
    fn odd_names_get_distinct_valid_names() {
        let odd = [
            "Orders",
            "orders",
            "ORDERS",
            "a/b",
            "a:b",
            "a.b",
            "a b",
            "🦀",
            "🦀🦀",
            "-",
            "--",
            " ",
            "a-",
            "-a",
            "é",
            "e",
            &"x".repeat(53),
            &"x".repeat(300),
            &"X".repeat(300),
            "stream",
            "Stream",
        ];
        let names: BTreeSet<String> = odd.iter().map(|s| lease_name(s)).collect();
        assert_eq!(names.len(), odd.len(), "{names:?}");
        for n in names {
            assert!(is_dns_label(&n, PLAIN_MAX), "{n}");
        }
    }

    #[test]
    fn a_name_that_looks_like_an_encoding_is_encoded_itself() {
        let encoded = lease_name("Orders");
        assert_ne!(lease_name(&encoded), encoded);
    }

    #[test]
    fn leases_with_different_prefixes_never_share_a_name() {
        let of = |p: &str, s: &str| {
            prefixed_lease_name(Some(&Prefix::new(p).unwrap()), &StreamName::new(s).unwrap())
        };
        assert_eq!(of("shop", "orders"), "shop.orders");
        assert_ne!(of("a", "b-c"), of("a-b", "c"));
        for bad in ["", "A", "a.b", "-a", &"a".repeat(64)] {
            assert!(
                Prefix::new(bad)
                    .unwrap_err()
                    .to_string()
                    .contains("not a DNS label")
            );
        }
    }
}
