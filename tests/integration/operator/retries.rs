//! The operator obeys `Retry-After`, and recovers from errors inside a watch.

use leasewarden_faultproxy::{Canned, Fault, Match, Seen, StatusCode};

use super::*;
use crate::support::{is_list, is_watch};

const TTL: Duration = Duration::from_secs(600);

#[tokio::test]
async fn after_an_error_inside_a_watch_it_warns_and_lists_again() {
    let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "InternalError", "code": 500});
    for line in [
        json!({"type": "ERROR", "object": status}).to_string(),
        "<html>".to_owned(),
    ] {
        let mut stage = Stage::empty("watch-error").await;
        let proxy = stage.ns.proxy();
        proxy.rule(
            Match::watch("/leases"),
            Fault::Respond(Canned::plain(StatusCode::OK, &line)),
        );
        stage.start_behind(&proxy, &[]);
        stage.operator().says("the watch reported an error").await;
        stage.instance("a").acquire("orders", TTL).await;
        stage.holder_is("orders", Some("a")).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn after_a_429_it_waits_as_told_and_does_not_list_again() {
        let mut stage = Stage::empty("retry-after").await;
        let proxy = stage.ns.proxy();
        let busy =
            Canned::status(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests").header("retry-after", "4");
        for requests in [Match::watch("/leases"), Match::put("/status")] {
            proxy.rule(requests.times(1), Fault::Respond(busy.clone()));
        }
        stage.instance("a").acquire("orders", TTL).await;
        stage.start_behind(&proxy, &[]);
        let kinds: [fn(&Seen) -> bool; 2] = [
            |seen| is_watch(seen) && seen.path.contains("/leases"),
            |seen| seen.method == "PUT",
        ];
        for kind in kinds {
            let pause = eventually("the second attempt", || async {
                let mut attempts = proxy.seen().into_iter().filter(kind);
                let first = attempts.next()?;
                Some(attempts.next()?.at - first.at)
            })
            .await;
            assert!(pause >= Duration::from_secs(4), "{pause:?}");
        }
        stage.holder_is("orders", Some("a")).await;
        assert_eq!(proxy.count(is_list), 1);
    }
}
