//! One Pod: a `serve`, and the programs that use it.
//!
//! Each language has the same program, `programs/mix*`, with the arguments MODE JOURNALS TTL_MS. A journal is named after its stream,
//! and that name tells the kind of work. The program competes for all these streams at once: for a service until SIGTERM, and for a job
//! or a plain lock until it has run once. A job is due every 2 s. After SIGTERM, the program has printed `done`.
//!
//! The work notes `begins`, and then `works` twice a second, or `lingers` once it has seen a request to stop. Its first step lasts until
//! a file with the Pod's name is beside the journal, and the others take half a second. It notes `quits` if it stops between two steps,
//! and `finishes` after the third step of a job or a plain lock. After a loss, it notes `loses` instead, unless it is killed.
//!
//! The caller of a job or a plain lock then notes `returns`, `skips` or the code of its error. The token is 0 if no work has begun.

use std::env::join_paths;

use leasewarden_harness::{Process, Signal, Store, built, free_port};

use super::{
    TTL,
    plan::{Case, Fate, programs},
};
use crate::client::{Client, Program};

pub(super) const PROGRAMS: [&str; 5] = ["mix.py", "mix_asyncio.py", "mix.mjs", "Mix", "mix.sh"];

pub(super) struct Pod {
    programs: Vec<Program>,
    pub(super) serve: Process,
}

impl Pod {
    pub(super) async fn start(fate: Fate, cases: &[Case], clients: &[Client], store: &Store) -> Self {
        let (name, address) = (format!("{fate:?}"), format!("127.0.0.1:{}", free_port()));
        let mut serve = store.command(&["serve", "--listen", &address]);
        serve.args(matches!(fate, Fate::Spreads | Fate::Joins).then_some("--spread"));
        let serve = Process::start(serve.env("POD_NAME", &name));
        serve.logs("serving").await;

        let mut started = Vec::new();
        for (language, cases) in programs(cases, fate) {
            let journals = join_paths(cases.iter().map(|case| case.journal.path())).unwrap();
            let (client, ttl) = (&clients[language as usize], TTL.as_secs() * 1000);
            let mut command = client.command(&address, "mix", journals.to_str().unwrap(), ttl);
            store.configure(&mut command).env("POD_NAME", &name);
            started.push(Program::start(command.env("RUN", built("leasewarden"))));
        }
        Self {
            serve,
            programs: started,
        }
    }

    pub(super) fn terminate_programs(&self) {
        self.programs
            .iter()
            .for_each(|program| program.signal(Signal::TERM));
    }

    pub(super) async fn programs_end(&mut self) {
        for program in &mut self.programs {
            program.ends().await;
            assert!(program.stdout().ends_with("done\n"), "{}", program.stderr());
        }
    }
}
