//! Process setup that the subcommands share: the Tokio runtime, the stop signals and the log.

use std::{
    fmt,
    io::{self, IsTerminal, Write},
};

use tokio::runtime::{Builder, Runtime};
use tracing_subscriber::{
    EnvFilter,
    field::RecordFields,
    filter::LevelFilter,
    fmt::format::{DefaultFields, FormatFields, Writer},
};

use super::{
    log::{Log, LogFormat},
    print::note,
    targets,
    text::{needs_escape, printable, printable_lines},
    usage::usage,
};

/// Runs a subcommand on this thread alone. Each further thread would cost memory, because the allocator keeps a pool for it.
pub(crate) fn block_on<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    Builder::new_current_thread()
        .enable_all()
        .build()?
        .block_on(command)
}

/// Like [`block_on`], but the tasks that it spawns run on threads of their own, one for each processor.
pub(crate) fn block_on_threads<T>(command: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    Runtime::new()?.block_on(command)
}

/// Completes after SIGTERM or SIGINT. From this call on, they no longer end the process.
pub(crate) fn stop_signal() -> io::Result<impl Future<Output = ()> + Send> {
    let signal = crate::election::stop_signal()?;
    Ok(async move {
        let name = signal.await;
        tracing::info!(target: targets::CLI_OPERATOR, signal = name, "stopping");
    })
}

/// Starts the log: text for people, or JSON for machines. It goes to standard error.
pub(crate) fn start_log(options: &Log) -> anyhow::Result<()> {
    // `EnvFilter` would parse a misspelled level as the name of a target, and log nothing.
    let is_level = options.log.parse::<LevelFilter>().is_ok() || options.log.is_empty();
    if !is_level && !options.log.contains('=') {
        return Err(usage(format!(
            "--log must be error, warn, info, debug, trace, off or a filter such as leasewarden=debug, not {:?}",
            options.log
        )));
    }
    let filter = EnvFilter::try_new(&options.log)
        .map_err(|e| usage(format!("--log {:?} is not a valid filter: {e}", options.log)))?;
    let has_no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let subscriber = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // If standard error is closed, the subscriber would report the failed write there too, and panic.
        .log_internal_errors(false);
    match options.log_format {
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
    .map_err(anyhow::Error::from_boxed)
}

/// Logs a warning, or prints it if the subcommand has no log.
pub(crate) fn warn(text: &str) {
    if tracing::dispatcher::has_been_set() {
        tracing::warn!(target: targets::CLI_LOG, "{text}");
    } else {
        note(text);
    }
}

/// Warns if a name is probably not what the user meant. It is not corrected, because running replicas may hold its lock.
pub(crate) fn warn_of_typo(what: &str, name: &str) {
    let is_invisible =
        |c| needs_escape(c) || matches!(c, '\u{a0}' | '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}');
    let problem = if name.trim() != name {
        "begins or ends with a space"
    } else if name.contains(is_invisible) {
        "has an invisible character"
    } else if name.starts_with(['"', '\'', '“', '‘']) {
        "includes quotation marks"
    } else if name.starts_with('$') || name.contains("$(") || name.contains("${") {
        "has a variable that was not expanded"
    } else {
        return;
    };
    warn(&format!(
        "the {what} {name:?} {problem}. Programs that spell it differently use another lock"
    ));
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

/// Writes JSON lines to standard error, and escapes unprintable characters. JSON escapes only the control characters below
/// U+0020.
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
