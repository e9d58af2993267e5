//! A server of Redis or Valkey, or a Sentinel.

use std::{path::PathBuf, process::Stdio};

use redis::{AsyncConnectionConfig, FromRedisValue};
use tokio::net::TcpSocket;

use crate::{LIMIT, Process, Signal, command, eventually, free_port, is_alive, require};

/// A server that ends when this is dropped, or when the thread that started it ends.
pub struct Redis {
    process: Process,
    /// In it are its socket `redis.sock` and everything that it writes.
    folder: tempfile::TempDir,
    /// Its port on 127.0.0.1.
    pub port: u16,
    /// Keeps the port of a killed server.
    reserved: Option<TcpSocket>,
}

impl Redis {
    /// Starts a server with this configuration. If that names a certificate, its port uses TLS.
    pub async fn start(config: &str) -> Self {
        Self::start_program("redis-server", config).await
    }

    /// Like [`start`](Self::start), with another program, such as `valkey-server`.
    pub async fn start_program(program: &str, config: &str) -> Self {
        require(program);
        let port_setting = if config.contains("tls-cert-file") {
            "port 0\ntls-port"
        } else {
            "port"
        };
        // Another program may take the port before the server does.
        for _ in 0..10 {
            let port = free_port();
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join("redis.conf");
            let mut common = format!(
                "bind 127.0.0.1\n{port_setting} {port}\nunixsocket redis.sock\nsave \"\"\nrepl-diskless-sync-delay 0\n"
            );
            if config.contains("cluster-enabled") {
                common = format!("{common}cluster-port {}\n", free_port());
            }
            std::fs::write(&file, common + config).unwrap();
            let process = Process::start_uncaptured(
                command("setpriv")
                    .args(["--pdeathsig=KILL", program, "redis.conf"])
                    .args(config.starts_with("sentinel").then_some("--sentinel"))
                    // Redis exits if the user's locale is not installed.
                    .env("LC_ALL", "C")
                    .current_dir(folder.path())
                    .stdout(Stdio::null()),
            );
            let mut server = Self {
                process,
                folder,
                port,
                reserved: None,
            };
            eventually((program, "starts"), || async {
                server.try_ask::<String>(&["PING"]).await.is_ok() || !is_alive(server.process.id())
            })
            .await;
            if server.process.is_running() {
                return server;
            }
        }
        panic!("{program} ends at once");
    }

    fn socket(&self) -> PathBuf {
        self.folder.path().join("redis.sock")
    }

    /// The URL of its Unix socket.
    pub fn url(&self) -> String {
        format!("redis+unix://{}", self.socket().display())
    }

    /// Sends a command.
    pub async fn try_ask<T: FromRedisValue>(&self, words: &[&str]) -> redis::RedisResult<T> {
        let client = redis::Client::open(self.url())?;
        // By default, the driver gives up after half a second, although the command may still run.
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(LIMIT))
            .set_response_timeout(Some(LIMIT));
        let mut connection = client
            .get_multiplexed_async_connection_with_config(&config)
            .await?;
        redis::cmd(words[0])
            .arg(&words[1..])
            .query_async(&mut connection)
            .await
    }

    /// Sends a command that must succeed.
    pub async fn ask<T: FromRedisValue>(&self, words: &[&str]) -> T {
        self.try_ask(words).await.unwrap()
    }

    /// Waits for a line in the reply to `INFO`.
    pub async fn waits_until_info_has(&self, line: &str) {
        eventually(("INFO has", line), || async {
            // A server closes its connections when its role changes.
            let info = self.try_ask::<String>(&["INFO"]).await.unwrap_or_default();
            if info.lines().any(|found| found == line) {
                Ok(())
            } else {
                Err(info)
            }
        })
        .await;
    }

    /// Kills the process. Its port stays taken, because Sentinel would make a replica of any other server there.
    pub fn kill(&mut self) {
        self.process.kill();
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        let is_bound = socket.bind(([127, 0, 0, 1], self.port).into()).is_ok();
        socket.set_reuseaddr(false).unwrap();
        self.reserved = is_bound.then_some(socket);
    }

    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) {
        self.process.signal(signal);
    }
}
