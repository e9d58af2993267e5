//! Ctrl-C and Ctrl-Z while `leasewarden run` itself is in the foreground.

use super::{terminal::on_terminal, *};

const SHELL: &str = "env --default-signal bash --norc -i";

#[tokio::test]
async fn in_a_pipeline_the_keys_reach_the_children_of_the_command() {
    let place = Place::new("run-pipeline").await;
    let (_terminal, mut keyboard) = on_terminal(&place, SHELL).await;
    // bash acts on Ctrl-C only after its child has ended.
    place.write("job", "sh -c 'echo $$ > pid; exec sleep 600'; echo end");
    keyboard
        .write_all(b"$LEASEWARDEN run orders --ttl 1h -- bash job | cat\n")
        .await
        .unwrap();
    let pid = place.written("pid", 1).await.remove(0);
    let becomes =
        async |wanted| eventually(wanted, || async { (state(&pid) == Some(wanted)).then_some(()) }).await;
    keyboard.write_all(b"\x1a").await.unwrap();
    becomes('T').await;
    place.shows("typescript", "Stopped", 1).await;
    keyboard.write_all(b"fg\n").await.unwrap();
    becomes('S').await;
    keyboard.write_all(b"\x03").await.unwrap();
    is_gone(&pid).await;
    eventually("it releases", || async {
        place.world.is_free().await.then_some(())
    })
    .await;
}

#[tokio::test]
async fn ctrl_z_suspends_a_standby() {
    let place = Place::new("run-standby-keys").await;
    granted(&place.world.locks(), "orders", "other", secs(600)).await;
    let (_terminal, mut keyboard) = on_terminal(&place, SHELL).await;
    keyboard
        .write_all(b"$LEASEWARDEN run orders -- true\n")
        .await
        .unwrap();
    place.shows("typescript", "standing by", 1).await;
    keyboard.write_all(b"\x1a").await.unwrap();
    place.shows("typescript", "Stopped", 1).await;
    keyboard
        .write_all(b"kill $(jobs -p); fg; echo $? > code\n")
        .await
        .unwrap();
    assert_eq!(place.written("code", 1).await, ["143"]);
}
