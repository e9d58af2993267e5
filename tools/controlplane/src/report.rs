//! Prints errors with all their causes. `Display` alone shows only the first message.

use std::error::Error;
use std::fmt::Write as _;

/// Joins the messages of an error and its causes with colons. Leaves out causes that the text already contains.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let said = error.to_string();
        if !text.contains(&said) {
            // Writing to a `String` cannot fail.
            let _ = write!(text, ": {said}");
        }
        cause = error.source();
    }
    text
}
