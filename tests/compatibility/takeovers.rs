//! A rolling upgrade: replicas of the previous release and of this version compete for one stream.

use leasewarden_harness::{Process, Release, Signal, Standstill, Store, built, command, eventually, output};

on_each_store!(two_versions_lead_in_turn_and_never_at_once);

/// `flock` fails while another command has the lock on the file. The kernel frees it when that command has ended.
const WORK: &str = "exec 9> work; flock --nonblock 9 || echo two >> errors
    echo $LEASEWARDEN_TOKEN >> tokens; echo working >&2; exec sleep 600";

/// How each leader ends, and its TTL. The versions take turns, so each of them ends in each way.
///
/// After a release, the next one leads at once. If it did not understand the release, it would wait for an hour.
const ENDS: [(Signal, &str); 7] = [
    (Signal::TERM, "1h"),
    (Signal::TERM, "1h"),
    (Signal::KILL, "5s"),
    (Signal::KILL, "5s"),
    (Signal::STOP, "5s"),
    (Signal::STOP, "5s"),
    (Signal::TERM, "1h"),
];

async fn two_versions_lead_in_turn_and_never_at_once(store: Store) {
    let folder = store.folder();
    let programs = [Release::previous().program(), built("leasewarden")];
    // The name is no valid name of a Lease, so both versions must also encode it alike.
    let run = |turn: usize| {
        let mut command = command(&programs[turn % 2]);
        command
            .args(["run", "Shop/orders"])
            .args(store.options())
            .current_dir(folder);
        command
    };
    let standstill = Standstill::watch();
    let mut replicas: Vec<Process> = Vec::new();
    for (turn, (_, ttl)) in ENDS.into_iter().enumerate() {
        let replica = Process::start(run(turn).args(["--ttl", ttl, "--", "sh", "-c", WORK]));
        if turn > 0 {
            // If the machine stands still, a leader with a short TTL may already have lost its lock.
            eventually("it stands by or works", async || {
                ["standing by", "working\n"]
                    .iter()
                    .any(|text| replica.stderr().contains(text))
            })
            .await;
            let has_stood_by = replica.stderr().contains("standing by");
            assert!(
                has_stood_by || standstill.excuses("a leader lost its lock before its signal"),
                "turn {turn}"
            );
            replicas[turn - 1].signal(ENDS[turn - 1].0);
        }
        replica.logs("working\n").await;
        replicas.push(replica);
    }
    let last = replicas.last_mut().unwrap();
    assert_eq!(last.ends_after(Signal::TERM).await.code(), Some(143));
    output(run(ENDS.len()).args(["--no-wait", "--", "true"]))
        .await
        .success();

    assert!(!folder.join("errors").exists(), "two commands ran at once");
    let tokens = std::fs::read_to_string(folder.join("tokens")).unwrap();
    let tokens: Vec<i64> = tokens.lines().map(|token| token.parse().unwrap()).collect();
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}
