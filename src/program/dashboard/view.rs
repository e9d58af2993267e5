//! The part of the board that a page shows, as JSON. `page/types.d.ts` describes it.
//!
//! Times are milliseconds on the store's clock. Tokens are texts, because JavaScript would round them.

use std::{cmp::Reverse, collections::BTreeMap};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    board::Board,
    commands::Commands,
    entry::{Entry, State},
};
use crate::program::{observe::observation::Term, text::printable};

/// How many streams a page has.
const PAGE: usize = 50;
/// How many replicas get a bar.
const REPLICAS: usize = 100;

/// The user's choices on the page. An empty text chooses nothing.
#[derive(Default)]
pub(super) struct Query {
    /// In lower case.
    search: String,
    namespace: String,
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
                "page" => query.page = value.parse().map_err(|_| "page must be a number, from 0")?,
                "open" => query.open = value.into(),
                _ => return Err("the parameters are search, namespace, page and open".to_owned()),
            }
        }
        Ok(query)
    }

    fn finds(&self, stream: &Entry) -> bool {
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
    let (mut namespaces, mut counts) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, usize>::new());
    let (mut chosen, mut found) = (Vec::new(), Vec::new());
    for (id, stream) in &board.streams {
        if let Some(namespace) = stream.namespace() {
            *namespaces.entry(namespace).or_default() += 1;
        }
        if query.namespace.is_empty() || stream.namespace() == Some(&query.namespace) {
            let state = stream.state(now);
            *counts.entry(state).or_default() += 1;
            chosen.push(stream);
            found.extend(query.finds(stream).then_some((state, id, stream)));
        }
    }
    // The latest changes come first. Steady streams stay in the order of their names.
    found.sort_by_key(|(state, _, stream)| {
        (
            *state,
            Reverse(stream.timeline.since().filter(|_| *state != State::Steady)),
        )
    });
    let page = query.page.min(found.len().saturating_sub(1) / PAGE);
    let rows = found.iter().skip(page * PAGE).take(PAGE);
    let open = board.streams.get(&query.open);
    let loads = loads(&chosen);
    json!({
        "title": printable(title),
        "now": now.as_millisecond(),
        "age": board.read.map(|(_, at)| at.elapsed().as_secs_f64() * 1000.0),
        "problem": board.problem.as_deref().map(printable),
        "notice": board.notice.as_deref().map(printable),
        "whyEmpty": board.why_empty.as_deref().map(printable),
        "total": board.streams.len(),
        "namespaces": namespaces.into_iter().collect::<Vec<_>>(),
        "counts": counts,
        "replicas": loads.len(),
        "loads": loads.iter().take(REPLICAS).map(|((name, namespace), streams)| {
            json!({"name": printable(name), "namespace": namespace, "streams": streams})
        }).collect::<Vec<_>>(),
        "found": found.len(),
        "page": page,
        "pageSize": PAGE,
        "streams": rows.map(|(_, id, stream)| row(id, stream, now)).collect::<Vec<_>>(),
        "open": open.map(|stream| json!({"stream": row(&query.open, stream, now), "commands": commands.of(stream)})),
        "firstStream": commands.first_stream(),
    })
}

/// The name and the namespace of a replica.
type Replica<'a> = (&'a str, Option<&'a str>);

/// How many streams each replica leads, the busiest first.
fn loads<'a>(streams: &[&'a Entry]) -> Vec<(Replica<'a>, usize)> {
    let mut loads = BTreeMap::new();
    for stream in streams {
        if let Some(name) = stream.leader().and_then(Term::replica) {
            *loads.entry((name, stream.namespace())).or_default() += 1;
        }
        for name in stream.standbys.iter().flatten() {
            loads.entry((name.as_str(), stream.namespace())).or_default();
        }
    }
    let mut loads: Vec<_> = loads.into_iter().collect();
    loads.sort_by_key(|(_, streams)| Reverse(*streams));
    loads
}

fn row(id: &str, stream: &Entry, now: Timestamp) -> Value {
    let term = |term: &Term| {
        json!({
            "holder": printable(&term.holder),
            "replica": term.replica().map(printable),
            "pause": term.pause().map(printable),
            "token": term.token.map(|token| token.to_string()),
            "from": term.from.map(Timestamp::as_millisecond),
            "to": term.to().map(Timestamp::as_millisecond),
            "ended": term.end.as_ref().map(|end| printable(&end.to_string())),
        })
    };
    let standbys = stream.standbys.as_ref();
    json!({
        "id": id,
        "name": printable(&stream.name),
        "namespace": stream.namespace(),
        "state": stream.state(now),
        "since": stream.timeline.since().map(Timestamp::as_millisecond),
        "expiresAt": stream.expires_at.map(Timestamp::as_millisecond),
        "standbys": standbys.map(|names| names.iter().map(|name| printable(name)).collect::<Vec<_>>()),
        "terms": stream.timeline.terms().map(term).collect::<Vec<_>>(),
    })
}
