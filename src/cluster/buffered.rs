//! Sends the HTTP/2 preface together with the first SETTINGS frame, as Go's client does.
//!
//! hyper writes them separately, and an API server closes the connection if 2 s pass between them. Without this buffer, a process that
//! stalls at that moment would lose its first request.

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncWrite, BufWriter};

/// Enough for the HTTP/2 preface and the first SETTINGS frame. Larger writes bypass the buffer.
const CAPACITY: usize = 1024;

pub(super) fn buffered<T: AsyncWrite>(stream: T) -> BufWriter<T> {
    BufWriter::with_capacity(CAPACITY, stream)
}

/// A [`buffered`] connection. hyper's client needs a [`Connection`], which Rust lets us implement only for a box of our own trait.
pub(super) trait Buffered: AsyncRead + AsyncWrite + Send + Unpin {
    fn inner(&self) -> &dyn Connection;
}

impl<T: AsyncRead + AsyncWrite + Connection + Send + Unpin> Buffered for BufWriter<T> {
    fn inner(&self) -> &dyn Connection {
        self.get_ref()
    }
}

impl Connection for Box<dyn Buffered> {
    fn connected(&self) -> Connected {
        self.inner().connected()
    }
}

#[cfg(test)]
mod tests {
    use hyper::client::conn::http2::handshake;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    #[tokio::test]
    async fn the_preface_never_arrives_without_the_settings() {
        const SETTINGS: u8 = 4;
        let (client, mut server) = duplex(CAPACITY);
        let handshake = handshake::<_, _, String>(TokioExecutor::new(), TokioIo::new(buffered(client)));
        let _connection = handshake.await.unwrap();
        let mut first_read = Vec::with_capacity(CAPACITY);
        server.read_buf(&mut first_read).await.unwrap();
        let frame = first_read
            .strip_prefix(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            .unwrap();
        assert_eq!(frame.get(3), Some(&SETTINGS));
    }
}
