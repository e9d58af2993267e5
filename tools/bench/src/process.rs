//! Measures the CPU and memory of a process.

use std::{fs, io, process::Command, time::Instant};

/// Measures the CPU time of a process from a moment on.
#[derive(Debug)]
pub(crate) struct Cpu {
    pid: u32,
    begun: Instant,
    ticks: u64,
    ticks_per_second: f64,
}

impl Cpu {
    /// Starts measuring.
    ///
    /// # Errors
    /// If there is no such process.
    pub(crate) fn start(pid: u32) -> io::Result<Self> {
        let output = Command::new("getconf").arg("CLK_TCK").output()?;
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let ticks_per_second = text
            .parse()
            .map_err(|_| io::Error::other(format!("getconf CLK_TCK says {text:?}")))?;
        Ok(Self {
            pid,
            begun: Instant::now(),
            ticks: ticks(pid)?,
            ticks_per_second,
        })
    }

    /// CPU seconds per second since the start: how many cores it kept busy.
    ///
    /// # Errors
    /// If the process has ended.
    #[allow(clippy::cast_precision_loss)]
    pub(crate) fn cores(&self) -> io::Result<f64> {
        let used = (ticks(self.pid)? - self.ticks) as f64 / self.ticks_per_second;
        Ok(used / self.begun.elapsed().as_secs_f64())
    }
}

/// User and system time of a process, in clock ticks.
fn ticks(pid: u32) -> io::Result<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The program's name, in parentheses, may contain anything.
    let rest = stat.rsplit_once(')').map_or_default(|(_, rest)| rest);
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let field = |n: usize| fields.get(n).and_then(|f| f.parse::<u64>().ok());
    match (field(11), field(12)) {
        (Some(user), Some(system)) => Ok(user + system),
        _ => Err(io::Error::other(format!("cannot read /proc/{pid}/stat"))),
    }
}

/// The resident memory of a process in MiB, now and at its highest.
///
/// # Errors
/// If there is no such process.
pub(crate) fn memory(pid: u32) -> io::Result<(f64, f64)> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let mib = |name: &str| {
        let line = status.lines().find(|line| line.starts_with(name));
        let kib = line.and_then(|l| l.split_whitespace().nth(1)?.parse::<f64>().ok());
        kib.map(|kib| kib / 1024.0)
            .ok_or_else(|| io::Error::other(format!("/proc/{pid}/status has no {name}")))
    };
    Ok((mib("VmRSS:")?, mib("VmHWM:")?))
}
