//! Ctrl-C and Ctrl-Z while `leasewarden run` itself is in the foreground.

use super::{
    terminal::{SHELL, on_terminal},
    *,
};

#[tokio::test]
async fn in_a_pipeline_the_keys_reach_the_children_of_the_command() {
    let place = Place::new("run-pipeline").await;
    let mut terminal = on_terminal(&place, SHELL);
    // bash acts on Ctrl-C only after its child has ended.
    place.write("job", "sh -c 'echo $$ > pid; exec sleep 600'; echo end");
    terminal.write(b"$LEASEWARDEN run orders --ttl 1h -- bash job | cat\n");
    let pid = place.written("pid", 1).await.remove(0);
    terminal.write(b"\x1a");
    eventually("it is stopped", async || is_stopped(&pid)).await;
    place.shows("typescript", "Stopped").await;
    terminal.write(b"fg\n");
    eventually("it goes on", async || is_alive(&pid) && !is_stopped(&pid)).await;
    terminal.write(b"\x03");
    is_gone(&pid).await;
    eventually("it releases", async || place.ns.is_free("orders").await).await;
}

#[tokio::test]
async fn ctrl_z_suspends_a_standby() {
    let place = Place::new("run-standby-keys").await;
    granted(&place.ns.locks(), "orders", "other", secs(600)).await;
    let mut terminal = on_terminal(&place, SHELL);
    terminal.write(b"$LEASEWARDEN run orders -- true\n");
    place.shows("typescript", "standing by").await;
    terminal.write(b"\x1a");
    place.shows("typescript", "Stopped").await;
    terminal.write(b"kill $(jobs -p); fg; echo $? > code\n");
    assert_eq!(place.written("code", 1).await, ["143"]);
}
