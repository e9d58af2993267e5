//! The commands and the operator with a stream whose Lease another library has named.

use leasewarden::crd::{HELD, Pause};
use leasewarden_harness::{Output, output_within};

use super::*;

const NAME: &str = "80807133.example.com";

/// Runs the program with these words, in which NAME stands for the stream.
async fn command(stage: &Stage, line: &str) -> Output {
    let line = line.replace("NAME", NAME);
    let words: Vec<_> = line.split(' ').collect();
    output_within(Duration::from_secs(200), &mut stage.ns.command(&words)).await
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_stream_moves_to_the_lease_of_another_library_and_can_be_controlled_there() {
        let mut stage = Stage::empty("exact").await;
        let spec_of_go = json!({"holderIdentity": "go", "leaseDurationSeconds": 600, "renewTime": format!("{:.6}", jiff::Timestamp::now())});
        stage.ns.create(NAME, json!({}), spec_of_go).await;
        command(&stage, "status NAME").await.assert(1, "add --exact-name");
        command(&stage, "who NAME --exact-name").await.assert(0, "go");
        command(&stage, "run NAME --exact-name --no-wait -- true")
            .await
            .assert(75, "held by go");

        let forgetful = command(&stage, "run NAME --no-wait -- true").await;
        let derived = stage.ns.locks().lease_name(&StreamName::new(NAME).unwrap());
        assert_eq!(
            forgetful
                .stderr
                .matches(&format!("is the Lease {derived}"))
                .count(),
            1,
            "{forgetful}"
        );
        forgetful.assert(75, "To share the lock, use --exact-name");

        command(&stage, "release NAME --exact-name --force --yes")
            .await
            .assert(0, "released the lock of go");
        command(&stage, "run NAME --no-wait -- true").await.success();
        let verify = r#""$0" verify "$LEASEWARDEN_STREAM" "$LEASEWARDEN_TOKEN" && exec sleep 600"#;
        let run = [
            "run",
            NAME,
            "--exact-name",
            "--restart",
            "--spread",
            "--ttl=10m",
            "--",
            "sh",
            "-c",
            verify,
            env!("CARGO_BIN_EXE_leasewarden"),
        ];
        let replica = Process::start(&mut stage.ns.command(&run));
        eventually("it leads", async || {
            replica.stdout().contains("token of the current leader")
        })
        .await;
        command(&stage, "run NAME --no-wait -- true")
            .await
            .assert(75, "must agree on --exact-name");

        // The commands find the Lease without the option, although the derived one still exists.
        let lease = format!("lease.coordination.k8s.io/{NAME}");
        command(&stage, "status NAME --output=name")
            .await
            .assert(0, &lease);
        let doctor = command(&stage, "doctor NAME").await;
        assert!(
            doctor.stdout.contains(&format!("for the Lease {NAME}")),
            "{doctor}"
        );
        command(&stage, "transfer NAME").await.success();
        command(&stage, "pause NAME --reason=test")
            .await
            .assert(0, "is paused");
        command(&stage, "who NAME --exact-name").await.assert(1, "test");
        command(&stage, "resume NAME").await.assert(0, "is resumed");

        stage.start(&[&format!("--pause-namespace={}", stage.ns.name())]);
        stage.says(NAME, HELD, "LeaseHeld").await;
        let mut declared = spec(NAME);
        declared.lease_name = Some(NAME.to_owned());
        declared.paused = Some(Pause::new("migration"));
        stage.write_object("declared", declared).await;
        stage
            .holder_is("declared", Some("paused: migration (spec.paused)"))
            .await;
        let resume = Patch::Merge(json!({"spec": {"paused": null}}));
        stage
            .objects()
            .patch("declared", &PatchParams::default(), &resume)
            .await
            .unwrap();
        stage.says("declared", HELD, "LeaseHeld").await;
    }
}
