//! The program's log: text for people, or JSON for machines. It goes to standard error.

use std::{
    error::Error,
    fmt,
    io::{self, IsTerminal, Write},
};

use tracing_subscriber::{
    EnvFilter,
    field::RecordFields,
    filter::LevelFilter,
    fmt::format::{DefaultFields, FormatFields, Writer},
};

use super::print::{note, printable, printable_lines};

/// The options of every subcommand that logs.
#[derive(Debug, clap::Args)]
pub(super) struct Log {
    /// The format of log lines.
    #[arg(long, env = "LEASEWARDEN_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    log_format: LogFormat,

    /// The log level: error, warn, info, debug or trace. Or a filter, such as leasewarden=debug,kube_client=info.
    // kube would log each failed request a second time, in long lines.
    #[arg(
        long,
        env = "LEASEWARDEN_LOG",
        value_name = "FILTER",
        default_value = "info,kube_client=off,kube_runtime=off"
    )]
    log: String,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Log {
    /// The arguments that give another process of this program the same log.
    #[cfg(target_os = "linux")]
    pub(super) fn arguments(&self) -> [String; 2] {
        let format = match self.log_format {
            LogFormat::Text => "text",
            LogFormat::Json => "json",
        };
        [format!("--log={}", self.log), format!("--log-format={format}")]
    }

    /// Starts logging.
    pub(super) fn start(&self) -> Result<(), Box<dyn Error>> {
        // Without this, a wrong level would be the name of a target, and nothing would be logged.
        let is_level = self.log.parse::<LevelFilter>().is_ok() || self.log.is_empty();
        if !is_level && !self.log.contains('=') {
            return Err(format!(
                "--log must be error, warn, info, debug, trace, off or a filter such as leasewarden=debug, not {:?}",
                self.log
            )
            .into());
        }
        let filter = EnvFilter::try_new(&self.log)
            .map_err(|e| format!("--log {:?} is not a valid filter: {e}", self.log))?;
        let has_no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter(filter)
            // It would report a closed standard error on standard error, and panic.
            .log_internal_errors(false);
        match self.log_format {
            LogFormat::Text => subscriber
                .with_writer(io::stderr)
                .fmt_fields(EscapedFields)
                .with_ansi(io::stderr().is_terminal() && !has_no_color)
                .with_target(false)
                .try_init(),
            LogFormat::Json => subscriber
                .with_writer(|| EscapedJson)
                .json()
                .flatten_event(true)
                .with_current_span(false)
                .try_init(),
        }
        .map_err(|e| e.to_string().into())
    }
}

/// Logs a warning, or prints it if the subcommand has no log.
pub(super) fn warn(text: &str) {
    if tracing::dispatcher::has_been_set() {
        tracing::warn!("{text}");
    } else {
        note(text);
    }
}

/// Escapes the message and the fields of a line of text, but not the colors around them.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

/// Standard error, for whole lines of JSON. JSON itself escapes only the first 32 characters.
struct EscapedJson;

impl Write for EscapedJson {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        io::stderr().write_all(printable_lines(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
