//! `cairn trace` names a slow disk. `tests/clients/migration/test_trace.py` tests the rest of the command.

use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::harness::{TestServer, cairn_command, seeded_body};
use crate::powercut::mount::MountedVolume;
use crate::powercut::spindle::DiskTiming;
use crate::powercut::volume::MemoryVolume;

const FSYNC_TIME: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);

struct TraceProcess {
    _child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl TraceProcess {
    async fn start(server: &TestServer, arguments: &[&str]) -> Self {
        let mut command = Command::from(cairn_command());
        command.args(["trace", "--bucket", "traced", "--endpoint", &server.url()]).args(arguments);
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().expect("it starts");
        let mut notice = String::new();
        BufReader::new(child.stderr.as_mut().expect("a pipe")).read_line(&mut notice).await.expect("a line");
        assert!(notice.starts_with("Tracing"), "{notice}");
        Self { lines: BufReader::new(child.stdout.take().expect("a pipe")).lines(), _child: child }
    }

    async fn next_line(&mut self) -> String {
        timeout(TIMEOUT, self.lines.next_line()).await.expect("in time").expect("text").expect("a line")
    }

    async fn next_request(&mut self) -> Value {
        serde_json::from_str::<Value>(&self.next_line().await).expect("JSON")["request"].take()
    }
}

/// Starts a server whose first disk is slow to fsync its chunks.
async fn start_with_slow_disk(disks: usize) -> Option<(TestServer, MountedVolume)> {
    let server = TestServer::start(disks, &["--metadata-groups", "1"]).await;
    let Some(volume) = MountedVolume::mount(MemoryVolume::default(), &server.disks()[0].join("chunks/segments")) else {
        eprintln!("skipped: file systems cannot be mounted here");
        return None;
    };
    server.s3().create_bucket("traced").await;
    volume.set_timing(DiskTiming::SlowFsync(FSYNC_TIME));
    Some((server, volume))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_slow_one_of_three_disks_is_named_although_uploads_do_not_wait_for_it() {
    let Some((server, _volume)) = start_with_slow_disk(3).await else { return };
    let mut json = TraceProcess::start(&server, &["--json"]).await;
    let mut text = TraceProcess::start(&server, &[]).await;
    for key in 0..3 {
        server.s3().put("traced", &key.to_string(), seeded_body(key, 100_000)).await;
        let request = json.next_request().await;
        let line = text.next_line().await;
        assert_eq!(request["slowest_disk"]["disk"], server.disk_id(0), "{request}");
        assert!(line.contains(&format!("slowest disk {} on node ", server.disk_id(0))), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_waits_for_its_disk_blames_the_chunks() {
    let Some((server, _volume)) = start_with_slow_disk(1).await else { return };
    let mut trace = TraceProcess::start(&server, &["--json"]).await;
    server.s3().put("traced", "key", seeded_body(1, 100_000)).await;
    let request = trace.next_request().await;
    for time in [&request["phases"]["chunks_us"], &request["slowest_disk"]["duration_us"]] {
        assert!(time.as_u64().map(Duration::from_micros) >= Some(FSYNC_TIME), "{request}");
    }
    assert!(request["phases"]["commit_us"].as_u64() > Some(0), "{request}");
}
