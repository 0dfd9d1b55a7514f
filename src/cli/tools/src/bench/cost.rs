//! Resource usage of processes on this machine. Sources: proc(5) and the kernel's "I/O statistics fields".

use std::fs::read_to_string;

use anyhow::{Context, Result};

/// Clock ticks per second, the unit of CPU times in `/proc`. It is the same on every architecture that Cairn builds
/// for.
const TICKS_PER_SECOND: f64 = 100.0;

#[derive(Debug, Default)]
pub struct ResourceUsage {
    pub cpu_seconds: f64,
    /// Resident memory, in bytes.
    pub resident_bytes: u64,
    /// Bytes that the processes submitted to the kernel's block layer for writing.
    pub written_bytes: u64,
    /// Cache flushes of all disks on the machine. These result from fsyncs by any process.
    pub flushes: u64,
}

impl ResourceUsage {
    /// Returns the combined usage of these processes since they started, or `None` if `pids` is empty.
    pub fn measure(pids: &[u32]) -> Result<Option<Self>> {
        if pids.is_empty() {
            return Ok(None);
        }
        let flushes =
            read_to_string("/proc/diskstats").unwrap_or_default().lines().map(|line| nth_number(line, 18)).sum();
        let mut cost = Self { flushes, ..Self::default() };
        for pid in pids {
            let read = |file| {
                read_to_string(format!("/proc/{pid}/{file}"))
                    .with_context(|| format!("cannot read the statistics of process {pid}"))
            };
            let stat = read("stat")?;
            // Skip the process name, which may contain spaces.
            let stat = stat.rsplit(')').next().unwrap_or_default();
            cost.cpu_seconds += (nth_number(stat, 11) + nth_number(stat, 12)) as f64 / TICKS_PER_SECOND;
            cost.resident_bytes += number_after_label(&read("status")?, "VmRSS:") << 10;
            cost.written_bytes += number_after_label(&read("io")?, "write_bytes:");
        }
        Ok(Some(cost))
    }

    pub fn growth_since(&self, before: &Self) -> Self {
        Self {
            cpu_seconds: self.cpu_seconds - before.cpu_seconds,
            resident_bytes: self.resident_bytes,
            written_bytes: self.written_bytes.saturating_sub(before.written_bytes),
            flushes: self.flushes.saturating_sub(before.flushes),
        }
    }
}

fn nth_number(line: &str, index: usize) -> u64 {
    line.split_whitespace().nth(index).and_then(|field| field.parse().ok()).unwrap_or(0)
}

fn number_after_label(text: &str, name: &str) -> u64 {
    text.lines().find_map(|line| line.strip_prefix(name)).map_or(0, |rest| nth_number(rest, 0))
}
