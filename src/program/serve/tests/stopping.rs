//! A stop of the server, with several clients at once.

use futures_util::future::join_all;
use tokio::join;

use super::{
    client::{Manner::*, Work},
    *,
};

#[tokio::test(start_paused = true)]
async fn a_service_beside_a_job_is_replaced_while_the_server_waits_for_the_job() {
    for is_local in [true, false] {
        let store = Store::new();
        let server = Server::for_clients(store.clone(), is_local);
        let service = server.hold("orders", Work::Service).await;
        let job = server.hold("report", Work::Job).await;
        let began = Instant::now();
        let takeover = async {
            let run = service.work(600.0, Ignores).await;
            assert_eq!(run.heard, "stopping, ended: stopping");
            assert_took(began, 21.0);
            let refusal = server.ask("orders", Work::Service, json!({})).await.next().await;
            assert_eq!(refusal["code"], "stopping");
            Server::new(store).hold("orders", Work::Service).await;
            assert_took(run.promised, 0.0);
        };
        let (run, (_, has_released), ()) = join!(job.work(80.0, Ignores), server.terminate(1.0), takeover);
        assert!(run.heard == "stopping, finished" && has_released);
        assert_took(began, 80.0);
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_is_finishing_gets_its_inner_locks_at_once() {
    let any = [Work::Lock, Work::Job, Work::Nested];
    for (outer, delay, inners) in [
        (Work::Lock, 40.0, any),
        (Work::Job, 40.0, any),
        (Work::Service, 2.0, [Work::Nested; 3]),
    ] {
        let server = Server::new(Store::new());
        let outer = server.hold("orders", outer).await;
        let began = Instant::now();
        let nested = async {
            sleep(secs(delay)).await;
            for inner in inners {
                let inner = server.hold("inner", inner).await;
                assert_eq!(inner.work(1.0, Obeys).await.heard, "finished");
            }
        };
        let (run, (_, has_released)) = join!(outer.work_until(nested, Ignores), server.terminate(1.0));
        assert!(run.heard == "stopping, finished" && has_released);
        assert_took(began, delay + 3.0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_only_waits_does_not_delay_the_stop() {
    let store = Store::new();
    let _elsewhere = store.elector(15).lead("schema").await.unwrap();
    let server = Server::new(store);
    let holder = server.hold("orders", Work::Lock).await;
    let began = Instant::now();
    let waits = ["orders", "schema"].map(|stream| server.try_hold(stream, Work::Lock, json!({})));
    let (answers, _, _) = join!(join_all(waits), holder.work(50.0, Ignores), server.terminate(1.0));
    for answer in answers {
        assert_eq!(answer.err().unwrap()["code"], "stopping");
    }
    assert_took(began, 50.0);
}

#[tokio::test(start_paused = true)]
async fn a_steady_flow_of_nested_locks_does_not_keep_the_server_running() {
    for length in [0.5, 8.0, 60.0] {
        let server = Server::new(Store::new());
        let began = Instant::now();
        let flow = join_all((0..10).map(async |thread| {
            sleep(secs(length * f64::from(thread) / 10.0)).await;
            while let Ok(holder) = server.try_hold(&thread.to_string(), Work::Lock, json!({})).await {
                let nested = async {
                    sleep(secs(length / 2.0)).await;
                    let inner = server.hold(&format!("inner-{thread}"), Work::Nested).await;
                    inner.work(length / 2.0, Ignores).await;
                };
                assert!(
                    holder
                        .work_until(nested, Ignores)
                        .await
                        .heard
                        .ends_with("finished")
                );
            }
        }));
        let (_, (exit, has_released)) = join!(flow, server.terminate(10.005));
        assert!(
            has_released && exit - began < secs(10.5 + 2.0 * length),
            "{length}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_begins_during_the_stop_is_not_cut_short_but_endless_work_is_asked_to_stop() {
    for (work, heard, length) in [
        (Work::Job, "finished", 80.0),
        (Work::Lock, "stopping, stopped", 20.0),
    ] {
        let server = Server::new(Store::new());
        let first = server.hold("orders", Work::Lock).await;
        let began = Instant::now();
        let late = async {
            sleep(secs(2.0)).await;
            server.hold("late", work).await.work(80.0, Obeys).await
        };
        let (_, run, (_, has_released)) = join!(first.work(3.0, Ignores), late, server.terminate(1.0));
        assert!(run.heard == heard && has_released, "{run:?}");
        assert_took(began, 2.0 + length);
    }
}

#[tokio::test(start_paused = true)]
async fn while_only_a_service_finishes_new_work_is_left_to_other_replicas() {
    let server = Server::new(Store::new());
    let service = server.hold("orders", Work::Service).await;
    let due = async {
        sleep(secs(2.0)).await;
        for work in [Work::Job, Work::Lock] {
            assert_eq!(
                server.ask("late", work, json!({})).await.next().await["code"],
                "stopping"
            );
        }
    };
    join!(service.work(5.0, Ignores), due, server.terminate(1.0));
}

#[tokio::test(start_paused = true)]
async fn a_second_signal_ends_the_wait_for_a_job_but_neither_frees_its_lock_nor_cuts_off_a_service() {
    for (signal, exit) in [(2.0, 5.0), (40.0, 40.0)] {
        let store = Store::new();
        let server = Server::new(store.clone());
        let service = server.hold("orders", Work::Service).await;
        let job = server.hold("report", Work::Job).await;
        let began = Instant::now();
        let (service, job, has_released) = join!(
            service.work(5.0, Ignores),
            job.work(80.0, Ignores),
            server.app.shut_down(sleep(secs(signal)))
        );
        assert_took(began, exit);
        assert_eq!(service.heard, "stopping, finished");
        assert!(job.heard == "stopping, ended: stopping" && !has_released);
        Server::new(store).hold("report", Work::Lock).await;
        assert_took(job.promised, 0.0);
    }
}

#[tokio::test(start_paused = true)]
async fn locks_without_work_delay_the_stop_for_at_most_twenty_seconds() {
    // A local client's lock cannot be released in the outage, and a remote client may still work.
    for is_local in [true, false] {
        let store = Store::new();
        let server = Server::for_clients(store.clone(), is_local);
        let holder = server
            .try_hold("orders", Work::Lock, json!({"ttl_ms": 3_600_000}))
            .await;
        store.fail(Outage::Vanishes, 600.0);
        drop(holder.unwrap());
        let _waiter = server
            .ask("schema", Work::Lock, json!({"ttl_ms": 3_600_000}))
            .await;
        sleep(secs(1.0)).await;
        let began = Instant::now();
        assert!(!server.terminate(0.0).await.1);
        assert_took(began, 20.0);
    }
}
