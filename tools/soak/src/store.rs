//! The store that leaders write to. It keeps each stream's position twice: once with the token checked, and once without.
//!
//! A step reads the position and writes the next one a little later. With the token checked, every accepted write must follow the
//! one before. Reads send the token too, so that an old leader's late write is refused from then on. Without the check everything
//! is accepted, which shows that the faults would do damage.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use leasewarden::{FencingToken, StreamName, election::TokenChecker};
use leasewarden_harness::now;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream, tcp::OwnedWriteHalf},
    sync::oneshot,
};

use crate::Error;

/// A process's request.
#[derive(Debug, Serialize, Deserialize)]
struct Ask {
    id: u64,
    stream: String,
    token: i64,
    /// The process.
    by: String,
    /// `None` reads.
    write: Option<Write>,
}

/// The next positions.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Write {
    checked: u64,
    unchecked: u64,
    /// When the process had read the positions before them, by the boot clock.
    read_at: u64,
    /// Whether it comes from a thread that was blocked since then.
    after_stall: bool,
}

/// A write of a former leader that did damage where nothing is checked. Times are nanoseconds of the boot clock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Late {
    pub(crate) by: String,
    pub(crate) read_at: u64,
    pub(crate) written_at: u64,
}

/// The positions after a request.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Answer {
    id: u64,
    checked: u64,
    unchecked: u64,
}

/// How many writes there were.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Tally {
    /// Accepted with a good token.
    pub(crate) accepted: u64,
    /// Refused because of their token.
    pub(crate) refused: u64,
    /// Those of them that came from a thread that had stalled.
    pub(crate) refused_after_stall: u64,
    /// Accepted, but they did not follow the write before: work was lost or done twice.
    pub(crate) wrong: u64,
    /// The same where no token is checked.
    pub(crate) wrong_unchecked: u64,
    /// Requests that could not be read. Incomplete ones come from processes that were killed, and do not count.
    pub(crate) unreadable: u64,
}

#[derive(Debug, Default)]
struct Position {
    checked: u64,
    unchecked: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Store {
    /// Locked during the check and the write that it allows.
    state: Mutex<State>,
    tokens: TokenChecker,
}

#[derive(Debug, Default)]
struct State {
    positions: HashMap<String, Position>,
    tally: Tally,
    late: Vec<Late>,
    /// The streams and tokens of the writes that were refused after a stall.
    fenced_stalls: HashSet<(String, i64)>,
}

impl Store {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn tally(&self) -> Tally {
        self.state().tally.clone()
    }

    pub(crate) fn late(&self) -> Vec<Late> {
        self.state().late.clone()
    }

    pub(crate) fn has_refused_after_stall(&self, stream: &str, token: i64) -> bool {
        self.state().fenced_stalls.contains(&(stream.to_owned(), token))
    }

    /// Serves until the future is dropped. Returns the address too.
    pub(crate) async fn serve(self: Arc<Self>) -> Result<(String, impl Future<Output = ()>), Error> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let serving = async move {
            while let Ok((connection, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&self).connection(connection));
            }
        };
        Ok((address, serving))
    }

    async fn connection(self: Arc<Self>, connection: TcpStream) {
        let _ = connection.set_nodelay(true);
        let (read, mut write) = connection.into_split();
        let mut read = BufReader::new(read);
        let mut line = Vec::new();
        while read.read_until(b'\n', &mut line).await.is_ok_and(|read| read > 0) {
            let ask = serde_json::from_slice::<Ask>(&line).ok();
            let Some(answer) = ask.and_then(|ask| self.answer(&ask)) else {
                self.state().tally.unreadable += u64::from(line.ends_with(b"\n"));
                return;
            };
            line.clear();
            let Ok(mut line) = serde_json::to_string(&answer) else {
                return;
            };
            line.push('\n');
            if write.write_all(line.as_bytes()).await.is_err() {
                return;
            }
        }
    }

    fn answer(&self, ask: &Ask) -> Option<Answer> {
        let (stream, token) = (StreamName::new(&ask.stream).ok()?, FencingToken::new(ask.token)?);
        let State {
            positions,
            tally,
            late,
            fenced_stalls,
        } = &mut *self.state();
        let position = positions.entry(ask.stream.clone()).or_default();
        let fresh = self.tokens.check(&stream, token).is_ok();
        if let Some(Write {
            checked,
            unchecked,
            read_at,
            after_stall,
        }) = ask.write
        {
            if fresh {
                tally.accepted += 1;
                tally.wrong += u64::from(checked != position.checked + 1);
                position.checked = checked;
            } else {
                tally.refused += 1;
                if after_stall {
                    tally.refused_after_stall += 1;
                    fenced_stalls.insert((ask.stream.clone(), ask.token));
                }
            }
            let wrong = unchecked != position.unchecked + 1;
            tally.wrong_unchecked += u64::from(wrong);
            if wrong && !fresh && !after_stall {
                late.push(Late {
                    by: ask.by.clone(),
                    read_at,
                    written_at: now(),
                });
            }
            position.unchecked = unchecked;
        }
        Some(Answer {
            id: ask.id,
            checked: position.checked,
            unchecked: position.unchecked,
        })
    }
}

/// A process's connection to the store, for any number of steps at once.
pub(crate) struct Client {
    by: String,
    write: tokio::sync::Mutex<OwnedWriteHalf>,
    waiting: Arc<Mutex<HashMap<u64, oneshot::Sender<Answer>>>>,
    ids: AtomicU64,
}

impl Client {
    pub(crate) async fn connect(address: &str, by: &str) -> Result<Self, Error> {
        let connection = TcpStream::connect(address).await?;
        connection.set_nodelay(true)?;
        let (read, write) = connection.into_split();
        let waiting = Arc::<Mutex<HashMap<u64, oneshot::Sender<Answer>>>>::default();
        let answered = Arc::clone(&waiting);
        tokio::spawn(async move {
            let mut lines = BufReader::new(read).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let Ok(answer) = serde_json::from_str::<Answer>(&line) else {
                    // Its step would wait for ever. The driver notices that the process ended.
                    eprintln!("soak: cannot read the store's answer: {line}");
                    std::process::exit(4);
                };
                let waiting = answered
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .remove(&answer.id);
                if let Some(waiting) = waiting {
                    let _ = waiting.send(answer);
                }
            }
        });
        Ok(Self {
            by: by.to_owned(),
            write: tokio::sync::Mutex::new(write),
            waiting,
            ids: AtomicU64::new(0),
        })
    }

    /// Reads the position, and writes the next one after `pause`.
    pub(crate) async fn step(
        &self,
        stream: String,
        token: FencingToken,
        pause: Duration,
    ) -> Result<(), Error> {
        let next = self.read(&stream, token).await?;
        tokio::time::sleep(pause).await;
        self.ask(stream, token, Some(next)).await?;
        Ok(())
    }

    /// A step that blocks its thread during the pause.
    pub(crate) fn blocked_step(
        &self,
        stream: &str,
        token: FencingToken,
        pause: Duration,
    ) -> Result<(), Error> {
        let runtime = tokio::runtime::Handle::current();
        let mut next = runtime.block_on(self.read(stream, token))?;
        std::thread::sleep(pause);
        next.after_stall = true;
        runtime.block_on(self.ask(stream.to_owned(), token, Some(next)))?;
        Ok(())
    }

    /// Reads the position, and returns the write that follows it.
    async fn read(&self, stream: &str, token: FencingToken) -> Result<Write, Error> {
        let read = self.ask(stream.to_owned(), token, None).await?;
        Ok(Write {
            checked: read.checked + 1,
            unchecked: read.unchecked + 1,
            read_at: now(),
            after_stall: false,
        })
    }

    async fn ask(&self, stream: String, token: FencingToken, write: Option<Write>) -> Result<Answer, Error> {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let (answered, answer) = oneshot::channel();
        self.waiting
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(id, answered);
        let ask = Ask {
            id,
            stream,
            token: token.get(),
            by: self.by.clone(),
            write,
        };
        let mut line = serde_json::to_string(&ask)?;
        line.push('\n');
        self.write.lock().await.write_all(line.as_bytes()).await?;
        Ok(answer.await?)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn ask(token: i64, write: Option<u64>) -> Ask {
        Ask {
            id: 1,
            stream: "orders".to_owned(),
            token,
            by: format!("node-{token}"),
            write: write.map(|next| Write {
                checked: next,
                unchecked: next,
                read_at: 7,
                after_stall: false,
            }),
        }
    }

    #[test]
    fn a_write_with_an_old_token_is_refused_or_does_damage() {
        let store = Store::default();
        let read = store.answer(&ask(5, None)).unwrap();
        store.answer(&ask(7, Some(1))).unwrap();
        store.answer(&ask(7, Some(2))).unwrap();
        // The old leader writes what follows its read.
        store.answer(&ask(5, Some(read.checked + 1))).unwrap();
        let tally = Tally {
            accepted: 2,
            refused: 1,
            wrong_unchecked: 1,
            ..Tally::default()
        };
        assert_eq!(store.tally(), tally);
        let [late] = &store.late()[..] else {
            panic!("{:?}", store.late());
        };
        assert_eq!((late.by.as_str(), late.read_at), ("node-5", 7));
    }

    #[test]
    fn after_a_read_with_a_new_token_the_old_one_is_refused() {
        let store = Store::default();
        store.answer(&ask(5, None)).unwrap();
        store.answer(&ask(7, None)).unwrap();
        store.answer(&ask(5, Some(1))).unwrap();
        store.answer(&ask(7, Some(1))).unwrap();
        let tally = store.tally();
        assert_eq!((tally.accepted, tally.refused, tally.wrong), (1, 1, 0));
    }

    #[test]
    fn lost_or_doubled_work_is_found_also_with_a_good_token() {
        let store = Store::default();
        store.answer(&ask(5, Some(1))).unwrap();
        store.answer(&ask(5, Some(1))).unwrap();
        store.answer(&ask(5, Some(3))).unwrap();
        assert_eq!((store.tally().wrong, store.late().len()), (2, 0));
    }
}
