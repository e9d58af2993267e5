//! A plain lock with a watchdog. If the work fails or hangs, the lock is released, and the program exits with an error.

use std::{error::Error, io, time::Duration};

use leasewarden::{LeaderElector, Leadership, LeaseLockService};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().init();
    let elector = LeaderElector::new(LeaseLockService::connect().await?).watchdog(Duration::from_secs(60))?;
    let leadership = elector.lead("orders").await?;
    // After a stall, this drops the work, and returns an error whose `is_stall()` is true.
    Ok(leadership.run_and_release(work).await??)
}

async fn work(leadership: Leadership) -> io::Result<()> {
    for order in 1..=100 {
        tokio::time::sleep(Duration::from_secs(1)).await; // your work, with leadership.token()
        println!("order {order}");
        leadership.progress();
    }
    Ok(())
}
