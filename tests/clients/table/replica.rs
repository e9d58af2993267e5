//! One replica: a program, its own `serve`, and on Leases its own proxy.
//!
//! Each language has the same program, `programs/replica*`, with the arguments WORK STREAM TTL_MS. It prints `ready`, waits for its
//! standard input, leads until SIGTERM, and prints `done`. A job is due every 3 s, and logs `job refused` if the server cannot tell
//! whether it may run.
//!
//! The work notes `begins` in `$JOURNAL`, and `works` for each step. It goes on until it must stop, or until the file `finish` exists.
//! If it knows that its lock is lost, it notes `loses`. Otherwise it notes `ends` a second later, so that an early release shows as an
//! overlap.

use std::process::Command;

use leasewarden_faultproxy::FaultProxy;
use leasewarden_harness::{LIMIT, Process, Signal, Store, built, eventually_within, free_port};

use super::{
    Row, Watchdog,
    input::Input,
    journal::Journal,
    scenario::{HOLD, WATCHDOG},
};
use crate::client::{Client, Program};

pub(super) const PROGRAMS: [&str; 5] = [
    "replica.py",
    "replica_asyncio.py",
    "replica.mjs",
    "Replica",
    "replica.sh",
];

pub(super) struct Replica {
    pub(super) program: Program,
    serve: Option<(Command, Process)>,
    pub(super) proxy: Option<FaultProxy>,
}

impl Replica {
    pub(super) async fn start(
        name: &str,
        row: Row,
        client: &Client,
        store: &Store,
        input: &Input,
        journal: &Journal,
    ) -> Self {
        let proxy = store.namespace().map(|namespace| namespace.proxy());
        let kubeconfig = store.folder().join(format!("kubeconfig-{name}"));
        if let Some(proxy) = &proxy {
            proxy.write_kubeconfig(&kubeconfig).unwrap();
        }
        let configure = |command: &mut Command| {
            store.configure(command).env("POD_NAME", name);
            command.envs(proxy.as_ref().map(|_| ("KUBECONFIG", &kubeconfig)));
        };

        let address = format!("127.0.0.1:{}", free_port());
        let mut serve = None;
        if row.has_serve() {
            let mut command = store.command(&["serve", "--listen", &address]);
            configure(&mut command);
            let process = Process::start(&mut command);
            process.logs("serving").await;
            serve = Some((command, process));
        }

        let work = format!("{:?}", row.work).to_lowercase();
        // An address needs no scheme, and may end with a slash.
        let mut command = client.command(
            &format!("{address}/"),
            &work,
            "orders",
            row.ttl().as_secs() * 1000,
        );
        configure(&mut command);
        let watchdog = (row.watchdog == Watchdog::Watched).then(|| WATCHDOG.as_millis().to_string());
        command
            .env("MANNER", format!("{:?}", row.manner).to_lowercase())
            .env("WATCHDOG_MS", watchdog.unwrap_or_default())
            .env("MIN_HOLD_MS", HOLD.as_millis().to_string())
            .env("INPUT", &input.address)
            .env("JOURNAL", journal.path())
            .env("RUN", built("leasewarden"));
        let program = Program::start(&mut command);
        // All rows start at about the same time.
        eventually_within(3 * LIMIT, "the program is ready", async || {
            program.stdout().contains("ready")
        })
        .await;
        Self {
            program,
            serve,
            proxy,
        }
    }

    /// A program can take long to load, which must not use up a job's hold. So it competes only from now on.
    pub(super) fn compete(&mut self) {
        self.program.write("\n");
        self.program.close_stdin();
    }

    pub(super) async fn restart_serve(&mut self) {
        let (command, process) = self.serve.as_mut().expect("this row has a `serve`");
        process.kill();
        *process = Process::start(command);
        process.logs("serving").await;
    }

    pub(super) async fn terminate(&mut self) {
        self.program.ends_after(Signal::TERM).await;
        assert!(
            self.program.stdout().ends_with("done\n"),
            "the program has not ended in order"
        );
    }

    /// That of the program, and that of its present `serve`.
    pub(super) fn log(&self) -> String {
        let serve = self.serve.as_ref().map(|(_, process)| process.stderr());
        self.program.stderr() + &serve.unwrap_or_default()
    }
}
