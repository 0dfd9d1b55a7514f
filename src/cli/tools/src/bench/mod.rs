//! `cairn bench`: a closed-loop load generator for any S3 endpoint. Each connection sends its next request when the
//! previous one completes. Failed requests are counted, not retried.

mod cost;
mod report;
mod workload;

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use bytesize::ByteSize;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::errln;
use cairn_cli_common::place::parse_bucket_name;
use cairn_cli_common::store::{RemoteRequest, RemoteStore};
use clap::Args;
use futures::future::BoxFuture;
use http::Method;
use indicatif::ProgressBar;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use self::cost::ResourceUsage;
use self::report::{BenchCase, BenchMeasurement, BenchRecorder};
use self::workload::{BenchObjects, Workload};

#[derive(Debug, Args)]
pub struct BenchArgs {
    /// Workloads to run, in order.
    #[arg(value_enum, value_delimiter = ',', default_values = ["put", "get"])]
    workloads: Vec<Workload>,
    /// Object sizes, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "4KiB")]
    size: Vec<ByteSize>,
    /// Numbers of concurrent requests, separated by commas.
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "32", value_parser = clap::value_parser!(u16).range(1..))]
    connections: Vec<u16>,
    /// Duration of each measurement.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Run each workload for this long before measuring it, so that connections are open and caches are filled.
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    warm_up: Option<Duration>,
    /// Number of objects to upload first for workloads that need them [default: 2500, at most 512 MiB in total]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    objects: Option<u64>,
    /// Use a new prefix in this bucket, which should not be versioned [default: a temporary bucket]
    #[arg(long, value_parser = parse_bucket_name)]
    bucket: Option<String>,
    /// IDs of local server processes whose CPU, memory and writes to report, separated by commas.
    #[arg(long, value_delimiter = ',')]
    pid: Vec<u32>,
    /// Compare two files written with --json instead of running a benchmark.
    #[arg(long, num_args = 2, value_names = ["BEFORE", "AFTER"])]
    compare: Vec<PathBuf>,
    #[command(flatten)]
    endpoint: AdminEndpoint,
}

/// Runs `cairn bench`. Deletes its objects afterwards, even after an error or Ctrl-C.
///
/// # Errors
/// The endpoint is unreachable or rejects the setup, or any measured request failed.
#[inline(never)]
pub fn run(args: BenchArgs) -> BoxFuture<'static, Result<()>> {
    Box::pin(run_unboxed(args))
}

async fn run_unboxed(args: BenchArgs) -> Result<()> {
    if let [before, after] = &args.compare[..] {
        return print_line(&report::render_comparison(
            &report::read_measurements(before)?,
            &report::read_measurements(after)?,
        )?);
    }
    ensure!(args.size.iter().all(|size| *size <= ByteSize::gib(5)), "--size must be at most 5GiB");
    let store = Arc::new(args.endpoint.create_client()?.with_session_token(args.endpoint.session_token()));
    // List the buckets to learn the region. Ignore errors, because a user who may not list buckets may still use one.
    drop(store.list_bucket_names().await);
    let name = format!("cairn-bench-{:016x}", rand::random::<u64>());
    if let Some(bucket) = &args.bucket {
        return run_all_cases_and_clean_up(&args, &store, bucket, &name).await;
    }
    let bucket_request = |method| RemoteRequest { method, bucket: &name, ..RemoteRequest::default() };
    store
        .send_with_retries(&bucket_request(Method::PUT), b"")
        .await
        .context("cannot create a bucket; use --bucket to name an existing one")?;
    let bench_result = run_all_cases_and_clean_up(&args, &store, &name, "bench").await;
    let delete_result = store.send_with_retries(&bucket_request(Method::DELETE), b"").await;
    if let Err(error) = delete_result {
        errln!("cairn: failed to remove the bucket {name}: {error}");
    }
    bench_result
}

async fn run_all_cases_and_clean_up(
    args: &BenchArgs,
    store: &Arc<RemoteStore>,
    bucket: &str,
    prefix: &str,
) -> Result<()> {
    if !args.endpoint.json {
        print_line(&report::heading(!args.pid.is_empty()))?;
    }
    let mut failure = None;
    for size in args.size.iter().map(ByteSize::as_u64) {
        let count = args.objects.unwrap_or(((512 << 20) / size.max(1)).clamp(1, 2_500));
        let objects = Arc::new(BenchObjects::new(store.clone(), bucket, prefix, size, count));
        let cases = async {
            for &workload in &args.workloads {
                for &connections in &args.connections {
                    let case = BenchCase { workload, size, connections };
                    if let Some(warm_up) = args.warm_up {
                        let run = measure_case(&objects, case, warm_up, &[]).await?;
                        failure = failure.take().or(run.first_error);
                    }
                    let run = measure_case(&objects, case, args.duration, &args.pid).await?;
                    ensure!(!objects.is_stopped(), "interrupted");
                    print_line(&if args.endpoint.json { serde_json::to_string(&run)? } else { run.to_table_row() })?;
                    failure = failure.take().or(run.first_error);
                }
            }
            Ok(())
        };
        let leftover_message = || format!("benchmark objects were left behind in {bucket}/{prefix}");
        let work = async { cases.await.and(objects.delete_objects_and_uploads().await.with_context(leftover_message)) };
        let interrupted_twice = async {
            tokio::signal::ctrl_c().await?;
            objects.stop();
            tokio::signal::ctrl_c().await
        };
        tokio::select! {
            result = work => result?,
            _ = interrupted_twice => return Err(anyhow!(leftover_message())),
        }
        ensure!(!objects.is_stopped(), "interrupted");
    }
    failure.map_or(Ok(()), |error| Err(anyhow!("requests have failed; first error: {error}")))
}

async fn measure_case(
    objects: &Arc<BenchObjects>,
    case: BenchCase,
    duration: Duration,
    pids: &[u32],
) -> Result<BenchMeasurement> {
    let spinner = ProgressBar::new_spinner().with_style(indicatif::ProgressStyle::with_template("{msg}")?);
    spinner.set_message("Uploading test objects");
    objects.upload_missing(case.workload).await?;
    let tally = Arc::new(Mutex::new(BenchRecorder::new()?));
    let before = ResourceUsage::measure(pids)?;
    let started_at = Instant::now();
    let mut connections = JoinSet::new();
    for _ in 0..case.connections {
        let objects = objects.clone();
        let tally = tally.clone();
        connections.spawn(async move {
            let mut state = workload::BenchConnectionState::default();
            loop {
                let sent_at = Instant::now();
                let Some(outcome) = Box::pin(objects.run_operation(case.workload, &mut state)).await.transpose() else {
                    break;
                };
                tally.lock().record(outcome, sent_at.elapsed());
                if started_at.elapsed() >= duration || objects.is_stopped() {
                    break;
                }
            }
        });
    }
    while !connections.is_empty() {
        match tokio::time::timeout(Duration::from_millis(250), connections.join_next()).await {
            Ok(result) => drop(result.transpose()?),
            Err(_) => spinner.set_message(tally.lock().to_measurement(case, started_at.elapsed(), None).to_table_row()),
        }
    }
    let elapsed = started_at.elapsed();
    spinner.finish_and_clear();
    let usage = ResourceUsage::measure(pids)?.zip(before).map(|(after, before)| after.growth_since(&before));
    Ok(tally.lock().to_measurement(case, elapsed, usage))
}

fn print_line(text: &str) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "{text}")?)
}
