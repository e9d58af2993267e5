//! Jobs, limited waits and the end of the work. `conformance.rs` runs these cases in Python, Node.js and Java.

use leasewarden_harness::{eventually, output};

use crate::{
    client::{Client, LONG, Program},
    scripted::Scripted,
    server::Server,
};

fn limited(client: &Client, url: &str, wait_ms: &str) -> Program {
    Program::start(
        client
            .command(url, "limited", "orders", LONG)
            .env("WAIT_MS", wait_ms),
    )
}

fn scheduled(client: &Client, url: &str, min_hold_ms: &str) -> Program {
    Program::start(
        client
            .command(url, "scheduled", "orders", LONG)
            .env("MIN_HOLD_MS", min_hold_ms),
    )
}

async fn tick(replica: &mut Program, line: &str) -> String {
    replica.write(format!("{line}\n"));
    replica.prints("job").await
}

pub(crate) async fn a_failure_says_how_to_compete_again(client: Client) {
    let server = Server::new().await;
    let mut ends = client.start(&server.url, "again");
    ends.touch("fail");
    let _sidecar = server.start().await;
    ends.fails_with("no longer competes. To compete again after a failure")
        .await;
}

pub(crate) async fn work_that_returns_at_once_gets_a_warning(client: Client) {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut program = client.start(&server.url, "returns");
    for _ in 0..3 {
        program.prints("leads").await;
    }
    let log = program.stderr();
    assert_eq!(
        log.matches("each replica will run it in turn").count(),
        1,
        "{log}"
    );
}

pub(crate) async fn a_job_runs_on_one_replica_and_says_so(client: Client) {
    let server = client.server().await;
    let mut sidecar = server.start().await;
    let mut without_hold = scheduled(&client, &server.url, "0");
    assert_eq!(tick(&mut without_hold, "fail").await, "failed");
    server.releases().await;
    assert_eq!(server.work("orders").await["outcome"], "failed");

    let mut replicas = [(); 2].map(|()| scheduled(&client, &server.url, "3600000"));
    let [first, second] = &mut replicas;
    let mut answers = <[String; 2]>::from(tokio::join!(tick(first, ""), tick(second, "")));
    answers.sort();
    assert_eq!(answers, ["ran", "skipped"]);
    let is_marked = async || server.work("orders").await["minimum_hold"] == true;
    eventually("the lock has a minimum hold", is_marked).await;
    assert_eq!(server.work("orders").await["outcome"], "finished");

    // The hold outlasts the replica and its server.
    drop(replicas);
    sidecar.kill();
    let _sidecar = server.start().await;
    assert_eq!(tick(&mut without_hold, "").await, "skipped");
    let release = ["release", "orders", "--force", "--yes"];
    output(&mut server.namespace().command(&release)).await.success();
    eventually("the job runs again", async || {
        tick(&mut without_hold, "").await == "ran"
    })
    .await;
}

pub(crate) async fn a_limited_wait_ends_but_never_stops_the_work(client: Client) {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let mut leader = server.lead().await;
    leader.next_with("token").await;
    let mut patient = limited(&client, &server.url, "3600000");
    for wait_ms in ["0", "1500"] {
        let refusal = limited(&client, &server.url, wait_ms).prints("").await;
        assert!(refusal.starts_with("refused held"), "{refusal}");
    }
    drop(leader);
    patient.prints("works").await;
    drop(patient);
    server.releases().await;

    let mut hasty = limited(&client, &server.url, "500");
    if hasty.prints("").await.starts_with("refused unknown") {
        hasty = limited(&client, &server.url, "500");
    }
    for _ in 0..20 {
        assert_eq!(hasty.prints("").await, "works");
    }
}

pub(crate) async fn an_outage_is_never_taken_for_another_leader(client: Client) {
    let server = Server::new().await;
    let mut job = scheduled(&client, &server.url, "0");
    let is_outage = |answer: String| {
        assert!(
            answer.starts_with("refused unknown") && answer.contains(&server.url),
            "{answer}"
        );
    };
    is_outage(tick(&mut job, "").await);
    is_outage(limited(&client, &server.url, "1500").prints("").await);

    // A wait with time left outlasts a restart of the server.
    let mut patient = limited(&client, &server.url, "3600000");
    patient.logs("Trying again").await;
    let mut sidecar = server.start().await;
    patient.prints("works").await;
    // The job reaches the server again too, and finds that leader.
    assert_eq!(tick(&mut job, "").await, "skipped");
    sidecar.kill();

    let server = Scripted::start().await;
    let mut job = scheduled(&client, &server.url, "0");
    job.write("\n\n");
    let ended = r#"{"event":"ended","status":503,"code":"unknown","detail":"no store"}"#;
    server.reply(200).await.end_with(ended).await;
    assert_eq!(job.prints("job").await, "refused unknown no store");
    let mut exchange = server.reply(200).await;
    exchange.grant("stopping", 1, LONG).await;
    assert!(job.prints("job").await.starts_with("refused stopping"));
}
