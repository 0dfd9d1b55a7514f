use std::net::SocketAddr;
use std::time::{Duration, Instant};

use cairn_storage_base::types::{ChunkId, DiskId, now_ms};
use cairn_storage_net::remote::probe_client_builder;
use cairn_storage_net::wire::auth::{AuthChallenge, SignedBody};
use cairn_storage_net::wire::{RpcContext, RpcSigner, path};
use cairn_storage_repair::MaintenanceNode;
use http::{HeaderMap, Method};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::tests::{test_options, wait_until};
use super::*;

const STALLED_UPLOADS: usize = 1_100;

async fn fetch_challenge(address: SocketAddr) -> AuthChallenge {
    let response = probe_client_builder()
        .build()
        .unwrap()
        .get(format!("http://{address}{}", path::CHALLENGE))
        .send()
        .await
        .unwrap();
    response.bytes().await.unwrap()[..].try_into().unwrap()
}

/// Sends the headers of a 1 MiB chunk upload and a few bytes of its body.
async fn start_stalled_upload(node: &Node, signer: &RpcSigner, disk: DiskId, number: usize) -> TcpStream {
    let chunk = ChunkId::from_content(GroupId(1), &number.to_be_bytes());
    let target = path::chunk(disk, &chunk);
    let mut headers = HeaderMap::new();
    let map = node.map();
    let context = RpcContext { cluster: Some((map.cluster, map.generation.stamp())), from: None, to: None };
    signer.add_signature_headers(&mut headers, &Method::PUT, &target, SignedBody::Chunk, &context, now_ms());
    let mut head = format!("PUT {target} HTTP/1.1\r\nhost: node\r\ncontent-length: {}\r\n", 1 << 20);
    for (name, value) in &headers {
        head.push_str(&format!("{name}: {}\r\n", value.to_str().unwrap()));
    }
    let mut stream = TcpStream::connect(node.rpc_address()).await.unwrap();
    stream.write_all(format!("{head}\r\nfew bytes").as_bytes()).await.unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_chunk_uploads_leave_a_node_up_and_trigger_no_scan() {
    let dirs = [TempDir::new().unwrap(), TempDir::new().unwrap()];
    let first = Node::start(test_options(dirs[0].path(), 1)).await.unwrap();
    let join = NodeOptions {
        join: vec![first.rpc_address().to_string()],
        secret: Some(first.secret().clone()),
        ..test_options(dirs[1].path(), 1)
    };
    let second = Node::start(join).await.unwrap();
    let state = &second.context.state;
    let disk = first.map().disks[0].id;
    let is_quiet = || async {
        let map = first.map();
        let other = second.map();
        let mut rows = map.layout.tables().flat_map(|(_, table)| table.rows());
        let is_filled = rows.all(|row| row.slots.len() == 2 && row.slots.iter().all(|slot| !slot.filling));
        is_filled
            && map.achievable_copy_count() == 2
            && map == other
            && map.groups.iter().all(|group| group.replicas.len() == 2)
    };
    wait_until("the nodes know each other", || async { is_quiet().await && ClusterDisks::is_up(&**state, disk) }).await;
    let change_count = MaintenanceNode::generation(&*second.context);

    let signer = RpcSigner::new(first.secret(), fetch_challenge(first.rpc_address()).await);
    let mut stalled = Vec::new();
    for number in 0..STALLED_UPLOADS {
        stalled.push(start_stalled_upload(&first, &signer, disk, number).await);
    }
    // Longer than the heartbeat timeout.
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(6) {
        assert!(ClusterDisks::is_up(&**state, disk), "it is down after {:?}", started.elapsed());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(MaintenanceNode::generation(&*second.context), change_count, "the stall triggered a disk scan");
    assert!(state.rpc.fetch_view(&first.rpc_address().to_string()).await.is_ok(), "the node still serves its map");
    drop(stalled);
    second.shutdown().await;
    first.shutdown().await;
}
