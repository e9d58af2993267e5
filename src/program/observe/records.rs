//! Reads the streams of Redis, MongoDB or a file. A watch polls, because none of them reports each change.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::sleep;

use super::row::{Row, Selection};
use crate::{LockError, StreamName, program::admin::Admin, support::backoff::backoff};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause after failures.
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

pub(super) async fn get(store: &dyn Admin, stream: &StreamName) -> Result<Row, LockError> {
    Ok(Row::of_record(
        stream.as_str(),
        store.locks().record(stream).await?,
    ))
}

pub(super) async fn list(store: &dyn Admin, selection: &Selection) -> Result<Vec<Row>, LockError> {
    if let Some(stream) = &selection.stream {
        return Ok(vec![get(store, stream).await?]);
    }
    let records = store.records().await?.into_iter();
    Ok(records
        .map(|(stream, record)| Row::of_record(stream.as_str(), Some(record)))
        .collect())
}

pub(super) async fn watch<E>(
    store: &dyn Admin,
    selection: &Selection,
    mut known: Vec<Row>,
    mut report: impl AsyncFnMut(Result<Vec<Row>, LockError>) -> Result<(), E>,
) -> Result<(), E> {
    let mut failures = 0;
    loop {
        sleep(POLL_INTERVAL).await;
        match list(store, selection).await {
            Ok(rows) => {
                report(Ok(changes(&known, &rows, selection.renewals))).await?;
                (known, failures) = (rows, 0);
            }
            Err(error) => {
                report(Err(error)).await?;
                failures += 1;
                sleep(backoff(POLL_INTERVAL, LONGEST_PAUSE, failures)).await;
            }
        }
    }
}

fn changes(before: &[Row], after: &[Row], renewals: bool) -> Vec<Row> {
    let expiry = |row: &Row| row.expires_at().filter(|_| renewals);
    let mut before: BTreeMap<_, _> = before.iter().map(|row| (&row.stream, row)).collect();
    let mut changed = Vec::new();
    for row in after {
        let known = before.remove(&row.stream);
        if known.is_none_or(|known| {
            (known.holder(), known.token(), expiry(known)) != (row.holder(), row.token(), expiry(row))
        }) {
            changed.push(row.clone());
        }
    }
    let released = before.into_values().filter(|row| row.leader.is_some());
    changed.extend(released.map(|row| Row::of_record(&row.stream, None)));
    changed
}
