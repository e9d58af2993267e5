//! "At most N at a time" in `docs/locks.md`, with its program.

use leasewarden_harness::{Release, command, eventually};

use crate::{
    client::{Program, installed, read},
    server::Server,
};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/slots.py");

/// Prints each lock that it tries, and works until it reads a line. The line `fail` raises the error of a held lock inside the work.
const WORKER: &str = "
import runpy, sys, leasewarden
lock = leasewarden.lock
def traced(name, **options):
    print('tries', name)
    return lock(name, ttl=3600, **options)
leasewarden.lock = traced
with runpy.run_path(sys.argv[1])['slot']('export', 2):
    print('works')
    if input() == 'fail':
        with lock('inner', ttl=3600), lock('inner'):
            pass
";

fn python(server: &Server, arguments: &[&str]) -> Program {
    let mut python = command("python3");
    python
        .env("PYTHONPATH", installed("python", None))
        .env("LEASEWARDEN_URL", &server.url);
    Program::start(python.arg("-u").args(arguments))
}

#[tokio::test]
async fn two_work_at_a_time_and_a_waiter_gets_whichever_slot_becomes_free() {
    let server = Server::new().await;
    let _sidecar = server.start().await;
    let start = || python(&server, &["-c", WORKER, EXAMPLE]);
    let mut holders = Vec::new();
    for _ in 0..2 {
        let mut holder = start();
        holder.prints("works").await;
        holders.push(holder);
    }

    for (slot, ending) in [(1, "end"), (0, "kill"), (1, "kill"), (0, "fail")] {
        let mut waiter = start();
        eventually("both slots refuse the waiter", async || {
            assert!(!waiter.stdout().contains("works"), "three work at once");
            waiter.stdout().matches("tries").count() > 2
        })
        .await;

        let holder = &mut holders[slot];
        match ending {
            "kill" => holder.kill(),
            "fail" => {
                holder.write("fail\n");
                holder.fails_with("already holds the lock 'inner'").await;
            }
            _ => {
                holder.write("\n");
                assert!(holder.ends().await.success(), "{}", holder.stderr());
            }
        }
        assert!(holder.stdout().ends_with("works\n"), "{}", holder.stdout());
        waiter.prints("works").await;
        let output = waiter.stdout();
        assert!(output.ends_with(&format!("export-{slot}\nworks\n")), "{output}");
        *holder = waiter;
    }
}

with_both_manuals!(the_guides_program_needs_a_server_and_then_gives_each_caller_a_turn);

async fn the_guides_program_needs_a_server_and_then_gives_each_caller_a_turn(release: Option<&Release>) {
    let example = read("examples/slots.py", release);
    let (_comment, code) = example.split_once("\n\n").unwrap();
    assert!(read("docs/locks.md", release).contains(code));

    let server = Server::new().await;
    let code = code.replace("wait=0", "wait=0, ttl=3600");
    let start = || python(&server, &["-c", &code]);
    start().fails_with("Is `leasewarden serve` running?").await;
    let _sidecar = server.start().await;
    for mut program in [start(), start(), start()] {
        assert_eq!(program.output().await.success(), "exporting\ndone\n");
    }
}
