//! A program on an older kube than Leasewarden's. It leads on the API server of `controlplane run`, and reads its Lease with its own kube.

use std::{env, error::Error, path::PathBuf, time::Duration};

use k8s_openapi::api::{coordination::v1::Lease, core::v1::Namespace};
use kube::{
    Api, Client, Config,
    api::PostParams,
    config::{KubeConfigOptions, Kubeconfig},
};
use leasewarden::{LeaderElector, LeaseLockService, Ttl, cluster};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    tokio::time::timeout(Duration::from_secs(180), lead()).await?
}

async fn lead() -> Result<(), Box<dyn Error>> {
    let kubeconfig = PathBuf::from(env::var("LEASEWARDEN_TEST_KUBECONFIG")?);
    let mut own =
        Config::from_custom_kubeconfig(Kubeconfig::read_from(&kubeconfig)?, &KubeConfigOptions::default())
            .await?;
    // kube would use `$HTTPS_PROXY` even for this machine.
    own.proxy_url = None;
    // This panics if Leasewarden has brought a second provider for TLS. It comes first, because Leasewarden would choose one.
    let client = Client::try_from(own)?;
    let mut namespace = Namespace::default();
    namespace.metadata.name = Some("shop".to_owned());
    Api::all(client.clone())
        .create(&PostParams::default(), &namespace)
        .await?;
    let leases = Api::<Lease>::namespaced(client, "shop");

    let config = cluster::config_from(Some(&kubeconfig), None).await?;
    let locks = LeaseLockService::builder(config).namespace("shop").build()?;
    let elector = LeaderElector::new(locks)
        .name("older-kube")?
        .ttl(Ttl::from_secs(300)?);
    let leadership = elector.lead("orders").await?;
    let lease = leadership.run(leases.get("orders")).await??;
    let holder = lease
        .spec
        .and_then(|spec| spec.holder_identity)
        .unwrap_or_default();
    assert!(holder.starts_with("older-kube"), "{holder:?} holds the Lease");
    leadership.release().await;
    println!("consumer: {holder} has led");
    Ok(())
}
