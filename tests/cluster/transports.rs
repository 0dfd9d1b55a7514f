//! Tests clusters over each RPC transport, and that the proxies can partition the default one.

use std::net::UdpSocket;
use std::time::Duration;

use super::TestCluster;
use crate::harness::{cairn_command, eventually, free_port, seeded_body};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

async fn put_with_retries(cluster: &TestCluster, number: u64) {
    eventually("an object is written", WAIT_TIMEOUT, async || {
        let put = cluster.s3().try_put("things", &format!("key{number}"), seeded_body(number, 300_000)).await;
        put.is_ok_and(|status| status.is_success())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn in_full_over_http3_the_cluster_survives_a_killed_node_which_then_catches_up() {
    let mut cluster = TestCluster::start(3, &["--rpc-http=3"]).await;
    assert!(cluster.addresses().iter().all(|address| UdpSocket::bind(address).is_err()), "nobody listens for QUIC");
    cluster.s3().create_bucket("things").await;
    put_with_retries(&cluster, 0).await;
    cluster.kill(0);
    put_with_retries(&cluster, 1).await;
    cluster.restart(0);
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
    // Now there is no majority without the one that came back.
    cluster.terminate(1).await;
    put_with_retries(&cluster, 2).await;
    for number in 0..3 {
        assert_eq!(cluster.s3().get("things", &format!("key{number}")).await, Some(seeded_body(number, 300_000)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_connections_fall_silent_is_down_until_the_network_heals() {
    let cluster = TestCluster::start(3, &[]).await;
    cluster.register_node_ids();
    cluster.network.cut_link(2, 0);
    cluster.network.cut_link(2, 1);
    eventually("the partitioned node is marked down", WAIT_TIMEOUT, async || cluster.count_disks_up().await == 2).await;
    cluster.network.heal();
    cluster.wait_until_healthy(WAIT_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_given_certificates_a_gateway_that_has_only_the_secret_is_refused() {
    let directory = tempfile::tempdir().expect("a directory");
    let certified_key = rcgen::generate_simple_self_signed(["cairn.internal".to_owned()]).expect("a certificate");
    let files = [
        ("ca", certified_key.cert.pem()),
        ("certificate", certified_key.cert.pem()),
        ("key", certified_key.signing_key.serialize_pem()),
    ];
    let flags = files.map(|(name, pem)| {
        let path = directory.path().join(name);
        std::fs::write(&path, pem).expect("it is written");
        format!("--rpc-{name}={}", path.display())
    });
    let cluster = TestCluster::start_single_node(&flags.each_ref().map(String::as_str)).await;
    cluster.s3().create_bucket("things").await;
    put_with_retries(&cluster, 0).await;
    for tls in ["--rpc-tls=on", "--rpc-tls=off"] {
        let mut gateway = tokio::process::Command::from(cairn_command());
        gateway.args(["gateway", tls, "--join", &cluster.addresses()[0]]);
        gateway.arg(format!("--listen=127.0.0.1:{}", free_port())).kill_on_drop(true);
        let output =
            tokio::time::timeout(WAIT_TIMEOUT, gateway.output()).await.expect("the gateway exits").expect("it runs");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && stderr.contains(" CA"), "{stderr}");
    }
}
