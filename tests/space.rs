//! Tests when the space of deleted objects is reclaimed, with the default grace period and under space pressure. The
//! server's clock is advanced so that hours pass in seconds.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use cairn_storage::types::now_ms;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::clock;
use crate::harness::{TestS3Client, TestServer, TmpfsDisk, cairn_command, eventually, seeded_body, segment_files};

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const MINUTE_MS: u64 = 60_000;
const MIB: usize = 1 << 20;

struct FakeClockServer {
    server: TestServer,
    s3: TestS3Client,
}

impl FakeClockServer {
    /// Starts a one-disk server with a bucket `space` and pressure off. Returns `None` if its clock cannot be set.
    async fn start() -> Option<Self> {
        let arguments = ["--chunk-size", "1MiB", "--metadata-groups", "1", "--gc-grace", "1m", "--body-timeout", "30m"];
        let mut server = TestServer::start(1, &arguments).await;
        let environment = clock::environment_for_file(&server.path().join("clock"));
        if environment.is_empty() {
            eprintln!("skipped: it needs libfaketime");
            return None;
        }
        run_cli_json(&server, "config set gc-pressure off").await.expect("it is set");
        server.kill();
        server.environment = environment;
        server.restart().await;
        let s3 = server.s3();
        s3.create_bucket("space").await;
        // During a group's first grace period, each clock jump restarts the age of garbage. Get past that period first.
        let mut setup = Self { server, s3 };
        setup.advance_minutes(2).await;
        setup.advance_minutes(24 * 60).await;
        let epoch = async || run_cli_json(&setup.server, "status").await.expect("a status")["epoch"].as_u64();
        let before = epoch().await;
        run_cli_json(&setup.server, "config set gc-grace 24h").await.expect("it is set");
        eventually("the node has the new map", WAIT_TIMEOUT, async || epoch().await > before).await;
        Some(setup)
    }

    async fn force_gc_pressure(&self) {
        run_cli_json(&self.server, "config set gc-pressure 0%").await.expect("it is set");
        eventually("pressure", WAIT_TIMEOUT, async || {
            let metrics = self.s3.send("GET", "/_cairn/metrics", "", Vec::new()).await.expect("a response");
            metrics.text().await.expect("text").contains("cairn_gc_pressure 1")
        })
        .await;
    }

    async fn advance_minutes(&mut self, minutes: u64) {
        self.s3.clock_offset_ms += minutes * MINUTE_MS;
        clock::write_time_file(&self.server.path().join("clock"), &format!("+{}", self.s3.clock_offset_ms / 1000));
        let target_time = cairn_gateway::xml::format_iso_8601(now_ms() + self.s3.clock_offset_ms);
        eventually("the groups adopt the new time", WAIT_TIMEOUT, async || {
            let clocks = run_cli_json(&self.server, "clock reset").await.unwrap_or_default();
            clocks["groups"][1]["time"].as_str().is_some_and(|time| time >= target_time.as_str())
        })
        .await;
    }

    /// Runs `cairn gc run` and returns the garbage manifest count, the MiB marked for deletion, and the MiB freed.
    async fn run_gc(&self) -> [u64; 3] {
        let status = run_cli_json(&self.server, "gc run").await.expect("it is complete");
        let mebibytes = |field: &str| status["disks"][0][field].as_u64().expect("bytes") >> 20;
        let garbage_manifests = status["groups"][0]["garbage_manifests"].as_u64().expect("a number");
        [garbage_manifests, mebibytes("condemned_bytes"), mebibytes("freed_bytes")]
    }

    fn allocated_bytes(&self) -> u64 {
        segment_files(&self.server.disks()[0])
            .iter()
            .filter_map(|path| path.metadata().ok())
            .map(|file| file.blocks() * 512)
            .sum()
    }
}

/// Runs an admin command with the same faked clock as the server.
async fn run_cli_json(server: &TestServer, arguments: &str) -> Result<Value, String> {
    let mut command = cairn_command();
    command.args(arguments.split(' ')).args(["--json", "--endpoint", &server.url()]).envs(server.environment.clone());
    let output = tokio::task::spawn_blocking(move || command.output()).await.expect("it ends").expect("it runs");
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).expect("JSON")),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn space_is_reclaimed_within_a_day_and_a_manual_run_frees_nothing_early() {
    let Some(mut setup) = FakeClockServer::start().await else { return };
    // They share their first chunk.
    setup.s3.put("space", "kept", seeded_body(1, MIB)).await;
    setup.s3.put("space", "deleted", seeded_body(1, 4 * MIB)).await;
    setup.s3.delete("space", "deleted").await;
    let before = setup.allocated_bytes();
    for (hours, expected) in [(13, [1, 0, 0]), (1, [0, 3, 0]), (5, [0, 3, 0]), (1, [0, 0, 3])] {
        setup.advance_minutes(hours * 60).await;
        assert_eq!(setup.run_gc().await, expected);
    }
    eventually("the file system has it", WAIT_TIMEOUT, async || setup.allocated_bytes() < before - 2 * MIB as u64)
        .await;
    assert!(setup.s3.get("space", "kept").await == Some(seeded_body(1, MIB)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_under_pressure_space_is_freed_within_an_hour_and_a_download_in_flight_completes() {
    let Some(mut setup) = FakeClockServer::start().await else { return };
    // More than is read ahead and buffered.
    setup.s3.put("space", "deleted", seeded_body(1, 40 * MIB)).await;
    setup.force_gc_pressure().await;
    let download = setup.s3.send("GET", "/space/deleted", "", Vec::new()).await.expect("a response");
    setup.s3.delete("space", "deleted").await;
    setup.advance_minutes(14).await;
    assert_eq!(setup.run_gc().await, [1, 0, 0]);
    assert!(download.bytes().await.expect("all of it") == seeded_body(1, 40 * MIB));
    setup.advance_minutes(4).await;
    assert_eq!(setup.run_gc().await, [0, 40, 0]);
    setup.advance_minutes(28).await;
    // Uploading a chunk that is marked for deletion makes it live again.
    setup.s3.put("space", "again", seeded_body(1, MIB)).await;
    assert_eq!(setup.run_gc().await, [0, 39, 0]);
    setup.advance_minutes(4).await;
    assert_eq!(setup.run_gc().await, [0, 0, 39]);
    assert!(setup.s3.get("space", "again").await == Some(seeded_body(1, MIB)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_an_upload_that_takes_longer_than_the_shrunken_grace_time_keeps_its_chunks() {
    let Some(mut setup) = FakeClockServer::start().await else { return };
    let bytes = seeded_body(1, 5 * MIB);
    let mut socket =
        tokio::net::TcpStream::connect(setup.server.url().replace("http://", "")).await.expect("a connection");
    let head = setup.s3.unsigned_payload_head("PUT", "/space/slow", bytes.len() as u64);
    socket.write_all(head.as_bytes()).await.expect("it is sent");
    for (index, piece) in bytes.chunks(MIB).enumerate() {
        if index == 1 {
            setup.force_gc_pressure().await;
        }
        if index > 0 {
            setup.advance_minutes(20).await;
            assert_eq!(setup.run_gc().await[2], 0, "nothing is freed");
        }
        socket.write_all(piece).await.expect("it is sent");
        eventually("the chunk is written, and those before it are touched", WAIT_TIMEOUT, async || {
            let disk = &run_cli_json(&setup.server, "gc run").await.expect("it is complete")["disks"][0];
            disk["chunks"] == index + 1 && disk["condemned_bytes"] == 0
        })
        .await;
    }
    let mut status_line = [0; 12];
    socket.read_exact(&mut status_line).await.expect("a response");
    assert_eq!(&status_line, b"HTTP/1.1 200");
    assert!(setup.s3.get("space", "slow").await == Some(bytes));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fills_up_shrinks_the_grace_time_until_it_has_free_space_again() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = TmpfsDisk::mount(directory.path().join("small"), 320) else {
        eprintln!("skipped: a tmpfs cannot be mounted here");
        return;
    };
    let server = TestServer::start_on(directory, vec![disk.0.join("disk")], &[]).await;
    let has_grace_hours = async |hours: u64| {
        run_cli_json(&server, "gc status").await.unwrap_or_default()["grace_ms"] == hours * 60 * MINUTE_MS
    };
    run_cli_json(&server, "config set gc-pressure 50%").await.expect("it is set");
    assert!(has_grace_hours(24).await);
    let filler = disk.0.join("filler");
    std::fs::write(&filler, vec![0; 180 * MIB]).expect("it fits");
    eventually("it shrinks", WAIT_TIMEOUT, || has_grace_hours(1)).await;
    std::fs::remove_file(filler).expect("it is removed");
    eventually("it is as before", WAIT_TIMEOUT, || has_grace_hours(24)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pressure_settings_persist_and_out_of_range_values_are_rejected() {
    let mut server = TestServer::start(1, &[]).await;
    for (setting, expected) in [
        ("gc-pressure-grace 59m", "at least an hour"),
        ("gc-pressure-grace soon", "not a duration"),
        ("gc-pressure 101%", "to 100%"),
        ("gc-pressure 1h", "to 100%"),
    ] {
        let error = run_cli_json(&server, &format!("config set {setting}")).await.expect_err(setting);
        assert!(error.contains(expected), "{error}");
    }
    run_cli_json(&server, "config set gc-pressure-grace 2h").await.expect("it is set");
    server.kill();
    server.restart().await;
    let config = run_cli_json(&server, "config show").await.expect("it is shown");
    assert!(config["gc_pressure_percent"] == 90 && config["gc_pressure_grace_ms"] == 120 * MINUTE_MS, "{config}");
}
