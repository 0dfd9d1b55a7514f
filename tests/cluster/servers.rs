//! Checks that reads at three nodes that each serve S3 stay linearizable when the leader fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::history::{KeyAction, OperationHistory};
use super::leases::{free_address, metadata_leader, perform_and_record};
use super::workload::new_value;
use super::{TestCluster, linearizable};
use crate::harness::{ROOT_ACCESS_KEY, ROOT_SECRET_KEY, TestS3Client, eventually};

const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread")]
async fn in_full_reads_at_nodes_that_serve_s3_are_linearizable_while_the_leader_is_cut_off_paused_or_killed() {
    let mut cluster = TestCluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.register_node_ids();
    cluster.s3().create_bucket("hot").await;
    let servers = [0, 1, 2].map(|node| {
        let listen = free_address();
        cluster.kill(node);
        cluster.nodes[node].arguments.extend(["--listen".to_owned(), listen.clone()]);
        cluster.restart(node);
        TestS3Client::new(format!("http://{listen}"), ROOT_ACCESS_KEY, ROOT_SECRET_KEY)
    });
    cluster.wait_until_all_up(WAIT_TIMEOUT).await;
    cluster.restart_gateway().await;

    // Each node writes one key and reads all, six at a time, so that lookups share batches.
    let history = OperationHistory::new(3);
    let stop = CancellationToken::new();
    let mut clients = JoinSet::new();
    // For each node, the number of reads and writes that got a response.
    let responses: Arc<[[AtomicU64; 2]; 3]> = Arc::default();
    for (node, s3) in servers.iter().enumerate() {
        for (keys, is_writer) in [(vec![node], true), (vec![0, 1, 2, 0, 1, 2], false)] {
            let s3 = s3.clone();
            let history = history.clone();
            let stop = stop.clone();
            let responses = responses.clone();
            clients.spawn(async move {
                while !stop.is_cancelled() {
                    let action = if is_writer { KeyAction::Write(new_value()) } else { KeyAction::Read };
                    let requests = keys.iter().map(|key| perform_and_record(&s3, &history, *key, action));
                    let has_response = join_all(requests).await.into_iter().all(|has_response| has_response);
                    responses[node][usize::from(is_writer)].fetch_add(u64::from(has_response), Relaxed);
                    let delay = Duration::from_millis(if has_response { 100 } else { 500 });
                    stop.run_until_cancelled(tokio::time::sleep(delay)).await;
                }
            });
        }
    }
    let wait_for_progress = async |nodes: &[usize]| {
        let counts = || nodes.iter().flat_map(|node| &responses[*node]).map(|count| count.load(Relaxed));
        let before: Vec<u64> = counts().collect();
        let have_grown = async || counts().zip(&before).all(|(now, before)| now > before + 5);
        eventually("reads and writes continue", WAIT_TIMEOUT, have_grown).await;
    };
    let wait_for_leader = async |cluster: &TestCluster| {
        cluster.wait_until_all_up(WAIT_TIMEOUT).await;
        wait_for_progress(&[0, 1, 2]).await;
        let leader = metadata_leader(cluster).await;
        (leader, [1, 2].map(|offset| (leader + offset) % 3))
    };

    let (cut_off, others) = wait_for_leader(&cluster).await;
    others.iter().for_each(|other| cluster.network.cut_link(cut_off, *other));
    wait_for_progress(&others).await;
    cluster.network.heal();

    let (paused, others) = wait_for_leader(&cluster).await;
    cluster.pause(paused);
    wait_for_progress(&others).await;
    cluster.resume(paused);

    let (killed, others) = wait_for_leader(&cluster).await;
    cluster.kill(killed);
    wait_for_progress(&others).await;
    cluster.restart(killed);

    wait_for_leader(&cluster).await;
    stop.cancel();
    clients.join_all().await;
    for (key, events) in history.events_by_key().iter().enumerate() {
        assert_eq!(linearizable::check_key_history(events), Ok(()), "key {key}: {events:?}");
    }
}
