//! The evidence of a run, in a folder that only a run that has passed removes.
//!
//! The folder is named after the seed. Begin with `summary.txt`, which has the first failures. `timeline.log` has all faults and elections,
//! and `terms.json` has the leaderships as the checker saw them. All times are nanoseconds since the machine started.
//!
//! The driver and all processes append to the timeline as things happen, so it also survives a driver that is killed.

use std::{
    collections::VecDeque,
    fmt::Display,
    fs::{self, File},
    io::{self, BufRead, BufReader, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use leasewarden_harness::now;

use crate::{Error, checker::Checker};

const TIMELINE: &str = "timeline.log";
const DRIVER: &str = "driver";
/// How many lines each part of the summary has at most, so that it fits into the end of CI's output.
const LINES: usize = 10;

/// A line of the timeline. Write it with one call, so that it does not mix with those of other processes.
pub(crate) fn entry(who: &str, what: impl Display) -> String {
    format!("{} {who} {what}\n", now())
}

/// The file to which all processes append.
#[derive(Debug, Clone)]
pub(crate) struct Timeline(Arc<File>);

impl Timeline {
    /// Adds a line of the driver.
    pub(crate) fn add(&self, what: impl Display) {
        // A full disk must not look like a fault of the lock.
        let _ = self.0.as_ref().write_all(entry(DRIVER, what).as_bytes());
    }

    /// For the standard error of a process.
    pub(crate) fn file(&self) -> io::Result<File> {
        self.0.try_clone()
    }

    /// Records the load for ever. A gap between these lines shows that the driver itself did not run.
    pub(crate) async fn add_loads(self) {
        loop {
            let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
            self.add(format_args!("load {}", load.trim_end()));
            tokio::time::sleep(Duration::from_secs(5)).await;
        }
    }
}

pub(crate) struct Evidence {
    folder: PathBuf,
    pub(crate) timeline: Timeline,
    /// Open files stay readable after the control plane has removed its folder.
    server_logs: Vec<(PathBuf, File)>,
}

impl Evidence {
    pub(crate) fn create(keep: &Path, seed: u64) -> io::Result<Self> {
        fs::create_dir_all(keep)?;
        // A repetition with the same seed must not replace the evidence of the first run.
        let folder = tempfile::TempDir::with_prefix_in(format!("seed-{seed}-"), keep)?.keep();
        let timeline = File::options()
            .create(true)
            .append(true)
            .open(folder.join(TIMELINE))?;
        Ok(Self {
            folder,
            timeline: Timeline(Arc::new(timeline)),
            server_logs: Vec::new(),
        })
    }

    /// Includes the files of this folder, as they are at the end of the run.
    pub(crate) fn include(&mut self, logs: &Path) -> io::Result<()> {
        for log in fs::read_dir(logs)? {
            let log = log?;
            self.server_logs
                .push((self.folder.join(log.file_name()), File::open(log.path())?));
        }
        Ok(())
    }

    pub(crate) fn discard(self) -> io::Result<()> {
        fs::remove_dir_all(self.folder)
    }

    /// Completes the evidence of a run that has failed, and returns its folder.
    pub(crate) fn keep(self, failures: &[String], checker: &Checker) -> Result<PathBuf, Error> {
        let timeline = BufReader::new(File::open(self.folder.join(TIMELINE))?);
        fs::write(
            self.folder.join("summary.txt"),
            summary(failures, checker, timeline)?,
        )?;
        fs::write(self.folder.join("failures.txt"), failures.join("\n") + "\n")?;
        fs::write(self.folder.join("terms.json"), serde_json::to_vec(checker)?)?;
        for (copy, mut log) in self.server_logs {
            io::copy(&mut log, &mut File::create(copy)?)?;
        }
        Ok(self.folder)
    }
}

/// The timeline up to the first violation, or else its end. The failures come last, because a log is cut at its beginning.
fn summary(failures: &[String], checker: &Checker, timeline: impl BufRead) -> io::Result<String> {
    let until = checker.first_violation();
    let stream = until.as_ref().map(|(_, stream)| stream.as_str());
    let stream = stream.or_else(|| checker.stream_named_in(failures.first()?));
    let [mut driver, mut events, mut errors] = [const { VecDeque::new() }; 3];
    for line in timeline.lines() {
        let line = line?;
        let mut words = line.split(' ');
        let part = match words.next().and_then(|time| time.parse::<u64>().ok()) {
            // A backtrace would push out its own message.
            None if line.starts_with(' ') => continue,
            None => &mut errors,
            Some(time) if until.as_ref().is_some_and(|(until, _)| time > *until) => continue,
            Some(_) if stream.is_some_and(|stream| line.contains(stream)) => &mut events,
            Some(_) if words.next() == Some(DRIVER) => &mut driver,
            Some(_) if stream.is_none() => &mut events,
            Some(_) => continue,
        };
        if part.len() == LINES {
            part.pop_front();
        }
        part.push_back(line);
    }
    let mut lines: Vec<_> = driver.into_iter().chain(events).collect();
    lines.sort();
    lines.extend(errors);
    // A failure may quote the log of a server, which would push out its own first line.
    let quoted = failures.iter().flat_map(|failure| failure.lines().skip(1));
    let quoted: Vec<_> = quoted.map(str::to_owned).collect();
    lines.extend_from_slice(&quoted[quoted.len().saturating_sub(LINES)..]);
    let first_lines = failures.iter().filter_map(|failure| failure.lines().next());
    lines.extend(first_lines.take(LINES).map(|line| format!("FAILED: {line}")));
    Ok(lines.join("\n") + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::work::Line;

    #[test]
    fn the_summary_ends_with_the_failure_and_not_with_the_log_that_it_quotes() {
        let failures = ["not ready\nfirst line of a log\nsecond line".to_owned()];
        assert_eq!(
            summary(&failures, &Checker::default(), io::empty()).unwrap(),
            "first line of a log\nsecond line\nFAILED: not ready\n"
        );
    }

    #[test]
    fn the_summary_of_an_overlap_shows_what_led_to_it_and_not_the_end_of_the_run() {
        let mut checker = Checker::default();
        for (node, token, first) in [(0, 1, 100), (1, 2, 150)] {
            let line = Line {
                stream: "orders".to_owned(),
                token,
                first,
                last: 200,
                handed_over: false,
                stalled: None,
            };
            checker.add(node, &line);
        }
        let (cause, load) = ("110 driver deletes orders\n", "120 driver load 9\n");
        let rest = "130 b elected mail\n140 b elected orders\n160 a lost orders\nsoak: broken\n";
        let timeline = [cause, &load.repeat(50), rest].concat();
        let end = "140 b elected orders\nsoak: broken\nFAILED: two at once\n";
        assert_eq!(
            summary(&["two at once".to_owned()], &checker, timeline.as_bytes()).unwrap(),
            [cause, &load.repeat(LINES), end].concat()
        );
    }
}
