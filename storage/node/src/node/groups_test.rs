//! Lookups at nodes that do not lead.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use cairn_storage_api::meta::Answer;
use cairn_storage_api::meta::query::{ObjectQuery, Wanted};
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_base::types::BucketId;
use futures::future::join_all;

use super::tests::*;
use super::*;

fn lookup(bucket: BucketId, key: usize) -> ObjectQuery {
    ObjectQuery { bucket, key: key.to_string(), which: VersionSelector::Current, wanted: Wanted::From(0), limit: 1 }
}

/// Looks up keys 0 to 39 concurrently.
async fn lookups(node: &Node, bucket: BucketId) -> Vec<Answer> {
    let client = node.client();
    join_all((0..40).map(|key| client.query(GROUP, lookup(bucket, key).into())))
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_and_without_a_replica_batch_their_lookups_to_the_leader_and_go_on_when_that_is_gone() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = vec![start(&dir.path().join("0"), 1).await];
    for name in ["1", "2", "3"] {
        let (join, secret) = (vec![nodes[0].rpc_address().to_string()], Some(nodes[0].secret().clone()));
        nodes.push(Node::start(NodeOptions { join, secret, ..options(&dir.path().join(name), 1) }).await.unwrap());
    }
    super::voters_tests::wait_until_voters_settle(&nodes.iter().collect::<Vec<_>>()).await;
    assert!(nodes[0].map().groups.iter().all(|group| group.replicas.len() == 3));
    let bucket = create_test_bucket(&nodes[0].client(), "things").await;
    let before = lookups(&nodes[0], bucket).await;
    put(&nodes[0].client(), bucket, "7", b"an object").await;
    let after = lookups(&nodes[0], bucket).await;
    assert_eq!((0..40).filter(|key| before[*key] != after[*key]).collect::<Vec<_>>(), [7]);

    // The lead may still move, as the nodes spread it.
    let disk_of = |node: &Node| node.view.inner.local_disks()[0].id();
    let leads = |node: &Node| {
        let replicas = node.view.inner.replicas.local_replicas();
        replicas.iter().any(|replica| replica.group == GROUP && replica.leads && replica.voters.len() == 3)
    };
    let leader = AtomicUsize::new(0);
    eventually("all others batch to the leader", async || {
        for node in &nodes {
            // After a timeout, a node probes the leader with one lookup. On a busy machine, further ones would delay that
            // probe until it timed out too.
            assert_eq!(node.client().query(GROUP, lookup(bucket, 7).into()).await.unwrap(), after[7]);
            if leads(node) || node.view.inner.remote.batched_to(GROUP).is_some() {
                assert_eq!(lookups(node, bucket).await, after);
            }
        }
        let Some(at) = nodes.iter().position(leads) else { return false };
        leader.store(at, Relaxed);
        let batches = |node: &&Node| node.view.inner.remote.batched_to(GROUP) == Some(disk_of(&nodes[at]));
        nodes.iter().filter(batches).count() == 3
    })
    .await;

    let gone = nodes.remove(leader.into_inner());
    let disk = disk_of(&gone);
    gone.shutdown().await;
    for node in &nodes {
        let groups = groups::Groups(node.view.inner.clone());
        let answer = groups.look_up(disk, GROUP, lookup(bucket, 7)).await;
        assert_eq!(answer.unwrap(), after[7], "though it asks the old leader first");
        assert_eq!(lookups(node, bucket).await, after);
    }
    join_all(nodes.into_iter().map(Node::shutdown)).await;
}
