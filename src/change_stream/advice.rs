//! The command that an error advises, with the name of its stream.
//!
//! Most variants of [`FollowError`](super::FollowError) are public without a field for the stream. So their text names the stream only
//! while the process has followed just one. Otherwise, the follower adds the name for the log and the checkpoint.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use crate::{StreamName, support::shell::quote};

const UNNAMED: &str = "leasewarden checkpoint STREAM";

static FIRST: OnceLock<StreamName> = OnceLock::new();
static HAS_OTHERS: AtomicBool = AtomicBool::new(false);

/// Records that this process follows `stream`. Call this before the follower can fail.
pub(super) fn note_stream(stream: &StreamName) {
    HAS_OTHERS.fetch_or(FIRST.get_or_init(|| stream.clone()) != stream, Relaxed);
}

pub(super) fn command() -> String {
    let only = FIRST.get().filter(|_| !HAS_OTHERS.load(Relaxed));
    only.map_or(UNNAMED.to_owned(), |stream| naming(stream, UNNAMED))
}

/// Inserts the name of `stream` into each [`command`] in the text of an error.
pub(super) fn naming(stream: &StreamName, text: &str) -> String {
    text.replace(
        UNNAMED,
        &format!("leasewarden checkpoint {}", quote(stream.as_str())),
    )
}

#[cfg(test)]
mod tests {
    use super::{super::FollowError, *};

    #[test]
    fn advice_names_its_own_stream_and_never_another() {
        let [orders, other] = ["eu orders", "other"].map(|name| StreamName::new(name).unwrap());
        let text = || FollowError::Handler("no".into()).to_string();
        note_stream(&orders);
        note_stream(&orders);
        assert!(text().contains("`leasewarden checkpoint 'eu orders' --skip`: no"));
        note_stream(&other);
        note_stream(&orders);
        assert!(naming(&other, &text()).contains("`leasewarden checkpoint other --skip`: no"));
    }
}
