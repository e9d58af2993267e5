//! A client of `lead` that works for a given time.

use super::*;
use crate::election::WorkKind;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Service,
    Job,
    Lock,
    Nested,
    /// The header is optional, so the server must infer the kind.
    JobWithoutKind,
    ServiceWithHold,
}

impl Work {
    pub(super) fn is_job(self) -> bool {
        matches!(self, Self::Job | Self::JobWithoutKind)
    }
}

/// The work's reaction to `stopping`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Manner {
    Obeys,
    Ignores,
}

/// A client that leads.
pub(super) struct Holder {
    server: Server,
    stream: String,
    reply: Reply,
    first_line: Value,
}

#[derive(Debug)]
pub(super) struct Run {
    /// `stopping`, if the client has heard that, and then its outcome or the code of `ended`.
    pub(super) heard: String,
    pub(super) ended: Instant,
    /// Until when the server has promised the lock.
    pub(super) promised: Instant,
}

impl Server {
    pub(super) async fn ask(&self, stream: &str, work: Work, mut body: Value) -> Reply {
        let mut request =
            Request::post(format!("/v1/streams/{stream}/lead")).header(Reports::HEADER, "outcome");
        match work {
            Work::Service | Work::JobWithoutKind => {}
            Work::Job => request = request.header(WorkKind::HEADER, "job"),
            Work::Lock => request = request.header(WorkKind::HEADER, "lock"),
            Work::Nested => request = request.header(WorkKind::HEADER, "nested"),
            Work::ServiceWithHold => body["min_hold_ms"] = json!(1000),
        }
        if work.is_job() {
            body["wait_ms"] = json!(0);
            body["min_hold_ms"] = json!(body["min_hold_ms"].as_u64().unwrap_or(500));
        }
        self.send(request, body).await
    }

    pub(super) async fn hold(&self, stream: &str, work: Work) -> Holder {
        self.try_hold(stream, work, json!({})).await.unwrap()
    }

    /// Fails with the line that ends the wait. A client does not begin its work after `stopping`.
    pub(super) async fn try_hold(&self, stream: &str, work: Work, body: Value) -> Result<Holder, Value> {
        let mut reply = self.ask(stream, work, body).await;
        let decided = async {
            loop {
                let line = reply.next().await;
                if line["event"] != "waiting" {
                    return line;
                }
            }
        };
        let first_line = timeout(secs(3600.0), decided).await.expect("the wait ends");
        if first_line["event"] != "leading" {
            return Err(first_line);
        }
        let progress = Request::post(format!("/v1/streams/{stream}/progress"));
        self.send(progress, json!({"instance": first_line["instance"]}))
            .await;
        Ok(Holder {
            server: self.clone(),
            stream: stream.to_owned(),
            reply,
            first_line,
        })
    }

    /// Sends SIGTERM after `delay` seconds. Returns when the server would exit, and whether all locks are released by then.
    pub(super) async fn terminate(&self, delay: f64) -> (Instant, bool) {
        sleep(secs(delay)).await;
        let stopped = timeout(secs(3600.0), self.app.shut_down(std::future::pending()));
        let has_released = stopped.await.expect("the server stops");
        (Instant::now(), has_released)
    }
}

impl Holder {
    pub(super) async fn work(self, seconds: f64, manner: Manner) -> Run {
        self.work_until(sleep(secs(seconds)), manner).await
    }

    /// Sends the outcome when the work has ended, and closes the connection.
    pub(super) async fn work_until(mut self, done: impl Future<Output = ()>, manner: Manner) -> Run {
        let mut done = std::pin::pin!(done);
        let mut promised = valid_until(&self.first_line);
        let mut notice = "";
        let end = loop {
            let line = tokio::select! {
                () = &mut done => break self.report("finished").await,
                line = self.reply.next() => line,
            };
            assert!(Instant::now() < promised, "the lock is renewed in time");
            promised = promised.max(valid_until(&line));
            if let Some(code) = line["code"].as_str() {
                break format!("ended: {code}");
            }
            if line["event"] == "stopping" {
                notice = "stopping, ";
                if manner == Manner::Obeys {
                    break self.report("stopped").await;
                }
            }
        };
        Run {
            heard: format!("{notice}{end}"),
            ended: Instant::now(),
            promised,
        }
    }

    async fn report(&mut self, outcome: &str) -> String {
        let request = Request::post(format!("/v1/streams/{}/outcome", self.stream));
        let body = json!({"instance": self.first_line["instance"], "outcome": outcome});
        let problem = self.server.send(request, body).await.0.next().await;
        assert!(problem.is_none(), "{problem:?}");
        outcome.to_owned()
    }
}
