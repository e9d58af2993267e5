//! [`SqliteLockService`]: passes each call to the thread that works on the file.

use std::{path::Path, sync::Arc};

use super::{file::locate, queue::Queue};
use crate::{
    lock::{
        Clock, Grant, InstanceId, LockError, LockRequest, LockService, LockState, Operation, StreamName,
        SystemClock, Ttl, lock_service,
    },
    stores::StoredLock,
};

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
            // On other systems, each process has a clock of its own, so it would take the locks of older processes.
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

    /// Reads the lock, even if it has expired or was released.
    pub(super) async fn stored(&self, stream: &StreamName) -> Result<Option<StoredLock>, LockError> {
        let stream = stream.clone();
        self.queue.call(move |_, table| table.stored(&stream)).await
    }
}

lock_service!(
    impl LockService for SqliteLockService {
        async fn lock_request(&self, request: LockRequest<'_>) -> Result<Option<Grant>, LockError> {
            let (stream, instance) = (request.stream.clone(), request.instance.clone());
            let sent = SystemClock.now();
            let answer = self.queue.call(move |contender, table| {
                // Rebuild the request from owned values, because the thread cannot borrow from the caller.
                let request = LockRequest { stream: &stream, instance: &instance, ..request };
                Ok(match request.operation {
                    Operation::Acquire => contender.acquire(table, &request, sent)?.map(Some),
                    Operation::Renew => contender.renew(table, &request, sent)?.map(Some),
                    Operation::Release => {
                        table.release(&stream, instance.as_str(), request.report.as_ref())?;
                        Ok(None)
                    }
                })
            });
            answer.await?
        }

        async fn record(&self, stream: &StreamName) -> Result<Option<LockState>, LockError> {
            Ok(self.stored(stream).await?.and_then(StoredLock::record))
        }

        async fn changed(&self, stream: &StreamName, _: &InstanceId, held: bool) {
            if held {
                // Nobody can take the lock from its holder, so renewals are enough.
                std::future::pending::<()>().await;
            }
            self.queue.wait_until_free(stream).await;
        }
    }
);
