//! Tests of process startup, shutdown and startup errors, as an operator sees them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use rustix::process::Signal;

use crate::harness::{TestServer, cairn_command, eventually, free_port, responds_ok, seeded_body};

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_on_the_same_directories_fails_and_names_the_directory() {
    let server = TestServer::start(1, &[]).await;
    let second = cairn_command()
        .arg("server")
        .arg(&server.disks()[0])
        .args(["--listen", &format!("127.0.0.1:{}", free_port()), "--rpc", &format!("127.0.0.1:{}", free_port())])
        .output()
        .expect("it runs");
    assert!(!second.status.success());
    let stderr = String::from_utf8_lossy(&second.stderr);
    assert!(stderr.contains("in use"), "{stderr}");
    assert!(stderr.contains(&*server.disks()[0].to_string_lossy()), "{stderr}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_with_foreign_files_is_refused_and_left_unchanged() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    fs::write(directory.path().join("precious"), "data").expect("a file");
    let output = cairn_command()
        .arg("server")
        .arg(directory.path())
        .args(["--listen", &format!("127.0.0.1:{}", free_port()), "--rpc", &format!("127.0.0.1:{}", free_port())])
        .output()
        .expect("it runs");
    assert!(!output.status.success());
    let entries: Vec<_> =
        fs::read_dir(directory.path()).expect("a list").map(|entry| entry.expect("an entry").file_name()).collect();
    assert_eq!(entries, ["precious"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_for_a_port_in_use_names_the_address() {
    let socket = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken_address = socket.local_addr().expect("its address").to_string();
    let free_address = format!("127.0.0.1:{}", free_port());
    for (listen, rpc) in [(&taken_address, &free_address), (&free_address, &taken_address)] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let output = cairn_command()
            .arg("server")
            .arg(directory.path().join("disk"))
            .args(["--listen", listen, "--rpc", rpc])
            .output()
            .expect("it runs");
        assert!(!output.status.success());
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(stderr.contains(&taken_address) && stderr.matches("in use").count() == 1, "{stderr}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sigterm_finishes_requests_in_flight_and_exits_cleanly() {
    let mut server = TestServer::start(3, &[]).await;
    let s3 = server.s3();
    s3.create_bucket("end").await;
    // Larger than the socket buffers, so the server is still sending when the response's head has arrived.
    let content = seeded_body(1, 24 << 20);
    s3.put("end", "key", content.clone()).await;
    let in_flight = s3.send("GET", "/end/key", "", Vec::new()).await.expect("a response");
    server.send_signal(Signal::TERM);
    eventually("the shutdown begins", Duration::from_secs(60), async || server.log_tail().contains("shutting down"))
        .await;
    assert!(in_flight.bytes().await.expect("the whole body") == content);
    let status = server.wait_for_exit().await;
    assert!(status.success(), "{status}");
    server.restart().await;
    assert!(s3.get("end", "key").await == Some(content));
}

#[tokio::test(flavor = "multi_thread")]
async fn secrets_are_generated_once_kept_private_and_printed_once() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let disk = directory.path().join("disk");
    let start = || {
        let port = free_port();
        let mut command = cairn_command();
        command
            .env_remove("CAIRN_ROOT_ACCESS_KEY")
            .env_remove("CAIRN_ROOT_SECRET_KEY")
            .env_remove("CAIRN_CLUSTER_SECRET")
            .arg("server")
            .arg(&disk)
            .args(["--listen", &format!("127.0.0.1:{port}"), "--rpc", &format!("127.0.0.1:{}", free_port())])
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::null());
        (command, port)
    };
    let mut printed = Vec::new();
    for _ in 0..2 {
        let (mut command, port) = start();
        let mut child = command.spawn().expect("it starts");
        crate::harness::eventually("ready", Duration::from_secs(60), || async {
            responds_ok(&format!("http://127.0.0.1:{port}/_cairn/health/ready")).await
        })
        .await;
        child.kill().expect("it is killed");
        printed.push(String::from_utf8_lossy(&child.wait_with_output().expect("its output").stdout).into_owned());
    }
    assert!(printed[0].contains("Secret key"), "{}", printed[0]);
    assert!(!printed[1].contains("Secret key"), "{}", printed[1]);
    for entry in walkdir::WalkDir::new(&disk) {
        let entry = entry.expect("an entry");
        let mode = entry.metadata().expect("its mode").permissions().mode();
        if entry.file_type().is_file() {
            assert_eq!(mode & 0o077, 0, "{} is open to others", entry.path().display());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_two_directories_serves_alone_only_after_recover() {
    let mut server = TestServer::start(2, &[]).await;
    let s3 = server.s3();
    s3.create_bucket("two").await;
    s3.put("two", "key", seeded_body(1, 100_000)).await;
    server.kill();
    fs::remove_dir_all(&server.disks()[1]).expect("the disk is lost");

    let recovered = cairn_command().args(["recover", "--yes"]).arg(&server.disks()[0]).output().expect("it runs");
    assert!(recovered.status.success(), "{}", String::from_utf8_lossy(&recovered.stderr));
    server.omit_last_disk();
    server.restart().await;
    assert_eq!(s3.get("two", "key").await, Some(seeded_body(1, 100_000)));
    s3.put("two", "after", seeded_body(2, 100_000)).await;
    assert_eq!(s3.list("two").await, ["after", "key"]);
}
