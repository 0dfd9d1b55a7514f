//! One server loses volumes, metadata or its master key. The operator has only what `cairn status` prints.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use cairn_storage::durable::rename;

use crate::full::fill_free_space;
use crate::harness::{TestServer, TmpfsDisk, cairn_command, eventually, responds_ok, seeded_body};

pub const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const ARGUMENTS: &[&str] = &["--metadata-groups", "1"];

/// Runs the binary. Returns whether it succeeded, and all its output.
pub async fn run_cli_checked(arguments: &[&str]) -> (bool, String) {
    let (code, text) = crate::harness::admin::run_cli(arguments).await;
    (code == 0, text)
}

/// Waits until the output of `cairn status` has all `parts`, and returns it.
pub async fn wait_for_status_text(url: &str, parts: &[&str]) -> String {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let (_, status) = run_cli_checked(&["status", "--endpoint", url]).await;
        if parts.iter().all(|part| status.contains(part)) {
            return status;
        }
        assert!(Instant::now() < deadline, "the status lacks one of {parts:?}:\n{status}");
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
}

/// The arguments of the first command in `status` that begins with `cairn START`.
pub fn suggested_command<'a>(status: &'a str, prefix: &str) -> Vec<&'a str> {
    let mut commands = status.split('`').skip(1).step_by(2).filter_map(|command| command.strip_prefix("cairn "));
    let command = commands.find(|command| command.starts_with(prefix));
    command.unwrap_or_else(|| panic!("no `cairn {prefix}` in:\n{status}")).split(' ').collect()
}

pub async fn is_ready(url: &str) -> bool {
    responds_ok(&format!("{url}/_cairn/health/ready")).await
}

pub fn path_str(path: &Path) -> &str {
    path.to_str().expect("a path in UTF-8")
}

/// Leaves an empty directory, as a volume does that is not mounted.
pub fn simulate_unmount(disk: &Path) {
    rename(disk, &disk.with_extension("volume")).expect("the volume is moved away");
    fs::create_dir(disk).expect("an empty mount point");
}

pub fn simulate_remount(disk: &Path) {
    fs::remove_dir_all(disk).expect("the mount point is hidden");
    rename(&disk.with_extension("volume"), disk).expect("the volume is back");
}

/// A stopped server of three disks that holds a chunked and an inline object.
async fn stopped_server() -> TestServer {
    let mut server = TestServer::start(3, ARGUMENTS).await;
    server.s3().create_bucket("kept").await;
    server.s3().put("kept", "large", seeded_body(1, 200_000)).await;
    server.s3().put("kept", "small", seeded_body(2, 100)).await;
    wait_for_status_text(&server.url(), &["is healthy"]).await;
    server.terminate().await;
    server
}

async fn assert_healthy_and_intact(server: &TestServer) {
    wait_for_status_text(&server.url(), &["is healthy; 3 copies"]).await;
    let (_, status) = run_cli_checked(&["status", "--json", "--endpoint", &server.url()]).await;
    assert!(status.contains(r#""problems":[]"#), "{status}");
    assert_eq!(server.s3().get("kept", "large").await, Some(seeded_body(1, 200_000)));
    assert_eq!(server.s3().get("kept", "small").await, Some(seeded_body(2, 100)));
    server.s3().put("kept", "new", seeded_body(3, 200_000)).await;
    let (is_clean, report) = run_cli_checked(&["fsck", "--verify", "--endpoint", &server.url()]).await;
    assert!(is_clean, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_two_volumes_of_three_that_are_mounted_late_are_taken_back() {
    let mut server = stopped_server().await;
    let disks = server.disks().to_vec();
    disks[1..].iter().for_each(|disk| simulate_unmount(disk));
    server.spawn();
    wait_for_status_text(&server.url(), &["is unavailable"]).await;
    server.kill();
    disks[1..].iter().for_each(|disk| simulate_remount(disk));
    server.restart().await;
    assert_healthy_and_intact(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_a_start_without_a_majority_is_explained_and_ends_when_the_volumes_appear() {
    let mut server = stopped_server().await;
    let disks = server.disks().to_vec();
    disks[1..].iter().for_each(|disk| simulate_unmount(disk));
    server.spawn();
    let recover = format!("`cairn recover {}`", path_str(&disks[0]));
    let parts =
        ["is unavailable", "no majority", path_str(&disks[1]), path_str(&disks[2]), "Mount its volume", &recover];
    let status = wait_for_status_text(&server.url(), &parts).await;
    assert!(!status.contains("--force") && !is_ready(&server.url()).await, "{status}");
    eventually("the log explains it", WAIT_TIMEOUT, async || server.log_tail().contains("Mount its volume")).await;

    // Without the users, the configured credentials open the status and nothing else.
    let forged = cairn_command()
        .env("CAIRN_ROOT_SECRET_KEY", "not the secret")
        .args(["status", "--endpoint", &server.url()])
        .output();
    assert!(String::from_utf8_lossy(&forged.expect("it runs").stderr).contains("SignatureDoesNotMatch"));
    assert!(!run_cli_checked(&["clock", "show", "--endpoint", &server.url()]).await.0);

    disks[1..].iter().for_each(|disk| simulate_remount(disk));
    assert_healthy_and_intact(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_one_volume_that_is_mounted_late_does_not_stop_the_next_start() {
    let mut server = stopped_server().await;
    let disk = server.disks()[1].clone();
    simulate_unmount(&disk);
    server.restart().await;
    // The new disk takes over, and the old one is removed.
    assert_healthy_and_intact(&server).await;
    server.terminate().await;
    simulate_remount(&disk);
    server.restart().await;
    let status =
        wait_for_status_text(&server.url(), &[&format!("{} on ", path_str(&disk)), "was removed from the cluster"])
            .await;
    server.try_cli(&suggested_command(&status, "disk undrain")).await.expect("the disk is taken back");
    assert_healthy_and_intact(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_metadata_removed_on_two_disks_of_three_is_recovered_by_the_command_that_status_gives() {
    let mut server = stopped_server().await;
    let disks = server.disks().to_vec();
    disks[..2].iter().for_each(|disk| fs::remove_dir_all(disk.join("meta")).expect("it is removed"));
    server.spawn();
    let status =
        wait_for_status_text(&server.url(), &["is unavailable", "metadata is missing", "`cairn recover"]).await;
    server.kill();
    let recover = suggested_command(&status, "recover");
    let (has_succeeded, plan) = run_cli_checked(&recover).await;
    assert!(!has_succeeded && plan.contains(&format!("{}: last write at 20", path_str(&disks[2]))), "{plan}");
    assert!(plan.contains("s ago") && plan.contains("All nodes and disks stay"), "{plan}");
    let (has_succeeded, output) = run_cli_checked(&[&recover[..], &["--yes"]].concat()).await;
    assert!(has_succeeded, "{output}");
    server.restart().await;
    assert_healthy_and_intact(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recover_does_not_count_a_disk_whose_metadata_cannot_be_opened() {
    let mut server = stopped_server().await;
    let disks = server.disks().to_vec();
    fs::remove_dir_all(disks[0].join("meta")).expect("it is removed");
    // Too much damage for a salvage.
    let files = fs::read_dir(disks[1].join("meta/db")).expect("a database").map(|file| file.expect("a file").path());
    for manifest in files.filter(|file| path_str(file).contains("MANIFEST-")) {
        fs::write(manifest, [0x55; 4096]).expect("it is damaged");
    }
    let (has_succeeded, output) =
        run_cli_checked(&["recover", "--yes", path_str(&disks[0]), path_str(&disks[1]), path_str(&disks[2])]).await;
    assert!(has_succeeded && output.contains("Not counted"), "{output}");
    server.restart().await;
    assert_healthy_and_intact(&server).await;
    assert!(server.has_logged("all chunks of the recovered metadata exist"));
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_with_all_metadata_lost_recover_and_status_point_to_the_backup() {
    let mut server = stopped_server().await;
    let disks = server.disks().to_vec();
    disks.iter().for_each(|disk| fs::remove_dir_all(disk.join("meta")).expect("it is removed"));
    let (has_succeeded, output) =
        run_cli_checked(&["recover", "--yes", path_str(&disks[0]), path_str(&disks[1]), path_str(&disks[2])]).await;
    assert!(!has_succeeded && output.contains("all metadata") && output.contains("from a backup"), "{output}");
    server.spawn();
    let status = wait_for_status_text(&server.url(), &["is unavailable", "All metadata", "from a backup"]).await;
    assert!(!status.contains("cairn recover"), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_is_healthy_at_once_and_a_missing_disk_is_listed_with_its_path_and_reason() {
    let server = TestServer::start(3, ARGUMENTS).await;
    let url = server.url();
    let disk = server.disks()[1].clone();
    let (_, status) = run_cli_checked(&["status", "--endpoint", &url]).await;
    assert!(
        status.contains("is healthy") && server.disks().iter().all(|disk| status.contains(path_str(disk))),
        "{status}"
    );

    simulate_unmount(&disk);
    let status = wait_for_status_text(&url, &["is degraded", "it is empty; is it mounted?"]).await;
    let (_, list) = run_cli_checked(&["disk", "list", "--endpoint", &url]).await;
    let line = list.lines().find(|line| line.contains("DOWN")).expect("a disk that is down");
    assert!(line.ends_with(&format!("{} (it is empty; is it mounted?)", path_str(&disk))), "{list}");
    let remove = suggested_command(&status, "disk remove");
    assert!(line.starts_with(remove[2]), "{status}");
    let (has_succeeded, output) = run_cli_checked(&[&remove[..], &["--endpoint", &url]].concat()).await;
    assert!(has_succeeded && output.contains("fall from 3 to 2"), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_a_server_is_not_ready() {
    let server = TestServer::start(3, ARGUMENTS).await;
    let url = server.url();
    let disks = server.disks();
    // The leader is the hard case: it does not step down.
    let (_, status) = run_cli_checked(&["status", "--json", "--endpoint", &url]).await;
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let leader = status["groups"][0]["leader"]["disk"].as_str().expect("a leader");
    let is_leader = |disk: &Path| {
        let identity = fs::read(disk.join("cairn.json")).expect("an identity");
        serde_json::from_slice::<serde_json::Value>(&identity).expect("JSON")["disk"] == leader
    };
    let followers: Vec<_> = disks.iter().filter(|disk| !is_leader(disk)).collect();
    followers.iter().for_each(|disk| simulate_unmount(disk));
    eventually("it is not ready", WAIT_TIMEOUT, async || !is_ready(&url).await).await;
    followers.iter().for_each(|disk| simulate_remount(disk));
    eventually("it is ready", WAIT_TIMEOUT, || is_ready(&url)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_the_wrong_master_key_neither_banner_nor_status_claims_readiness() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let key = directory.path().join("key");
    let disk = directory.path().join("disk");
    fs::write(&key, "the master key of this cluster").expect("a key");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("a private key");
    let mut server = TestServer::start_on(directory, vec![disk], &["--master-key-file", path_str(&key)]).await;
    server.terminate().await;
    fs::write(&key, "the master key of another one").expect("another key");
    fs::remove_file(server.path().join("server.log")).expect("a new log");
    server.spawn();
    eventually("it announces itself", WAIT_TIMEOUT, async || server.log_tail().contains("Cairn is ")).await;
    let log = server.log_tail();
    assert!(log.contains("Cairn is not ready") && log.contains("--master-key-file"), "{log}");
    wait_for_status_text(&server.url(), &["is unavailable", "master key"]).await;
    assert!(!is_ready(&server.url()).await && !server.log_tail().contains("Cairn is ready"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_is_named_and_is_not_healthy() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let Some(small) = TmpfsDisk::mount(directory.path().join("small"), 256) else {
        eprintln!("skipped: a tmpfs cannot be mounted here");
        return;
    };
    let disk = small.0.join("disk");
    let server = TestServer::start_on(directory, vec![disk.clone()], &["--reserve", "64MiB"]).await;
    fill_free_space(&small.0.join("filler"), 48 << 20);
    wait_for_status_text(
        &server.url(),
        &["is degraded", &format!("({} on ", path_str(&disk)), "is full", "by other files"],
    )
    .await;
    fs::remove_file(small.0.join("filler")).expect("it is removed");
    wait_for_status_text(&server.url(), &["is healthy"]).await;
}
