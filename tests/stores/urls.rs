//! The URLs of MongoDB and Redis. These tests need no server.

use leasewarden::{
    LockError, LockService, Ttl,
    stores::{MongoLockService, RedisLockService},
};
use leasewarden_harness::free_port;
use tokio::time::timeout;

use crate::{LIMIT, instance, orders};

#[test]
fn the_urls_of_hosting_services_and_other_drivers_are_accepted() {
    for (source, scheme, options) in [
        (
            "Atlas",
            "mongodb+srv",
            "retryWrites=true&w=majority&appName=Cluster0",
        ),
        (
            "DigitalOcean",
            "mongodb+srv",
            "tls=true&authSource=admin&replicaSet=db",
        ),
        (
            "Cosmos DB",
            "mongodb",
            "ssl=true&replicaSet=globaldb&retrywrites=false&maxIdleTimeMS=120000&appName=@shop@",
        ),
        (
            "DocumentDB",
            "mongodb",
            "ssl=true&ssl_ca_certs=ca.pem&readPreference=secondaryPreferred&retryWrites=false",
        ),
        (
            "mongosh",
            "mongodb",
            "directConnection=true&serverSelectionTimeoutMS=2000&appName=mongosh+2.3.0",
        ),
        (
            "Java",
            "mongodb",
            "uuidRepresentation=standard;maxLifeTimeMS=60000;sslInvalidHostNameAllowed=false",
        ),
        (
            "Python",
            "mongodb",
            "tls=True&compressors=zstd,snappy,zlib&zlibCompressionLevel=3&timeoutMS=1000",
        ),
        ("a template", "mongodb", "&compressors=disabled&"),
    ] {
        let locks = MongoLockService::new(&format!(
            "{scheme}://shop:hunter2==@db.shop.invalid/shop?{options}"
        ));
        assert!(locks.is_ok(), "{source}: {locks:?}");
    }
}

#[test]
fn an_option_that_cannot_work_is_named_and_the_password_is_not_blamed() {
    for option in [
        "replicaSett=shop",
        "tls=yes",
        "tls",
        "retryWrites=false",
        "tlsAllowInvalidHostnames=true",
        "authMechanism=MONGODB-AWS",
        "authMechanism=SCRAM",
        "proxyHost=localhost",
    ] {
        let url = format!("mongodb://shop:hunter2@localhost/shop?retryWrites=true&{option}&appName=@shop@");
        let error = MongoLockService::new(&url).unwrap_err().to_string();
        let name = option.split('=').next().unwrap();
        assert!(error.contains(&format!("the option {name} ")), "{error}");
        assert!(
            !error.contains("password") && !error.contains("hunter"),
            "{error}"
        );
    }
}

#[test]
fn an_error_does_not_show_the_password() {
    for url in [
        "mongodb://shop:hunter?2@localhost/shop",
        "mongodb://shop:123?hunter@localhost/shop",
        "mongodb://shop:12/3?hunter=2@localhost/shop",
        "mongodb://shop:a@b?hunter=2&c@localhost/shop",
        "mongodb://shop:hunter2%40localhost/shop",
        "mongodb://shop:%aéhunter@localhost/shop",
        "mongodb://localhost/shop?password=hunter2",
        "mongodb://localhost/shop?tlsCertificateKeyFilePassword=a&hunter2",
        "mongodb://localhost/shop?authMechanismProperties=hunter2",
    ] {
        let error = MongoLockService::new(url).unwrap_err().to_string();
        assert!(!error.contains("hunter"), "{error}");
    }
}

#[test]
fn a_wrong_url_is_refused_with_the_right_spelling() {
    for (url, says) in [
        ("localhost", "redis://"),
        ("redis+sentinel://localhost", "redis+sentinel://HOST:PORT/NAME"),
        (
            "redis-sentinel://:secret@localhost#shop",
            "redis+sentinel://HOST:PORT/NAME",
        ),
        (
            "redis://localhost?sentinelMasterId=shop",
            "redis+sentinel://HOST:PORT/NAME",
        ),
        ("redis://localhost:1,localhost:2", "A list of addresses"),
        ("redis+cluster://localhost:1,password=secret", "must be like"),
        ("redis+cluster://localhost:1,", "must be like"),
        ("redis://:secret@localhost:port", "must be like"),
        ("redis://localhost?ssl=true", "rediss://"),
        ("valkey+cluster://localhost?TLS=1", "rediss://"),
        ("rediss://localhost?ssl=False", "redis:// for plain text"),
        ("redis://localhost?ssl_ca_certs=ca.pem", "rediss://"),
        ("redis://localhost?db=3", "redis://HOST/3"),
        ("redis://localhost/2?database=3", "redis://HOST/3"),
        ("redis://localhost?keyPrefix=shop:", "--name-prefix"),
        ("redis://localhost?password=secret", "USER:PASSWORD@"),
        ("redis+unix:///socket?password=secret", "pass=PASSWORD"),
        ("redis://user:1?secret@localhost", "%3F"),
        ("redis+sentinel://user:1/secret@localhost/shop", "%2F"),
    ] {
        let problem = RedisLockService::new(url).unwrap_err().to_string();
        assert!(
            problem.contains(says) && !problem.contains("secret"),
            "{url}: {problem}"
        );
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn without_a_server_nobody_knows_who_holds_the_lock() {
        let locks = MongoLockService::new(&format!("mongodb://127.0.0.1:{}", free_port())).unwrap();
        let answer = timeout(LIMIT, locks.try_acquire(&orders(), &instance("a"), Ttl::DEFAULT)).await;
        assert!(matches!(answer, Ok(Err(LockError::Unknown(_)))), "{answer:?}");
    }
}
