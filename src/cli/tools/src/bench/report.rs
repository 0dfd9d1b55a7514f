//! Collects, formats and compares benchmark results.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_storage_base::text_file;
use clap::ValueEnum;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use super::cost::ResourceUsage;
use super::workload::{OperationCounts, Workload};

const MIB: f64 = (1 << 20) as f64;
const CASE_HEADING: &str = "workload          size  conns";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BenchCase {
    pub workload: Workload,
    /// Object size in bytes.
    pub size: u64,
    pub connections: u16,
}

impl fmt::Display for BenchCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let workload = self.workload.to_possible_value().unwrap_or_default();
        write!(f, "{:<12}{:>10}{:>7}", workload.get_name(), ByteSize(self.size).to_string(), self.connections)
    }
}

/// One measurement, which `--json` prints as one line. Rates and latencies cover only the operations that succeeded.
#[derive(Debug, Serialize, Deserialize)]
pub struct BenchMeasurement {
    #[serde(flatten)]
    case: BenchCase,
    seconds: f64,
    operations: u64,
    errors: u64,
    pub first_error: Option<String>,
    operations_per_second: f64,
    keys_per_second: f64,
    mib_per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    p999_ms: f64,
    server: Option<ServerUsage>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ServerUsage {
    cpu_us_per_operation: f64,
    cpu_seconds_per_gib: Option<f64>,
    resident_mib: f64,
    written_per_byte: Option<f64>,
    flushes_per_operation: f64,
}

pub struct BenchRecorder {
    /// Latencies of the successful operations, in microseconds.
    latencies: Histogram<u64>,
    totals: OperationCounts,
    errors: u64,
    first_error: Option<String>,
}

impl BenchRecorder {
    pub fn new() -> Result<Self> {
        let latencies = Histogram::new_with_max(86_400_000_000, 3)?;
        Ok(Self { latencies, totals: OperationCounts::default(), errors: 0, first_error: None })
    }

    pub fn record(&mut self, outcome: Result<OperationCounts>, elapsed: Duration) {
        match outcome {
            Ok(outcome) => {
                self.latencies.saturating_record(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX));
                self.totals.keys += outcome.keys;
                self.totals.bytes_read += outcome.bytes_read;
                self.totals.bytes_stored += outcome.bytes_stored;
            }
            Err(error) => {
                self.errors += 1;
                self.first_error.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }

    pub fn to_measurement(&self, case: BenchCase, elapsed: Duration, usage: Option<ResourceUsage>) -> BenchMeasurement {
        let seconds = elapsed.as_secs_f64();
        let operations = self.latencies.len();
        let mib = (self.totals.bytes_read + self.totals.bytes_stored) as f64 / MIB;
        let latency = |quantile| self.latencies.value_at_quantile(quantile) as f64 / 1e3;
        let server = usage.map(|usage| ServerUsage {
            cpu_us_per_operation: usage.cpu_seconds * 1e6 / operations.max(1) as f64,
            cpu_seconds_per_gib: (mib > 0.0).then(|| usage.cpu_seconds * 1024.0 / mib),
            resident_mib: usage.resident_bytes as f64 / MIB,
            written_per_byte: (self.totals.bytes_stored > 0)
                .then(|| usage.written_bytes as f64 / self.totals.bytes_stored as f64),
            flushes_per_operation: usage.flushes as f64 / operations.max(1) as f64,
        });
        BenchMeasurement {
            case,
            seconds,
            operations,
            errors: self.errors,
            first_error: self.first_error.clone(),
            operations_per_second: operations as f64 / seconds,
            keys_per_second: self.totals.keys as f64 / seconds,
            mib_per_second: mib / seconds,
            p50_ms: latency(0.5),
            p99_ms: latency(0.99),
            p999_ms: latency(0.999),
            server,
        }
    }
}

pub fn heading(with_server: bool) -> String {
    let client_columns = ["ops/s", "keys/s", "MiB/s", "p50 ms", "p99 ms", "p99.9 ms", "errors"];
    let server = ["CPU us/op", "CPU s/GiB", "RSS MiB", "written/B", "flush/op"].into_iter().filter(|_| with_server);
    client_columns.into_iter().chain(server).fold(CASE_HEADING.to_owned(), |line, name| format!("{line}{name:>10}"))
}

impl BenchMeasurement {
    /// Formats the run as a table row under [`heading`].
    pub fn to_table_row(&self) -> String {
        let Self { operations_per_second, keys_per_second, mib_per_second, p50_ms, p99_ms, p999_ms, .. } = *self;
        let client_columns =
            format_cells([operations_per_second, keys_per_second, mib_per_second, p50_ms, p99_ms, p999_ms].map(Some));
        let server = self.server.as_ref().map(|server| {
            format_cells([
                Some(server.cpu_us_per_operation),
                server.cpu_seconds_per_gib,
                Some(server.resident_mib),
                server.written_per_byte,
                Some(server.flushes_per_operation),
            ])
        });
        format!("{}{client_columns}{:>10}{}", self.case, self.errors, server.unwrap_or_default())
    }
}

fn format_cells(values: impl IntoIterator<Item = Option<f64>>) -> String {
    let cell = |value: Option<f64>| match value {
        Some(value) if value >= 100.0 => format!("{value:>10.0}"),
        Some(value) => format!("{value:>10.2}"),
        None => format!("{:>10}", "-"),
    };
    values.into_iter().map(cell).collect()
}

/// Reads runs from a file of JSON lines.
pub fn read_measurements(file: &Path) -> Result<Vec<BenchMeasurement>> {
    let text = text_file::read(file)?;
    let runs: Result<_, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
    runs.with_context(|| format!("{} is not output of `cairn bench --json`", file.display()))
}

/// Formats a table of the cases in both sets: median rates, and the after/before ratios of rate, p99 and CPU.
pub fn render_comparison(before: &[BenchMeasurement], after: &[BenchMeasurement]) -> Result<String> {
    let cases = |runs: &[BenchMeasurement]| runs.iter().map(|run| run.case).collect::<BTreeSet<_>>();
    let common = &cases(before) & &cases(after);
    ensure!(!common.is_empty(), "the files have no workload of the same size and connections in common");
    let mut table = format!("{CASE_HEADING}    before     after   x ops/s     x p99  x CPU/op    errors");
    for case in common {
        let medians = |metric: fn(&BenchMeasurement) -> Option<f64>| {
            [before, after].map(|runs| median(runs.iter().filter(|run| run.case == case).filter_map(metric).collect()))
        };
        let ratio = |[before, after]: [Option<f64>; 2]| Some(after? / before.filter(|before| *before > 0.0)?);
        let rates = medians(|run| Some(run.operations_per_second));
        let cpu = medians(|run| Some(run.server.as_ref()?.cpu_us_per_operation));
        let columns =
            format_cells([rates[0], rates[1], ratio(rates), ratio(medians(|run| Some(run.p99_ms))), ratio(cpu)]);
        let runs = before.iter().chain(after).filter(|run| run.case == case);
        table += &format!("\n{case}{columns}{:>10}", runs.map(|run| run.errors).fold(0, u64::saturating_add));
    }
    Ok(table)
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    Some((values.get(values.len() / 2)? + values.get((values.len() - 1) / 2)?) / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a one-second run whose operations took 1 ms, 2 ms, and so on.
    fn sample_measurement(operations: u64) -> BenchMeasurement {
        let mut tally = BenchRecorder::new().unwrap();
        for ms in 1..=operations {
            tally.record(
                Ok(OperationCounts { keys: 1, bytes_read: 1 << 20, bytes_stored: 0 }),
                Duration::from_millis(ms),
            );
        }
        tally.record(Err(anyhow::anyhow!("no")), Duration::from_secs(9));
        tally.to_measurement(
            BenchCase { workload: Workload::Get, size: 1 << 20, connections: 1 },
            Duration::from_secs(1),
            None,
        )
    }

    #[test]
    fn failures_are_counted_but_excluded_from_rates() {
        let run = sample_measurement(100);
        assert_eq!((run.operations_per_second, run.mib_per_second, run.errors), (100.0, 100.0, 1));
        assert_eq!([run.p50_ms, run.p99_ms, run.p999_ms].map(f64::round), [50.0, 99.0, 100.0]);
    }

    #[test]
    fn runs_are_compared_by_their_medians() {
        let table = render_comparison(
            &[sample_measurement(10), sample_measurement(900), sample_measurement(20)],
            &[sample_measurement(30), sample_measurement(50)],
        )
        .unwrap();
        assert!(table.ends_with("20.00     40.00      2.00      2.00         -         5"), "{table}");
        assert!(render_comparison(&[sample_measurement(1)], &[]).is_err());
    }
}
