//! Receives the signals that are meant for the command, in both processes of `leasewarden run`.
//!
//! Most signals have a handler. Where a handler would do harm, the signal is blocked and read from a signalfd instead. Blocking all signals
//! would be simpler, but a credential plugin would inherit the signal mask.

use std::{fs, io, thread};

use nix::{
    errno::Errno,
    libc::SI_KERNEL,
    sys::{
        signal::{
            SigSet,
            Signal::{
                self, SIGABRT, SIGBUS, SIGCHLD, SIGCONT, SIGFPE, SIGHUP, SIGILL, SIGINT, SIGKILL, SIGPIPE,
                SIGQUIT, SIGSEGV, SIGSTOP, SIGSYS, SIGTERM, SIGTRAP, SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH,
            },
            raise,
        },
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::Pid,
};
use rustix::process::{self, kill_process, kill_process_group};
use rustix_libc_wrappers::process::SignalExt;
use signal_hook::iterator::{SignalsInfo, exfiltrator::WithRawSiginfo};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::exit::code_of;

/// These cannot be caught, or are about this process itself.
const NOT_PASSED_ON: [Signal; 10] = [
    SIGKILL, SIGSTOP, SIGCHLD, SIGPIPE, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP,
];

/// These signals are blocked. With handlers for them, this process could neither suspend itself, nor use the terminal while the command is
/// in the foreground. SIGCONT is blocked too, so that it stays in order with the others.
const JOB_CONTROL: [Signal; 4] = [SIGTSTP, SIGTTIN, SIGTTOU, SIGCONT];

#[derive(Clone, Copy)]
pub(super) struct Received {
    /// Not a [`Signal`], because that has no real-time signals.
    number: i32,
    is_from_kernel: bool,
    /// Known only for blocked signals.
    pub(super) sender: Option<Pid>,
    /// Whether the signal was ignored when we started, as under `nohup`. The command gets it anyway, because it may have set a handler.
    is_ignored: bool,
}

impl Received {
    pub(super) fn is_one_of(self, signals: &[Signal]) -> bool {
        signals.iter().any(|&signal| signal as i32 == self.number)
    }

    /// Whether this signal ends this process while no command runs. Others, such as a SIGUSR1 to all replicas, leave a standby alone.
    pub(super) fn ends_us(self) -> bool {
        !self.is_ignored && self.is_one_of(&[SIGHUP, SIGINT, SIGQUIT, SIGABRT, SIGTERM])
    }

    /// Whether it asks a running command to end. SIGHUP may only ask it to read its configuration again, and SIGQUIT to print its threads.
    pub(super) fn requests_stop(self) -> bool {
        self.ends_us() && !self.is_one_of(&[SIGHUP, SIGQUIT])
    }

    pub(super) fn is_quit(self) -> bool {
        self.ends_us() && self.is_one_of(&[SIGQUIT])
    }

    /// Whether the terminal has sent it to the whole job, as for Ctrl-C.
    pub(super) fn is_from_terminal(self) -> bool {
        self.is_from_kernel && self.is_one_of(&[SIGINT, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH])
    }

    pub(super) fn exit_code(self) -> u8 {
        code_of(self.number)
    }

    /// Sends this signal to `pid`, or to the process group that `pid` leads. It is no error if the target has ended.
    pub(super) fn send(self, pid: Pid, to_group: bool) {
        let kill = if to_group {
            kill_process_group
        } else {
            kill_process
        };
        if let Some(pid) = process::Pid::from_raw(pid.as_raw())
            && let Some(signal) = process::Signal::from_raw(self.number)
        {
            let _ = kill(pid, signal);
        }
    }

    /// If this signal suspends a job, as Ctrl-Z does, suspends this process until SIGCONT.
    pub(super) fn suspend_us(self) {
        if let Ok(signal @ (SIGTSTP | SIGTTIN | SIGTTOU)) = Signal::try_from(self.number) {
            let _ = raise(signal);
            let _ = SigSet::from(signal).thread_unblock();
            let _ = SigSet::from(signal).thread_block();
        }
    }
}

pub(super) struct Signals(UnboundedReceiver<Received>);

impl Signals {
    /// Call this before any thread starts, because all threads must block the same signals.
    pub(super) fn listen() -> io::Result<Self> {
        let ignored = fs::read_to_string("/proc/self/status")?
            .lines()
            .find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok())
            .unwrap_or_default();
        let is_ignored = move |number: i32| ignored >> (number - 1) & 1 == 1;
        // Block the ignored signals instead of handling them. With a handler, the command would not inherit that they are ignored.
        let (blocked, handled): (Vec<_>, Vec<_>) = Signal::iterator()
            .filter(|signal| !NOT_PASSED_ON.contains(signal))
            .partition(|&signal| JOB_CONTROL.contains(&signal) || is_ignored(signal as i32));
        let real_time = process::Signal::rt_min().as_raw()..=process::Signal::rt_max().as_raw();
        let handled = handled.into_iter().map(|signal| signal as i32);
        let mut handled = SignalsInfo::<WithRawSiginfo>::new(
            handled.chain(real_time.filter(|&number| !is_ignored(number))),
        )?;
        let blocked = SigSet::from_iter(blocked);
        blocked.thread_set_mask()?;
        let blocked = SignalFd::with_flags(&blocked, SfdFlags::SFD_CLOEXEC)?;

        let (queue, receiver) = unbounded_channel();
        let enqueue = move |number, code, sender| {
            let _ = queue.send(Received {
                number,
                is_from_kernel: code == SI_KERNEL,
                sender,
                is_ignored: is_ignored(number),
            });
        };
        let enqueue_handled = enqueue.clone();
        thread::Builder::new().spawn(move || {
            for info in &mut handled {
                enqueue_handled(info.si_signo, info.si_code, None);
            }
        })?;
        thread::Builder::new().spawn(move || {
            loop {
                match blocked.read_signal() {
                    Ok(Some(info)) => {
                        let sender = Pid::from_raw(info.ssi_pid.cast_signed());
                        enqueue(info.ssi_signo.cast_signed(), info.ssi_code, Some(sender));
                    }
                    Ok(None) | Err(Errno::EINTR) => {}
                    Err(_) => return,
                }
            }
        })?;
        Ok(Self(receiver))
    }

    /// Cancellation safe.
    pub(super) async fn next(&mut self) -> Received {
        match self.0.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }

    /// While no command runs, waits for a signal that ends this process. Cancellation safe.
    pub(super) async fn next_end(&mut self) -> Received {
        loop {
            let signal = self.next().await;
            if signal.ends_us() {
                return signal;
            }
            if signal.is_from_terminal() {
                signal.suspend_us();
            }
        }
    }
}
