//! Metrics that only authorized clients can read.

use http::Request;

use super::*;

impl Program {
    /// Requests a page over TLS, with this bearer token.
    async fn get_as(&self, path: &str, token: Option<&str>) -> Result<String, u16> {
        let address = self.address("/metrics").await;
        let mut config = Config::new(format!("https://{address}").parse().unwrap());
        config.accept_invalid_certs = true;
        config.default_retry = false;
        config.auth_info.token = token.map(|token| token.to_owned().into());
        let client = Client::try_from(config).unwrap();
        let request = Request::get(path).body(Vec::new()).unwrap();
        client.request_text(request).await.map_err(|error| match error {
            kube::Error::Api(status) => status.code,
            other => panic!("{other}"),
        })
    }
}

/// Runs kubectl with the words of `line`, and returns its output.
async fn admin(plane: &ControlPlane, line: &str) -> String {
    let printed = output(kubectl(plane, &[]).args(line.split(' '))).await.success();
    printed.trim().to_owned()
}

/// Waits until the API server has noticed the new binding.
async fn reads(operator: &Program, token: &str) {
    eventually("prometheus may", || async {
        let page = operator.get_as("/metrics", Some(token)).await.ok();
        page.filter(|page| page.contains("leasewarden_build_info"))
    })
    .await;
}

async fn only_authorized_clients_can_read(plane: &ControlPlane, prometheus: &str) {
    admin(plane, "create serviceaccount nobody").await;
    let nobody = admin(plane, "create token nobody").await;
    let mut args = super::serving::SERVES.to_vec();
    args.push("--metrics-secure");
    let operator = Program::operator(plane.kubeconfig_path(), &args);
    reads(&operator, prometheus).await;
    super::serving::fail_and_pause(LeaseLockService::builder(plane.kube_config()).build().unwrap()).await;
    eventually("prometheus gets the texts", async || {
        let page = operator
            .get_as("/metrics", Some(prometheus))
            .await
            .unwrap_or_default();
        page.contains(r#"message="cannot pay alice@example.com""#)
            && page.contains(r#"holder="paused: fraud by alice (kim)""#)
    })
    .await;
    assert_eq!(operator.get_as("/metrics", Some(&nobody)).await, Err(403));
    assert_eq!(operator.get_as("/metrics", Some("made-up")).await, Err(401));
    assert_eq!(operator.get_as("/metrics", None).await, Err(401));
    assert_eq!(operator.get("/healthz").await.0, 200, "probes are for everybody");
}

async fn a_missing_permission_for_reviews_is_named_until_it_is_granted(
    plane: &ControlPlane,
    prometheus: &str,
) {
    let may = async |user: &str, resource: &str| {
        let name = format!("{user}-{resource}").replace('.', "-");
        admin(
            plane,
            &format!("create clusterrole {name} --verb=create --resource={resource}"),
        )
        .await;
        admin(
            plane,
            &format!("create clusterrolebinding {name} --clusterrole={name} --user={user}"),
        )
        .await;
    };
    let reviews = [
        "tokenreviews.authentication.k8s.io",
        "subjectaccessreviews.authorization.k8s.io",
    ];
    for (user, missing) in ["first", "second"].into_iter().zip(reviews) {
        for granted in reviews.into_iter().filter(|review| *review != missing) {
            may(user, granted).await;
        }
        let (folder, kubeconfig) = kubeconfig_of(plane, user);
        let mut args = super::serving::SERVES.to_vec();
        args.push("--metrics-secure");
        let operator = Program::operator(&kubeconfig, &args).keeping(folder);
        let says = format!("missing permission (403): create {missing} in all namespaces");
        eventually(&says, || async {
            let refused = operator.get_as("/metrics", Some(prometheus)).await;
            (refused == Err(500) && operator.stderr().contains(&says)).then_some(())
        })
        .await;
        may(user, missing).await;
        reads(&operator, prometheus).await;
    }
}

#[tokio::test]
async fn secure_metrics_are_refused_together_with_single_namespaces() {
    let said = output(&mut leasewarden(&[
        "operator",
        "--namespace",
        "some",
        "--metrics-secure",
    ]))
    .await;
    let text = said.stderr;
    assert_eq!(said.status.code(), Some(2));
    assert!(
        text.contains("--metrics-secure cannot be combined with --namespace"),
        "{text}"
    );
}

#[tokio::test]
async fn a_certificate_that_cannot_be_read_is_named() {
    let stage = Stage::empty("certificate").await;
    let folder = tempfile::tempdir().unwrap();
    let option = format!("--metrics-cert-dir={}", folder.path().display());
    let mut args = super::serving::SERVES.to_vec();
    args.extend(["--metrics-secure", &option]);
    let said = Program::operator(stage.control_plane.kubeconfig_path(), &args)
        .refuses()
        .await;
    assert!(said.contains("cannot use tls.crt and tls.key in"), "{said}");
}

mod long {
    use super::*;

    /// The operator serves all namespaces, so it must not share a control plane with other tests. These two cases share one.
    #[tokio::test]
    async fn secure_metrics_need_a_permission_of_the_client_and_two_of_the_operator() {
        let plane = ControlPlane::builder().without_controller_manager();
        let plane = plane.start().await.unwrap();
        install_crd(&plane.client().unwrap()).await;
        for line in [
            "create serviceaccount prometheus",
            "create clusterrole reader --verb=get --non-resource-url=/metrics",
            "create clusterrolebinding reader --clusterrole=reader --serviceaccount=default:prometheus",
        ] {
            admin(&plane, line).await;
        }
        let prometheus = admin(&plane, "create token prometheus").await;
        only_authorized_clients_can_read(&plane, &prometheus).await;
        a_missing_permission_for_reviews_is_named_until_it_is_granted(&plane, &prometheus).await;
        plane.stop().unwrap();
    }
}
