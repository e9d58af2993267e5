//! The options of the log.

// --help prints these comments, and backticks would make its text harder to read.
#![allow(clippy::doc_markdown)]

/// The options of every subcommand that logs.
#[derive(Debug, clap::Args)]
pub(crate) struct Log {
    /// The format of log lines.
    #[arg(long, env = "LEASEWARDEN_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,

    /// The log level: error, warn, info, debug or trace. Or a filter, such as leasewarden=debug,kube_client=info.
    // The default turns kube's log off, because kube would log each failed request a second time, in long lines.
    #[arg(
        long,
        env = "LEASEWARDEN_LOG",
        value_name = "FILTER",
        default_value = "info,kube_client=off,kube_runtime=off"
    )]
    pub(crate) log: String,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Log {
    /// The arguments that give another process of this program the same log.
    #[cfg(target_os = "linux")]
    pub(crate) fn arguments(&self) -> [String; 2] {
        let format = match self.log_format {
            LogFormat::Text => "text",
            LogFormat::Json => "json",
        };
        [format!("--log={}", self.log), format!("--log-format={format}")]
    }
}
