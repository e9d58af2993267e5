//! Tokens, files and impersonation.

use futures_util::future::join_all;
use leasewarden::{LeaseLockService, LockError};
use leasewarden_harness::{Process, http::get, kubectl, leasewarden, notice_standstill, output};
use serde_json::{Value, json};

use super::Access;
use crate::support::{acquire, eventually, granted, secs};

impl Access {
    /// Creates a service account that may use Leases, and returns a token of it.
    pub(super) async fn token(&self, account: &str) -> String {
        let ns = self.ns.name();
        let yaml = format!(
            "apiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: {account}, namespace: {ns}}}\n---\n\
             apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {{name: {account}, namespace: {ns}}}\nrules:\n\
             - apiGroups: [coordination.k8s.io]\n  resources: [leases]\n  verbs: [get, list, watch, create, update]\n---\n\
             apiVersion: rbac.authorization.k8s.io/v1\nkind: RoleBinding\nmetadata: {{name: {account}, namespace: {ns}}}\n\
             roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: Role, name: {account}}}\n\
             subjects: [{{kind: ServiceAccount, name: {account}, namespace: {ns}}}]\n"
        );
        self.plane.apply_yaml(&yaml).await.unwrap();
        self.kubectl(&["create", "token", account])
            .await
            .trim()
            .to_owned()
    }

    /// Runs kubectl as the administrator, in the namespace.
    pub(super) async fn kubectl(&self, args: &[&str]) -> String {
        let mut kubectl = kubectl(self.plane, &["--namespace", self.ns.name()]);
        output(kubectl.args(args)).await.success()
    }

    /// A lock service for a user with only these credentials.
    pub(super) async fn locks(&self, user: &Value) -> LeaseLockService {
        let kubeconfig = serde_json::from_value(self.kubeconfig(&only(user))).unwrap();
        let config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await;
        self.ns.locks_with(config.unwrap())
    }
}

/// Changes a kubeconfig so that its user has only these credentials.
pub(super) fn only(user: &Value) -> Value {
    let mut changes =
        json!({"user": {"client-certificate-data": null, "client-key-data": null, "token": null}});
    super::merge(&mut changes["user"], user);
    changes
}

/// The API server closes a connection after a 401. A new service also lists the Leases, so about every second first call meets a GOAWAY.
#[tokio::test]
async fn the_first_call_with_a_wrong_token_names_the_credentials() {
    let access = Access::new("wrong-token").await;
    for _ in 0..20 {
        let locks = access.locks(&json!({"token": "wrong"})).await;
        let (answer, standstill) = notice_standstill(acquire(&locks, "orders", "a", secs(60))).await;
        let names_them = matches!(&answer, Err(LockError::ActionRequired(why)) if why.contains("(401)"));
        assert!(
            names_them || answer.is_err() && standstill.excuses("a request timed out"),
            "{answer:?}"
        );
    }
}

/// `--goaway-chance` closes at most one connection in 50 requests. A wrong token closes each, so a request of a burst meets several GOAWAYs.
#[tokio::test]
async fn each_request_of_a_burst_is_answered_although_the_server_keeps_closing_connections() {
    let access = Access::new("go-away").await;
    let kubeconfig = access.write_kubeconfig(&only(&json!({"token": "wrong"})));
    let mut serve = leasewarden(&["serve", "--listen=127.0.0.1:0", "--log-format=json"]);
    let server = Process::start(serve.env("KUBECONFIG", kubeconfig));
    let address = &server.address().await;
    let read = |stream| async move {
        let url = format!("http://{address}/v1/streams/s{stream}");
        for _ in 0..5 {
            let (reply, standstill) = notice_standstill(get(&url)).await;
            let is_timeout = reply.body.contains("did not answer within");
            assert!(
                reply.body.contains("(401)") || is_timeout && standstill.excuses("a request timed out"),
                "{reply:?}"
            );
        }
    };
    join_all((0..48).map(read)).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn tokens_and_impersonation_work_as_with_kubectl() {
        let access = Access::new("tokens").await;
        let token = access.token("worker").await;
        access.write("token", format!("{token}\n"));
        access.write("blank", "\n");
        for (what, user) in [
            ("a token", json!({"token": token})),
            ("a file that ends in a newline", json!({"tokenFile": "token"})),
            (
                "a file beside an old token",
                json!({"tokenFile": "token", "token": "old"}),
            ),
        ] {
            access.works(what, only(&user), &[]).await;
        }
        for (what, user, advice) in [
            (
                "a wrong token",
                json!({"token": "wrong"}),
                "rejected this program's credentials (401)",
            ),
            (
                "a missing file",
                json!({"tokenFile": "missing"}),
                "missing: No such file",
            ),
            (
                "an empty file",
                json!({"tokenFile": "blank"}),
                "should have credentials, but is empty",
            ),
            (
                "a password",
                json!({"username": "me", "password": "secret"}),
                "missing permission (403)",
            ),
            (
                "an old provider",
                json!({"auth-provider": {"name": "gcp"}}),
                "Use a credential plugin",
            ),
        ] {
            access.fails(what, only(&user), &[], advice).await;
        }
        let root = json!({"user": {"as": "somebody", "as-groups": ["system:masters"]}});
        access.works("impersonation", root, &[]).await;
        let nobody = json!({"user": {"as": "nobody"}});
        access
            .fails("without permissions", nobody, &[], "missing permission (403)")
            .await;
    }

    #[tokio::test]
    async fn a_token_file_is_read_again_when_its_token_is_replaced() {
        let access = Access::new("token-file").await;
        let (old, new) = (access.token("old").await, access.token("new").await);
        let file = access.write("token", format!("{old}\n"));
        let locks = access.locks(&json!({"tokenFile": file})).await;
        granted(&locks, "orders", "a", secs(60)).await;
        std::fs::write(&file, new).unwrap();
        // Its tokens are invalid now.
        access.kubectl(&["delete", "serviceaccount", "old"]).await;
        eventually("the old token is refused", async || {
            acquire(&locks, "payments", "a", secs(60)).await.is_err()
        })
        .await;
        eventually("the new token is used", || async {
            acquire(&locks, "refunds", "a", secs(60)).await.ok()
        })
        .await;
    }
}
