//! The four changes of a checkpoint: the update of each, and what the user should know before it is written.

use anyhow::{Context, bail};
use mongodb::bson::{Bson, Document, doc};

use super::stored::{Checkpoint, time_of};
use crate::program::print::between;

/// A change that is not written yet.
pub(crate) struct Change {
    /// Describes the events that will be lost or repeated.
    pub(crate) warnings: Vec<String>,
    pub(crate) question: &'static str,
    /// The message to print after the change is written.
    pub(crate) result: &'static str,
    set: Document,
    unset: &'static [&'static str],
    if_moved: IfMoved,
}

/// A follower may move the position after it was shown. This decides whether the change is still written.
enum IfMoved {
    /// Refuse the change. The stream is no longer blocked, so the change would lose events for nothing.
    Refuse,
    /// Write the change anyway, because it does not depend on the position.
    Write,
    /// The later position wins, so that no event is handled twice. If another leader has got the stream going, the change is refused.
    KeepLater,
}

impl Change {
    /// Moves the position past the event, the drop or the rename that blocks the stream.
    pub(crate) fn skip(checkpoint: &Checkpoint) -> anyhow::Result<Self> {
        let error = checkpoint.last_error().context(
            "nothing to skip: no follower has recorded an error. A handler that hangs or crashes its process records none, so give it a timeout",
        )?;
        if !error.blocks {
            bail!("nothing to skip: the stream has gone on since its last error");
        }
        let position = error.skip_to.context(
            "nothing to skip: no event has caused the last error. Follow the advice in that error",
        )?;
        let warning = match error.event {
            Some(event) => format!("this event will never be handled: {event}"),
            None => "the documents of the dropped or renamed collection went without delete events, so your results may still have them. \
                     Those that a rename or $out has brought have no insert events. All events since then will be handled. If the \
                     follower has a rebuild hook, use --rebuild instead"
                .to_owned(),
        };
        Ok(Self {
            warnings: vec![warning],
            question: "Skip it?",
            result: "goes on after the skipped event",
            set: doc! { "resumeToken": position },
            unset: &[],
            if_moved: IfMoved::Refuse,
        })
    }

    /// Sets the position to `now`. If the position were only removed, a starting point in the follower's options would apply again.
    pub(crate) fn from_now(checkpoint: &Checkpoint, now: &Document) -> Self {
        let from = checkpoint.position().or(checkpoint.rebuild_position());
        let span = match (from.and_then(time_of), time_of(now)) {
            (Some(from), Some(to)) if from <= to => format!("from {from} to {to} ({})", between(from, to)),
            (_, Some(to)) => format!("before {to}"),
            (_, None) => "until now".to_owned(),
        };
        let mut warnings = vec![format!(
            "the events {span} will never be handled. Repair your results from the current data afterwards"
        )];
        if checkpoint.rebuild_position().is_some() {
            warnings.push(
                "the pending rebuild will be cancelled. It has begun, so its results may be incomplete"
                    .to_owned(),
            );
        } else if checkpoint.has_pending_rebuild() {
            warnings.push("the pending rebuild will be cancelled".to_owned());
        }
        Self {
            warnings,
            question: "Go on without these events?",
            result: "goes on from now",
            set: doc! { "resumeToken": now },
            unset: &["rebuild", "origin", "source"],
            if_moved: if checkpoint.last_error().is_some_and(|error| error.blocks) {
                IfMoved::Refuse
            } else {
                IfMoved::KeepLater
            },
        }
    }

    /// Asks for a rebuild. The position is kept, because a follower without a rebuild hook still needs it.
    pub(crate) fn rebuild(checkpoint: &Checkpoint) -> Self {
        let since = checkpoint.position().and_then(time_of);
        let since = since.map_or_default(|time| format!(" from {time}"));
        let mut set = doc! { "rebuild": {} };
        // A null `origin` keeps a copied checkpoint marked as a copy, so that a follower without a rebuild hook still refuses it.
        if checkpoint.is_foreign() == Some(true) {
            set.insert("origin", Bson::Null);
        }
        Self {
            warnings: vec![
                format!(
                    "the events{since} until the rebuild begins will never be handled. The rebuild hook runs instead"
                ),
                "a follower without a rebuild hook keeps its position, and any error with it".to_owned(),
            ],
            question: "Rebuild?",
            result: "will be rebuilt",
            set,
            unset: &[],
            if_moved: IfMoved::Write,
        }
    }

    /// Lets any leader have the position, whatever its fencing token and its source are, and wherever the checkpoint came from.
    pub(crate) fn keep_position(checkpoint: &Checkpoint) -> Self {
        let mut warnings = vec![
            "the position stays, but a former leader that still runs can claim the checkpoint again. If the locks have moved, stop all \
             replicas that use the old store first"
                .to_owned(),
        ];
        if checkpoint.is_foreign() == Some(true) {
            warnings.push(
                "this checkpoint is a copy. If the followed data was copied too, its documents come again as inserts, and other events \
                 are lost. Then use --rebuild or --from-now instead"
                    .to_owned(),
            );
        }
        if let Some(source) = checkpoint.source() {
            warnings.push(format!(
                "the next leader may follow another source than {source}. If it does, it handles neither the later events of {source}, \
                 nor the earlier ones of its own source"
            ));
        }
        Self {
            warnings,
            question: "Keep the position?",
            result: "keeps its position, and accepts the next leader",
            // A null `source` tells the follower that the position may be at an event of another source.
            set: doc! { "token": 0_i64, "source": Bson::Null },
            unset: &["origin"],
            if_moved: IfMoved::Write,
        }
    }

    /// Filters with their updates. The first that matches is written.
    pub(super) fn writes(&self, shown: &Checkpoint) -> Vec<(Document, Document)> {
        let write = |same: &[&str], operator: &str| (shown.with_same(same), self.update(operator));
        let if_unmoved = write(&["resumeToken", "rebuild"], "$set");
        match self.if_moved {
            IfMoved::Refuse => vec![if_unmoved],
            IfMoved::Write => vec![write(&[], "$set")],
            // `$max` keeps the later position, because positions of one source sort in the order of the stream. An unmoved position
            // is overwritten instead, because it may be from another source.
            IfMoved::KeepLater => vec![if_unmoved, write(&["token", "rebuild"], "$max")],
        }
    }

    /// Each update removes `session`, so that the running follower cannot save its own position over it.
    fn update(&self, operator: &str) -> Document {
        let unset = self.unset.iter().chain(&["session"]);
        let unset: Document = unset.map(|&field| (field.to_owned(), true.into())).collect();
        doc! { operator: &self.set, "$unset": unset, "$currentDate": { "time": true } }
    }
}
