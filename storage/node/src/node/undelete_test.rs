//! Tests that a node finishes an undelete that was interrupted between any two of its steps.

use cairn_storage_api::client::Client;
use cairn_storage_api::meta::history::HistoryCommand;
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, DirectoryState};
use cairn_storage_api::meta::{Command, RootCommand, commands, queries};
use cairn_storage_base::types::{BucketId, ROOT_GROUP};
use cairn_storage_repair::buckets::{finish_creations, finish_deletions};
use tempfile::TempDir;

use super::tests::{GROUP, create_test_bucket, start_node};

/// Creates a bucket with a window, and takes the first step of its deletion.
async fn create_and_begin_deletion(client: &Client, name: &str) -> BucketId {
    let bucket = create_test_bucket(client, name).await;
    client.submit(GROUP, HistoryCommand::SetWindow { bucket, window_ms: Some(3_600_000) }).await.unwrap().unwrap();
    client.submit(GROUP, Command::SealBucket { bucket }).await.unwrap().unwrap();
    bucket
}

async fn create_and_delete(client: &Client, name: &str) -> BucketId {
    let bucket = create_and_begin_deletion(client, name).await;
    client.submit(ROOT_GROUP, RootCommand::FreeBucket { name: name.to_owned(), bucket }).await.unwrap().unwrap();
    bucket
}

/// Takes the first step of an undelete.
async fn begin_undelete(client: &Client, bucket: BucketId, name: &str) -> DirectoryEntry {
    let (deleted, _) = client.read(GROUP, queries::DeletedBucket { bucket }).await.unwrap().unwrap();
    let bucket = BucketRecord { name: name.to_owned(), ..deleted.record };
    client.submit(ROOT_GROUP, commands::ReclaimBucket { bucket, group: GROUP, incarnation: 0 }).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_undelete_leaves_the_bucket_with_exactly_one_name_unless_it_was_purged() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 1).await;
    let client = node.client();
    let reserved = create_and_delete(&client, "reserved").await;
    begin_undelete(&client, reserved, "reserved").await;

    let reopened = create_and_delete(&client, "reopened").await;
    begin_undelete(&client, reopened, "loser").await;
    let DirectoryEntry { name, owner, .. } = begin_undelete(&client, reopened, "reopened").await;
    let reopen = HistoryCommand::Undelete { bucket: reopened, incarnation: 0, name, owner };
    client.submit(GROUP, reopen).await.unwrap().unwrap();

    let purged = create_and_delete(&client, "purged").await;
    begin_undelete(&client, purged, "purged").await;
    client.submit(GROUP, HistoryCommand::DiscardDeleted { bucket: purged, incarnation: 0 }).await.unwrap().unwrap();

    let renamed = create_and_begin_deletion(&client, "former").await;
    begin_undelete(&client, renamed, "renamed").await;
    drop(client);
    node.shutdown().await;

    let node = start_node(dir.path(), 1).await;
    let client = node.client();
    finish_creations(&*node.context, 0).await.unwrap();
    finish_deletions(&*node.context).await.unwrap();
    let entry = |name: &str| client.read(ROOT_GROUP, queries::Directory { name: name.to_owned() });
    for (name, bucket) in [("reserved", reserved), ("reopened", reopened), ("renamed", renamed)] {
        let entry = entry(name).await.unwrap().unwrap();
        assert_eq!((entry.id, entry.state), (bucket, DirectoryState::Active));
        assert!(client.read(GROUP, queries::Bucket { bucket }).await.unwrap().is_some(), "{name}");
    }
    for name in ["loser", "purged", "former"] {
        assert_eq!(entry(name).await.unwrap(), None);
    }
    node.shutdown().await;
}
