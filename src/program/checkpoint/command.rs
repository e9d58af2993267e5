//! `leasewarden checkpoint`: shows where a change stream is, and helps it past an error.

#![allow(clippy::doc_markdown)] // --help prints these comments

use std::{
    fmt::Display,
    io::{self, IsTerminal},
};

use anyhow::{bail, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    change::Change,
    database::Checkpoints,
    letters::Letters,
    stored::{Checkpoint, time_of},
};
use crate::{
    StreamName,
    program::{
        options::store::read_url,
        print::{NONE, between, is_confirmed, note, step, without_secrets},
        usage::usage,
    },
};

/// Show the checkpoint of a change stream, or help the stream past an error.
///
///   leasewarden checkpoint orders --mongodb mongodb://localhost/shop
///
/// This shows the position of the follower, its dead letters in that database, and
/// its last error. That error blocks the stream if the position has not moved since.
/// Its text says which option helps:
///
///   leasewarden checkpoint orders --skip
///
/// Each change first says what will be lost, and asks. --skip and --from-now change
/// nothing if a blocked stream has gone on meanwhile. A running follower starts again
/// from the new checkpoint. Its open transaction is aborted.
///
/// This command needs no Kubernetes. It always uses the primary and a majority. For
/// a change, log in as the same user as the follower.
///
/// Exit codes: 0 for success, also if an error blocks the stream. 1 for a failure,
/// if the database has neither a checkpoint nor dead letters of the stream, or if a
/// change was refused. 2 for wrong usage.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Args {
    /// The stream.
    stream: StreamName,

    /// Skip the event that blocks the stream, or go on after a drop or a rename.
    #[arg(long, group = "change")]
    skip: bool,

    /// Go on from now. All events since the position are lost.
    #[arg(long, group = "change")]
    from_now: bool,

    /// Make the follower run its rebuild hook, and go on from the time at which that begins.
    #[arg(long, group = "change")]
    rebuild: bool,

    /// Keep the position, but forget the fencing token, the followed source, and where the checkpoint was created. Use this after you have
    /// changed the source, moved the locks to another store, or moved the checkpoint to another database.
    #[arg(long, group = "change")]
    keep_position: bool,

    /// Do not ask for confirmation. Scripts need this, because they have no terminal.
    #[arg(long, short = 'y')]
    yes: bool,

    /// The output format. After a change, json prints only the new checkpoint.
    #[arg(long, short = 'o', value_enum, value_name = "FORMAT", default_value = "text")]
    output: Output,

    /// The database with the checkpoint: mongodb://HOST/DATABASE. If the URL has a password, use the variable, or write the URL into a
    /// file, and use @FILE. Default: the database of --store.
    #[arg(long, env = "MONGODB_URL", hide_env_values = true, value_name = "URL")]
    mongodb: Option<String>,

    /// Where the locks are. If that is MongoDB, it stands in for --mongodb.
    #[arg(long, env = "LEASEWARDEN_STORE", hide_env_values = true, value_name = "STORE")]
    store: Option<String>,

    /// The followed database, if the checkpoint is on other servers. --from-now then takes the current position from there. Write it like
    /// --mongodb.
    #[arg(long, value_name = "URL")]
    source: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Output {
    Text,
    Json,
}

impl Args {
    fn url(&self) -> anyhow::Result<String> {
        if let Some(given) = &self.mongodb {
            return read_url(given, "the URL of --mongodb");
        }
        let store = read_url(self.store.as_deref().unwrap_or_default(), "the store's URL")?;
        if !store.starts_with("mongodb") {
            return Err(usage(
                "name the database with the checkpoint: use --mongodb mongodb://HOST/DATABASE, or set MONGODB_URL",
            ));
        }
        Ok(store)
    }

    fn only_shows(&self) -> bool {
        !(self.skip || self.from_now || self.rebuild || self.keep_position)
    }

    async fn change(&self, database: &Checkpoints, shown: &Checkpoint) -> anyhow::Result<Option<Change>> {
        Ok(if self.skip {
            Some(Change::skip(shown)?)
        } else if self.from_now {
            let source = match &self.source {
                Some(given) => &Checkpoints::new(&read_url(given, "the URL of --source")?).map_err(usage)?,
                None => database,
            };
            // Read the position before asking for confirmation, so that no more events are lost than the warning says.
            Some(Change::from_now(shown, &source.current_position().await?))
        } else if self.rebuild {
            Some(Change::rebuild(shown))
        } else {
            self.keep_position.then(|| Change::keep_position(shown))
        })
    }
}

pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    let url = args.url()?;
    let database = Checkpoints::new(&url).map_err(usage)?;
    let (place, now) = (without_secrets(&url), database.now().await?);
    let letters = database.letters(&args.stream).await;
    let checkpoint = database.read(&args.stream).await?;
    // Show dead letters even without a checkpoint, because they may be kept in a database of their own.
    let has_letters = letters.as_ref().is_ok_and(|letters| letters.count > 0);
    if checkpoint.is_none() && !(has_letters && args.only_shows()) {
        bail!(database.explain_missing(&args.stream).await?);
    }
    if args.output == Output::Text {
        show("Stream:", Some(&args.stream))?;
        show("Database:", Some(&place))?;
        match &checkpoint {
            Some(checkpoint) => show_checkpoint(checkpoint, now)?,
            None => show("Checkpoint:", Some("none in this database"))?,
        }
        show_letters(&letters, now)?;
    }
    let mut checkpoint = checkpoint.unwrap_or_default();
    if let Some(change) = args.change(&database, &checkpoint).await? {
        change.warnings.iter().for_each(note);
        if !args.yes {
            ensure!(
                io::stdin().is_terminal(),
                "cannot ask for confirmation, because standard input is not a terminal. If you are sure, add --yes"
            );
            ensure!(
                is_confirmed(change.question)?,
                "nothing was changed, because you did not confirm it"
            );
        }
        let was_blocked = checkpoint.last_error().is_some_and(|error| error.blocks);
        checkpoint = database.write(checkpoint, &change).await?;
        if args.output == Output::Text {
            step(&format!("{} {}", args.stream, change.result))?;
            if was_blocked {
                note(
                    "a replica that has failed may pause for a minute before it tries again. The stream may then show as Failing for \
                     another minute",
                );
            }
        }
    }
    if args.output == Output::Json {
        let document = document(&args.stream, &place, &checkpoint, letters.ok(), now);
        format!("{document:#}").split('\n').try_for_each(step)?;
    }
    Ok(())
}

/// Prints a line of the text output.
fn show(name: &str, value: Option<impl Display>) -> io::Result<()> {
    let value = value.map_or(NONE.to_owned(), |value| value.to_string());
    step(&format!("{name:14}{value}"))
}

fn with_age(time: Timestamp, now: Timestamp) -> String {
    format!("{time:.0} ({} ago)", between(time, now))
}

fn show_checkpoint(checkpoint: &Checkpoint, now: Timestamp) -> io::Result<()> {
    let ago = |time| with_age(time, now);
    let position = checkpoint.position();
    let rebuild = match checkpoint.rebuild_position().and_then(time_of) {
        Some(time) => format!("pending. The stream then goes on from {}", ago(time)),
        None => "pending. No leader has begun it".to_owned(),
    };
    let foreign = match checkpoint.is_foreign() {
        Some(true) => "yes, from another database",
        Some(false) => "no",
        None => "<unknown>",
    };
    let error = checkpoint.last_error();
    show("Follows:", checkpoint.source())?;
    show("Position:", position)?;
    show("  Time:", position.and_then(time_of).map(ago))?;
    show("Saved:", checkpoint.saved_at().map(ago))?;
    show("Token:", checkpoint.token())?;
    show("Rebuild:", checkpoint.has_pending_rebuild().then_some(rebuild))?;
    show("Foreign copy:", Some(foreign))?;
    show("Last error:", error.as_ref().map(|error| error.message))?;
    if let Some(error) = error {
        let blocks = if error.blocks {
            "yes"
        } else {
            "no, the position has moved since"
        };
        show("  Time:", error.time.map(ago))?;
        show("  Event:", error.event)?;
        show("  Blocks:", Some(blocks))?;
    }
    Ok(())
}

fn show_letters(letters: &Result<Letters, String>, now: Timestamp) -> io::Result<()> {
    let letters = match letters {
        Ok(letters) if letters.count > 0 => letters,
        Ok(_) => return show("Dead letters:", Some("0 in this database")),
        Err(why) => return show("Dead letters:", Some(format!("<unknown>: {why}"))),
    };
    show("Dead letters:", Some(letters.count))?;
    show("  Oldest:", letters.oldest.map(|time| with_age(time, now)))?;
    show("  List:", Some(format!("in mongosh, run {}", letters.query)))?;
    if letters.incomplete > 0 {
        let advice = "MongoDB could not send their events, so a replay leaves them. Repair your results, and delete them";
        show("  Incomplete:", Some(format!("{}. {advice}", letters.incomplete)))?;
    }
    if letters.can_be_replayed() {
        let advice = "fix the cause. Then make this call in one process, with your MongoDB client and your function handle(event)";
        show("  Replay:", Some(advice))?;
        show("    Rust:", Some(&letters.rust))?;
        show("    Python:", Some(&letters.python))?;
    }
    Ok(())
}

/// The output of `--output json`. Scripts rely on its shape.
fn document(
    stream: &StreamName,
    place: &str,
    checkpoint: &Checkpoint,
    letters: Option<Letters>,
    now: Timestamp,
) -> Value {
    let position = |position| {
        let time = time_of(position);
        let age = time.map(|time| now.duration_since(time).as_secs().max(0));
        json!({"resumeToken": position, "time": time, "ageSeconds": age})
    };
    let rebuild = json!({"position": checkpoint.rebuild_position().map(position)});
    json!({
        "stream": stream.as_str(),
        "database": place,
        "follows": checkpoint.source(),
        "position": checkpoint.position().map(position),
        "savedAt": checkpoint.saved_at(),
        "token": checkpoint.token(),
        "rebuild": checkpoint.has_pending_rebuild().then_some(rebuild),
        "foreign": checkpoint.is_foreign(),
        "lastError": checkpoint.last_error().map(|error| json!({
            "time": error.time,
            "message": error.message,
            "event": error.event,
            "blocks": error.blocks,
            "skippable": error.blocks && error.skip_to.is_some(),
        })),
        "deadLetters": letters.map(|letters| json!({
            "count": letters.count,
            "incomplete": letters.incomplete,
            "oldest": letters.oldest,
            "replay": letters.can_be_replayed().then(|| json!({"rust": letters.rust, "python": letters.python})),
        })),
    })
}
