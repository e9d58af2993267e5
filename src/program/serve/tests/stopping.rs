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
            let run = service.work(40.0, Ignores).await;
            assert_eq!(run.heard, "stopping, finished");
            Server::new(store).hold("orders", Work::Service).await;
            assert_took(if is_local { run.ended } else { run.promised }, 0.0);
        };
        let refusal = async {
            sleep(secs(20.0)).await;
            let line = server.ask("orders", Work::Service, json!({})).await.next().await;
            assert_eq!(line["code"], "stopping");
        };
        let (run, (_, has_released), (), ()) =
            join!(job.work(80.0, Ignores), server.terminate(1.0), takeover, refusal);
        assert!(run.heard == "stopping, finished" && has_released);
        assert_took(began, 80.0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_without_another_server_leads_again_until_a_long_job_ends() {
    for (is_local, manner, heard) in [
        (true, Obeys, "stopping, stopped"),
        (false, Obeys, "stopping, stopped"),
        (true, Ignores, "stopping, finished"),
    ] {
        let server = Server::for_clients(Store::new(), is_local);
        let service = server.hold("orders", Work::Service).await;
        let job = server.hold("report", Work::Job).await;
        let began = Instant::now();
        let again = async {
            service.work(600.0, Obeys).await;
            sleep_until(began + secs(21.1)).await;
            server
                .hold("orders", Work::Service)
                .await
                .work(600.0, manner)
                .await
        };
        let (service, job, (exit, has_released)) =
            join!(again, job.work(300.0, Ignores), server.terminate(1.0));
        assert_eq!(job.heard, "stopping, finished");
        assert_eq!(service.heard, heard);
        let drain = if manner == Obeys { 0 } else { 321 };
        assert_eq!((service.ended - job.ended).as_secs(), drain);
        let free = if is_local { service.ended } else { service.promised };
        assert!((free..free + secs(0.5)).contains(&exit));
        assert!(has_released);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_waits_for_a_job_leaves_a_service_to_other_servers_and_refuses_adapters() {
    let store = Store::new();
    let [stopping, healthy] = [(); 2].map(|()| Server::new(store.clone()));
    let job = stopping.hold("report", Work::Job).await;
    let mut leader = healthy.hold("orders", Work::Service).await;
    let handovers = async {
        sleep(secs(30.0)).await;
        let mut adapter = stopping.post("acquire", json!({"instance": "migration"})).await;
        assert_eq!(adapter.next().await["code"], "stopping");
        let _standby = stopping.ask("orders", Work::Service, json!({})).await;
        for _ in 0..10 {
            let other = Server::new(store.clone());
            let next = timeout(secs(6.0), other.hold("orders", Work::Service));
            leader = join!(leader.work(5.0, Obeys), next).1.unwrap();
        }
    };
    join!(handovers, job.work(300.0, Ignores), stopping.terminate(1.0));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_server_leaves_jobs_with_a_hold_to_a_healthy_server() {
    let store = Store::new();
    let [stopping, healthy] = [(); 2].map(|()| Server::new(store.clone()));
    let job = stopping.hold("report", Work::Job).await;
    let jobs = async {
        for _ in 0..20 {
            sleep(secs(6.0)).await;
            let ask = async |server: &Server, delay| {
                sleep(secs(delay)).await;
                let job = server
                    .try_hold("tick", Work::Job, json!({"min_hold_ms": 5000}))
                    .await?;
                Ok::<_, Value>(job.work(0.0, Ignores).await)
            };
            let (first, second) = join!(ask(&stopping, 0.0), ask(&healthy, 1.0));
            assert!(first.unwrap_err()["code"] == "held" && second.is_ok());
        }
    };
    join!(jobs, job.work(300.0, Ignores), stopping.terminate(1.0));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_server_delays_only_jobs_with_a_hold_and_keeps_their_time_limit() {
    for (work, hold, is_down, took) in [
        (Work::Job, 5000, false, 1.1),
        (Work::JobWithoutKind, 5000, false, 1.1),
        (Work::Job, 4999, false, 0.0),
        (Work::Nested, 5000, false, 0.0),
        (Work::Lock, 5000, false, 0.0),
        // The reply waits 2 s for the release.
        (Work::Job, 5000, true, 2.5 + 2.0),
        (Work::Job, 30_000, true, 15.0 + 2.0),
    ] {
        let store = Store::new();
        let server = Server::new(store.clone());
        let job = server
            .try_hold("report", Work::Job, json!({"ttl_ms": 600_000}))
            .await
            .unwrap();
        let late = async {
            sleep(secs(2.0)).await;
            if is_down {
                store.fail(Outage::Fails, 30.0);
            }
            let began = Instant::now();
            let held = server
                .try_hold("tick", work, json!({"min_hold_ms": hold, "ttl_ms": 3000}))
                .await;
            assert_eq!(held.is_err(), is_down);
            assert_took(began, took);
        };
        join!(late, job.work(60.0, Ignores), server.terminate(1.0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_that_ignores_the_stop_does_not_block_others_whose_last_step_can_take_a_lock() {
    let server = Server::new(Store::new());
    let slow = server.hold("slow", Work::Service).await;
    let began = Instant::now();
    let again = async {
        sleep(secs(21.1)).await;
        let last_step = async {
            sleep_until(began + secs(90.0)).await;
            server.hold("inner", Work::Lock).await.work(1.0, Obeys).await;
        };
        server
            .hold("orders", Work::Service)
            .await
            .work_until(last_step, Ignores)
            .await
    };
    let (service, _, (_, has_released)) = join!(again, slow.work(80.0, Ignores), server.terminate(1.0));
    assert!(service.heard == "stopping, finished" && has_released);
    assert_took(began, 91.0);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_leads_again_obeys_a_pause() {
    let locks = seeded_locks();
    let server = Server::new(locks.clone());
    let job = server.hold("report", Work::Job).await;
    let again = async {
        sleep(secs(30.0)).await;
        let service = server.hold("orders", Work::Service).await;
        let paused = pause(locks);
        assert_eq!(service.work(10.0, Obeys).await.heard, "stopping, stopped");
        paused.await.unwrap()
    };
    let (paused, job, _) = join!(again, job.work(300.0, Ignores), server.terminate(1.0));
    assert!(paused < job.ended);
}

#[tokio::test(start_paused = true)]
async fn a_service_leads_again_beside_a_late_job_but_its_own_locks_do_not_delay_the_stop() {
    let server = Server::new(Store::new());
    let first = server.hold("schema", Work::Lock).await;
    let began = Instant::now();
    let late = async {
        sleep(secs(2.0)).await;
        server.hold("report", Work::Job).await.work(80.0, Obeys).await
    };
    let again = async {
        sleep(secs(30.0)).await;
        let service = server.hold("orders", Work::Service).await;
        let overlapping_locks = async {
            let mut held = server.hold("inner-0", Work::Nested).await;
            for number in 1..=u32::MAX {
                sleep(secs(1.0)).await;
                let next = server.hold(&format!("inner-{number}"), Work::Nested).await;
                drop(std::mem::replace(&mut held, next));
            }
        };
        service.work_until(overlapping_locks, Obeys).await
    };
    let (service, _, _, (_, has_released)) =
        join!(again, late, first.work(3.0, Ignores), server.terminate(1.0));
    assert!(service.heard == "stopping, stopped" && has_released);
    assert_took(began, 82.0);
}

#[tokio::test(start_paused = true)]
async fn work_that_is_finishing_gets_its_inner_locks_at_once() {
    let any = [Work::Lock, Work::Job, Work::Nested];
    for (outer, delay, inners) in [
        (Work::Lock, 40.0, any),
        (Work::Job, 40.0, any),
        (Work::Service, 40.0, any),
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
async fn a_job_that_begins_during_the_stop_gets_a_lock_from_another_thread_but_no_further_job_begins() {
    let server = Server::new(Store::new());
    let first = server.hold("orders", Work::Lock).await;
    let began = Instant::now();
    let in_pool = async {
        sleep(secs(10.0)).await;
        let refusal = server.try_hold("next", Work::Job, json!({})).await;
        assert_eq!(refusal.err().unwrap()["code"], "stopping");
        server.hold("inner", Work::Lock).await.work(1.0, Obeys).await;
    };
    let late = async {
        sleep(secs(2.0)).await;
        server
            .hold("report", Work::Job)
            .await
            .work_until(in_pool, Obeys)
            .await
    };
    let (_, run, (_, has_released)) = join!(first.work(3.0, Ignores), late, server.terminate(1.0));
    assert!(run.heard == "finished" && has_released);
    assert_took(began, 13.0);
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
async fn a_second_signal_ends_the_wait_for_work_but_does_not_free_its_lock() {
    for (work, signal) in [
        (Work::Job, 2.0),
        (Work::Job, 40.0),
        (Work::Service, 2.0),
        (Work::Service, 40.0),
    ] {
        let store = Store::new();
        let server = Server::new(store.clone());
        let holder = server.hold("orders", work).await;
        let began = Instant::now();
        let (run, has_released) = join!(
            holder.work(80.0, Ignores),
            server.app.shut_down(sleep(secs(signal)))
        );
        assert_took(began, signal);
        assert!(run.heard == "stopping, ended: stopping" && !has_released);
        Server::new(store).hold("orders", Work::Lock).await;
        assert!(Instant::now() >= run.promised);
    }
}

#[tokio::test(start_paused = true)]
async fn a_remote_service_that_has_gone_does_not_delay_the_stop_for_its_long_ttl() {
    let store = Store::new();
    let server = Server::for_clients(store.clone(), false);
    let service = server
        .try_hold("orders", Work::Service, json!({"ttl_ms": 3_600_000}))
        .await;
    let began = Instant::now();
    let (_, (_, has_released)) = join!(service.unwrap().work(60.0, Ignores), server.terminate(1.0));
    assert!(!has_released && began.elapsed() < secs(81.0));
    assert_eq!(
        store.last(Operation::Renew).outcome,
        Some(crate::lock::Outcome::Finished)
    );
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
