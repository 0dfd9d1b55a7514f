//! Tests of a backup's capture of all groups, with real nodes.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_storage_api::client::Client;
use cairn_storage_api::client::backup::{self, BackupError, BackupSession};
use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::record::BucketRecord;
use cairn_storage_api::meta::{Command, Query, QueryResponse};
use cairn_storage_base::types::{BucketId, GroupId, UserId};
use cairn_storage_meta::archive::MetadataArchive;
use cairn_storage_net::cluster::ClusterCredentials;
use cairn_storage_net::remote;
use cairn_storage_net::wire::RpcProtocol;
use tempfile::TempDir;

use crate::node::tests::{start_node, test_options, wait_until};
use crate::node::voters_tests::wait_until_voters_settle;
use crate::node::{Node, NodeOptions};

const BUCKET: BucketId = BucketId(1);

async fn connect_gateway(node: &Node) -> Client {
    let credentials = ClusterCredentials::new(node.secret(), None).unwrap();
    let addresses = [node.rpc_address().to_string()];
    remote::connect_to_cluster(&addresses, credentials, RpcProtocol::Http2, Duration::from_secs(20)).await.unwrap()
}

async fn put(client: &Client, group: GroupId, number: u64) {
    let command = cairn_storage_testing::fixtures::put_command(BUCKET, number.to_string(), 0, NewBody::Empty);
    client.command(group, command).await.unwrap().unwrap();
}

/// Reads every group's export, and returns the number of objects in each of `groups`.
async fn count_exported_objects(
    client: &Client,
    session: &BackupSession,
    archive: &MetadataArchive,
    groups: &[GroupId],
) -> Vec<u64> {
    for source in &session.groups {
        let mut frames = Vec::new();
        while let Some(frame) =
            backup::read_export_frame(client, session.id, *source, frames.len() as u64).await.unwrap()
        {
            frames.push(Ok(frame.to_vec()));
        }
        archive.install_group(source.0, frames).unwrap();
    }
    let count = |group: &GroupId| match archive.query(*group, &Query::Statistics).unwrap() {
        QueryResponse::Statistics(statistics) => statistics.objects,
        other => panic!("{other:?}"),
    };
    groups.iter().map(count).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_never_exported_without_an_earlier_one_in_another_group() {
    let dir = TempDir::new().unwrap();
    let first = start_node(&dir.path().join("first"), 3).await;
    let join = vec![first.rpc_address().to_string()];
    let secret = Some(first.secret().clone());
    let second =
        Node::start(NodeOptions { join, secret, ..test_options(&dir.path().join("second"), 1) }).await.unwrap();
    // An export ends when its replica leaves the group, which fails the backup.
    wait_until_voters_settle(&[&first, &second]).await;
    let clients = [first.client(), second.client(), connect_gateway(&second).await];
    let groups: Vec<GroupId> = first.map().metadata_groups().collect();
    for group in &groups {
        let name = "bucket".to_owned();
        let region = "r".to_owned();
        let owner = UserId::default();
        let bucket = BucketRecord { id: BUCKET, name, owner, region, created_ms: 0, sealed: false };
        clients[0].command(*group, Command::CreateBucket { bucket }).await.unwrap().unwrap();
    }

    // Write n goes to group n modulo their number, after write n - 1 was acknowledged.
    let written = AtomicU64::new(0);
    let is_done = AtomicBool::new(false);
    let write = async {
        for (number, group) in (0..).zip(groups.iter().cycle()).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            put(&clients[0], *group, number).await;
            written.store(number + 1, Ordering::Relaxed);
        }
    };
    let back_up = async {
        let archive = MetadataArchive::open(dir.path().join("archive")).unwrap();
        let mut total = 0;
        for round in 0..cairn_storage_testing::default_or_full(3, 12) {
            while written.load(Ordering::Relaxed) <= total {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let before = written.load(Ordering::Relaxed);
            let session = backup::begin_backup(&clients[round % 3]).await.unwrap();
            let after = written.load(Ordering::Relaxed);
            let counts = count_exported_objects(&clients[(round + 1) % 3], &session, &archive, &groups).await;
            total = counts.iter().sum();
            let width = groups.len() as u64;
            let prefix: Vec<u64> = (0..width).map(|position| (total + width - 1 - position) / width).collect();
            assert_eq!(counts, prefix, "the export is not a prefix of the writes");
            assert!((before..=after + 1).contains(&total), "{total} writes, of {before} to {after}");
            backup::end_backup(&clients[(round + 2) % 3], session.id, None).await.unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
    };
    tokio::join!(write, Box::pin(back_up));
    second.shutdown().await;
    first.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_lasts_until_it_ends_and_its_completion_survives_a_restart() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 1).await;
    let client = node.client();
    let session = backup::begin_backup(&client).await.unwrap();
    let abandoned = backup::begin_backup(&client).await.unwrap();
    let source = session.groups[1];
    assert_eq!(source.1.to_string().parse(), Ok(source.1));
    backup::renew_backup(&client, session.id).await.unwrap();
    assert_eq!(backup::fetch_backup_status(&client).await.unwrap().holds.len(), 2);
    assert!(backup::read_export_frame(&client, session.id, source, 0).await.unwrap().is_some());

    backup::end_backup(&client, session.id, Some("nightly")).await.unwrap();
    assert!(matches!(backup::renew_backup(&client, session.id).await, Err(BackupError::Lapsed(_))));
    assert!(matches!(backup::end_backup(&client, 7, Some("unknown")).await, Err(BackupError::Lapsed(_))));
    wait_until("the export is dropped", || async {
        matches!(backup::read_export_frame(&client, session.id, source, 0).await, Err(BackupError::Failed { .. }))
    })
    .await;
    assert!(backup::read_export_frame(&client, abandoned.id, abandoned.groups[1], 0).await.unwrap().is_some());
    drop(client);
    node.shutdown().await;

    let node = start_node(dir.path(), 1).await;
    let client = node.client();
    let lost = backup::read_export_frame(&client, abandoned.id, abandoned.groups[1], 1).await;
    assert!(matches!(lost, Err(BackupError::Failed { .. })), "{lost:?}");
    assert_eq!(backup::fetch_backup_status(&client).await.unwrap().last_completed.unwrap().name, "nightly");
    node.shutdown().await;
}
