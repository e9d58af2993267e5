//! The code of `docs/fencing.md`, and its tests.

pub mod http;
pub mod object;

#[cfg(test)]
mod postgresql;
#[cfg(test)]
mod sql;

#[cfg(test)]
mod tests {
    /// The page, which shows SQL and Rust.
    pub(crate) const PAGE: &str = include_str!("../../../docs/fencing.md");

    #[test]
    fn the_page_shows_the_tested_code() {
        for source in [include_str!("http.rs"), include_str!("object.rs")] {
            let (_, code) = source.split_once("// On the page:\n").unwrap();
            let (code, _) = code.split_once("\n#[cfg(test)]").unwrap();
            assert!(
                PAGE.contains(&format!("```rust\n{code}```")),
                "docs/fencing.md does not show this:\n{code}"
            );
        }
        assert_eq!(
            PAGE.matches("```rust\n").count(),
            2,
            "the page shows code that nothing tests"
        );
    }
}
