//! Commands, flags, environment variables, exit codes and JSON output.

use leasewarden_harness::{Release, built, command, output};

use crate::{
    facts::{self, Facts},
    support::{Stage, compare},
};

/// Each flag in the output of `-h`, with its short form, variable, default and possible values.
fn flags(command: &str, help: &str) -> Facts {
    let mut facts = Facts::new();
    let help = help.replace("\n      --", "\n  --");
    for entry in help.split("\n  -").skip(1) {
        let entry = format!("-{}", entry.split_whitespace().collect::<Vec<_>>().join(" "));
        let mut words = entry.split([' ', ',', '[', '.']);
        let first = words.clone().next().unwrap();
        let flag = words.find(|word| word.starts_with("--")).unwrap();
        facts.extend([first, flag].map(|name| format!("{command} {flag} as {name}")));
        for note in ["env", "default", "possible values"] {
            if let Some((_, rest)) = entry.split_once(&format!("[{note}: ")) {
                let values = rest.split_once(']').unwrap().0.split(", ");
                facts.extend(values.map(|value| format!("{command} {flag} {note}: {value}")));
            }
        }
    }
    facts
}

#[tokio::test]
async fn commands_keep_their_flags_variables_and_defaults() {
    let [released, today] = [Release::previous().program(), built("leasewarden")];
    let help = output(command(&released).arg("-h")).await.success();
    let commands = help.split_once("Usage: ").unwrap().1.lines();
    let commands = commands.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let mut found = [Facts::new(), Facts::new()];
    for name in commands.filter(|name| name.starts_with(char::is_alphabetic) && *name != "help") {
        for (program, found) in [&released, &today].into_iter().zip(&mut found) {
            found.extend(flags(
                name,
                &output(command(program).args([name, "-h"])).await.success(),
            ));
        }
    }
    for fact in [
        "status --output as -o",
        "status --output possible values: json",
        "wait --timeout default: 30s",
    ] {
        assert!(found[0].contains(fact), "{fact}: {:#?}", found[0]);
    }
    facts::assert_kept(&found[0], &found[1]);
}

async fn exits_with(stage: &Stage, line: &str, code: i32) {
    stage.output(line).await.assert(code, "");
}

#[tokio::test]
async fn questions_keep_their_exit_codes_and_answers() {
    compare(async |stage| {
        let server = stage.start("serve").await;
        let token = server.acquire("a").await;
        for (line, code) in [
            (format!("verify orders {token}").as_str(), 0),
            (&format!("verify orders {}", token - 1), 1),
            ("who nothing", 1),
            ("who orders --context=missing", 2),
            ("wait orders --for=held", 0),
            ("wait orders --for=holder=a", 0),
            ("wait orders --for=free --timeout=0s", 1),
            ("status nothing", 1),
            ("status --misspelt", 2),
            ("history orders", 0),
            ("history nothing", 1),
            ("release orders", 1),
        ] {
            exits_with(&stage, line, code).await;
        }
        let mut found = facts::shape("status", &stage.output("status -o json").await.json());
        found.extend(facts::shape(
            "status orders",
            &stage.output("status orders -o json").await.json(),
        ));
        for line in ["who orders", "status -o name"] {
            found.insert(format!("{line}: {}", stage.output(line).await.success()));
        }
        found
    })
    .await;
}

#[tokio::test]
async fn the_status_of_another_store_keeps_its_json() {
    compare(async |stage| {
        let server = stage.start("serve --store=local").await;
        server.acquire("a").await;
        let mut found = Facts::new();
        for line in [
            "status --store=local -o json",
            "status orders --store=local -o json",
        ] {
            found.extend(facts::shape(line, &stage.output(line).await.json()));
        }
        found
    })
    .await;
}

#[tokio::test]
async fn run_keeps_its_exit_codes_metrics_log_and_variables() {
    compare(async |stage| {
        let mut leader = stage.start("run orders --ttl=1m -- sleep 600").await;
        let mut found = facts::metrics(&leader.metrics_with("stream_leader{stream=\"orders\"} 1").await);
        leader.gets_ready().await;
        for probe in ["/healthz", "/readyz"] {
            found.insert(format!(
                "{probe}: {}",
                facts::status(&leader.request(probe, "").await)
            ));
        }
        for (line, code) in [
            ("run job -- false", 1),
            ("run job --misspelt -- true", 64),
            ("run orders --no-wait -- true", 75),
            ("run orders --no-wait -E 9 -- true", 9),
            ("run job -- /dev/null", 126),
            ("run job -- no-such-program", 127),
        ] {
            exits_with(&stage, line, code).await;
        }
        stage.take_lock_away().await;
        assert_eq!(leader.process.code().await, Some(76));
        found.extend(facts::log(&leader.process));

        let variables = stage.output("run job -- env").await.success();
        let ours = variables.lines().filter(|line| line.starts_with("LEASEWARDEN_"));
        found.extend(ours.map(|line| line.split('=').next().unwrap().to_owned()));
        found
    })
    .await;
}

#[tokio::test]
async fn the_crd_keeps_its_names_fields_and_selectors() {
    compare(async |stage| {
        let crd = stage.output("crd").await.success();
        let crd: serde_json::Value = serde_saphyr::from_str(&crd).unwrap();
        let mut found = facts::values(&crd);
        found.retain(|fact| !fact.contains("/schema/") && !fact.contains("/description = "));
        found.extend(facts::schema(&crd, "/spec/versions"));
        found
    })
    .await;
}
