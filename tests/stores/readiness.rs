//! A new process is ready only if Redis or MongoDB lets it write.

use leasewarden_harness::{Process, http::get, leasewarden};

use crate::{Redis, eventually};

/// `refusal` is a part of the store's reply, if it refuses the URL.
async fn check(url: &str, refusal: Option<&str>) {
    for line in [
        "serve --log-format=json --listen=127.0.0.1:0",
        "run orders --log-format=json --metrics-bind-address=127.0.0.1:0 --restart -- sleep 600",
    ] {
        let process =
            Process::start(leasewarden(&line.split(' ').collect::<Vec<_>>()).env("LEASEWARDEN_STORE", url));
        let probe = format!("http://{}/readyz", process.address().await);
        let Some(refusal) = refusal else {
            eventually((url, line), async || get(&probe).await.status == 200).await;
            assert!(!process.stderr().contains("not ready"), "{}", process.stderr());
            continue;
        };
        process.logs(refusal).await;
        process.logs("not ready, because").await;
        let reply = get(&probe).await;
        assert_eq!(reply.status, 503, "{url} {line}");
        assert!(!reply.body.contains("127.0.0.1"), "{}", reply.body);
    }
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn a_replica_is_unready_while_redis_refuses_its_writes() {
        let server = Redis::start("").await;
        let url = |login| format!("redis://{login}@127.0.0.1:{}", server.port);
        for user in [
            "reader on >secret ~* &* +@all -hset",
            "limited on >secret ~fw:lock:orders ~{fw:lock:orders}:token +@all",
        ] {
            let words: Vec<_> = ["ACL", "SETUSER"].into_iter().chain(user.split(' ')).collect();
            server.ask::<()>(&words).await;
        }
        check(&url("limited:secret"), None).await;
        check(&url("limited:wrong"), Some("USER:PASSWORD")).await;
        check(&url("reader:secret"), Some("ACL SETUSER")).await;
        server.ask::<()>(&["REPLICAOF", "127.0.0.1", "1"]).await;
        check(
            &format!("redis://127.0.0.1:{}", server.port),
            Some("read only replica"),
        )
        .await;
    }
}

mod long {
    use ::mongodb::bson::doc;
    use leasewarden_harness::SecuredMongo;

    use super::*;

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn a_replica_is_unready_while_mongodb_refuses_its_writes() {
            let mongo = SecuredMongo::replica_set().await;
            let may = |actions: &[&str]| {
                [doc! { "resource": { "db": "shop", "collection": "" }, "actions": actions }]
            };
            check(
                &mongo
                    .user("writer", &may(&["find", "insert", "update", "remove"]))
                    .await,
                None,
            )
            .await;
            check(&mongo.user("reader", &may(&["find"])).await, Some("_fw_locks")).await;
        }
    }
}
