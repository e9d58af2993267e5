//! The arguments of `leasewarden run`, and of its supervisor.

#![allow(clippy::doc_markdown, rustdoc::bare_urls)] // --help prints these comments

use std::{ffi::OsString, path::PathBuf, time::Duration};

use anyhow::ensure;

use crate::{
    StreamName, Ttl,
    election::check_watchdog,
    program::{
        http::Address,
        log::Log,
        options::{
            config::{duration, ttl},
            store::Store,
        },
    },
};

/// Run a command only while this replica is the leader.
///
/// Start this on as many machines or in as many Pods as you like. One of them
/// becomes the leader of the stream orders, and runs the command. The others wait:
///
///   leasewarden run orders -- ./process-orders --queue orders
///
/// When the command ends, another replica takes over at once. If the leader
/// crashes, that takes until its container restarts, or else about 15 seconds by
/// default. The lock is a Lease in your cluster.
///
/// If cron starts a job on several machines, use --no-wait. Otherwise, each machine
/// runs the job, one after the other:
///
///   leasewarden run backup --no-wait --min-hold 5m -- ./backup.sh
///
/// To replace a leader whose command hangs, add a watchdog. The command then shows
/// its progress by touching $LEASEWARDEN_PROGRESS_FILE, or by answering a probe:
///
///   leasewarden run orders --watchdog 1m --probe http://localhost:8080/healthz -- ./serve
///
/// The command runs without a shell. If you need one, run: sh -c 'COMMAND'
///
/// How the command is stopped:
///
///   - If you send SIGTERM to this process, the command gets it too. The lock stays
///     held until all its processes have ended. Other signals are passed on as well.
///   - The same happens if the stream is transferred or paused. This process then
///     exits with 76. With --restart, it stands by again.
///   - If the lock cannot be renewed in time, all its processes get SIGTERM. Those
///     that still run after the grace period are killed.
///   - The same happens if it shows no progress for the time of --watchdog.
///   - If the command ends and leaves processes behind, they are stopped too. If
///     that cuts off background work of a successful command, the run has failed.
///
/// The command gets these environment variables:
///
///   LEASEWARDEN_STREAM         the name of the stream
///   LEASEWARDEN_HOLDER         the instance id of this replica, as the Lease shows it
///   LEASEWARDEN_TOKEN          the fencing token, a number that is higher for each
///                              new leader. Send it with each write, so that your
///                              database can reject late writes of a former leader
///   LEASEWARDEN_EXPIRES_FILE   a file with the time until which this replica leads,
///                              in seconds since 1970. Each renewal updates it
///   LEASEWARDEN_PROGRESS_FILE  a file to touch whenever the work makes progress
///
/// Exit codes:
///
///   64        wrong usage, such as an unknown --store or --context
///   69        there is no cluster, or the store does not respond or refuses access
///   71        another failure, for example a process could not be started
///   75        the lock was not available in time. Use -E to change this code
///   76        leadership was lost, or the stream was transferred or paused
///   124       the watchdog ended the command
///   126, 127  the command cannot be run, or was not found
///   128+n     signal n ended the command, or ended the wait for the lock
///   143       also if a job was interrupted, although its command exited with 0
///   others    the exit code of the command
///
/// Your user or service account needs the permissions get, create, update, list and
/// watch on leases.coordination.k8s.io.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Args {
    /// The stream: a name that you choose for the work that only one replica may do at a time.
    pub(crate) stream: StreamName,

    /// The command and its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,

    /// How long the lock can stay held after the leader has crashed. With a longer TTL, the leader survives longer outages of the API
    /// server.
    #[arg(long, env = "LEASEWARDEN_TTL", value_name = "DURATION", value_parser = ttl, default_value = "15s")]
    pub(crate) ttl: Ttl,

    /// How long the command may take to end after SIGTERM, if the lock cannot be renewed. Default and maximum: a quarter of the TTL.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    grace_period: Option<Duration>,

    /// Stop the command if it shows no progress for this long, so that a standby takes over. Progress is a touch of
    /// $LEASEWARDEN_PROGRESS_FILE, or a good answer to --probe. With neither, this limits the time of a job. Default: no watchdog.
    #[arg(long, env = "LEASEWARDEN_WATCHDOG", value_name = "DURATION", value_parser = watchdog)]
    pub(crate) watchdog: Option<Duration>,

    /// Send GET requests to this URL while the command runs. A status from 200 to 299 counts as progress. Needs --watchdog.
    // A string, because clap repeats a value that it refuses, and this one may have a password.
    #[arg(long, env = "LEASEWARDEN_PROBE", hide_env_values = true, value_name = "URL")]
    pub(crate) probe: Option<String>,

    /// While the command leads the stream orders, label its Pod leasewarden.dev/leads.orders=true, so that a Service can select the
    /// leader. With --probe, the label waits for the first good answer. This needs the environment variable POD_NAME and the permissions
    /// patch and list on pods.
    // No variable, because Pods already set LEASEWARDEN_LABEL_LEADER for `serve`, and their `run` must not change.
    #[arg(long)]
    pub(crate) label_leader: bool,

    /// Send signals to the whole process group of the command. Use this for a script that traps signals, but does not pass them on.
    #[arg(long)]
    pub(crate) signal_group: bool,

    /// Give up if the lock is not available within this time. With 0s, do not wait. Default: wait forever.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) wait: Option<Duration>,

    /// Give up at once if another replica holds the lock.
    #[arg(long, conflicts_with_all = ["wait", "restart"])]
    pub(crate) no_wait: bool,

    /// The exit code if --wait or --no-wait gives up because another replica holds the lock.
    #[arg(long, short = 'E', value_name = "CODE", default_value_t = 75)]
    pub(crate) conflict_exit_code: u8,

    /// Do not exit after the command has ended or leadership was lost. Wait for the lock again, and run the command again. Also
    /// keep trying while the store refuses access, unless --store @FILE has a new URL.
    #[arg(long)]
    pub(crate) restart: bool,

    /// Spread streams over the machines or Pods that have this option, so that each leads about as many. All `leasewarden run` with the
    /// same POD_NAME or host name count together. Needs --restart.
    #[arg(long, env = "LEASEWARDEN_SPREAD")]
    pub(crate) spread: bool,

    /// Keep the lock for at least this long, even if the command ends earlier. Then a machine whose clock is a little late does not
    /// run the same cron job again.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "0s")]
    pub(crate) min_hold: Duration,

    /// Whether a crash may free the lock before its TTL ends. By default, a restarted container in a Pod releases its lock. With this
    /// option, the operator releases it as soon as the container has ended, and with --store local, a standby does. Use it only if all
    /// work ends with the command, which is then killed at once if this process dies. With =false, the lock of a killed replica expires. Has no
    /// effect with --min-hold.
    #[arg(long, env = "LEASEWARDEN_CRASH_TAKEOVER", value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    pub(crate) crash_takeover: Option<bool>,

    /// Serve /metrics, /healthz and /readyz at this address, such as :8081. By default, they are not served. A standby is ready too,
    /// unless the store has refused it since its start.
    #[arg(long, env = "LEASEWARDEN_METRICS_BIND_ADDRESS", value_name = "ADDRESS")]
    pub(crate) metrics_bind_address: Option<Address>,

    #[command(flatten)]
    pub(crate) store: Store,

    #[command(flatten)]
    pub(crate) log: Log,
}

impl Args {
    /// Refuses options that contradict each other.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let (grace_period, longest) = (self.grace_period(), self.ttl.as_duration() / 4);
        ensure!(
            grace_period <= longest,
            "--grace-period {grace_period:?} is more than a quarter of --ttl {}, so a single failed renewal could stop the command. Use \
             at most {longest:?}, or a longer TTL",
            self.ttl
        );
        ensure!(
            self.restart || !self.spread,
            "--spread (LEASEWARDEN_SPREAD) needs --restart, because it stops the command whenever the stream moves"
        );
        ensure!(
            self.watchdog.is_some() || self.probe.is_none(),
            "--probe (LEASEWARDEN_PROBE) needs --watchdog, which says how long the probe may fail. Add, for example, --watchdog 1m"
        );
        Ok(())
    }

    pub(super) fn grace_period(&self) -> Duration {
        self.grace_period.unwrap_or(self.ttl.as_duration() / 4)
    }

    pub(crate) fn is_job(&self) -> bool {
        self.no_wait || !self.min_hold.is_zero()
    }

    /// Whether an exit with 0 counts as a finished run. With `--restart` alone it does not, or the command would never seem to flap.
    pub(crate) fn can_finish(&self) -> bool {
        !self.restart || self.is_job()
    }
}

/// `leasewarden run` calls this. Do not call it yourself.
#[derive(Debug, clap::Args)]
pub(crate) struct Supervise {
    /// The file descriptor of the pipe that says until when the lock is valid.
    #[arg(long)]
    pub(crate) lock: i32,

    /// The file descriptor of the file that gets the cause of a failure, if the exit code does not show it.
    #[arg(long)]
    pub(crate) failure: Option<i32>,

    /// The folder of the progress file. `leasewarden run` cannot remove it if it is killed.
    #[arg(long)]
    pub(crate) remove: Option<PathBuf>,

    #[arg(long, value_parser = duration)]
    pub(crate) grace_period: Duration,

    #[arg(long)]
    pub(crate) signal_group: bool,

    /// An exit with 0 counts as a finished run, so the command must not leave work behind.
    #[arg(long)]
    pub(crate) can_finish: bool,

    /// A standby may lead as soon as `leasewarden run` has died.
    #[arg(long)]
    pub(crate) crash_takeover: bool,

    #[command(flatten)]
    pub(crate) log: Log,

    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

fn watchdog(text: &str) -> Result<Duration, String> {
    check_watchdog(duration(text)?).map_err(|error| error.to_string())
}
