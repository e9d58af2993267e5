//! Repeats calls that a busy machine can make fail.

use std::fmt::Debug;

use leasewarden::Ttl;
use leasewarden_harness::{eventually, leasewarden, output};

/// Longer than any test.
pub(super) fn long() -> Ttl {
    Ttl::from_secs(3600).unwrap()
}

pub(super) async fn succeeds<T, E: Debug>(call: impl AsyncFn() -> Result<T, E>) -> T {
    eventually("the call succeeds", call).await
}

/// Runs the program until it ends with this code and prints this text. It must never print a password.
pub(super) async fn prints(arguments: &str, store: &str, code: i32, text: &str) -> String {
    eventually((arguments, code, text), async || {
        let mut command = leasewarden(&[]);
        let output = output(command.args(arguments.split(' ')).env("LEASEWARDEN_STORE", store)).await;
        let printed = format!("{}{}", output.stdout, output.stderr);
        assert!(!printed.contains("hunter"), "{printed}");
        (output.code() == Some(code) && printed.contains(text))
            .then_some(printed)
            .ok_or(output)
    })
    .await
}
