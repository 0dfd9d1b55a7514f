//! Tests when the space of deleted objects is reclaimed, with the default grace period and under space pressure. The
//! server's clock is advanced so that hours pass in seconds.

use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use cairn_storage::types::now_ms;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::clock;
use crate::harness::{S3, Server, SmallDisk, body, cairn, eventually, segments};

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const MINUTE_MS: u64 = 60_000;
const MIB: usize = 1 << 20;

struct Rig {
    server: Server,
    s3: S3,
}

impl Rig {
    /// Starts a one-disk server with a bucket `space` and pressure off. Returns `None` if its clock cannot be set.
    async fn start() -> Option<Self> {
        let arguments = ["--chunk-size", "1MiB", "--metadata-groups", "1", "--gc-grace", "1m", "--body-timeout", "30m"];
        let mut server = Server::start(1, &arguments).await;
        let environment = clock::by_file(&server.path().join("clock"));
        if environment.is_empty() {
            eprintln!("skipped: it needs libfaketime");
            return None;
        }
        command(&server, "config set gc-pressure off").await.expect("it is set");
        server.kill();
        server.environment = environment;
        server.restart().await;
        let s3 = server.s3();
        s3.create_bucket("space").await;
        // During a group's first grace period, each clock jump restarts the age of garbage. Get past that period first.
        let mut rig = Self { server, s3 };
        rig.pass(2).await;
        rig.pass(24 * 60).await;
        let epoch = async || command(&rig.server, "status").await.expect("a status")["epoch"].as_u64();
        let before = epoch().await;
        command(&rig.server, "config set gc-grace 24h").await.expect("it is set");
        eventually("the node has the new map", WAIT_TIMEOUT, async || epoch().await > before).await;
        Some(rig)
    }

    async fn force_gc_pressure(&self) {
        command(&self.server, "config set gc-pressure 0%").await.expect("it is set");
        eventually("pressure", WAIT_TIMEOUT, async || {
            let metrics = self.s3.send("GET", "/_cairn/metrics", "", Vec::new()).await.expect("a response");
            metrics.text().await.expect("text").contains("cairn_gc_pressure 1")
        })
        .await;
    }

    async fn pass(&mut self, minutes: u64) {
        self.s3.ahead_ms += minutes * MINUTE_MS;
        clock::write(&self.server.path().join("clock"), &format!("+{}", self.s3.ahead_ms / 1000));
        let then = cairn_gateway::xml::iso_8601(now_ms() + self.s3.ahead_ms);
        eventually("the groups adopt the new time", WAIT_TIMEOUT, async || {
            let clocks = command(&self.server, "clock reset").await.unwrap_or_default();
            clocks["groups"][1]["time"].as_str().is_some_and(|time| time >= then.as_str())
        })
        .await;
    }

    /// Runs `cairn gc run` and returns the garbage manifest count, the MiB marked for deletion, and the MiB freed.
    async fn collect(&self) -> [u64; 3] {
        let status = command(&self.server, "gc run").await.expect("it is complete");
        let mebibytes = |field: &str| status["disks"][0][field].as_u64().expect("bytes") >> 20;
        let dead = status["groups"][0]["garbage_manifests"].as_u64().expect("a number");
        [dead, mebibytes("condemned_bytes"), mebibytes("freed_bytes")]
    }

    fn allocated_bytes(&self) -> u64 {
        segments(&self.server.disks()[0])
            .iter()
            .filter_map(|path| path.metadata().ok())
            .map(|file| file.blocks() * 512)
            .sum()
    }
}

/// Runs an admin command with the same faked clock as the server.
async fn command(server: &Server, words: &str) -> Result<Value, String> {
    let mut command = cairn();
    command.args(words.split(' ')).args(["--json", "--endpoint", &server.url()]).envs(server.environment.clone());
    let output = tokio::task::spawn_blocking(move || command.output()).await.expect("it ends").expect("it runs");
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).expect("JSON")),
        false => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn space_is_reclaimed_within_a_day_and_a_manual_run_frees_nothing_early() {
    let Some(mut rig) = Rig::start().await else { return };
    // They share their first chunk.
    rig.s3.put("space", "kept", body(1, MIB)).await;
    rig.s3.put("space", "deleted", body(1, 4 * MIB)).await;
    rig.s3.delete("space", "deleted").await;
    let before = rig.allocated_bytes();
    for (hours, expected) in [(13, [1, 0, 0]), (1, [0, 3, 0]), (5, [0, 3, 0]), (1, [0, 0, 3])] {
        rig.pass(hours * 60).await;
        assert_eq!(rig.collect().await, expected);
    }
    eventually("the file system has it", WAIT_TIMEOUT, async || rig.allocated_bytes() < before - 2 * MIB as u64).await;
    assert!(rig.s3.get("space", "kept").await == Some(body(1, MIB)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_under_pressure_space_is_back_within_an_hour_and_a_download_in_flight_ends_well() {
    let Some(mut rig) = Rig::start().await else { return };
    // More than is read ahead and buffered.
    rig.s3.put("space", "deleted", body(1, 40 * MIB)).await;
    rig.force_gc_pressure().await;
    let download = rig.s3.send("GET", "/space/deleted", "", Vec::new()).await.expect("a response");
    rig.s3.delete("space", "deleted").await;
    rig.pass(14).await;
    assert_eq!(rig.collect().await, [1, 0, 0]);
    assert!(download.bytes().await.expect("all of it") == body(1, 40 * MIB));
    rig.pass(4).await;
    assert_eq!(rig.collect().await, [0, 40, 0]);
    rig.pass(28).await;
    // Uploading a chunk that is marked for deletion makes it live again.
    rig.s3.put("space", "again", body(1, MIB)).await;
    assert_eq!(rig.collect().await, [0, 39, 0]);
    rig.pass(4).await;
    assert_eq!(rig.collect().await, [0, 0, 39]);
    assert!(rig.s3.get("space", "again").await == Some(body(1, MIB)));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_an_upload_that_takes_longer_than_the_shrunken_grace_time_keeps_its_chunks() {
    let Some(mut rig) = Rig::start().await else { return };
    let bytes = body(1, 5 * MIB);
    let mut socket =
        tokio::net::TcpStream::connect(rig.server.url().replace("http://", "")).await.expect("a connection");
    let head = rig.s3.unsigned_payload_head("PUT", "/space/slow", bytes.len() as u64);
    socket.write_all(head.as_bytes()).await.expect("it is sent");
    for (sent, piece) in bytes.chunks(MIB).enumerate() {
        if sent == 1 {
            rig.force_gc_pressure().await;
        }
        if sent > 0 {
            rig.pass(20).await;
            assert_eq!(rig.collect().await[2], 0, "nothing is freed");
        }
        socket.write_all(piece).await.expect("it is sent");
        eventually("the chunk is written, and those before it are touched", WAIT_TIMEOUT, async || {
            let disk = &command(&rig.server, "gc run").await.expect("it is complete")["disks"][0];
            disk["chunks"] == sent + 1 && disk["condemned_bytes"] == 0
        })
        .await;
    }
    let mut answer = [0; 12];
    socket.read_exact(&mut answer).await.expect("a response");
    assert_eq!(&answer, b"HTTP/1.1 200");
    assert!(rig.s3.get("space", "slow").await == Some(bytes));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_that_fills_up_shrinks_the_grace_time_until_it_has_free_space_again() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(disk) = SmallDisk::mount(directory.path().join("small"), 320) else {
        eprintln!("skipped: a tmpfs cannot be mounted here");
        return;
    };
    let server = Server::start_on(directory, vec![disk.0.join("disk")], &[]).await;
    let is = async |hours: u64| {
        command(&server, "gc status").await.unwrap_or_default()["grace_ms"] == hours * 60 * MINUTE_MS
    };
    command(&server, "config set gc-pressure 50%").await.expect("it is set");
    assert!(is(24).await);
    let filler = disk.0.join("filler");
    std::fs::write(&filler, vec![0; 180 * MIB]).expect("it fits");
    eventually("it shrinks", WAIT_TIMEOUT, || is(1)).await;
    std::fs::remove_file(filler).expect("it is removed");
    eventually("it is as before", WAIT_TIMEOUT, || is(24)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_of_pressure_are_kept_and_none_goes_below_the_floor() {
    let mut server = Server::start(1, &[]).await;
    for (setting, why) in [
        ("gc-pressure-grace 59m", "at least an hour"),
        ("gc-pressure-grace soon", "not a duration"),
        ("gc-pressure 101%", "to 100%"),
        ("gc-pressure 1h", "to 100%"),
    ] {
        let said = command(&server, &format!("config set {setting}")).await.expect_err(setting);
        assert!(said.contains(why), "{said}");
    }
    command(&server, "config set gc-pressure-grace 2h").await.expect("it is set");
    server.kill();
    server.restart().await;
    let config = command(&server, "config show").await.expect("it is shown");
    assert!(config["gc_pressure_percent"] == 90 && config["gc_pressure_grace_ms"] == 120 * MINUTE_MS, "{config}");
}
