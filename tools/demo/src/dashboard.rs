//! The dashboard of `make demo KEEP=1`.

use std::time::{Duration, Instant};

use tokio::time::sleep;

use crate::{LIMIT, Result, place::Place, programs::Programs};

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
    let began = Instant::now();
    while began.elapsed() < LIMIT {
        programs.check()?;
        let log = std::fs::read_to_string(programs.log("dashboard"))?;
        if let Some(address) = log.lines().find(|line| line.starts_with("http://")) {
            return Ok(address.to_owned());
        }
        sleep(Duration::from_millis(10)).await;
    }
    Err("the dashboard has not printed its address".into())
}
