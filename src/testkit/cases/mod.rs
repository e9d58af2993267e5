//! The rules, one function each. A and B compete for the same lock in two processes.

mod changes;
mod expiry;
mod flamingock;
mod flowwarden;
mod input;
mod races;
mod tokens;

use super::Case;

pub(super) static ALL: &[&[Case]] = &[
    flowwarden::CASES,
    flamingock::CASES,
    expiry::CASES,
    races::CASES,
    tokens::CASES,
    changes::CASES,
    input::CASES,
];

/// Lists the cases of a file with the contract that they come from.
macro_rules! cases {
    ($origin:literal: $($name:ident),* $(,)?) => {
        pub(super) const CASES: &[$crate::testkit::Case] = &[$($crate::testkit::Case {
            name: stringify!($name),
            origin: $origin,
            test: |a, b| Box::pin($name(a, b)),
        }),*];
    };
}
use cases;
