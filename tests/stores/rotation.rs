//! The login in `--store @FILE` is replaced, and the old one is revoked.

use ::mongodb::bson::doc;
use leasewarden_harness::{Process, SecuredMongo, leasewarden};

use crate::Redis;

/// `run` and `serve` must exit, and lead after their restart. A server whose file stays the same goes on, because a restart would not help.
async fn exits_after_a_rotation(old: &str, new: &str, revoke: impl Future<Output = ()>) {
    let folder = tempfile::tempdir().unwrap();
    let write = |file: &str, url: &str| std::fs::write(folder.path().join(file), url).unwrap();
    let start = |file: &str, line: &str| {
        let mut command = leasewarden(&line.split(' ').collect::<Vec<_>>());
        command.env("LEASEWARDEN_STORE", format!("@{file}"));
        Process::start(command.current_dir(folder.path()))
    };
    write("rotated", old);
    write("same", old);
    let mut unchanged = start("same", "serve --listen=127.0.0.1:0");
    unchanged.logs("serving").await;
    let mut serve = start("rotated", "serve --listen=127.0.0.1:0");
    serve.logs("serving").await;
    let leader = start("same", "run orders --ttl=1h -- sleep 600");
    leader.logs("this process leads").await;
    let mut run = start("rotated", "run orders --restart --ttl=1h -- true");
    run.logs("standing by").await;

    write("rotated", new);
    revoke.await;
    for (process, code) in [(&mut run, 69), (&mut serve, 1)] {
        let output = process.output().await;
        assert!(!output.stderr.contains("secret"), "{output}");
        output.assert(code, "rotated has a new one");
    }
    assert!(unchanged.is_running());
    let restarted = start("rotated", "run payments --ttl=1h -- sleep 600");
    restarted.logs("this process leads").await;
}

mod redis {
    use super::*;

    #[tokio::test]
    async fn run_and_serve_exit_when_redis_refuses_a_replaced_login() {
        let server = Redis::start("").await;
        for user in ["old", "new"] {
            let create = ["ACL", "SETUSER", user, "on", ">secret", "~*", "&*", "+@all"];
            server.ask::<()>(&create).await;
        }
        let url = |user| format!("redis://{user}:secret@127.0.0.1:{}", server.port);
        exits_after_a_rotation(&url("old"), &url("new"), server.ask(&["ACL", "DELUSER", "old"])).await;
    }
}

mod long {
    use super::*;

    mod mongodb {
        use super::*;

        #[tokio::test]
        async fn run_and_serve_exit_when_mongodb_refuses_a_replaced_login() {
            let mongo = SecuredMongo::replica_set().await;
            let rights = [doc! {
                "resource": { "db": "shop", "collection": "" },
                "actions": ["find", "insert", "update", "remove", "createIndex", "changeStream"],
            }];
            let (old, new) = (mongo.user("old", &rights).await, mongo.user("new", &rights).await);
            let revoke = async { drop(mongo.admin(doc! { "dropUser": "old" }).await) };
            exits_after_a_rotation(&old, &new, revoke).await;
        }
    }
}
