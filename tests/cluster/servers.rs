//! Checks that reads at three nodes that each serve S3 stay linearizable when the leader fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::history::{Action, History};
use super::leases::{act, address, leader};
use super::workload::new_value;
use super::{Cluster, linearizable};
use crate::harness::{ROOT_ACCESS_KEY, ROOT_SECRET_KEY, S3, eventually};

const WAIT_TIMEOUT: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread")]
async fn in_full_reads_at_nodes_that_serve_s3_are_linearizable_while_the_leader_is_cut_off_paused_or_killed() {
    let mut cluster = Cluster::start(3, &["--metadata-groups", "1"]).await;
    cluster.name_nodes();
    cluster.s3().create_bucket("hot").await;
    let servers = [0, 1, 2].map(|node| {
        let listen = address();
        cluster.kill(node);
        cluster.nodes[node].arguments.extend(["--listen".to_owned(), listen.clone()]);
        cluster.restart(node);
        S3::new(format!("http://{listen}"), ROOT_ACCESS_KEY, ROOT_SECRET_KEY)
    });
    cluster.wait_until_all_up(WAIT_TIMEOUT).await;
    cluster.restart_gateway().await;

    // Each node writes one key and reads all, six at a time, so that lookups share batches.
    let (history, stop, mut clients) = (History::new(3), CancellationToken::new(), JoinSet::new());
    // For each node, the number of reads and writes that got a response.
    let answered: Arc<[[AtomicU64; 2]; 3]> = Arc::default();
    for (node, s3) in servers.iter().enumerate() {
        for (keys, writes) in [(vec![node], true), (vec![0, 1, 2, 0, 1, 2], false)] {
            let (s3, history, stop, answered) = (s3.clone(), history.clone(), stop.clone(), answered.clone());
            clients.spawn(async move {
                while !stop.is_cancelled() {
                    let action = if writes { Action::Write(new_value()) } else { Action::Read };
                    let acts = keys.iter().map(|key| act(&s3, &history, *key, action));
                    let is_answered = join_all(acts).await.into_iter().all(|is_answered| is_answered);
                    answered[node][usize::from(writes)].fetch_add(u64::from(is_answered), Relaxed);
                    let rest = Duration::from_millis(if is_answered { 100 } else { 500 });
                    stop.run_until_cancelled(tokio::time::sleep(rest)).await;
                }
            });
        }
    }
    let resume = async |nodes: &[usize]| {
        let counts = || nodes.iter().flat_map(|node| &answered[*node]).map(|count| count.load(Relaxed));
        let before: Vec<u64> = counts().collect();
        let have_grown = async || counts().zip(&before).all(|(now, before)| now > before + 5);
        eventually("reads and writes continue", WAIT_TIMEOUT, have_grown).await;
    };
    let settled = async |cluster: &Cluster| {
        cluster.wait_until_all_up(WAIT_TIMEOUT).await;
        resume(&[0, 1, 2]).await;
        let leader = leader(cluster).await;
        (leader, [1, 2].map(|by| (leader + by) % 3))
    };

    let (cut_off, others) = settled(&cluster).await;
    others.iter().for_each(|other| cluster.network.cut(cut_off, *other));
    resume(&others).await;
    cluster.network.heal();

    let (paused, others) = settled(&cluster).await;
    cluster.freeze(paused);
    resume(&others).await;
    cluster.thaw(paused);

    let (killed, others) = settled(&cluster).await;
    cluster.kill(killed);
    resume(&others).await;
    cluster.restart(killed);

    settled(&cluster).await;
    stop.cancel();
    clients.join_all().await;
    for (key, events) in history.keys().iter().enumerate() {
        assert_eq!(linearizable::check(events), Ok(()), "key {key}: {events:?}");
    }
}
