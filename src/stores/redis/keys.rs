//! The two keys of a lock, and their place in a cluster.

pub(super) const SLOTS: u16 = 16384;

/// The key of the hash that only we use. In a cluster, both keys must be on the same server.
pub(crate) fn own_key(key: &str) -> String {
    match hash_tag(key) {
        Some(_) => format!("token:{key}"),
        None => format!("{{{key}}}:token"),
    }
}

/// The reverse of [`own_key`].
pub(crate) fn lock_key(own: &str) -> Option<&str> {
    let untagged = || own.strip_prefix('{')?.strip_suffix("}:token");
    own.strip_prefix("token:").or_else(untagged)
}

/// A glob pattern that matches all keys with this prefix. It may match more, because special characters become `?`.
pub(crate) fn pattern(prefix: &str) -> String {
    prefix.replace(['*', '?', '[', ']', '\\'], "?") + "*"
}

pub(super) fn slot(key: &str) -> u16 {
    crc16::State::<crc16::XMODEM>::calculate(hash_tag(key).unwrap_or(key).as_bytes()) % SLOTS
}

fn hash_tag(key: &str) -> Option<&str> {
    let (tag, _) = key.split_once('{')?.1.split_once('}')?;
    (!tag.is_empty()).then_some(tag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_keys_of_a_lock_have_the_same_hash_tag() {
        assert_eq!(own_key("fw:lock:orders"), "{fw:lock:orders}:token");
        assert_eq!(own_key("{shop}:lock:orders"), "token:{shop}:lock:orders");
    }
}
