//! Collects the library's log, for tests that check it. All tests of this process log here, so a test that checks the log gives
//! its stream a unique name.

use std::{
    io,
    sync::{Mutex, Once},
};

static TEXT: Mutex<String> = Mutex::new(String::new());

struct Sink;

impl io::Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        TEXT.lock().unwrap().push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts to collect the log. Call it first.
pub fn begin() {
    static BEGIN: Once = Once::new();
    BEGIN.call_once(|| {
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(|| Sink);
        subscriber.init();
    });
}

/// The log lines that contain all these texts.
pub fn lines(parts: &[&str]) -> Vec<String> {
    let text = TEXT.lock().unwrap();
    let lines = text
        .lines()
        .filter(|line| parts.iter().all(|part| line.contains(part)));
    lines.map(str::to_owned).collect()
}
