//! Checks that a process shuts down on a signal, whatever it is waiting for.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{TestServer, cairn_command, eventually, free_port};

const WAIT_TIMEOUT: Duration = Duration::from_secs(40);

/// A process and its log file. The process is killed on drop.
struct LoggedProcess {
    child: Child,
    log: PathBuf,
}

impl LoggedProcess {
    fn start(mut command: Command, directory: &Path) -> Self {
        let log = directory.join("log");
        let file = File::create(&log).expect("a log file");
        let child = command.stdout(file.try_clone().expect("a second handle")).stderr(file).spawn();
        Self { child: child.expect("it starts"), log }
    }

    fn log_text(&self) -> String {
        fs::read_to_string(&self.log).expect("its log")
    }

    async fn wait_for_log(&self, log_line: &str) {
        eventually(log_line, WAIT_TIMEOUT, || async { self.log_text().contains(log_line) }).await;
    }

    fn send_signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the signal is sent");
    }

    async fn wait_for_exit(&mut self) -> ExitStatus {
        for _ in 0..2_000 {
            if let Some(status) = self.child.try_wait().expect("a child") {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("the process did not exit:\n{}", self.log_text());
    }
}

impl Drop for LoggedProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

/// Returns a command for `role` that waits to join nodes that do not exist.
fn command_waiting_for_peers(role: &str, directory: &Path, arguments: &[&str]) -> Command {
    let mut command = cairn_command();
    command.arg(role);
    if role != "gateway" {
        command.arg(directory.join("disk")).args(["--rpc", &free_address()]);
    }
    if role != "storage" {
        command.args(["--listen", &free_address()]);
    }
    command.args(["--join", &free_address()]).args(arguments);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_waiting_for_peers_exits_on_a_signal() {
    let no_peers_line = "no cluster member has responded yet";
    for (role, arguments, log_line, signal) in [
        ("server", &[][..], no_peers_line, Signal::TERM),
        ("storage", &["--bootstrap-expect", "3"], no_peers_line, Signal::INT),
        ("gateway", &[], "no node has responded yet", Signal::TERM),
    ] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut process =
            LoggedProcess::start(command_waiting_for_peers(role, directory.path(), arguments), directory.path());
        process.wait_for_log(log_line).await;
        process.send_signal(signal);
        let status = process.wait_for_exit().await;
        assert!(status.success(), "{role}: {status}\n{}", process.log_text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_server_without_leaders_exits_on_a_signal() {
    let mut server = TestServer::start(2, &[]).await;
    server.kill();
    fs::remove_dir_all(&server.disks()[1]).expect("the disk is lost");
    // Signal it once while it waits for leaders, and once after it has stopped waiting.
    for log_line in ["a disk is missing", "continuing startup"] {
        let mut process = LoggedProcess::start(server.command(), server.path());
        process.wait_for_log(log_line).await;
        process.send_signal(Signal::TERM);
        let status = process.wait_for_exit().await;
        assert!(status.success(), "{status}\n{}", process.log_text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_signal_ends_the_process_immediately() {
    let mut server = TestServer::start(1, &[]).await;
    server.s3().create_bucket("end").await;
    // A graceful shutdown waits for an upload in flight.
    let mut upload = TcpStream::connect(server.url().trim_start_matches("http://")).await.expect("it connects");
    let head = server.s3().unsigned_payload_head("PUT", "/end/key", 8 << 20);
    let head = head.replacen("\r\n", "\r\nexpect: 100-continue\r\n", 1);
    upload.write_all(head.as_bytes()).await.expect("the headers are sent");
    // `100 Continue` proves that the server has started handling the request.
    let mut interim_response = [0; 25];
    upload.read_exact(&mut interim_response).await.expect("the body is asked for");
    assert_eq!(interim_response, *b"HTTP/1.1 100 Continue\r\n\r\n");
    upload.write_all(&[0; 1 << 20]).await.expect("part of the body is sent");
    server.send_signal(Signal::TERM);
    eventually("the log reports it", WAIT_TIMEOUT, || async {
        server.log_tail().contains("shutting down after in-flight")
    })
    .await;
    tokio::time::sleep(Duration::from_millis(500)).await;
    upload.write_all(&[0; 1 << 20]).await.expect("the upload in flight continues");
    server.send_signal(Signal::TERM);
    assert_eq!(server.wait_for_exit().await.signal(), Some(Signal::KILL.as_raw()));
}
