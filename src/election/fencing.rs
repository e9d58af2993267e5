//! [`TokenChecker`]: lets a store reject writes of former leaders.
//!
//! A leader can be wrong about its leadership for a moment, for example when its machine was paused. A store that checks tokens
//! rejects its writes all the same.

use std::{collections::HashMap, sync::Mutex};

use crate::{
    lock::{FencingToken, StreamName},
    support::mutex::lock,
};

/// Remembers the highest fencing token of each stream and rejects lower ones. Use it in a store that keeps its data in the memory of one
/// process. [Other stores](https://github.com/leasewarden/leasewarden/blob/main/docs/fencing.md) must store the token with the data.
///
/// Check the token and write in one step: hold the store's own lock during both. Otherwise a newer leader may write in between.
///
/// The checker keeps an entry for each stream name that it ever gets. If names come from outside, validate them first.
///
/// ```
/// # use leasewarden::{FencingToken, StreamName, election::TokenChecker};
/// let checker = TokenChecker::new();
/// let orders = StreamName::new("orders")?;
/// let (old, new) = (FencingToken::new(7).unwrap(), FencingToken::new(9).unwrap());
/// checker.check(&orders, old)?;
/// checker.check(&orders, new)?;
/// checker.check(&orders, new)?;
/// assert!(checker.check(&orders, old).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Default)]
pub struct TokenChecker {
    highest: Mutex<HashMap<StreamName, FencingToken>>,
}

/// The token is lower than one that the store has seen, so its sender no longer leads. Reject the write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("token {offered} of stream {stream} is stale: a newer leader has token {highest}")]
#[non_exhaustive]
pub struct StaleToken {
    /// The stream.
    pub stream: StreamName,
    /// The token that was checked.
    pub offered: FencingToken,
    /// The highest token that the checker has seen.
    pub highest: FencingToken,
}

impl TokenChecker {
    /// Creates a checker that has seen no tokens.
    pub fn new() -> Self {
        Self::default()
    }

    /// Accepts `token`, and remembers it, if it has seen no higher one for this stream.
    ///
    /// # Errors
    /// [`StaleToken`] if it has seen a higher one.
    pub fn check(&self, stream: &StreamName, token: FencingToken) -> Result<(), StaleToken> {
        let mut seen = lock(&self.highest);
        let highest = seen.entry(stream.clone()).or_insert(token);
        if token < *highest {
            return Err(StaleToken {
                stream: stream.clone(),
                offered: token,
                highest: *highest,
            });
        }
        *highest = token;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_token_is_refused_and_changes_nothing() {
        let checker = TokenChecker::new();
        let stream = StreamName::new("orders").unwrap();
        let token = |n| FencingToken::new(n).unwrap();
        checker.check(&stream, token(5)).unwrap();
        let error = checker.check(&stream, token(4)).unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("token 4 of stream orders is stale: a newer leader has token 5")
        );
        checker.check(&stream, token(5)).unwrap();
    }

    #[test]
    fn streams_have_tokens_of_their_own() {
        let checker = TokenChecker::new();
        let token = |n| FencingToken::new(n).unwrap();
        checker.check(&StreamName::new("a").unwrap(), token(9)).unwrap();
        checker.check(&StreamName::new("b").unwrap(), token(1)).unwrap();
    }
}
