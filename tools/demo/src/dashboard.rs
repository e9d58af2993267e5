//! The dashboard of `make demo KEEP=1`.

use crate::{Result, place::Place, programs::Programs};

/// Starts the dashboard on a free port, and returns its address.
pub(crate) async fn start(place: &Place<'_>, programs: &mut Programs) -> Result<String> {
    let option = match place {
        Place::Cluster(cluster) => format!("--namespace={}", cluster.namespace()),
        Place::Store(_, store) => format!("--store={store}"),
    };
    programs.start(
        "dashboard",
        "leasewarden",
        &["dashboard", "--listen=127.0.0.1:0", &option],
    )?;
    let log = programs.log("dashboard");
    let address = || {
        let log = std::fs::read_to_string(&log).ok()?;
        log.lines()
            .find(|line| line.starts_with("http://"))
            .map(str::to_owned)
    };
    programs
        .wait_until("the dashboard prints its address", address)
        .await
}
