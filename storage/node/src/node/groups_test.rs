//! Lookups at nodes that do not lead.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use cairn_storage_api::meta::QueryResponse;
use cairn_storage_api::meta::query::{ByteSelection, ObjectQuery};
use cairn_storage_api::meta::record::VersionSelector;
use cairn_storage_base::types::BucketId;
use futures::future::join_all;

use super::tests::*;
use super::*;

fn object_query(bucket: BucketId, key: usize) -> ObjectQuery {
    ObjectQuery {
        bucket,
        key: key.to_string(),
        which: VersionSelector::Current,
        wanted: ByteSelection::From(0),
        limit: 1,
    }
}

/// Looks up keys 0 to 39 concurrently.
async fn look_up_concurrently(node: &Node, bucket: BucketId) -> Vec<QueryResponse> {
    let client = node.client();
    join_all((0..40).map(|key| client.query(GROUP, object_query(bucket, key).into())))
        .await
        .into_iter()
        .map(Result::unwrap)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_and_without_a_replica_batch_lookups_to_the_leader_and_survive_its_loss() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = vec![start_node(&dir.path().join("0"), 1).await];
    for name in ["1", "2", "3"] {
        let join = vec![nodes[0].rpc_address().to_string()];
        let secret = Some(nodes[0].secret().clone());
        nodes.push(Node::start(NodeOptions { join, secret, ..test_options(&dir.path().join(name), 1) }).await.unwrap());
    }
    super::voters_tests::wait_until_voters_settle(&nodes.iter().collect::<Vec<_>>()).await;
    assert!(nodes[0].map().groups.iter().all(|group| group.replicas.len() == 3));
    let bucket = create_test_bucket(&nodes[0].client(), "things").await;
    let before = look_up_concurrently(&nodes[0], bucket).await;
    put_object(&nodes[0].client(), bucket, "7", b"an object").await;
    let after = look_up_concurrently(&nodes[0], bucket).await;
    assert_eq!((0..40).filter(|key| before[*key] != after[*key]).collect::<Vec<_>>(), [7]);

    // The lead may still move, as the nodes spread it.
    let disk_of = |node: &Node| node.context.state.open_local_disks()[0].id();
    let leads = |node: &Node| {
        let replicas = node.context.state.replicas.replica_statuses();
        replicas.iter().any(|replica| replica.group == GROUP && replica.leads && replica.voters.len() == 3)
    };
    let leader = AtomicUsize::new(0);
    wait_until("all others batch to the leader", async || {
        for node in &nodes {
            // After a timeout, a node probes the leader with one lookup. On a busy machine, further ones would delay that
            // probe until it timed out too.
            assert_eq!(node.client().query(GROUP, object_query(bucket, 7).into()).await.unwrap(), after[7]);
            if leads(node) || node.context.state.rpc.last_batch_leader(GROUP).is_some() {
                assert_eq!(look_up_concurrently(node, bucket).await, after);
            }
        }
        let Some(at) = nodes.iter().position(leads) else { return false };
        leader.store(at, Relaxed);
        let batches = |node: &&Node| node.context.state.rpc.last_batch_leader(GROUP) == Some(disk_of(&nodes[at]));
        nodes.iter().filter(batches).count() == 3
    })
    .await;

    let stopped = nodes.remove(leader.into_inner());
    let disk = disk_of(&stopped);
    stopped.shutdown().await;
    for node in &nodes {
        let groups = groups::OwnMetaService(node.context.state.clone());
        let response = groups.look_up_object(disk, GROUP, object_query(bucket, 7)).await;
        assert_eq!(response.unwrap(), after[7], "though it asks the old leader first");
        assert_eq!(look_up_concurrently(node, bucket).await, after);
    }
    join_all(nodes.into_iter().map(Node::shutdown)).await;
}
