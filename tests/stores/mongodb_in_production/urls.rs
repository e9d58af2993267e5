//! URLs of hosting services and other drivers. Nothing here connects.

use leasewarden::stores::MongoLockService;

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
