//! Resource usage of processes on this machine. Sources: proc(5) and the kernel's "I/O statistics fields".

use std::fs::read_to_string;

use anyhow::{Context, Result};

/// Clock ticks per second, the unit of CPU times in `/proc`. It is the same on every architecture that Cairn builds
/// for.
const TICKS_A_SECOND: f64 = 100.0;

#[derive(Debug, Default)]
pub struct Cost {
    pub cpu_seconds: f64,
    /// Resident memory, in bytes.
    pub resident: u64,
    /// Bytes that the processes submitted to the kernel's block layer for writing.
    pub written: u64,
    /// Cache flushes of all disks on the machine. These result from fsyncs by any process.
    pub flushes: u64,
}

impl Cost {
    /// Returns the combined usage of these processes since they started, or `None` if `pids` is empty.
    pub fn of(pids: &[u32]) -> Result<Option<Self>> {
        if pids.is_empty() {
            return Ok(None);
        }
        let flushes = read_to_string("/proc/diskstats").unwrap_or_default().lines().map(|line| field(line, 18)).sum();
        let mut cost = Self { flushes, ..Self::default() };
        for pid in pids {
            let read = |file| {
                read_to_string(format!("/proc/{pid}/{file}"))
                    .with_context(|| format!("cannot read the statistics of process {pid}"))
            };
            let stat = read("stat")?;
            // Skip the process name, which may contain spaces.
            let stat = stat.rsplit(')').next().unwrap_or_default();
            cost.cpu_seconds += (field(stat, 11) + field(stat, 12)) as f64 / TICKS_A_SECOND;
            cost.resident += named(&read("status")?, "VmRSS:") << 10;
            cost.written += named(&read("io")?, "write_bytes:");
        }
        Ok(Some(cost))
    }

    pub fn since(&self, before: &Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds - before.cpu_seconds,
            resident: self.resident,
            written: self.written.saturating_sub(before.written),
            flushes: self.flushes.saturating_sub(before.flushes),
        }
    }
}

fn field(line: &str, at: usize) -> u64 {
    line.split_whitespace().nth(at).and_then(|field| field.parse().ok()).unwrap_or(0)
}

fn named(text: &str, name: &str) -> u64 {
    text.lines().find_map(|line| line.strip_prefix(name)).map_or(0, |rest| field(rest, 0))
}
