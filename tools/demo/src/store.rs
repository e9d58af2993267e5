//! The store that the workers write to. It keeps the numbers of each stream, and refuses old fencing tokens.
//!
//! | request | reply |
//! |---|---|
//! | `READ stream instance token` | the last number |
//! | `WRITE stream instance token number` | that number |
//! | either with an old token | why it is refused |

use std::{
    error::Error,
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use leasewarden::{FencingToken, StreamName, election::TokenChecker};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

/// Clones share their numbers.
#[derive(Clone, Default)]
pub(crate) struct Store {
    tokens: Arc<TokenChecker>,
    writes: Arc<Mutex<Vec<Write>>>,
    /// The stream whose next write gets no reply.
    hangs: Arc<Mutex<Option<String>>>,
}

/// A number that a leader wrote.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) stream: String,
    pub(crate) instance: String,
    pub(crate) token: i64,
    pub(crate) number: u64,
    pub(crate) at: Instant,
}

impl Write {
    /// The worker's name: its instance id without the random part.
    pub(crate) fn worker(&self) -> &str {
        self.instance.split('_').next().unwrap_or_default()
    }
}

impl Store {
    /// Answers requests on a free port, and returns its address.
    pub(crate) async fn serve(&self) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (address, store) = (listener.local_addr()?, self.clone());
        tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                tokio::spawn(store.clone().talk(connection));
            }
        });
        Ok(address)
    }

    async fn talk(self, connection: TcpStream) -> io::Result<()> {
        let mut connection = BufReader::new(connection);
        let mut request = String::new();
        while connection.read_line(&mut request).await? > 0 {
            let is_chosen = |stream: &mut String| request.starts_with(&format!("WRITE {stream} "));
            if self.hangs().take_if(is_chosen).is_none() {
                let reply = self.answer(request.trim_end());
                connection.write_all(format!("{reply}\n").as_bytes()).await?;
            }
            request.clear();
        }
        Ok(())
    }

    /// Ignores the next write to this stream, so that its leader waits for the reply forever.
    pub(crate) fn hang(&self, stream: &str) {
        *self.hangs() = Some(stream.to_owned());
    }

    fn hangs(&self) -> MutexGuard<'_, Option<String>> {
        self.hangs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn answer(&self, request: &str) -> String {
        self.try_answer(request)
            .map_or_else(|error| error.to_string(), |number| number.to_string())
    }

    fn try_answer(&self, request: &str) -> Result<u64, Box<dyn Error>> {
        let words: Vec<_> = request.split(' ').collect();
        let (stream, instance, token, number) = match words[..] {
            ["READ", stream, instance, token] => (stream, instance, token, None),
            ["WRITE", stream, instance, token, number] => (stream, instance, token, Some(number.parse()?)),
            _ => return Err(format!("not a request: {request}").into()),
        };
        let token: i64 = token.parse()?;
        // Locked from the check to the write, so that no newer leader comes in between.
        let mut writes = self.writes();
        self.tokens.check(
            &StreamName::new(stream)?,
            FencingToken::new(token).ok_or("not a token")?,
        )?;
        let Some(number) = number else {
            let last = writes.iter().rev().find(|write| write.stream == stream);
            return Ok(last.map_or(0, |write| write.number));
        };
        writes.push(Write {
            stream: stream.to_owned(),
            instance: instance.to_owned(),
            token,
            number,
            at: Instant::now(),
        });
        Ok(number)
    }

    pub(crate) fn first(&self, is_it: impl Fn(&Write) -> bool) -> Option<Write> {
        self.writes().iter().find(|write| is_it(write)).cloned()
    }

    pub(crate) fn last(&self, stream: &str) -> Option<Write> {
        self.writes()
            .iter()
            .rev()
            .find(|write| write.stream == stream)
            .cloned()
    }

    pub(crate) fn summary(&self, stream: &str) -> Summary {
        let mut summary = Summary {
            stream: stream.to_owned(),
            numbers: 0,
            leaders: Vec::new(),
            problems: Vec::new(),
        };
        for write in self.writes().iter().filter(|write| write.stream == stream) {
            let leader = (write.worker().to_owned(), write.token);
            if write.number != summary.numbers + 1 {
                let problem = format!("{} wrote {} after {}", leader.0, write.number, summary.numbers);
                summary.problems.push(problem);
            }
            summary.numbers = write.number;
            if summary.leaders.last() != Some(&leader) {
                summary.leaders.push(leader);
            }
        }
        summary
    }

    fn writes(&self) -> MutexGuard<'_, Vec<Write>> {
        // A write is pushed whole or not at all.
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The writes to a stream.
#[derive(Debug)]
pub(crate) struct Summary {
    stream: String,
    numbers: u64,
    leaders: Vec<(String, i64)>,
    pub(crate) problems: Vec<String>,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leaders: Vec<_> = self
            .leaders
            .iter()
            .map(|(worker, token)| format!("{worker} (token {token})"))
            .collect();
        write!(
            f,
            "{}: 1 to {}, written by {}",
            self.stream,
            self.numbers,
            leaders.join(", then ")
        )?;
        self.problems
            .iter()
            .try_for_each(|problem| write!(f, "\n  WRONG: {problem}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_token_is_refused_even_before_the_new_leader_writes() {
        let store = Store::default();
        assert_eq!(store.answer("WRITE orders w1_a 5 1"), "1");
        assert_eq!(store.answer("READ orders w2_b 9"), "1");
        assert!(store.answer("WRITE orders w1_a 5 2").contains("stale"));
        assert_eq!(store.answer("WRITE orders w2_b 9 2"), "2");
        let summary = store.summary("orders");
        assert!(summary.problems.is_empty());
        assert_eq!(
            summary.to_string(),
            "orders: 1 to 2, written by w1 (token 5), then w2 (token 9)"
        );
    }

    #[test]
    fn two_leaders_at_once_are_noticed() {
        let store = Store::default();
        // Both read 0. The token does not help if the older leader writes first.
        store.answer("WRITE orders w1_a 5 1");
        store.answer("WRITE orders w2_b 9 1");
        assert_eq!(store.summary("orders").problems, ["w2 wrote 1 after 1"]);
    }

    #[test]
    fn a_gap_is_noticed() {
        let store = Store::default();
        store.answer("WRITE orders w1_a 5 2");
        assert_eq!(store.summary("orders").problems.len(), 1);
    }
}
