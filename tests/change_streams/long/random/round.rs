//! One stream with random settings: writes and leaders take turns, and each leader is compared with the oracle.

use std::{collections::BTreeMap, sync::Arc};

use fastrand::Rng;
use futures_util::TryStreamExt;
use leasewarden::change_stream::{DeadLetters, Follower};
use leasewarden_harness::{eventually, within};
use mongodb::{
    Database,
    bson::{Document, RawDocumentBuf, Timestamp, doc},
};

use super::{
    cluster::{Cluster, DEAD_LETTERS},
    documents::one_in,
    leader::{Leader, Script, Seen},
    oracle::{Expected, Oracle, just_after, merge, position_at},
    plan::{Decoding, Plan},
    shapes::{Order, Shape, delivered, stored},
    writes::Writer,
};

/// How many events have ended in which way.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) handled: usize,
    pub(super) undecodable: usize,
    pub(super) failed_on_the_server: usize,
}

pub(super) struct Round<'a> {
    cluster: &'a Cluster,
    stream: String,
    plan: Plan,
    state: Database,
    start: Timestamp,
    /// Where the next leader begins.
    position: String,
    /// The positions that the audit must have.
    committed: Vec<String>,
    /// The skipped events, by position. `None` for one that the server could not send.
    dead: BTreeMap<String, Option<RawDocumentBuf>>,
}

pub(super) async fn play(cluster: &Cluster, seed: u64, tally: &mut Tally) {
    let mut rng = Rng::with_seed(seed);
    let plan = Plan::new(seed, &mut rng);
    println!("LEASEWARDEN_TEST_SEED={seed}: {plan:?}");
    let writer = Writer::new(cluster.shop.clone(), rng.fork()).await;
    let (shop, state) = cluster.log_in(plan.whole_database, plan.only_reads);
    let start = just_after(writer.time());
    let round = Round {
        stream: format!("seed-{seed}"),
        position: position_at(start),
        committed: Vec::new(),
        dead: BTreeMap::new(),
        cluster,
        plan,
        state,
        start,
    };
    match round.plan.decoding {
        _ if round.plan.whole_database => round.play(Follower::database(&shop), writer, rng, tally).await,
        Decoding::Document => round.play(orders::<Document>(&shop), writer, rng, tally).await,
        Decoding::Raw => {
            round
                .play(orders::<RawDocumentBuf>(&shop), writer, rng, tally)
                .await
        }
        Decoding::Typed => round.play(orders::<Order>(&shop), writer, rng, tally).await,
    }
}

fn orders<T: Shape>(shop: &Database) -> Follower<T> {
    Follower::collection(&shop.collection("orders"))
}

impl Round<'_> {
    async fn play<T: Shape>(
        mut self,
        follower: Follower<T>,
        mut writer: Writer,
        mut rng: Rng,
        tally: &mut Tally,
    ) {
        let mut options = self.plan.options();
        options.start_at_operation_time = self.plan.has_start.then_some(self.start);
        let mut follower = follower.pipeline(self.plan.pipeline.clone()).options(options);
        if self.plan.only_reads {
            follower = follower.checkpoint_in(&self.state);
        }
        if !self.plan.has_start {
            let first = self.leader(Script::default()).await;
            let stop = async {
                let position = async || self.cluster.position(&self.state, &self.stream).await;
                eventually("there is a checkpoint", position).await;
                first.stop();
            };
            tokio::join!(self.run(&first, &follower), stop);
        }
        for leaders_left in (0..rng.u8(2..6)).rev() {
            let script = Script {
                stumbles_at: one_in(&mut rng, 3).then(|| rng.usize(1..6)),
                ends_at: (leaders_left > 0).then(|| rng.usize(1..8)),
                retries: one_in(&mut rng, 3),
                crashes: one_in(&mut rng, 4),
            };
            // With a lookup, the oracle and the follower must see the same documents.
            let is_live = rng.bool() && !self.plan.looks_up();
            println!("  {script:?}, during the writes: {is_live}");
            let leader = self.leader(script).await;
            let mut write = async || self.write(&mut writer, leaders_left == 0).await;
            let backlog = if is_live { None } else { Some(write().await) };
            let stop = async {
                let expected = match backlog {
                    Some(backlog) => backlog,
                    None => write().await,
                };
                let is_done = async || leader.has_ended() || leader.count() >= expected.len();
                eventually("all events arrive", is_done).await;
                leader.stop();
                expected
            };
            let (is_clean, expected) = tokio::join!(self.run(&leader, &follower), stop);
            let seen = std::mem::take(&mut *leader.seen.lock().unwrap());
            compare::<T>(&seen, &expected, tally);
            assert!(leaders_left > 0 || seen.len() == expected.len());
            self.hand_over(&seen, expected.get(seen.len()), is_clean).await;
        }
        self.check_results().await;
        self.replay().await;
    }

    async fn leader(&self, script: Script) -> Arc<Leader> {
        let leadership = self.cluster.lead(&self.stream).await;
        Leader::new(leadership, DeadLetters::new(&self.state), script)
    }

    async fn run<T: Shape>(&self, leader: &Arc<Leader>, follower: &Follower<T>) -> bool {
        let result = within("the leader ends", leader.run(follower.clone(), self.plan.call)).await;
        result.unwrap_or_else(|error| panic!("after {} events: {error}", leader.count()))
    }

    /// Returns all that the next leader may get.
    async fn write(&self, writer: &mut Writer, is_last: bool) -> Vec<Expected> {
        writer.write_some().await;
        if is_last {
            writer.finish().await;
        }
        self.cluster.mongo.advance_oplogs().await;
        let oracle = Oracle {
            shop: self.cluster.shop.clone(),
            plan: &self.plan,
            start: self.start,
        };
        oracle.events(&self.position, writer.time()).await
    }

    /// The checkpoint is before the next event. Only after a crash may it be before one that was seen.
    async fn hand_over(&mut self, seen: &[(String, Seen)], next: Option<&Expected>, is_clean: bool) {
        let saved = self.cluster.position(&self.state, &self.stream).await;
        let saved = saved.unwrap_or_else(|| self.position.clone());
        assert!(
            next.is_none_or(|next| saved < next.position),
            "the checkpoint has passed an event"
        );
        for (position, seen) in seen {
            assert!(
                *position <= saved || !is_clean,
                "an event will come again after a stop"
            );
            match seen {
                Seen::Failed {
                    event, is_complete, ..
                } => {
                    self.dead
                        .insert(position.clone(), is_complete.then(|| event.clone()));
                }
                Seen::Handled(_) if self.plan.has_transactions() && *position <= saved => {
                    self.committed.push(position.clone());
                }
                Seen::Handled(_) => {}
            }
        }
        self.position = saved;
    }

    async fn check_results(&self) {
        let positions = async |database: &str, collection: &str, path: &str| -> Vec<String> {
            let collection = self
                .cluster
                .mongo
                .root
                .database(database)
                .collection::<Document>(collection);
            let stages = [
                doc! { "$match": { "stream": &self.stream } },
                doc! { "$project": { "at": path } },
                doc! { "$sort": { "at": 1 } },
            ];
            let found = collection.aggregate(stages).await.unwrap();
            found
                .map_ok(|entry| entry.get_str("at").unwrap().to_owned())
                .try_collect()
                .await
                .unwrap()
        };
        assert_eq!(positions("results", "audit", "$position").await, self.committed);
        let letters = positions(self.state.name(), DEAD_LETTERS, "$_id.position").await;
        assert_eq!(letters, Vec::from_iter(self.dead.keys().cloned()));
    }

    /// With raw documents, most events that did not fit the follower's type can be handled.
    async fn replay(&self) {
        let letters = DeadLetters::new(&self.cluster.replayer.database(self.state.name()));
        let mut replayed = Vec::new();
        let replay = letters.replay::<RawDocumentBuf>(&self.stream, async |event| {
            replayed.push(delivered(&event));
            Ok(())
        });
        let left = replay.await.unwrap();
        let decodable = self
            .dead
            .values()
            .flatten()
            .filter_map(|event| stored::<RawDocumentBuf>(event));
        assert!(decodable.eq(replayed.clone()), "a replay has other events");
        assert_eq!(left as usize, self.dead.len() - replayed.len());
    }
}

fn compare<T: Shape>(seen: &[(String, Seen)], expected: &[Expected], tally: &mut Tally) {
    for (index, (position, seen)) in seen.iter().enumerate() {
        let got = || match seen {
            Seen::Handled(fields) => format!("the handler got {fields:?}"),
            Seen::Failed { error, event, .. } => format!("the hook got {error} for {event:?}"),
        };
        let Some(expected) = expected
            .get(index)
            .filter(|expected| expected.position == *position)
        else {
            let next = expected.get(index).map(|expected| &expected.position);
            panic!(
                "event {index} is at {position:.200}, and not at {next:.200?}: {:.2000}",
                got()
            );
        };
        let (is_right, count) = match (&expected.event, seen) {
            (Ok(raw), Seen::Handled(fields)) => {
                (stored::<T>(raw).as_ref() == Some(fields), &mut tally.handled)
            }
            (
                Ok(raw),
                Seen::Failed {
                    event, is_complete, ..
                },
            ) => {
                let is_right = stored::<T>(raw).is_none() && *is_complete && merge([event]) == *raw;
                (is_right, &mut tally.undecodable)
            }
            (Err(_), seen) => (
                matches!(
                    seen,
                    Seen::Failed {
                        is_complete: false,
                        ..
                    }
                ),
                &mut tally.failed_on_the_server,
            ),
        };
        assert!(
            is_right,
            "event {index}: {:.2000}\nThe watch got {:.2000}",
            got(),
            format!("{:?}", expected.event)
        );
        *count += 1;
    }
}
