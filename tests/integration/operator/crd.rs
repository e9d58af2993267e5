//! Tests the CRD with kubectl: the validation, the columns, and the explanations.

use super::*;

async fn printed(stage: &Stage, args: &[&str]) -> String {
    let output = output(kubectl(stage.control_plane, &["-n", stage.ns.name()]).args(args)).await;
    output.stdout + &output.stderr
}

#[tokio::test]
async fn kubectl_shows_the_leader() {
    let stage = Stage::new("columns").await;
    let ttl = Duration::from_secs(600);
    stage.instance("host-1:shop:8080").acquire("orders", ttl).await;
    stage.holder_is("orders", Some("host-1:shop:8080")).await;
    let table = printed(&stage, &["get", "csleaders"]).await;
    let header: Vec<_> = table.lines().next().unwrap().split_whitespace().collect();
    assert_eq!(
        header,
        ["NAME", "HOLDER", "HELD", "SINCE", "EXPIRES", "STATE", "AGE"],
        "{table}"
    );
    let row: Vec<_> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!(row[..3], ["orders", "host-1:shop:8080", "True"], "{table}");
    assert!(
        row[3].ends_with('s') && row[4].ends_with('Z') && !table.contains("<invalid>"),
        "{table}"
    );

    let wide = printed(&stage, &["get", "csleaders", "-o", "wide"]).await;
    let header: Vec<_> = wide.lines().next().unwrap().split_whitespace().skip(7).collect();
    assert_eq!(
        header,
        [
            "LEASE",
            "TTL",
            "TRANSITIONS",
            "TOKEN",
            "REASON",
            "LAG",
            "FINISHED",
            "WHY"
        ],
        "{wide}"
    );
    let explained = printed(&stage, &["explain", "csleaders.status.expirationTime"]).await;
    assert!(
        explained.contains("leads at least until this time"),
        "{explained}"
    );
}

#[tokio::test]
async fn the_api_server_refuses_invalid_objects() {
    let stage = Stage::empty("validation").await;
    let long = "x".repeat(1025);
    let crabs = "🦀".repeat(300);
    for (stream, says) in [
        ("", "at least 1 chars"),
        ("a\u{1}b", "must be one line"),
        (&long, "Too long"),
        (&crabs, "at most 1024 bytes"),
    ] {
        let object = ChangeStreamLeader::new("bad", spec(stream));
        let error = stage
            .objects()
            .create(&PostParams::default(), &object)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains(says), "{error}");
    }
    for stream in ["Orders", "a/b", "🦀", " ", &"x".repeat(300)] {
        let object = ChangeStreamLeader::new("good", spec(stream));
        let dry = PostParams {
            dry_run: true,
            ..PostParams::default()
        };
        stage.objects().create(&dry, &object).await.unwrap();
    }
    let mut bad_lease = spec("orders");
    bad_lease.lease_name = Some("Orders_1".into());
    let object = ChangeStreamLeader::new("bad", bad_lease);
    assert!(
        stage
            .objects()
            .create(&PostParams::default(), &object)
            .await
            .is_err()
    );

    stage.write_object("orders", spec("orders")).await;
    for change in [json!({"streamName": "other"}), json!({"leaseName": "other"})] {
        let patch = Patch::Merge(json!({"spec": change}));
        let error = stage
            .objects()
            .patch("orders", &PatchParams::default(), &patch)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("cannot be changed"), "{error}");
    }
    let patch = Patch::Merge(json!({"spec": {"statusPolicy": "TransitionsOnly"}}));
    stage
        .objects()
        .patch("orders", &PatchParams::default(), &patch)
        .await
        .unwrap();
}

#[tokio::test]
async fn the_api_server_refuses_alert_labels_that_prometheus_could_not_use() {
    let stage = Stage::empty("alert-labels").await;
    let one = |name: &str, value: &str| vec![(name.to_owned(), value.to_owned())];
    let many = |count| {
        (0..count)
            .map(|n| (format!("label_{n}"), "x".to_owned()))
            .collect()
    };
    for (labels, says) in [
        (many(16), None),
        (one("_Team2", "shop \"EU\""), None),
        (many(17), Some("at most 16")),
        (
            one("app.kubernetes.io/name", "x"),
            Some("letters, digits and underscores"),
        ),
        (one("2nd", "x"), Some("must not begin with a digit")),
        (one(&"x".repeat(64), "x"), Some("at most 63")),
        (one("namespace", "x"), Some("are reserved")),
        (one("__name__", "x"), Some("are reserved")),
        (one("team", ""), Some("at least 1 chars")),
        (one("team", "a\nb"), Some("must be one line")),
        (one("team", &"x".repeat(257)), Some("Too long")),
    ] {
        let mut object = ChangeStreamLeader::new("orders", spec("orders"));
        object.spec.alert_labels.extend(labels);
        let dry = PostParams {
            dry_run: true,
            ..PostParams::default()
        };
        match (stage.objects().create(&dry, &object).await, says) {
            (Ok(stored), None) => assert_eq!(stored.spec, object.spec),
            (Err(error), Some(says)) => assert!(error.to_string().contains(says), "{error}"),
            (result, _) => panic!("{result:?}"),
        }
    }
}
