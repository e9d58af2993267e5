//! gunicorn, which gives many signals a meaning, behaves under `leasewarden run` as it does without it.

use std::fs;

use leasewarden_harness::{Namespace, Process, Signal, built, command, eventually, http::Request, require};
use tokio::net::UnixStream;

/// A request takes until the file `end` exists. It runs a child process, which a signal to the group would end.
const APP: &str = "import subprocess
def app(environ, respond):
    code = subprocess.call('echo > busy; while [ -e busy ] && ! [ -e end ]; do sleep 0.05; done', shell=True)
    respond('200 OK', [])
    return [b'task ended with %d' % code]";

#[tokio::test]
async fn gunicorn_scales_and_finishes_its_request() {
    require("gunicorn");
    for under_run in [false, true] {
        let ns = Namespace::new("run-gunicorn").await;
        let file = |name: &str| ns.folder().join(name);
        fs::write(file("app.py"), APP).unwrap();
        // Without the terminal and the ignored signals of whoever runs the tests.
        let mut gunicorn = command("setsid");
        gunicorn.args(["env", "--default-signal"]);
        if under_run {
            gunicorn.arg(built("leasewarden"));
            gunicorn.args(["run", "orders", "--log=off", "--ttl=1h", "--"]);
        }
        gunicorn.args(["gunicorn", "--bind=unix:socket", "--log-level=debug", "app:app"]);
        let mut run = Process::start(ns.configure(&mut gunicorn));
        let socket = file("socket");
        eventually("it listens", || UnixStream::connect(&socket)).await;
        let request = async {
            Request::new("GET", "http://gunicorn/")
                .try_send_to(&socket)
                .await
                .unwrap()
        };
        let (reply, ()) = tokio::join!(request, async {
            eventually("it is busy", async || file("busy").exists()).await;
            fs::write(file("app.py"), format!("{APP}\nopen('second', 'w')")).unwrap();
            run.signal(Signal::TTIN);
            eventually("a second worker boots", async || file("second").exists()).await;
            for (signal, name) in [
                (Signal::WINCH, "winch"),
                (Signal::USR1, "usr1"),
                (Signal::TTOU, "ttou"),
                (Signal::TERM, "term"),
            ] {
                run.signal(signal);
                run.logs(&format!("Handling signal: {name}")).await;
            }
            assert_eq!(ns.is_held("orders").await, under_run);
            fs::write(file("end"), "").unwrap();
        });
        assert_eq!(reply.body, "task ended with 0");
        assert_eq!(run.code().await, Some(0));
        assert_eq!(run.stderr().matches("Booting worker").count(), 2);
        assert!(!ns.is_held("orders").await);
    }
}
