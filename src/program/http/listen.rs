//! The address of `leasewarden serve`: a TCP port, or a Unix socket.

use std::{
    fmt,
    future::{Ready, ready},
    io::{self, ErrorKind},
    net::SocketAddr,
    os::unix::{
        fs::FileTypeExt,
        net::{SocketAddr as UnixAddr, UnixStream},
    },
    path::{Path, PathBuf},
    str::FromStr,
};

use anyhow::anyhow;
use axum::Router;
use axum_server::{Control, Handle, Server, accept::Accept};
use tokio::{
    net::{TcpStream, UnixListener},
    task::JoinHandle,
};

use super::{Address, server::run};
use crate::program::targets;

/// If a caller's machine crashes while it leads, the connection ends after this time. Otherwise, the lock would stay held for up to 15
/// minutes.
#[cfg(target_os = "linux")]
const SILENCE_MS: u32 = 10_000;

#[derive(Debug, Clone)]
pub(crate) enum Listen {
    Tcp(Address),
    Unix(PathBuf),
}

impl FromStr for Listen {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.strip_prefix("unix:") {
            Some("") => Err("the path of the socket is missing, as in unix:/run/leasewarden.sock".to_owned()),
            Some(path) => Ok(Self::Unix(path.into())),
            None => text.parse().map(Self::Tcp),
        }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

impl Listen {
    /// Whether only programs on the same machine, or in the same Pod, can connect.
    pub(crate) fn is_local(&self) -> bool {
        match self {
            Self::Tcp(address) => address.is_loopback(),
            Self::Unix(_) => true,
        }
    }

    /// Starts to serve `routes`, until `control` stops the server.
    pub(crate) async fn serve(&self, routes: Router, control: Control) -> anyhow::Result<JoinHandle<()>> {
        Ok(match self {
            Self::Tcp(address) => {
                let listener = address.listen("locks", "--listen").await?;
                let server = Server::<SocketAddr>::from_listener(listener).acceptor(TcpOptions);
                let server = server.handle(Handle::with_control(control)).http1_only();
                tokio::spawn(run(server, routes))
            }
            Self::Unix(path) => {
                let listener = bind(path).map_err(|error| {
                    anyhow!("cannot listen on {self}: {error}. Choose another path with --listen")
                })?;
                tracing::info!(target: targets::SERVE_LISTEN, address = %self, pages = "locks", "serving");
                let server = Server::<UnixAddr>::from_listener(listener);
                let server = server.handle(Handle::with_control(control)).http1_only();
                tokio::spawn(run(server, routes))
            }
        })
    }
}

fn bind(path: &Path) -> io::Result<UnixListener> {
    // Remove a socket that nobody listens on. A process that was killed leaves its socket behind.
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket && UnixStream::connect(path).is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

/// Configures connections so that each line is sent at once, and so that a crashed caller is noticed.
#[derive(Debug, Clone, Copy)]
struct TcpOptions;

impl<S> Accept<TcpStream, S> for TcpOptions {
    type Stream = TcpStream;
    type Service = S;
    type Future = Ready<io::Result<(TcpStream, S)>>;

    fn accept(&self, stream: TcpStream, service: S) -> Self::Future {
        let set = stream.set_nodelay(true);
        #[cfg(target_os = "linux")]
        let set = set.and_then(|()| Ok(rustix::net::sockopt::set_tcp_user_timeout(&stream, SILENCE_MS)?));
        ready(set.map(|()| (stream, service)))
    }
}
