//! A Lua script, and the two commands that run it.
//!
//! The driver's `Script` needs the rights to `EVALSHA` and `SCRIPT LOAD`. Users that were set up for earlier releases have only `EVAL`.

use std::sync::OnceLock;

use data_encoding::HEXLOWER;
use redis::{Cmd, ToRedisArgs};

pub(crate) struct Script {
    source: &'static str,
    hash: OnceLock<String>,
}

impl Script {
    pub(crate) const fn new(source: &'static str) -> Self {
        Self {
            source,
            hash: OnceLock::new(),
        }
    }

    /// `arguments` begin with the number of keys.
    pub(super) fn by_hash(&self, arguments: impl ToRedisArgs) -> Cmd {
        let mut command = redis::cmd("EVALSHA");
        command
            .arg(self.hash.get_or_init(|| HEXLOWER.encode(&sha1(self.source))))
            .arg(arguments);
        command
    }

    /// After this command, the server knows the hash too.
    pub(super) fn in_full(&self, arguments: impl ToRedisArgs) -> Cmd {
        let mut command = redis::cmd("EVAL");
        command.arg(self.source).arg(arguments);
        command
    }
}

/// As in RFC 3174. It only names a script, and protects nothing.
#[allow(clippy::many_single_char_names)]
fn sha1(text: &str) -> Vec<u8> {
    let mut bytes = [text.as_bytes(), &[0x80]].concat();
    bytes.resize((bytes.len() + 8).next_multiple_of(64) - 8, 0);
    bytes.extend((text.len() as u64 * 8).to_be_bytes());
    let mut state = [
        0x6745_2301_u32,
        0xEFCD_AB89,
        0x98BA_DCFE,
        0x1032_5476,
        0xC3D2_E1F0,
    ];
    for block in bytes.chunks(64) {
        let mut words: Vec<_> = block
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(u32::from_be_bytes)
            .collect();
        for i in 16..80 {
            words.push((words[i - 3] ^ words[i - 8] ^ words[i - 14] ^ words[i - 16]).rotate_left(1));
        }
        let [mut a, mut b, mut c, mut d, mut e] = state;
        for (i, word) in words.into_iter().enumerate() {
            let (f, k) = match i / 20 {
                0 => ((b & c) | (!b & d), 0x5A82_7999),
                1 => (b ^ c ^ d, 0x6ED9_EBA1),
                2 => ((b & c) | (b & d) | (c & d), 0x8F1B_BCDC),
                _ => (b ^ c ^ d, 0xCA62_C1D6),
            };
            let next = [f, e, k, word]
                .into_iter()
                .fold(a.rotate_left(5), u32::wrapping_add);
            [a, b, c, d, e] = [next, a, b.rotate_left(30), c, d];
        }
        for (sum, part) in state.iter_mut().zip([a, b, c, d, e]) {
            *sum = sum.wrapping_add(part);
        }
    }
    state.into_iter().flat_map(u32::to_be_bytes).collect()
}
