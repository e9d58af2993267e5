//! Turns a stream's name into the name of its Lease.
//!
//! The Lease of the stream `orders` is `orders`, so that people find it. Some names cannot be used as they are: those that are
//! not DNS labels, and those that look like an encoded name. They get a readable part and a hash of the exact bytes. So `Orders`
//! and `orders` are different locks, and so are `a/b` and `a:b`.
//!
//! With [`Naming::Exact`], no name is changed, so that a program can use the Lease that another library has named.
//!
//! The stream's name is also in an annotation, which is checked on every read. So if two names have the same hash, the second one
//! gets an error. Two streams never share a lock.

use data_encoding::BASE32_NOPAD;
use sha2::{Digest, Sha256};

use super::builder::ConnectError;
use crate::lock::InvalidInput;

/// The longest name that is used as it is. A DNS label has up to 63 characters, and this leaves room for a controller's suffix.
const PLAIN_MAX: usize = 52;
const HASH_LEN: usize = 10;
const MARK: &str = "-x";
const SLUG_MAX: usize = PLAIN_MAX - MARK.len() - HASH_LEN;
/// The longest name of a Lease.
const NAME_MAX: usize = 253;

/// How the Leases of streams are named.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Naming {
    /// [`lease_name`] derives the name from the stream's.
    Derived,
    /// The derived name follows this DNS label and a dot, so that several applications can share a namespace. Derived names have no dot, so
    /// Leases with different prefixes never have the same name.
    Prefixed(String),
    /// Each Lease has exactly its stream's name. The Leases of notes have no prefix.
    Exact,
}

impl Naming {
    pub(crate) fn new(prefix: Option<&str>, is_exact: bool) -> Result<Self, ConnectError> {
        match (prefix, is_exact) {
            (None, false) => Ok(Self::Derived),
            (None, true) => Ok(Self::Exact),
            (Some(prefix), true) => Err(ConnectError::PrefixWithExactName(prefix.to_owned())),
            (Some(prefix), false) if is_dns_label(prefix, 63) => Ok(Self::Prefixed(prefix.to_owned())),
            (Some(prefix), false) => Err(ConnectError::Prefix(prefix.to_owned())),
        }
    }

    /// The naming that turns `stream` into the name `lease`. `None` if another tool has named the Lease.
    pub(crate) fn of(lease: &str, stream: &str) -> Option<Self> {
        let prefixed = Self::new(Some(prefix_of(lease)), false).ok();
        let mut all = [Self::Derived, Self::Exact].into_iter().chain(prefixed);
        all.find(|naming| naming.lease(stream) == lease && naming.check(stream).is_ok())
    }

    pub(crate) fn prefix(&self) -> Option<&str> {
        match self {
            Self::Prefixed(prefix) => Some(prefix),
            Self::Derived | Self::Exact => None,
        }
    }

    /// The name of the Lease that locks `stream`. [`check`](Self::check) the stream before the name goes into a request.
    pub(crate) fn lease(&self, stream: &str) -> String {
        match self {
            Self::Derived => lease_name(stream),
            Self::Prefixed(prefix) => format!("{prefix}.{}", lease_name(stream)),
            Self::Exact => stream.to_owned(),
        }
    }

    /// Fails if `stream` can have no Lease.
    pub(crate) fn check(&self, stream: &str) -> Result<(), InvalidInput> {
        if *self != Self::Exact {
            return Ok(());
        }
        let prefix = Some(prefix_of(stream)).filter(|prefix| !prefix.is_empty());
        let is_valid = stream.len() <= NAME_MAX && stream.split('.').all(|part| is_dns_label(part, NAME_MAX));
        let problem = if !is_valid {
            "cannot be the name of a Lease, which has up to 253 of the characters a-z, 0-9, - and the dot, with a letter or digit at both \
             ends and around each dot"
        } else if note_slot(prefix, stream).is_some() {
            "is reserved for the Leases in which replicas announce themselves"
        } else {
            return Ok(());
        };
        Err(InvalidInput(format!(
            "{stream:?} {problem}. Rename the stream, or do without {EXACT_NAME}"
        )))
    }

    /// The Lease that `stream` would have if the option for exact names were the other way round. `None` if that makes no difference.
    pub(crate) fn twin(&self, stream: &str) -> Option<String> {
        let other = match self {
            Self::Derived => Self::Exact,
            Self::Exact => Self::Derived,
            Self::Prefixed(_) => return None,
        };
        let twin = other.lease(stream);
        if twin == self.lease(stream) || other.check(stream).is_err() {
            return None;
        }
        Some(twin)
    }

    /// Whether this naming derives a Lease name for `stream` that differs from the one that replicas with exact names would use.
    pub(crate) fn has_exact_twin(&self, stream: &str) -> bool {
        *self == Self::Derived && self.twin(stream).is_some()
    }
}

/// How messages name the option, so that users of both the binary and the library recognize it.
pub(super) const EXACT_NAME: &str = "--exact-name (`exact_name` in Rust)";

/// The name of the Lease that locks `stream`, without a prefix.
pub(crate) fn lease_name(stream: &str) -> String {
    if is_dns_label(stream, PLAIN_MAX) && !looks_encoded(stream) {
        stream.to_owned()
    } else {
        encode(stream)
    }
}

/// Part of the name of each note's Lease. No lock can collide with it: a derived name has at most one dot, and exact names are checked.
const NOTE: &str = "leasewarden.replica.";

/// The name of the Lease with a replica's note.
pub(super) fn note_lease_name(prefix: Option<&str>, slot: u32) -> String {
    match prefix {
        Some(prefix) => format!("{prefix}.{NOTE}{slot}"),
        None => format!("{NOTE}{slot}"),
    }
}

/// The reverse of [`note_lease_name`].
pub(super) fn note_slot(prefix: Option<&str>, lease: &str) -> Option<u32> {
    let slot = lease.rsplit_once(NOTE)?.1.parse().ok()?;
    (note_lease_name(prefix, slot) == lease).then_some(slot)
}

/// The name prefix of a note's Lease. Empty if it has none. For a lock, ask [`Naming::of`], because an exact name has dots too.
pub(crate) fn prefix_of(lease: &str) -> &str {
    let start = lease.rsplit_once(NOTE).map_or(lease, |(start, _)| start);
    start.split_once('.').map_or("", |(prefix, _)| prefix)
}

pub(crate) fn is_namespace(text: &str) -> bool {
    is_dns_label(text, 63)
}

fn is_dns_label(text: &str, max: usize) -> bool {
    let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    let has_outer_dash = text.starts_with('-') || text.ends_with('-');
    (1..=max).contains(&text.len()) && text.bytes().all(is_allowed) && !has_outer_dash
}

fn looks_encoded(text: &str) -> bool {
    let is_base32 = |b: u8| b.is_ascii_lowercase() || (b'2'..=b'7').contains(&b);
    text.rsplit_once(MARK)
        .is_some_and(|(_, hash)| hash.len() == HASH_LEN && hash.bytes().all(is_base32))
}

fn encode(raw: &str) -> String {
    let words = raw.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let mut slug = words.join("-").to_ascii_lowercase();
    slug.truncate(SLUG_MAX);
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
    fn an_exact_name_is_one_that_a_lease_can_have_and_no_note_has() {
        for (stream, problem) in [
            ("80807133.example.com", None),
            ("orders", None),
            (&"x".repeat(253), None),
            ("leasewarden.replica.com", None),
            (&"x".repeat(254), Some("cannot be the name")),
            ("Orders", Some("cannot be the name")),
            ("a/b", Some("cannot be the name")),
            ("a..b", Some("cannot be the name")),
            ("a-.b", Some("cannot be the name")),
            ("example.com.", Some("cannot be the name")),
            ("leasewarden.replica.0", Some("reserved")),
            ("shop.leasewarden.replica.17", Some("reserved")),
        ] {
            match (Naming::Exact.check(stream), problem) {
                (Ok(()), None) => assert_eq!(Naming::Exact.lease(stream), stream),
                (Err(error), Some(problem)) => assert!(error.0.contains(problem), "{error}"),
                wrong => panic!("{stream}: {wrong:?}"),
            }
            assert_eq!(Naming::Derived.check(stream), Ok(()));
        }
    }

    #[test]
    fn the_dots_of_an_exact_name_are_no_prefix() {
        let shop = Naming::Prefixed("shop".to_owned());
        for (lease, stream, naming) in [
            ("orders", "orders", Some(Naming::Derived)),
            ("orders-xw7ukzxksfz", "Orders", Some(Naming::Derived)),
            ("shop.orders", "orders", Some(shop)),
            ("shop.orders", "shop.orders", Some(Naming::Exact)),
            ("80807133.example.com", "example.com", None),
            ("leasewarden.replica.0", "leasewarden.replica.0", None),
            ("kube-scheduler", "orders", None),
        ] {
            assert_eq!(Naming::of(lease, stream), naming, "{lease} {stream}");
        }
    }

    #[test]
    fn leases_with_different_prefixes_never_share_a_name() {
        let of = |p: &str, s: &str| Naming::new(Some(p), false).unwrap().lease(s);
        assert_eq!(of("shop", "orders"), "shop.orders");
        assert_ne!(of("a", "b-c"), of("a-b", "c"));
        for bad in ["", "A", "a.b", "-a", &"a".repeat(64)] {
            assert!(
                Naming::new(Some(bad), false)
                    .unwrap_err()
                    .to_string()
                    .contains("not a DNS label")
            );
        }
    }
}
