//! The thread that works on the file. It applies calls in order, and polls for all standbys at once.
//!
//! A commit waits for the disk, and no other process can use the file meanwhile. So all calls that wait share one transaction. Each
//! transaction opens the file again, so that all processes notice at once if somebody deletes it.

use std::{
    path::PathBuf,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use tokio::sync::oneshot;

use super::{
    contender::Contender,
    file::{BUSY_SLEEP, connect, explain, is_writable},
    table::Table,
};
use crate::lock::{LockError, StreamName};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Work = Box<dyn FnOnce(&mut Contender, &mut Table<'_>) -> rusqlite::Result<()> + Send>;

/// Says whether the work was done and committed.
type Reply = oneshot::Sender<Result<(), LockError>>;

/// Dropping the sender wakes the standby.
type Standby = (StreamName, oneshot::Sender<()>);

enum Message {
    Call(Work, Reply),
    Wait(Standby),
}

/// The thread ends when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Queue(mpsc::Sender<Message>);

impl Queue {
    /// Starts the thread. Fails if the file has a problem that only a person can fix.
    pub(super) fn start(file: PathBuf) -> Result<Self, LockError> {
        let tried = connect(&file).and_then(|connection| Table::begin(&file, &connection)?.commit());
        if let Err(error @ LockError::ActionRequired(_)) = tried.map_err(|error| explain(&file, &error)) {
            return Err(error);
        }
        let worker = Worker {
            was_usable: is_writable(&file),
            file,
            contender: Contender::new(),
            standbys: Vec::new(),
            next_poll: Instant::now(),
        };
        let (sender, messages) = mpsc::channel();
        thread::Builder::new()
            .name("leasewarden-file".to_owned())
            .spawn(move || worker.run(&messages))
            .map_err(|error| {
                LockError::Unknown(format!("cannot start a thread for the lock file: {error}"))
            })?;
        Ok(Self(sender))
    }

    /// Runs `work` in a transaction, and returns its answer after the commit.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Contender, &mut Table<'_>) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, LockError> {
        let (answer, answered) = oneshot::channel();
        let (reply, committed) = oneshot::channel();
        let work: Work = Box::new(move |contender, table| {
            if !answer.is_closed() {
                let _ = answer.send(work(contender, table)?);
            }
            Ok(())
        });
        let _ = self.0.send(Message::Call(work, reply));
        let panicked = |_| LockError::Unknown("the thread of the lock file has panicked".to_owned());
        committed.await.map_err(panicked)??;
        answered.await.map_err(panicked)
    }

    /// Waits until the lock is free, or until the file fails.
    pub(super) async fn wait_until_free(&self, stream: &StreamName) {
        let (wake, woken) = oneshot::channel();
        let _ = self.0.send(Message::Wait((stream.clone(), wake)));
        let _ = woken.await;
    }
}

struct Worker {
    file: PathBuf,
    /// If the file was usable at the start, the path and the user are right. Every error then counts as transient, so no standby gives up.
    was_usable: bool,
    contender: Contender,
    standbys: Vec<Standby>,
    next_poll: Instant,
}

impl Worker {
    fn run(mut self, messages: &mpsc::Receiver<Message>) {
        let mut next = None;
        loop {
            let idle = if self.standbys.is_empty() {
                Duration::MAX
            } else {
                self.next_poll.saturating_duration_since(Instant::now())
            };
            let first = match next.take().map_or_else(|| messages.recv_timeout(idle), Ok) {
                Err(RecvTimeoutError::Disconnected) => return,
                first => first.ok(),
            };
            let (mut calls, mut replies) = (Vec::new(), Vec::new());
            for message in first.into_iter().chain(messages.try_iter()) {
                match message {
                    Message::Call(work, reply) => {
                        calls.push(work);
                        replies.push(reply);
                    }
                    Message::Wait(standby) => self.standbys.push(standby),
                }
            }
            let began = Instant::now();
            if calls.is_empty() && began < self.next_poll {
                continue;
            }
            let done = self.transaction(calls);
            self.contender.holders.end_transaction(done.is_ok());
            let results = done.unwrap_or_else(|error| {
                // Wake all standbys. They try to acquire their locks, and so report the error.
                self.standbys.clear();
                vec![Err(self.explain(&error)); replies.len()]
            });
            next = messages.try_recv().ok();
            for (reply, result) in replies.into_iter().zip(results) {
                let _ = reply.send(result);
            }
            if next.is_some() {
                // Sleep, because SQLite does not queue waiting processes. If we went on at once, they would never find the file free.
                thread::sleep(began.elapsed().min(BUSY_SLEEP));
            }
        }
    }

    /// Returns a result for each call, so that a damaged row does no harm to other streams.
    fn transaction(&mut self, calls: Vec<Work>) -> rusqlite::Result<Vec<Result<(), LockError>>> {
        let connection = connect(&self.file)?;
        let mut table = Table::begin(&self.file, &connection)?;
        let mut results = Vec::new();
        for work in calls {
            match work(&mut self.contender, &mut table) {
                // SQLite has rolled everything back, for example because the disk is full.
                Err(error) if connection.is_autocommit() => return Err(error),
                result => results.push(result.map_err(|error| self.explain(&error))),
            }
        }
        if Instant::now() >= self.next_poll {
            self.standbys.retain(|(stream, wake)| {
                !wake.is_closed()
                    && !connection.is_autocommit()
                    && self.contender.poll(&mut table, stream).unwrap_or(false)
            });
            self.next_poll = Instant::now() + POLL_INTERVAL;
        }
        table.commit()?;
        Ok(results)
    }

    fn explain(&self, error: &rusqlite::Error) -> LockError {
        match explain(&self.file, error) {
            LockError::ActionRequired(text) if self.was_usable => LockError::Unknown(text),
            error => error,
        }
    }
}
