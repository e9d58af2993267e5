//! URLs, passwords, TLS and rights. Each password in these tests contains `secret`.

use leasewarden::{LockError, LockService};
use leasewarden_harness::{Process, command, leasewarden};

use super::{
    cluster,
    support::{acquire, address, documented, finish, open, release, send, sentinel},
};
use crate::{Redis, call, certificates::certificates, eventually, orders};

async fn works(url: &str) {
    let locks = open(url);
    acquire(&locks, "orders", "a").await.expect(url);
    release(&locks, "orders", "a").await;
}

async fn is_refused(url: &str, cause: &str) {
    let answer = acquire(&open(url), "orders", "a").await;
    assert!(
        matches!(&answer, Err(LockError::ActionRequired(text)) if text.contains(cause) && !text.contains("secret")),
        "{url}: {answer:?}"
    );
}

async fn add_documented_user(server: &Redis, name: &str) {
    send(
        server,
        &documented(&format!("ACL SETUSER {name}")).replace("PASSWORD", "secret+@"),
    )
    .await;
}

#[tokio::test]
async fn the_limits_of_other_drivers_do_not_limit_locks() {
    let server = Redis::start("").await;
    for options in [
        "max_connections=1&socket_timeout=0.000001&socket_connect_timeout=0.000001&health_check_interval=1",
        "pool_size=1&max_active_conns=1&dial_timeout=1ns&read_timeout=1ns&conn_max_lifetime=1ns&max_retries=-1",
        "timeout=1ns&connectTimeout=1&commandTimeout=1",
    ] {
        works(&format!("redis://{}?{options}", address(&server))).await;
    }
}

#[tokio::test]
async fn all_spellings_of_a_database_lead_to_one_lock() {
    let server = Redis::start("").await;
    let sentinel = sentinel("redis-server", &server, "").await;
    let (host, sentinel) = (address(&server), address(&sentinel));
    acquire(&open(&format!("redis://{host}/3")), "orders", "a")
        .await
        .unwrap();
    for url in [
        format!("valkey://{host}/3/"),
        format!("REDIS://{host}/3?db=3&ssl=false\n"),
        format!("{}?db=3", server.url()),
        format!("redis+sentinel://{sentinel}/shop/3"),
        format!("redis+sentinel://{sentinel}/3/shop"),
    ] {
        let answer = acquire(&open(&url), "orders", "b").await;
        assert!(matches!(answer, Err(LockError::Held { .. })), "{url}: {answer:?}");
    }
    for arguments in [&["status"][..], &["run", "other", "--ttl=1m", "--", "true"]] {
        let (succeeded, output) = finish(&format!("valkey://{host}/3?pool_size=5"), arguments).await;
        assert!(succeeded && output.matches("pool_size").count() == 1, "{output}");
    }
    is_refused(&format!("redis://{host}/99"), "number of the database").await;
    is_refused(&format!("redis://{sentinel}"), "redis+sentinel://").await;
    is_refused(&format!("redis+cluster://{host}"), "in no cluster").await;
    is_refused(&format!("redis+sentinel://{host}/shop"), "no Sentinel").await;
    is_refused(&format!("redis+sentinel://{sentinel}/ship"), "name of the master").await;
}

#[tokio::test]
async fn doctor_says_if_a_single_server_is_in_a_cluster() {
    let [node] = cluster().await;
    for (scheme, has_hint) in [("redis", true), ("redis+cluster", false)] {
        let (_, output) = finish(&format!("{scheme}://{}", address(&node)), &["doctor", "--ttl=1h"]).await;
        assert!(output.contains("is a master"), "{output}");
        assert_eq!(output.contains("Write redis+cluster://"), has_hint, "{output}");
    }
}

#[tokio::test]
async fn the_documented_users_suffice_and_no_password_is_logged() {
    let (server, [node]) = (Redis::start("").await, cluster().await);
    let sentinel = sentinel("redis-server", &server, "").await;
    for (server, user) in [(&server, "locks"), (&node, "locks"), (&sentinel, "discovery")] {
        add_documented_user(server, user).await;
    }
    send(&sentinel, "ACL SETUSER default >secret").await;
    let in_cluster = format!("redis+cluster://locks:secret+%40@{}", address(&node));
    let url = format!("redis+sentinel://locks:secret+@@{}/shop/1", address(&sentinel));
    is_refused(&in_cluster.replace("%40", ""), "WRONGPASS").await;
    is_refused(&url, "sentinel_password").await;
    is_refused(&format!("{url}?sentinel_password=old-secret"), "WRONGPASS").await;
    for url in [
        in_cluster,
        format!("{url}?sentinel_password=secret&secret"),
        format!("{url}?sentinel_username=discovery&sentinel_password=secret+%40"),
    ] {
        for arguments in [
            &["run", "orders", "--ttl=1m", "--log=trace", "--", "true"][..],
            &["status"],
        ] {
            let (succeeded, output) = finish(&url, arguments).await;
            assert!(succeeded && !output.contains("secret"), "{output}");
        }
    }
    // Like Redis 5, it answers with the arguments of the command.
    let old = Redis::start("rename-command HELLO \"\"").await;
    is_refused(&format!("redis://:secret@{}", address(&old)), "Redis 6").await;
}

async fn names_a_missing_right_and_blocks_nobody(server: Redis) {
    let url = format!("redis://locks:secret+%40@{}", address(&server));
    for (change, cause) in [
        ("resetkeys ~fw:*", "~{fw:lock:*}:token"),
        ("-eval", "'eval'"),
        ("-info", "ACL SETUSER locks +info"),
        ("-time", "'time'"),
        ("-hset", "'hset'"),
        ("-pexpireat", "'pexpireat'"),
    ] {
        add_documented_user(&server, "locks").await;
        send(&server, &format!("ACL SETUSER locks {change}")).await;
        is_refused(&url, cause).await;
        assert_eq!(server.ask::<usize>(&["DBSIZE"]).await, 0, "{change}");
    }
    send(&server, "ACL SETUSER locks +pexpireat resetchannels -hpexpireat").await;
    works(&url).await;
}

#[tokio::test]
async fn a_missing_right_is_named_and_blocks_nobody() {
    names_a_missing_right_and_blocks_nobody(Redis::start("").await).await;
}

#[tokio::test]
async fn doctor_checks_rights_persistence_and_eviction() {
    let server = Redis::start("").await;
    add_documented_user(&server, "locks").await;
    let url = format!("redis://locks:secret+%40@{}", address(&server));
    for (change, is_healthy, says) in [
        ("PING", true, "has the rights"),
        ("PING", true, "appendonly yes"),
        ("CONFIG SET min-replicas-to-write 1", false, "Start its replicas"),
        ("CONFIG SET min-replicas-to-write 0", true, "accepts writes"),
        ("ACL SETUSER locks -info", false, "ACL SETUSER locks +info"),
        ("ACL SETUSER locks +info resetchannels", true, "&fw:lock:*"),
        ("ACL SETUSER locks -eval", false, "+eval."),
        ("ACL SETUSER locks +eval -evalsha", true, "+evalsha, so"),
        ("CONFIG SET maxmemory 1", false, "Raise maxmemory"),
        (
            "CONFIG SET maxmemory 0 maxmemory-policy volatile-lru",
            true,
            "set noeviction",
        ),
        ("ACL SETUSER locks -del", false, "+del"),
        ("ACL SETUSER locks resetkeys ~fw:*", false, "~{fw:lock:*}:token"),
        (
            "CONFIG SET maxmemory-policy allkeys-lru",
            false,
            "may delete locks",
        ),
    ] {
        send(&server, change).await;
        let (succeeded, output) = finish(&url, &["doctor", "--ttl=1h"]).await;
        assert!(output.contains(says), "{change}: {output}");
        assert_eq!(succeeded, is_healthy, "{change}: {output}");
    }
    assert_eq!(server.ask::<usize>(&["DBSIZE"]).await, 0);
}

#[tokio::test]
async fn a_server_without_info_grants_locks_and_doctor_says_what_is_unchecked() {
    let server = Redis::start("rename-command INFO \"\"").await;
    works(&server.url()).await;
    let (succeeded, output) = finish(&server.url(), &["doctor", "--ttl=1h"]).await;
    assert!(succeeded && output.contains("has no command INFO"), "{output}");
}

#[tokio::test]
async fn doctor_names_each_master_that_cannot_save_its_snapshot() {
    let nodes: [Redis; 2] = cluster().await;
    for node in &nodes {
        let [_, folder]: [String; 2] = node.ask(&["CONFIG", "GET", "dir"]).await;
        std::fs::create_dir(format!("{folder}/dump.rdb")).unwrap();
        node.ask::<()>(&["CONFIG", "SET", "save", "3600 1"]).await;
        send(node, "BGSAVE").await;
        node.waits_until_info_has("rdb_last_bgsave_status:err").await;
    }
    let url = format!("redis+cluster://{}", address(&nodes[0]));
    let (succeeded, output) = finish(&url, &["doctor", "--ttl=1h"]).await;
    assert!(
        !succeeded && output.contains("It cannot save its data"),
        "{output}"
    );
    for node in &nodes {
        assert!(
            output.contains(&format!("{} refuses writes", address(node))),
            "{output}"
        );
    }
}

#[tokio::test]
async fn tls_works_with_a_private_ca_and_a_client_certificate() {
    let folder = certificates();
    let [ca, cert, key] = ["ca", "cert", "key"].map(|name| format!("{}/{name}.pem", folder.path().display()));
    let config =
        format!("tls-ca-cert-file {ca}\ntls-cert-file {cert}\ntls-key-file {key}\ntls-replication yes");
    let server = Redis::start(&config).await;
    let sentinel = sentinel("redis-server", &server, &config).await;
    let node = Redis::start(&format!("{config}\ncluster-enabled yes\ntls-cluster yes")).await;
    send(&node, "CLUSTER ADDSLOTSRANGE 0 16383").await;
    eventually("the cluster is up", async || {
        node.try_ask::<()>(&["GET", "key"]).await.is_ok()
    })
    .await;
    for url in [
        format!("rediss://{}", address(&server)),
        format!("rediss+sentinel://{}/shop", address(&sentinel)),
        format!("rediss+cluster://{}", address(&node)),
    ] {
        works(&format!(
            "{url}?ssl_ca_certs={ca}&ssl_certfile={cert}&ssl_keyfile={key}"
        ))
        .await;
        is_refused(
            &format!("{url}?ssl_ca_certs={ca}.missing"),
            "ssl_ca_certs: cannot read",
        )
        .await;
        is_refused(&format!("{url}?ssl_ca_certs={key}"), "no CERTIFICATE").await;
        is_refused(&format!("{url}?ssl_certfile={cert}"), "ssl_keyfile").await;
        for (url, cause) in [
            (url.clone(), "ssl_ca_certs"),
            (format!("{url}?ssl_ca_certs={ca}"), "client certificate"),
            (url.replace("rediss", "redis"), "write rediss://"),
        ] {
            let error = call(async || open(&url).record(&orders()).await)
                .await
                .unwrap_err();
            assert!(error.to_string().contains(cause), "{url}: {error}");
        }
    }
}

mod valkey {
    use super::*;

    #[tokio::test]
    async fn a_missing_right_in_valkey_is_named_and_blocks_nobody() {
        names_a_missing_right_and_blocks_nobody(Redis::start_program("valkey-server", "").await).await;
    }
}

mod long {
    use super::*;

    /// A named pipe stands for a disk that does not answer. The warning comes from the thread that renews locks, and shows that it still runs.
    #[tokio::test]
    async fn reading_the_certificates_of_the_system_does_not_block_renewals() {
        let folder = certificates();
        let [ca, cert, key, pipe] =
            ["ca", "cert", "key", "pipe"].map(|name| format!("{}/{name}.pem", folder.path().display()));
        assert!(command("mkfifo").arg(&pipe).status().unwrap().success());
        let config = format!("tls-cert-file {cert}\ntls-key-file {key}\ntls-auth-clients no");
        let server = Redis::start(&config).await;
        let mut run = Process::start(
            leasewarden(&["run", "orders", "--ttl=1h", "--", "true"])
                .env("LEASEWARDEN_STORE", format!("rediss://{}", address(&server)))
                .env("SSL_CERT_FILE", &pipe),
        );
        run.logs("Redis did not answer within").await;
        let _disk = Process::start(command("cp").args([ca, pipe]));
        assert_eq!(run.code().await, Some(0));
    }
}
