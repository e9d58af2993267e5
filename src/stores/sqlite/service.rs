//! [`SqliteLockService`]: passes each call to the thread that works on the file.

use std::{path::Path, sync::Arc};

use async_trait::async_trait;

use super::{file::locate, queue::Queue, table::Request};
use crate::lock::{Grant, InstanceId, LockError, LockService, LockState, Notes, StreamName, Ttl};

/// Keeps locks in a SQLite file, so that the processes of one machine can elect a leader without a server. Cheap to clone.
///
/// Processes on other machines cannot take part, not even if they can see the file: its times count from the start of the machine.
/// Windows is not supported.
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let path = folder.path().join("locks.db");
/// use leasewarden::{LeaderElector, stores::SqliteLockService};
///
/// let elector = LeaderElector::new(SqliteLockService::open(path)?);
/// let leadership = elector.lead("orders").await?;
/// # leadership.release().await;
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct SqliteLockService {
    pub(crate) queue: Queue,
    pub(super) file: Arc<Path>,
}

impl SqliteLockService {
    /// Opens the file, and creates it if it does not exist.
    ///
    /// # Errors
    /// [`LockError::ActionRequired`] if the file cannot be used. On Linux, that includes files that other machines may share.
    pub fn open(file: impl AsRef<Path>) -> Result<Self, LockError> {
        if !cfg!(unix) {
            // Each process has a clock of its own there, so it would take the locks of older processes.
            return Err(LockError::ActionRequired(
                "locks in a file do not work on this operating system. Use Redis or MongoDB".to_owned(),
            ));
        }
        let file = locate(file.as_ref())?;
        Ok(Self {
            queue: Queue::start(file.clone())?,
            file: file.into(),
        })
    }
}

#[async_trait]
impl LockService for SqliteLockService {
    async fn try_acquire(
        &self,
        stream: &StreamName,
        instance: &InstanceId,
        ttl: Ttl,
    ) -> Result<Grant, LockError> {
        let request = Request::new(stream, instance, ttl);
        self.queue
            .call(move |contender, table| contender.acquire(table, &request, false))
            .await?
    }

    async fn try_acquire_with_crash_takeover(
        &self,
        stream: &StreamName,
        instance: &InstanceId,
        ttl: Ttl,
    ) -> Result<Grant, LockError> {
        let request = Request::new(stream, instance, ttl);
        self.queue
            .call(move |contender, table| contender.acquire(table, &request, true))
            .await?
    }

    async fn renew(&self, stream: &StreamName, instance: &InstanceId, ttl: Ttl) -> Result<Grant, LockError> {
        let request = Request::new(stream, instance, ttl);
        self.queue
            .call(move |contender, table| contender.renew(table, &request))
            .await?
    }

    async fn release(&self, stream: &StreamName, instance: &InstanceId) -> Result<(), LockError> {
        let (stream, instance) = (stream.clone(), instance.clone());
        self.queue
            .call(move |_, table| table.release(&stream, instance.as_str()))
            .await
    }

    async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
        let stream = stream.clone();
        self.queue.call(move |_, table| table.state(&stream)).await
    }

    async fn changed(&self, stream: &StreamName, _: &InstanceId, held: bool) {
        if held {
            // Nobody can take the lock from its holder, so renewals are enough.
            std::future::pending::<()>().await;
        }
        self.queue.wait_until_free(stream).await;
    }

    fn notes(&self) -> Option<Notes> {
        Some(Notes(Arc::new(self.clone())))
    }
}
