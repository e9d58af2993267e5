//! The part of the board that a page shows, as JSON. `page/types.d.ts` describes it.
//!
//! Times are milliseconds on the store's clock. Tokens are texts, because JavaScript would round them.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use jiff::Timestamp;
use serde::{
    Deserialize,
    de::value::{Error, StrDeserializer},
};
use serde_json::{Value, json};

use super::{
    attention::{EndSign, Filter, tags},
    board::Board,
    commands::Commands,
    entry::Entry,
};
use crate::{
    lock::{Message, WorkRecord},
    program::{
        observe::{ObservedStream, observation::Term},
        text::printable,
    },
};

/// How many streams a page has.
const PAGE: usize = 50;
/// How many replicas get a bar.
const REPLICAS: usize = 100;

/// The user's choices on the page. An empty string means that the user has made no choice.
#[derive(Default)]
pub(super) struct Query {
    /// The search text, in lower case.
    search: String,
    namespace: String,
    filter: Option<Filter>,
    page: usize,
    /// The id of the stream whose details are open.
    open: String,
}

impl Query {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let mut query = Self::default();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            match &*name {
                "search" => query.search = value.trim().to_lowercase(),
                "namespace" => query.namespace = value.into(),
                "filter" => {
                    let filter = Filter::deserialize(StrDeserializer::<Error>::new(&value));
                    query.filter = Some(filter.map_err(|error| format!("filter: {error}"))?);
                }
                "page" => query.page = value.parse().map_err(|_| "page must be a number, from 0")?,
                "open" => query.open = value.into(),
                _ => {
                    return Err("the parameters are search, namespace, filter, page and open".to_owned());
                }
            }
        }
        Ok(query)
    }

    fn finds(&self, stream: &ObservedStream) -> bool {
        let has = |name: &str| name.to_lowercase().contains(&self.search);
        self.search.is_empty()
            || has(&stream.name)
            || stream
                .leader()
                .is_some_and(|leader| has(&printable(&leader.holder)))
    }
}

pub(super) fn view(board: &Board, query: &Query, title: &str, commands: &Commands) -> Value {
    let now = board.read.map_or(Timestamp::UNIX_EPOCH, |(now, _)| now);
    let (mut namespaces, mut filters) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, usize>::new());
    let (mut chosen, mut found) = (Vec::new(), Vec::new());
    for (id, entry) in board.shown() {
        let stream = &entry.stream;
        if let Some(namespace) = stream.namespace() {
            *namespaces.entry(namespace).or_default() += 1;
        }
        if !query.namespace.is_empty() && stream.namespace() != Some(&query.namespace) {
            continue;
        }
        chosen.push(stream);
        let state = stream.state(now).0;
        let mut matches = tags(stream, state, now);
        matches.push(state.into());
        for filter in &matches {
            *filters.entry(*filter).or_default() += 1;
        }
        if query.finds(stream) && query.filter.is_none_or(|filter| matches.contains(&filter)) {
            found.push((matches.into_iter().min(), id, entry));
        }
    }
    // The sort is stable, so ties stay in the order of their ids, and a stream that fails again and again stays in its row.
    found.sort_by_key(|(urgency, ..)| *urgency);
    let page = query.page.min(found.len().saturating_sub(1) / PAGE);
    let rows = found.iter().skip(page * PAGE).take(PAGE);
    let open = board.streams.get(&query.open).filter(|entry| entry.is_shown());
    let loads = loads(&chosen);
    json!({
        "title": printable(title),
        "now": now.as_millisecond(),
        "age": board.read.map(|(_, at)| at.elapsed().as_secs_f64() * 1000.0),
        "firstRead": board.first_read.unwrap_or(now).as_millisecond(),
        "problem": board.problem.as_deref().map(printable),
        "notice": board.notice.as_deref().map(printable),
        "whyEmpty": board.why_empty.as_deref().map(printable),
        "total": board.shown().count(),
        "namespaces": namespaces.into_iter().collect::<Vec<_>>(),
        "filters": filters,
        "replicas": loads.len(),
        "loads": loads.iter().take(REPLICAS).map(|((name, namespace), streams)| {
            json!({"name": printable(name), "namespace": namespace, "streams": streams})
        }).collect::<Vec<_>>(),
        "found": found.len(),
        "page": page,
        "pageSize": PAGE,
        "streams": rows.map(|(_, id, entry)| row(id, entry, now)).collect::<Vec<_>>(),
        "open": open.map(|entry| json!({"stream": row(&query.open, entry, now), "commands": commands.of(&entry.stream)})),
        "firstStream": commands.first_stream(),
    })
}

/// The name and the namespace of a replica.
type Replica<'a> = (&'a str, Option<&'a str>);

/// How many streams each replica leads, the busiest first. A stream in its minimum hold is not counted.
fn loads<'a>(streams: &[&'a ObservedStream]) -> Vec<(Replica<'a>, usize)> {
    let mut loads = BTreeMap::new();
    for stream in streams {
        if let Some(name) = stream.leader().and_then(Term::replica) {
            *loads.entry((name, stream.namespace())).or_default() += usize::from(!stream.has_left_hold());
        }
        for name in stream.standbys.iter().flatten() {
            loads.entry((name.as_str(), stream.namespace())).or_default();
        }
    }
    let mut loads: Vec<_> = loads.into_iter().collect();
    loads.sort_by_key(|(_, streams)| Reverse(*streams));
    loads
}

fn row(id: &str, entry: &Entry, now: Timestamp) -> Value {
    let stream = &entry.stream;
    let term = |term: &Term| {
        let (ending, failure) = ending(term, stream.work.as_deref());
        json!({
            "holder": printable(&term.holder),
            "replica": term.replica().map(printable),
            "pause": term.pause().map(printable),
            "token": term.token.map(|token| token.to_string()),
            "from": term.from.map(Timestamp::as_millisecond),
            "to": term.to().map(Timestamp::as_millisecond),
            "holdFrom": entry.hold_from(term).map(Timestamp::as_millisecond),
            "ended": term.end.as_ref().map(|end| printable(&end.to_string())),
            "ending": ending,
            "failure": failure,
        })
    };
    let standbys = stream.standbys.as_ref();
    json!({
        "id": id,
        "name": printable(&stream.name),
        "namespace": stream.namespace(),
        "work": work(stream, now),
        "since": stream.timeline.since().map(Timestamp::as_millisecond),
        "expiresAt": stream.expires_at.map(Timestamp::as_millisecond),
        "standbys": standbys.map(|names| names.iter().map(|name| printable(name)).collect::<Vec<_>>()),
        "terms": stream.timeline.terms().map(term).collect::<Vec<_>>(),
    })
}

/// How the work of a term ended, and why it failed. The work of the present term can have ended too: in a minimum hold, or after a stall.
fn ending<'a>(term: &'a Term, work: Option<&'a WorkRecord>) -> (Option<EndSign>, Option<&'a Message>) {
    if let Some(end) = &term.end {
        return (EndSign::of_past(term), end.failure.as_ref());
    }
    let work = work.filter(|_| term.pause().is_none());
    work.and_then(|work| {
        let outcome = work.outcome?;
        let failure = work.failure.as_ref().filter(|_| outcome.is_failure());
        Some((EndSign::of_work(outcome), failure))
    })
    .unwrap_or_default()
}

fn work(stream: &ObservedStream, now: Timestamp) -> Value {
    let (state, why) = stream.state(now);
    let record = stream.work.as_deref().cloned().unwrap_or_default();
    json!({
        "state": state,
        "why": why,
        "tags": tags(stream, state, now),
        "failures": record.failures,
        "finishedRuns": record.finished,
        "lagSeconds": record.lag_s,
        "watchdogSeconds": record.watchdog_ms.map(|ms| Duration::from_millis(ms).as_secs_f64()),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::program::observe::lease::tests::{lease, second};

    #[test]
    fn a_dead_leader_becomes_overdue_although_its_lease_does_not_change() {
        let lease = Some(Arc::new(lease("a", 1, 100)));
        let stream = ObservedStream::of_lease("orders", "shop", "orders", lease, second(100));
        let commands = Commands {
            program: "leasewarden",
            options: Vec::new(),
            namespace: None,
            naming: crate::lease::Naming::Derived,
        };
        let mut board = Board::default();
        board.update(&[stream], second(100));
        for (now, filters) in [(109, json!({"Leading": 1})), (110, json!({"Overdue": 1}))] {
            board.update(&[], second(now));
            assert_eq!(view(&board, &Query::default(), "", &commands)["filters"], filters);
        }
    }
}
