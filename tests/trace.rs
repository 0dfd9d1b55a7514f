//! `cairn trace` names a slow disk. `tests/clients/migration/test_trace.py` tests the rest of the command.

use std::process::Stdio;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::harness::{Server, body, cairn};
use crate::powercut::mount::Mounted;
use crate::powercut::spindle::Timing;
use crate::powercut::volume::Volume;

const FSYNC_TIME: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);

struct Trace {
    _child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Trace {
    async fn start(server: &Server, arguments: &[&str]) -> Self {
        let mut command = Command::from(cairn());
        command.args(["trace", "--bucket", "traced", "--endpoint", &server.url()]).args(arguments);
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn().expect("it starts");
        let mut notice = String::new();
        BufReader::new(child.stderr.as_mut().expect("a pipe")).read_line(&mut notice).await.expect("a line");
        assert!(notice.starts_with("Tracing"), "{notice}");
        Self { lines: BufReader::new(child.stdout.take().expect("a pipe")).lines(), _child: child }
    }

    async fn line(&mut self) -> String {
        timeout(TIMEOUT, self.lines.next_line()).await.expect("in time").expect("text").expect("a line")
    }

    async fn request(&mut self) -> Value {
        serde_json::from_str::<Value>(&self.line().await).expect("JSON")["request"].take()
    }
}

/// Starts a server whose first disk is slow to fsync its chunks.
async fn with_a_slow_disk(disks: usize) -> Option<(Server, Mounted)> {
    let server = Server::start(disks, &["--metadata-groups", "1"]).await;
    let Some(volume) = Mounted::mount(Volume::default(), &server.disks()[0].join("chunks/segments")) else {
        eprintln!("skipped: file systems cannot be mounted here");
        return None;
    };
    server.s3().create_bucket("traced").await;
    volume.set_timing(Timing::SlowFsync(FSYNC_TIME));
    Some((server, volume))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_slow_one_of_three_disks_is_named_although_uploads_do_not_wait_for_it() {
    let Some((server, _volume)) = with_a_slow_disk(3).await else { return };
    let (mut json, mut text) = (Trace::start(&server, &["--json"]).await, Trace::start(&server, &[]).await);
    for key in 0..3 {
        server.s3().put("traced", &key.to_string(), body(key, 100_000)).await;
        let (request, line) = (json.request().await, text.line().await);
        assert_eq!(request["slowest_disk"]["disk"], server.disk_id(0), "{request}");
        assert!(line.contains(&format!("slowest disk {} on node ", server.disk_id(0))), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_waits_for_its_disk_blames_the_chunks() {
    let Some((server, _volume)) = with_a_slow_disk(1).await else { return };
    let mut trace = Trace::start(&server, &["--json"]).await;
    server.s3().put("traced", "key", body(1, 100_000)).await;
    let request = trace.request().await;
    for time in [&request["phases"]["chunks_us"], &request["slowest_disk"]["duration_us"]] {
        assert!(time.as_u64().map(Duration::from_micros) >= Some(FSYNC_TIME), "{request}");
    }
    assert!(request["phases"]["commit_us"].as_u64() > Some(0), "{request}");
}
