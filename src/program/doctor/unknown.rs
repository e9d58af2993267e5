//! The finding for a stream that the store does not know. It is only a hint, because people run `doctor` before they deploy.

use std::collections::BTreeSet;

use crate::{
    StreamName,
    program::admin::Finding::{self, Hint},
};

/// How many similar names a hint has.
const NAMES: usize = 3;
/// How alike two names must be, from 0 to 1, to suggest a typo. A name with one wrong letter out of three still qualifies.
const LIKENESS_MIN: f64 = 0.6;

/// `problem` says that there is no such stream, and `known` are the streams that exist.
pub(super) fn hint<'a>(problem: &str, stream: &StreamName, known: impl Iterator<Item = &'a str>) -> Finding {
    let similar = similar(stream.as_str(), known);
    let similar: Vec<_> = similar.iter().map(|name| format!("{name:?}")).collect();
    Hint(if similar.is_empty() {
        format!("{problem}. If the stream has not run yet, there is nothing to do")
    } else {
        format!("{problem}. Did you mean {}?", similar.join(" or "))
    })
}

/// The known names that resemble `wanted`, the most similar first.
fn similar<'a>(wanted: &str, known: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    // Remove duplicates: with name prefixes, several Leases can have the same stream.
    let known: BTreeSet<_> = known.filter(|name| *name != wanted).collect();
    let wanted = wanted.to_lowercase();
    let judge = |name: &'a str| {
        let lower = name.to_lowercase();
        let likeness = strsim::normalized_damerau_levenshtein(&wanted, &lower);
        let has = |whole: &str, part: &str| part.len() >= 3 && whole.contains(part);
        (likeness >= LIKENESS_MIN || has(&lower, &wanted) || has(&wanted, &lower)).then_some((likeness, name))
    };
    let mut found: Vec<_> = known.into_iter().filter_map(judge).collect();
    found.sort_by(|a, b| b.0.total_cmp(&a.0));
    found.into_iter().take(NAMES).map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_finds_the_names_that_it_may_mean() {
        let known = [
            "a",
            "job",
            "orders",
            "orders",
            "payments-eu",
            "shard-1",
            "shard-2",
            "shard-3",
            "shard-41",
        ];
        for (wanted, expected) in [
            ("ordres", &["orders"][..]),
            ("ORDERS", &["orders"]),
            ("shop/orders", &["orders"]),
            ("jbo", &["job"]),
            ("pay", &["payments-eu"]),
            ("shard-4", &["shard-41", "shard-1", "shard-2"]),
            ("orders", &[]),
            ("mail", &[]),
        ] {
            assert_eq!(similar(wanted, known.into_iter()), expected, "{wanted}");
        }
    }
}
