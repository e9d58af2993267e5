//! `controlplane run -- COMMAND` passes signals to the command, and returns its exit code.

use leasewarden_harness::Signal;

use crate::common::{Place, start};

#[tokio::test]
async fn its_command_finds_the_control_plane_and_decides_the_exit_code() {
    let place = Place::new();
    let script = "echo \"at $LEASEWARDEN_TEST_KUBECONFIG\"; echo \"other ${KUBECONFIG-none}\"; exit 7";
    let mut run = start(
        place
            .controlplane(&["run", "--", "sh", "-c", script])
            .env("KUBECONFIG", "/mine"),
    );
    let kubeconfig = run.prints("at ").await;
    assert!(
        kubeconfig.starts_with(place.path().to_str().unwrap()),
        "{kubeconfig}"
    );
    assert_eq!(run.prints("other ").await, "/mine");
    assert_eq!(run.ends().await.code(), Some(7));
    assert!(place.is_clean(), "{:?} {:?}", place.running(), place.folders());
}

#[tokio::test]
async fn a_signal_reaches_the_command() {
    for (signal, code) in [(Signal::TERM, 9), (Signal::INT, 8)] {
        let place = Place::new();
        let script = "trap 'exit 9' TERM; trap 'exit 8' INT; echo listening; while :; do sleep 0.05; done";
        let mut run = start(&mut place.controlplane(&["run", "--", "sh", "-c", script]));
        run.prints("listening").await;
        run.signal(signal);
        assert_eq!(run.ends().await.code(), Some(code));
        assert!(place.is_clean(), "{:?} {:?}", place.running(), place.folders());
    }
}
