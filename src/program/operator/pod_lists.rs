//! Limits how many pages of Pods are read at once. After an election or an outage, all namespaces list their Pods together, and a
//! page is in memory as a whole.

use futures_util::{Stream, StreamExt, stream::unfold};
use kube::runtime::watcher::Event;
use tokio::sync::Semaphore;

pub(crate) const PAGE_SIZE: u32 = 100;
/// With Pods of 15 kB, this many pages need about 25 MB.
pub(crate) const PAGES_AT_ONCE: usize = 8;

/// Lets each page of a watcher's lists wait for a permit of `pages`, so a namespace with many Pods does not hold the others up. Once a
/// list is complete, the events of its watch never wait.
pub(crate) fn pace<K, E>(
    pages: &Semaphore,
    events: impl Stream<Item = Result<Event<K>, E>>,
) -> impl Stream<Item = Result<Event<K>, E>> {
    // `listed` counts the Pods of a list that is under way.
    let state = (Box::pin(events), None, None);
    unfold(state, move |(mut events, listed, mut permit)| async move {
        // The watcher requests a page when it is polled after the last Pod of the page before.
        if listed.is_some_and(|listed: u32| listed.is_multiple_of(PAGE_SIZE)) {
            drop(permit);
            permit = pages.acquire().await.ok();
        }
        let event = events.next().await?;
        let listed = match event {
            Ok(Event::Init) => Some(0),
            Ok(Event::InitApply(_)) => listed.map(|listed| listed + 1),
            _ => None,
        };
        Some((event, (events, listed, permit.filter(|_| listed.is_some()))))
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::{future::join_all, stream::iter};
    use tokio::time::{Instant, sleep};

    use super::*;

    /// The second at which each namespace has its list. A page takes a second, and a namespace with 0 pages fails after one.
    async fn finished(pages: &[u32]) -> Vec<u64> {
        let (permits, begun) = (Semaphore::new(PAGES_AT_ONCE), Instant::now());
        let list = async |pages: &u32| {
            let pods = (0..(pages * PAGE_SIZE).saturating_sub(1)).map(|pod| Ok(Event::InitApply(pod)));
            let end = if *pages == 0 { Err(()) } else { Ok(Event::InitDone) };
            let events = [Ok(Event::Init)].into_iter().chain(pods).chain([end]);
            let events = iter(events).then(async |event| {
                if matches!(event, Err(()))
                    || matches!(event, Ok(Event::InitApply(pod)) if pod % PAGE_SIZE == 0)
                {
                    sleep(Duration::from_secs(1)).await;
                }
                event
            });
            pace(&permits, events).count().await;
            begun.elapsed().as_secs()
        };
        join_all(pages.iter().map(list)).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_namespaces_never_wait() {
        assert_eq!(finished(&[3; 8]).await, [3; 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_namespace_waits_for_one_page_of_large_or_failing_ones() {
        for others in [100, 0] {
            let pages = [&[others; 8][..], &[1]].concat();
            assert_eq!(finished(&pages).await[8], 2);
        }
    }
}
