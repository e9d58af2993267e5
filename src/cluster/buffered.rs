//! Sends the HTTP/2 preface together with the first SETTINGS frame, as Go's client does.
//!
//! hyper writes them separately, and an API server closes the connection if 2 s pass between them. Without this buffer, a process that
//! stalls at that moment would lose its first request.

use std::{
    io::{IoSlice, Result},
    pin::Pin,
    task::{Context, Poll},
};

use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// Enough for the HTTP/2 preface and the first SETTINGS frame. Larger writes bypass the buffer.
const CAPACITY: usize = 1024;

pub(super) struct Buffered<T>(BufWriter<T>);

pub(super) fn buffered<T: AsyncWrite>(stream: T) -> TokioIo<Buffered<T>> {
    TokioIo::new(Buffered(BufWriter::with_capacity(CAPACITY, stream)))
}

impl<T: AsyncWrite + Connection> Connection for Buffered<T> {
    fn connected(&self) -> Connected {
        self.0.get_ref().connected()
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Buffered<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Buffered<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.get_ref().is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use hyper::client::conn::http2::handshake;
    use hyper_util::rt::TokioExecutor;
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    #[tokio::test]
    async fn the_preface_never_arrives_without_the_settings() {
        const SETTINGS: u8 = 4;
        let (client, mut server) = duplex(CAPACITY);
        let handshake = handshake::<_, _, String>(TokioExecutor::new(), buffered(client));
        let _connection = handshake.await.unwrap();
        let mut first_read = Vec::with_capacity(CAPACITY);
        server.read_buf(&mut first_read).await.unwrap();
        let frame = first_read
            .strip_prefix(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            .unwrap();
        assert_eq!(frame.get(3), Some(&SETTINGS));
    }
}
