//! Writes a schedule as `docs/dev/traces.md` shows it. Steps that nothing interrupts share a line, which keeps all their numbers.

use std::fmt::Write as _;

use super::{
    rules::Rule,
    world::{FREE, NO_REVIVAL, ONE_LEADER, PROOF, TOKENS},
};

/// The text of a line, and how many steps it tells.
type Line = (String, usize);

/// Tells the `schedule` in which `property` fails without `rule`.
pub(super) fn trace(rule: Rule, property: &str, mut schedule: &[String]) -> String {
    let failure = match property {
        ONE_LEADER => "two leaders overlap",
        TOKENS => "tokens do not rise",
        FREE => "the lock stays held for nobody",
        PROOF => "a leadership ends early",
        NO_REVIVAL => "an ended leadership resumes",
        _ => panic!("add words for the failure of this property: {property}"),
    };
    let mut text = format!("Without `{rule:?}`, {failure}:\n\n");
    let mut number = 0;
    while let Some(step) = schedule.first() {
        let (line, steps) = acquisition(schedule)
            .or_else(|| call(schedule))
            .or_else(|| lone_write(schedule))
            .or_else(|| seconds(schedule))
            .unwrap_or_else(|| (step.clone(), 1));
        number += 1;
        writeln!(text, "{number}. {line}").unwrap();
        schedule = &schedule[steps..];
    }
    text
}

/// A write that the server applies at once: its sender, and the versions before and after it.
fn applied(steps: &[String]) -> Option<(&str, String)> {
    let (who, before) = steps.first()?.split_once(" sends a write based on version ")?;
    let reply = format!("the server applies {who}'s write: version ");
    let after = steps.get(1)?.strip_prefix(reply.as_str())?;
    Some((who, format!("version {before} to {after}")))
}

/// A write that follows a step of somebody else.
fn lone_write(steps: &[String]) -> Option<Line> {
    let (who, versions) = applied(steps)?;
    Some((format!("{who} writes ({versions})"), 2))
}

/// A step of a contender, and the write that follows from it.
fn call(steps: &[String]) -> Option<Line> {
    let (begins, rest) = steps.split_first()?;
    let (who, versions) = applied(rest)?;
    let is_same_sender = begins.starts_with(&format!("{who} "));
    is_same_sender.then(|| (format!("{begins} ({versions})"), 3))
}

/// A whole acquisition: the call, its write and the grant.
fn acquisition(steps: &[String]) -> Option<Line> {
    let (begins, rest) = steps.split_first()?;
    let (who, versions) = applied(rest)?;
    let holds = format!("{who} holds the lock with token ");
    let grant = steps.get(3)?.strip_prefix(holds.as_str())?;
    let (token, end) = grant.split_once(" until its clock shows ")?;
    let line = format!("{who} acquires token {token} until {end} ({versions})");
    (*begins == format!("{who} asks for the lock")).then_some((line, 4))
}

/// Several ticks in a row.
fn seconds(steps: &[String]) -> Option<Line> {
    let ticks = steps.iter().take_while(|step| *step == "1s passes").count();
    (ticks > 1).then(|| (format!("{ticks}s pass"), ticks))
}
