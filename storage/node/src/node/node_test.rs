use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use cairn_storage_api::client::{Client, DiskError};
use cairn_storage_api::meta::command::{NewBody, WriteCondition};
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{ChunkEntry, DirectoryState, VersionSelector};
use cairn_storage_api::meta::{Command, CommandOutcome, Query, QueryResponse, RootCommand};
use cairn_storage_base::types::{BucketId, ChunkId, ClusterSettings, DiskId, ManifestId, ROOT_GROUP, UserId};
use cairn_storage_net::remote;
use cairn_storage_repair::RepairOptions;
use cairn_storage_repair::{self as repair, MaintenanceNode};
use tempfile::TempDir;

use super::*;

pub(super) const GROUP: GroupId = GroupId(1);

pub(super) fn test_options(dir: &Path, disks: usize) -> NodeOptions {
    NodeOptions {
        directories: (1..=disks).map(|number| dir.join(format!("disk{number}"))).collect(),
        rpc: "127.0.0.1:0".to_owned(),
        reserve_bytes: 0,
        segment_len: 64 << 20,
        cache_bytes: 32 << 20,
        write_buffer_bytes: 16 << 20,
        settings: ClusterSettings { gc_grace_ms: Some(2_000), ..ClusterSettings::default() },
        repair: RepairOptions { settle_ms: 200, ..RepairOptions::default() },
        ..NodeOptions::default()
    }
}

pub(super) async fn start_node(dir: &Path, disks: usize) -> Node {
    Node::start(test_options(dir, disks)).await.unwrap()
}

/// A bucket that is ready for objects.
pub(super) async fn create_test_bucket(client: &Client, name: &str) -> BucketId {
    let owner = root_user(client).await;
    let reserve = RootCommand::ReserveBucket { name: name.to_owned(), owner, region: "r".to_owned(), group: GROUP };
    let CommandOutcome::Directory(entry) = client.command(ROOT_GROUP, Command::Root(reserve)).await.unwrap().unwrap()
    else {
        panic!("not a directory entry");
    };
    let bucket = entry.clone().into();
    client.command(GROUP, Command::CreateBucket { bucket }).await.unwrap().unwrap();
    let activate = RootCommand::ActivateBucket { name: name.to_owned(), bucket: entry.id };
    client.command(ROOT_GROUP, Command::Root(activate)).await.unwrap().unwrap();
    entry.id
}

async fn root_user(client: &Client) -> UserId {
    match client.query(ROOT_GROUP, Query::Users).await.unwrap() {
        QueryResponse::Users(users) => users.iter().find(|user| user.root).unwrap().id,
        other => panic!("{other:?}"),
    }
}

/// Stores a chunk on every disk that is up and makes it an object.
pub(super) async fn put_object(client: &Client, bucket: BucketId, key: &str, data: &'static [u8]) -> ChunkId {
    let disks: Vec<DiskId> = client.map().disks.iter().map(|disk| disk.id).collect();
    put_object_on(client, bucket, key, data, &disks).await
}

/// Like `put`, with `disks` as the chunk's assigned disks.
pub(super) async fn put_object_on(
    client: &Client,
    bucket: BucketId,
    key: &str,
    data: &'static [u8],
    disks: &[DiskId],
) -> ChunkId {
    let chunk = ChunkId::from_content(GROUP, data);
    let mut acknowledged = 0;
    for (bit, disk) in disks.iter().enumerate().filter(|(_, disk)| client.is_up(**disk)) {
        client.disk_service(*disk).unwrap().put(chunk, vec![Bytes::from_static(data)]).await.unwrap();
        acknowledged |= 1 << bit;
    }
    let body = NewBody::Chunks {
        id: ManifestId::random(),
        chunks: vec![ChunkEntry::new(chunk.hash, data.len() as u32)],
        disks: disks.to_vec(),
        acknowledged: vec![acknowledged],
        homes: vec![(1 << disks.len()) - 1],
        oldest_touch_age_ms: 0,
        round: 0,
        is_pending: false,
    };
    let command = cairn_storage_testing::fixtures::put_command(bucket, key, data.len() as u64, body);
    client.command(GROUP, command).await.unwrap().unwrap();
    chunk
}

pub(super) async fn has_chunk(client: &Client, disk: DiskId, chunk: ChunkId, data: &[u8]) -> bool {
    match client.disk_service(disk).unwrap().get(chunk, 0..data.len() as u32).await {
        Ok(pieces) => pieces.concat() == data,
        Err(DiskError::NotFound | DiskError::Unreadable(_) | DiskError::Unavailable(_)) => false,
        Err(error) => panic!("{error}"),
    }
}

/// Waits up to 40 seconds for a condition.
pub(super) async fn wait_until<F: Future<Output = bool>>(description: &str, mut condition: impl FnMut() -> F) {
    let started = Instant::now();
    while !condition().await {
        assert!(started.elapsed() < Duration::from_secs(40), "{description}: not within 40 seconds");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_three_disks_forms_a_cluster_and_keeps_its_data_across_a_restart() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 3).await;
    assert!(node.is_ready());
    assert_eq!((node.map().achievable_copy_count(), node.map().groups.len()), (3, 5));
    assert!(node.map().groups.iter().all(|group| group.replicas.len() == 3));
    let root = node.root_credentials().0.cloned();
    let is_generated = node.root_credentials().1;
    assert!(is_generated && root.is_some());
    let client = node.client();
    let secret = node.secret().clone();
    let bucket = create_test_bucket(&client, "things").await;
    let chunk = put_object(&client, bucket, "a", b"the bytes of an object").await;
    node.shutdown().await;

    let node = start_node(dir.path(), 3).await;
    assert_eq!(node.secret(), &secret);
    assert_eq!((node.root_credentials().0, node.root_credentials().1), (root.as_ref(), false));
    let client = node.client();
    for disk in &node.map().disks {
        assert!(has_chunk(&client, disk.id, chunk, b"the bytes of an object").await);
    }
    assert_eq!(
        client.query(GROUP, Query::Referenced { hashes: vec![chunk.hash] }).await.unwrap(),
        QueryResponse::Referenced(vec![true])
    );
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_disk_forms_a_cluster_of_one_copy() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 1).await;
    assert!(node.is_ready());
    assert_eq!(node.map().achievable_copy_count(), 1);
    create_test_bucket(&node.client(), "things").await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_start_on_the_same_directories_is_refused() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 2).await;
    let refused = Node::start(test_options(dir.path(), 2)).await.err().unwrap();
    assert!(matches!(refused, StartError::Locked(_)), "{refused}");
    node.shutdown().await;
    start_node(dir.path(), 2).await.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_full_a_disk_that_is_lost_at_runtime_returns_and_is_repaired() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 3).await;
    let client = node.client();
    let bucket = create_test_bucket(&client, "things").await;
    put_object(&client, bucket, "before", b"before").await;
    let lost = node.status().disks[1].id;
    let disk_path = dir.path().join("disk2");
    let away_path = dir.path().join("away");
    std::fs::create_dir(&away_path).unwrap();
    std::process::Command::new("mv").arg(&disk_path).arg(&away_path).status().unwrap();
    wait_until("the loss is seen", || async { node.status().absent.len() == 1 }).await;
    assert!(!client.is_up(lost));

    let while_away = put_object(&client, bucket, "while-away", b"while away").await;
    assert!(!has_chunk(&client, lost, while_away, b"while away").await);
    std::process::Command::new("mv").arg(away_path.join("disk2")).arg(&disk_path).status().unwrap();
    wait_until("the disk is back", || async { client.is_up(lost) }).await;
    wait_until("the chunk is repaired", || has_chunk(&client, lost, while_away, b"while away")).await;
    wait_until("the queue is empty", || async {
        client.query(GROUP, Query::Repairs { limit: 10 }).await.unwrap() == QueryResponse::Repairs(Vec::new())
    })
    .await;
    assert_eq!(node.status().replicas.len(), 15);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_is_missing_at_a_start_is_absent_until_it_comes_back() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 3).await;
    let bucket = create_test_bucket(&node.client(), "things").await;
    let ids: Vec<DiskId> = node.status().disks.iter().map(|disk| disk.id).collect();
    node.shutdown().await;
    let disk_path = dir.path().join("disk1");
    let away_path = dir.path().join("away");
    std::process::Command::new("mv").arg(&disk_path).arg(&away_path).status().unwrap();

    let node = start_node(dir.path(), 3).await;
    assert!(node.is_ready() && !disk_path.exists());
    let client = node.client();
    let chunk = put_object(&client, bucket, "one", b"one").await;
    assert!(!client.is_up(ids[0]) && client.disk_service(ids[0]).is_some());
    node.shutdown().await;

    let node = start_node(dir.path(), 3).await;
    assert_eq!(node.status().absent.len(), 1);
    let client = node.client();
    std::process::Command::new("mv").arg(&away_path).arg(&disk_path).status().unwrap();
    wait_until("the disk is back", || async { client.is_up(ids[0]) }).await;
    wait_until("the chunk is repaired", || has_chunk(&client, ids[0], chunk, b"one")).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_full_an_empty_directory_in_the_place_of_a_disk_is_filled_as_a_new_disk() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 3).await;
    let bucket = create_test_bucket(&node.client(), "things").await;
    let chunk = put_object(&node.client(), bucket, "one", b"one").await;
    let lost = node.status().disks[1].id;
    node.shutdown().await;
    let disk_path = dir.path().join("disk2");
    std::fs::remove_dir_all(&disk_path).unwrap();
    std::fs::create_dir(&disk_path).unwrap();

    let node = start_node(dir.path(), 3).await;
    let client = node.client();
    let new = node.status().disks[1].id;
    assert_ne!(new, lost);
    wait_until("the chunk is there", || has_chunk(&client, new, chunk, b"one")).await;
    wait_until("the new disk votes", || async {
        let voters =
            |group: &cairn_storage_base::types::GroupEntry| group.replicas.iter().any(|(_, disk)| *disk == new);
        let map = node.map();
        map.groups.iter().all(|group| voters(group) && group.replicas.len() == 3 && group.leaving.is_empty())
            && map.disk(lost).is_some_and(|entry| entry.state == cairn_storage_base::types::DiskState::Removed)
    })
    .await;
    put_object(&client, bucket, "two", b"two").await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreferenced_chunks_are_deleted_after_the_grace_time_and_live_ones_stay() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 2).await;
    let client = node.client();
    let bucket = create_test_bucket(&client, "things").await;
    let live = put_object(&client, bucket, "live", b"live").await;
    let deleted = put_object(&client, bucket, "deleted", b"deleted").await;
    let orphan = ChunkId::from_content(GROUP, b"orphan");
    let disks: Vec<DiskId> = node.map().disks.iter().map(|disk| disk.id).collect();
    client.disk_service(disks[0]).unwrap().put(orphan, vec![Bytes::from_static(b"orphan")]).await.unwrap();
    let target = cairn_storage_api::meta::command::DeleteTarget {
        key: "deleted".to_owned(),
        condition: WriteCondition::Always,
        modified_ms: None,
        size: None,
    };
    client.command(GROUP, Command::DeleteObjects { bucket, targets: vec![target] }).await.unwrap().unwrap();
    assert!(has_chunk(&client, disks[0], orphan, b"orphan").await);
    wait_until("the garbage is gone", || async {
        !has_chunk(&client, disks[0], orphan, b"orphan").await
            && !has_chunk(&client, disks[0], deleted, b"deleted").await
            && !has_chunk(&client, disks[1], deleted, b"deleted").await
    })
    .await;
    assert!(has_chunk(&client, disks[0], live, b"live").await && has_chunk(&client, disks[1], live, b"live").await);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_copy_that_is_not_queued_is_found_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 3).await;
    let client = node.client();
    let bucket = create_test_bucket(&client, "things").await;
    let chunk = put_object(&client, bucket, "a", b"a chunk").await;
    let lacking_disk = node.context.state.open_local_disks()[2].clone();
    // A concurrent scan clears the garbage mark.
    wait_until("the copy is dropped", || async {
        lacking_disk.store.mark_garbage(vec![chunk]).await.unwrap();
        // Let the millisecond clock advance past the mark.
        tokio::time::sleep(Duration::from_millis(5)).await;
        lacking_disk.store.delete_if_marked_past_grace(chunk, 1).await.unwrap()
    })
    .await;
    assert!(!has_chunk(&client, lacking_disk.id(), chunk, b"a chunk").await);
    drop(lacking_disk);
    node.shutdown().await;
    let node = start_node(dir.path(), 3).await;
    let client = node.client();
    let lacking_disk = node.context.state.open_local_disks()[2].id();
    wait_until("the copy is restored", || has_chunk(&client, lacking_disk, chunk, b"a chunk")).await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_client_behaves_like_an_in_process_one() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 3).await;
    let address = vec!["127.0.0.1:1".to_owned(), node.rpc_address().to_string()];
    let credentials = ClusterCredentials::new(node.secret(), None).unwrap();
    let client = remote::connect_to_cluster(&address, credentials, wire::RpcProtocol::Http2, Duration::from_secs(10))
        .await
        .unwrap();
    assert_eq!(client.map(), node.map());
    let bucket = create_test_bucket(&client, "things").await;
    let chunk = put_object(&client, bucket, "a", b"the bytes of an object").await;
    let disk = node.map().disks[0].id;
    assert!(has_chunk(&client, disk, chunk, b"the bytes of an object").await);
    assert!(has_chunk(&node.client(), disk, chunk, b"the bytes of an object").await);
    let service = client.disk_service(disk).unwrap();
    assert_eq!(service.get(chunk, 4..9).await.unwrap().concat(), b"bytes");
    let other = ChunkId::from_content(GROUP, b"not there");
    assert_eq!(service.touch(vec![chunk, other]).await.unwrap(), [true, false]);
    assert!(matches!(service.get(other, 0..9).await, Err(DiskError::NotFound)));
    assert!(matches!(service.get(chunk, 0..9999).await, Err(DiskError::Refused(_))));
    let wrong_bytes = service.put(other, vec![Bytes::from_static(b"not these bytes")]).await;
    assert!(matches!(wrong_bytes, Err(DiskError::Refused(_))), "{wrong_bytes:?}");
    assert!(!has_chunk(&node.client(), disk, other, b"not there").await);
    assert!(client.disk_service(DiskId::random()).is_none());

    let lookup = |number: u64| {
        let key = if number.is_multiple_of(3) { "absent" } else { "a" }.to_owned();
        Query::Object {
            bucket,
            key,
            which: VersionSelector::Current,
            wanted: ByteSelection::From(number % 20),
            limit: 1,
        }
    };
    let responses = futures::future::join_all((0..100).map(|number| client.query(GROUP, lookup(number)))).await;
    for (number, answer) in (0..).zip(responses) {
        assert_eq!(answer.unwrap(), node.client().query(GROUP, lookup(number)).await.unwrap());
    }

    let large: Vec<u8> = (0..8 << 20).map(|position: u32| (position >> 3) as u8).collect();
    let id = ChunkId::from_content(GROUP, &large);
    let large = Bytes::from(large);
    service.put(id, vec![large.slice(..3), large.slice(3..5_000_000), large.slice(5_000_000..)]).await.unwrap();
    assert_eq!(service.get(id, 0..large.len() as u32).await.unwrap().concat(), large);
    node.shutdown().await;
    wait_until("the disks count as down", || async { !client.is_up(disk) }).await;
    assert!(matches!(service.get(chunk, 4..9).await, Err(DiskError::Unavailable(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_secret_only_the_health_check_is_served() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 1).await;
    let address = node.rpc_address().to_string();
    let wrong = ClusterCredentials::new(&ClusterSecret::new("this is another secret").unwrap(), None).unwrap();
    let refused = remote::connect_to_cluster(
        std::slice::from_ref(&address),
        wrong,
        wire::RpcProtocol::Http2,
        Duration::from_secs(5),
    )
    .await;
    assert!(matches!(refused, Err(remote::ClusterConnectError::Refused(_))));
    let http = remote::probe_client_builder().build().unwrap();
    let disk = node.map().disks[0].id;
    let chunk = ChunkId::from_content(GROUP, b"x");
    for (method, path) in [
        ("GET", "/v1/map".to_owned()),
        ("POST", "/v1/raft".to_owned()),
        ("POST", "/v1/groups/0/query".to_owned()),
        ("POST", "/v1/groups/0/commands".to_owned()),
        ("POST", "/v1/groups/0/lookups".to_owned()),
        ("POST", "/v1/groups/0/command".to_owned()),
        ("GET", format!("/v1/disks/{disk}/chunks/{chunk}?start=0&end=1")),
        ("PUT", format!("/v1/disks/{disk}/chunks/{chunk}")),
        ("POST", format!("/v1/disks/{disk}/touch")),
    ] {
        let request = http.request(method.parse().unwrap(), format!("http://{address}{path}")).body("x");
        assert_eq!(request.send().await.unwrap().status(), 401, "{method} {path}");
    }
    let health = http.get(format!("http://{address}/v1/health")).send().await.unwrap();
    assert_eq!(health.status(), 200);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_without_a_majority_waits_for_the_disks_that_are_missing() {
    let dir = TempDir::new().unwrap();
    start_node(dir.path(), 3).await.shutdown().await;
    let away_path = dir.path().join("away");
    std::fs::create_dir(&away_path).unwrap();
    let disks = ["disk1", "disk3"];
    let out = away_path.clone();
    for disk in disks {
        std::process::Command::new("mv").arg(dir.path().join(disk)).arg(&out).status().unwrap();
    }
    let starting = test_options(dir.path(), 3);
    let root = dir.path().to_owned();
    let restore_disks = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(2)).await;
        for disk in disks {
            std::process::Command::new("mv").arg(away_path.join(disk)).arg(&root).status().unwrap();
        }
    });
    let node = Node::start(starting).await.unwrap();
    restore_disks.await.unwrap();
    wait_until("all groups have a leader", || async { node.is_ready() }).await;
    create_test_bucket(&node.client(), "things").await;
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_start_that_was_killed_resumes() {
    let dir = TempDir::new().unwrap();
    start_node(dir.path(), 3).await.shutdown().await;
    for path in test_options(dir.path(), 3).directories {
        let file = path.join("cairn.json");
        let text = std::fs::read_to_string(&file).unwrap().replace("\"formed\": true", "\"formed\": false");
        std::fs::write(file, text).unwrap();
    }
    // One disk has no metadata directory yet.
    std::fs::remove_dir_all(dir.path().join("disk3/meta")).unwrap();
    let node = start_node(dir.path(), 3).await;
    assert!(node.is_ready());
    create_test_bucket(&node.client(), "things").await;
    assert_eq!(node.status().replicas.len(), 15);
    node.shutdown().await;
}

async fn directory_entry(client: &Client, name: &str) -> Option<cairn_storage_api::meta::record::DirectoryEntry> {
    match client.query(ROOT_GROUP, Query::Directory { name: name.to_owned() }).await.unwrap() {
        QueryResponse::Directory(entry) => entry,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_bucket_creations_and_deletions_are_completed() {
    let dir = TempDir::new().unwrap();
    let node = start_node(dir.path(), 1).await;
    let client = node.client();
    let maintenance: &dyn MaintenanceNode = &*node.context;
    let owner = root_user(&client).await;
    let reserve =
        |name: &str| RootCommand::ReserveBucket { name: name.to_owned(), owner, region: "r".to_owned(), group: GROUP };
    client.command(ROOT_GROUP, Command::Root(reserve("reserved"))).await.unwrap().unwrap();
    repair::buckets::finish_creations(maintenance, 60_000).await.unwrap();
    assert_eq!(directory_entry(&client, "reserved").await.unwrap().state, DirectoryState::Creating);
    repair::buckets::finish_creations(maintenance, 0).await.unwrap();
    let entry = directory_entry(&client, "reserved").await.unwrap();
    assert_eq!(entry.state, DirectoryState::Active);
    assert!(matches!(
        client.query(GROUP, Query::Bucket { bucket: entry.id }).await,
        Ok(QueryResponse::Bucket(Some(_)))
    ));

    let deleting = create_test_bucket(&client, "sealed").await;
    client.command(GROUP, Command::SealBucket { bucket: deleting }).await.unwrap().unwrap();
    repair::buckets::finish_deletions(maintenance).await.unwrap();
    assert_eq!(directory_entry(&client, "sealed").await, None);
    assert!(directory_entry(&client, "reserved").await.is_some());
    node.shutdown().await;
}

/// Not a test: how fast a node takes small objects. `cargo test --release -- --ignored small_puts --nocapture`
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn small_puts_per_second() {
    let dir = TempDir::new_in(std::env::var("CAIRN_BENCH_DIR").unwrap_or_else(|_| "/tmp".to_owned())).unwrap();
    let node = start_node(dir.path(), 3).await;
    let bucket = create_test_bucket(&node.client(), "things").await;
    for clients in [1, 8, 32] {
        let started = Instant::now();
        let until = started + Duration::from_secs(5);
        let workers = (0..clients).map(|worker| {
            let client = node.client();
            tokio::spawn(async move {
                let mut count = 0u64;
                while Instant::now() < until {
                    let command = cairn_storage_testing::fixtures::put_command(
                        bucket,
                        format!("{worker}/{count}"),
                        4096,
                        NewBody::Inline { id: ManifestId::random(), bytes: Bytes::from(vec![7; 4096]) },
                    );
                    client.command(GROUP, command).await.unwrap().unwrap();
                    count += 1;
                }
                count
            })
        });
        let total: u64 = join_all(workers).await.into_iter().map(Result::unwrap).sum();
        println!("{clients} clients: {:.0} puts of 4 KiB per second", total as f64 / started.elapsed().as_secs_f64());
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_epoch_query_waits_until_the_users_change() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_node(dir.path(), 1).await;
    let client = node.client();
    let epoch = async |known| match client.query(ROOT_GROUP, Query::UserEpoch { known }).await.unwrap() {
        QueryResponse::UserTable { epoch, table: None } => epoch,
        other => panic!("{other:?}"),
    };
    let first = epoch(u64::MAX).await;
    assert_eq!(epoch(first).await, first, "the long poll also returns without a change");
    // On a busy machine a change may take longer than the long poll.
    for attempt in 0.. {
        let known = epoch(u64::MAX).await;
        let change = async {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            for command in [Command::Nothing, Command::Root(RootCommand::PutGroup { name: format!("g{attempt}") })] {
                client.command(ROOT_GROUP, command).await.unwrap().unwrap();
            }
        };
        if tokio::join!(epoch(known), change).0 != known {
            break;
        }
        assert!(attempt < 60, "the long poll never reported a change");
    }
    node.shutdown().await;
}
