//! Repeats calls that a busy machine can make fail.

use std::{
    fmt::Debug,
    time::{Duration, Instant},
};

use leasewarden::Ttl;
use tokio::{process::Command, time::sleep};

use crate::LIMIT;

/// Longer than any test.
pub(super) fn long() -> Ttl {
    Ttl::from_secs(3600).unwrap()
}

/// Repeats the call until its answer is the expected one.
pub(super) async fn until<T: Debug>(call: impl AsyncFn() -> T, is_expected: impl Fn(&T) -> bool) -> T {
    let begun = Instant::now();
    loop {
        let answer = call().await;
        if is_expected(&answer) {
            return answer;
        }
        assert!(begun.elapsed() < LIMIT, "{answer:?}");
        sleep(Duration::from_millis(200)).await;
    }
}

pub(super) async fn succeeds<T: Debug, E: Debug>(call: impl AsyncFn() -> Result<T, E>) -> T {
    until(call, Result::is_ok).await.unwrap()
}

/// Runs the program until it ends with this code and prints this text. It must never print a password.
pub(super) async fn prints(arguments: &str, store: &str, code: i32, text: &str) -> String {
    let run = async || {
        let output = Command::new(env!("CARGO_BIN_EXE_leasewarden"))
            .args(arguments.split(' '))
            .env("LEASEWARDEN_STORE", store)
            .kill_on_drop(true)
            .output();
        let output = output.await.unwrap();
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!printed.contains("hunter"), "{printed}");
        (output.status.code(), printed)
    };
    until(run, |(ended, printed)| {
        *ended == Some(code) && printed.contains(text)
    })
    .await
    .1
}
