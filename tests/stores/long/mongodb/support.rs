//! What the tests of MongoDB in production share.

use leasewarden::Ttl;
use leasewarden_harness::{leasewarden, output};

/// Longer than any test.
pub(super) fn long() -> Ttl {
    Ttl::from_secs(3600).unwrap()
}

/// Runs the program, which must end with this code and print this text. It must never print a password.
pub(super) async fn prints(arguments: &str, store: &str, code: i32, text: &str) -> String {
    let mut command = leasewarden(&[]);
    let output = output(command.args(arguments.split(' ')).env("LEASEWARDEN_STORE", store)).await;
    let printed = format!("{}{}", output.stdout, output.stderr);
    assert!(!printed.contains("hunter"), "{printed}");
    assert_eq!(output.code(), Some(code), "{arguments}: {output}");
    assert!(printed.contains(text), "{arguments} lacks {text:?}: {output}");
    printed
}
