use super::*;

const KUBELET: &str = "/var/lib/kubelet/pods/06b31488-3fbf-4c70-94e0-994c77b0573a/containers/worker/5e0c91af";

fn mount(source: &str) -> String {
    format!("812 790 254:1 {source} /dev/termination-log rw,relatime - ext4 /dev/vda1 rw\n")
}

#[test]
fn only_the_file_that_the_kubelet_made_for_this_start_gets_a_mark() {
    let volume = "/var/lib/kubelet/pods/06b3/volumes/kubernetes.io~empty-dir/logs/5e0c91af";
    for (mountinfo, is_used) in [
        (mount(KUBELET), true),
        (mount(r"/a\040disk/pods/06b3/containers/worker/00000001"), true),
        (mount(volume) + &mount(KUBELET), true),
        (mount(KUBELET) + &mount(volume), false),
        (mount("/data/containers/worker/log"), false),
        (mount(&format!("{KUBELET}//deleted")), false),
        (
            mount(KUBELET).replace(TERMINATION_LOG, "/tekton/termination"),
            false,
        ),
        (String::new(), false),
    ] {
        let log = tempfile::NamedTempFile::new().unwrap();
        assert_eq!(
            ensure(log.path(), &Mounts(mountinfo.clone())).is_ok(),
            is_used,
            "{mountinfo}"
        );
        assert_eq!(fs::read(&log).unwrap().is_empty(), !is_used, "{mountinfo}");
    }
}

#[test]
fn a_mark_is_reused_while_it_is_there_and_another_message_stays_as_it_is() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let ensure = || ensure(log.path(), &Mounts(mount(KUBELET)));
    let first = ensure().unwrap();
    assert_eq!(ensure().unwrap(), first);
    assert_eq!(fs::read_to_string(&log).unwrap().lines().count(), 1);
    fs::write(&log, "").unwrap();
    assert_ne!(ensure().unwrap(), first);
    fs::write(&log, b"{}\xff").unwrap();
    ensure().unwrap_err();
    assert_eq!(fs::read(&log).unwrap(), b"{}\xff");
}

#[test]
fn a_missing_or_unwritable_log_gives_no_hash() {
    let folder = tempfile::tempdir().unwrap();
    let missing = folder.path().join("missing");
    for log in [&missing, folder.path(), Path::new("/dev/full")] {
        ensure(log, &Mounts(mount(KUBELET))).unwrap_err();
    }
    assert!(!missing.exists());
}

// Workers and operators of different versions must agree on the hash.
#[test]
fn the_hash_is_that_of_the_whole_mark() {
    let mark = "leasewarden-ended:0123456789abcdef0123456789abcdef";
    let hash = "1f93cf150056004bb9648efb5e034609fe4eb22644dd7d0f821a0a8c09a792fd";
    assert_eq!(hash_in(&format!("runtime: {mark}\nbye")).as_deref(), Some(hash));
    for broken in [
        "",
        hash,
        &mark[..49],
        &format!("{}é", &mark[..49]),
        &mark.replace('0', "x"),
    ] {
        assert_eq!(hash_in(broken), None, "{broken}");
    }
}
