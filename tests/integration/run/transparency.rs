//! A program starts, gets signals and ends under `leasewarden run` as it does without it. Each test runs it both ways.

use rustix_libc_wrappers::process::SignalExt;

use super::{recorder::Recorder, *};

impl Place {
    /// The command, with or without `run`. A shell first runs `setup`.
    fn either_way(&self, under_run: bool, setup: &str, line: &[&str]) -> Command {
        let mut command = command("setsid"); // without the terminal of whoever runs the tests
        command.args([
            "env",
            "--default-signal",
            "sh",
            "-c",
            &format!("{setup}\nexec \"$@\""),
            "sh",
        ]);
        if under_run {
            command
                .arg(built("leasewarden"))
                .args(["run", "orders", "--log=off", "--ttl=1h", "--"]);
        }
        self.ns.configure(command.args(line));
        command
    }

    /// Checks that the exit code, as a shell sees it, and the output are the same. Returns standard error under `run`.
    async fn is_the_same(&self, setup: &str, line: &[&str], code: i32) -> String {
        let run = async |under_run| {
            let output = output(&mut self.either_way(under_run, setup, line)).await;
            let seen = output
                .status
                .code()
                .or(output.status.signal().map(|signal| 128 + signal));
            assert_eq!(seen, Some(code), "{setup} {line:?} {under_run} {output:?}");
            output
        };
        let (without, with) = (run(false).await, run(true).await);
        assert_eq!(with.stdout, without.stdout, "{setup} {line:?}");
        with.stderr
    }
}

#[tokio::test]
async fn the_command_gets_each_signal_once_and_its_child_gets_none() {
    use Signal as S;
    let own = [
        S::KILL,
        S::STOP,
        S::CHILD,
        S::PIPE,
        S::BUS,
        S::FPE,
        S::ILL,
        S::SEGV,
        S::SYS,
        S::TRAP,
    ];
    let signals: Vec<_> = (1..=64)
        .filter_map(Signal::from_raw)
        .filter(|signal| !own.contains(signal))
        .collect();
    let numbers: Vec<_> = signals.iter().map(|signal| signal.as_raw()).collect();
    // `nohup` and a script's `&` ignore some signals, but the program may still ask for them.
    for setup in ["", "trap '' HUP INT QUIT"] {
        for under_run in [false, true] {
            let place = Place::new("run-same-signals").await;
            let recorder = Recorder::compile(&place).await;
            let mut run = Process::start(&mut place.either_way(under_run, setup, &["./recorder"]));
            recorder.pids().await;
            for (sent, signal) in signals.iter().enumerate() {
                run.signal(*signal);
                recorder.has_got("parent", &numbers[..=sent]).await;
            }
            place.write("end", "");
            assert_eq!(run.code().await, Some(0));
            recorder.has_got("parent", &numbers).await;
            recorder.has_got("child", &[]).await;
        }
    }
}

#[tokio::test]
async fn the_command_inherits_the_same() {
    let place = Place::new("run-same-start").await;
    let setup = r#"umask 027; ulimit -Sn 200; trap '' HUP TTOU; exec 3< /dev/zero 7> /dev/null; export ODD="$(printf 'a=\377\nb')" EMPTY="#;
    for line in [
        &["grep", "-E", "^(Umask|SigBlk|SigIgn|Uid)", "/proc/self/status"][..],
        &["cat", "/proc/self/cmdline", "/proc/self/limits"],
        &["ls", "/proc/self/fd"],
        &["sh", "-c", "pwd; env | grep -av ^LEASEWARDEN_ | sort | cksum"],
        &["printf", "[%s]", "", "--", "--help", " a\n", "$HOME", "*", "ü"],
    ] {
        assert_eq!(place.is_the_same(setup, line, 0).await, "");
    }
}

#[tokio::test]
async fn the_command_ends_the_same() {
    let place = Place::new("run-same-end").await;
    for (script, code) in [
        ("exit 255", 255),
        ("kill -PIPE $$", 141),
        ("kill -SEGV $$", 139),
        ("kill -40 $$", 168),
        ("kill 0", 143),
    ] {
        assert_eq!(
            place
                .is_the_same("ulimit -c 0", &["sh", "-c", script], code)
                .await,
            ""
        );
        assert!(place.ns.is_free("orders").await);
    }
}

#[tokio::test]
async fn the_same_files_start_and_the_others_get_their_cause() {
    let place = Place::new("run-same-files").await;
    for (create, program, code, cause) in [
        ("echo 'echo $0 $1'", "./job", 0, ""),
        ("echo 'echo $1'", "linked", 0, ""),
        (r"printf '#!/bin/sh\r\n'", "./job", 127, "CRLF"),
        (r"printf '#!/bin/sh\r\n'", "linked", 127, "CRLF"),
        (r"printf '#!/usr/bin/env sh\r\n'", "./job", 127, "CRLF"),
        (r"printf '#!/bin/sh -e\r\n'", "./job", 2, "CRLF"),
        ("echo '#! /no/bash -e'", "./job", 127, "interpreter /no/bash"),
        ("sed s,/ld-,/no-, /bin/true", "./job", 127, "dynamic loader"),
        (r"printf '\177ELF\0\0'", "./job", 126, "this CPU"),
        ("touch plain", "./plain", 126, "chmod +x"),
        (":", "./bin", 126, "is a directory"),
        (":", "job", 127, "Write ./job"),
        (":", "echo hello", 127, "sh -c"),
    ] {
        let setup = format!(
            "{create} > job; chmod +x job; mkdir -p bin; ln -f job bin/linked; PATH=$PWD/bin:/usr/bin:/bin"
        );
        let said = place.is_the_same(&setup, &[program, "one"], code).await;
        assert!(
            said.contains(cause) && said.is_empty() == cause.is_empty(),
            "{create}: {said}"
        );
    }
}
