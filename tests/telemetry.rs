//! The targets and fields of `tracing` events are an interface, and `docs/observability.md` lists them. A program of its own, because
//! it watches the events of all threads.

// This is a test throughout.
#![allow(clippy::unwrap_used)]

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, LazyLock, Mutex,
        mpsc::{Receiver, channel},
    },
};

use leasewarden::{
    LeaderElector, LeaseLockService, LockService, StreamName, Ttl,
    lock::{InMemoryLockService, ManualClock},
};
use leasewarden_harness::eventually;
use tracing::{Event, Subscriber, field::Field, field::Visit};
use tracing_subscriber::{
    layer::{Context, Layer, SubscriberExt},
    registry,
};

#[derive(Debug, Clone)]
struct Seen {
    target: String,
    fields: BTreeMap<&'static str, String>,
}

impl Visit for Seen {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        self.fields.insert(field.name(), format!("{value:?}"));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.insert(field.name(), format!("number {value}"));
    }
}

#[derive(Clone, Default)]
struct Capture {
    seen: Arc<Mutex<Vec<Seen>>>,
    /// If this is set, the next event of the stream `blocks` waits for a message.
    blocked: Arc<Mutex<Option<Receiver<()>>>>,
    /// The targets of events that were emitted on the thread that renews locks.
    renewing: Arc<Mutex<BTreeSet<String>>>,
}

/// The subscriber of this program: there can be one.
static CAPTURE: LazyLock<Capture> = LazyLock::new(|| {
    let capture = Capture::default();
    tracing::subscriber::set_global_default(registry().with(capture.clone())).unwrap();
    capture
});

impl<S: Subscriber> Layer<S> for Capture {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let target = event.metadata().target();
        if std::thread::current().name() == Some("leasewarden") {
            self.renewing.lock().unwrap().insert(target.to_owned());
        }
        if target.starts_with("leasewarden") {
            let mut seen = Seen {
                target: target.to_owned(),
                fields: BTreeMap::new(),
            };
            event.record(&mut seen);
            let blocks = seen.fields.get("stream").is_some_and(|stream| stream == "blocks");
            self.seen.lock().unwrap().push(seen);
            let blocked = blocks.then(|| self.blocked.lock().unwrap().take()).flatten();
            if let Some(blocked) = blocked {
                let _ = blocked.recv();
            }
        }
    }
}

impl Capture {
    fn of(&self, message: &str) -> Vec<Seen> {
        let seen = self.seen.lock().unwrap();
        let is = |seen: &&Seen| {
            seen.fields
                .get("message")
                .is_some_and(|text| text.contains(message))
        };
        seen.iter().filter(is).cloned().collect()
    }
}

#[tokio::test]
async fn events_have_the_listed_targets_and_fields() {
    let capture = &*CAPTURE;
    let locks = InMemoryLockService::new();
    let elector = LeaderElector::new(locks.clone()).name("a").unwrap();
    let leadership = elector.lead("orders").await.unwrap();
    let token = leadership.token().unwrap();
    locks.take_over(&StreamName::new("orders").unwrap(), "b");
    leadership.lost().await;
    // A standby whose requests fail must not look like one whose leader is well.
    locks.fail_requests(true);
    let standby = tokio::spawn(async move { elector.lead("orders").await });

    let of = |message: &str| {
        let mut seen = capture.of(message);
        seen.retain(|seen| seen.fields["stream"] == "orders");
        seen
    };
    for message in ["this process leads", "no longer leads", "cannot lead yet"] {
        eventually(message, async || !of(message).is_empty()).await;
    }
    standby.abort();
    let leads = &of("this process leads")[0];
    assert_eq!(leads.target, "leasewarden::election");
    assert_eq!(leads.fields["instance"], leadership.instance());
    assert_eq!(leads.fields["token"], format!("number {token}"));
    let lost = &of("no longer leads")[0];
    assert_eq!(
        (&lost.target, &lost.fields["instance"]),
        (&leads.target, &leads.fields["instance"])
    );
    assert!(lost.fields["message"].contains("held by b"), "{lost:?}");
    assert!(of("cannot lead yet")[0].fields["error"].contains("requests fail"));
    let (targets, fields) = (column("## Log targets"), column("## Log fields"));
    for seen in capture.seen.lock().unwrap().iter() {
        assert!(targets.contains(&*seen.target), "unlisted target: {seen:?}");
        for field in seen.fields.keys() {
            assert!(fields.contains(field), "unlisted field {field}: {seen:?}");
        }
    }
}

#[tokio::test]
async fn a_subscriber_that_blocks_delays_no_renewal() {
    let capture = &*CAPTURE;
    let (unblock, blocked) = channel();
    *capture.blocked.lock().unwrap() = Some(blocked);
    let (ttl, clock) = (Ttl::from_secs(3600).unwrap(), ManualClock::new());
    let elector = LeaderElector::new(InMemoryLockService::with_clock(clock.clone())).ttl(ttl);
    let leadership = elector.lead("blocks").await.unwrap();
    eventually("the log hangs", async || {
        capture.blocked.lock().unwrap().is_none()
    })
    .await;
    for _ in 0..4 {
        clock.advance(ttl.as_duration() / 2);
        eventually("it renews", async || leadership.remaining() == ttl.holder_share()).await;
    }
    assert!(leadership.is_valid());
    drop(unblock);
}

#[tokio::test]
async fn nothing_is_logged_by_the_thread_that_renews() {
    let capture = &*CAPTURE;
    let nowhere = leasewarden::kube::Config::new("http://127.0.0.1:1".parse().unwrap());
    let locks = LeaseLockService::builder(nowhere).build().unwrap();
    // kube and hyper would log much about a refused connection.
    assert!(locks.lock_state(&StreamName::new("s").unwrap()).await.is_err());
    assert_eq!(*capture.renewing.lock().unwrap(), BTreeSet::new());
}

/// The names in the first column of the page's table under a heading.
fn column(heading: &str) -> BTreeSet<&'static str> {
    let page = include_str!("../docs/observability.md");
    let section = page.split_once(heading).unwrap().1;
    let section = section
        .split_once("\n## ")
        .map_or(section, |(section, _)| section);
    let name = |line: &'static str| Some(line.strip_prefix("| `")?.split_once('`')?.0);
    section.lines().filter_map(name).collect()
}

#[test]
fn the_page_lists_all_targets_of_the_library() {
    let source = include_str!("../src/support/telemetry.rs");
    let targets: BTreeSet<_> = source
        .lines()
        .filter(|line| line.contains("const "))
        .filter_map(|line| line.split('"').nth(1))
        .collect();
    assert_eq!(column("## Log targets"), targets);
}
