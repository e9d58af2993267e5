//! The program in `recorder.c`, which records the signals that its two processes get.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use signal_hook::consts::{SIGCONT, SIGTSTP, SIGTTIN, SIGTTOU};

use super::*;

pub(super) struct Recorder<'a> {
    place: &'a Place,
    /// Whether this test has got a SIGCONT, as all its processes do in `make test-loaded`.
    was_continued: Arc<AtomicBool>,
}

impl<'a> Recorder<'a> {
    /// Puts the program `recorder` into the folder.
    pub(super) async fn compile(place: &'a Place) -> Self {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/run/recorder.c");
        let mut cc = command("cc");
        output(cc.args([source, "-o", "recorder"]).current_dir(place.ns.folder()))
            .await
            .success();
        let was_continued = Arc::default();
        signal_hook::flag::register(SIGCONT, Arc::clone(&was_continued)).unwrap();
        Self { place, was_continued }
    }

    /// Waits until it runs, and returns its two process ids.
    pub(super) async fn pids(&self) -> [String; 2] {
        [
            self.place.written("parent", 1).await.remove(0),
            self.place.written("child", 1).await.remove(0),
        ]
    }

    /// Waits until a process has got exactly these signals, in this order.
    pub(super) async fn has_got(&self, process: &str, signals: &[i32]) {
        eventually((process, "has got", signals), async || {
            let text = self.place.text(process);
            let mut got: Vec<i32> = text.lines().skip(1).map(|line| line.parse().unwrap()).collect();
            let mut expected = signals.to_vec();
            // `run` also passes on a SIGCONT that the test has not sent, and each SIGCONT discards the pending stop signals.
            if self.was_continued.load(SeqCst) {
                for list in [&mut got, &mut expected] {
                    list.retain(|signal| ![SIGCONT, SIGTSTP, SIGTTIN, SIGTTOU].contains(signal));
                }
            }
            (got == expected).then_some(()).ok_or(got)
        })
        .await;
    }
}
