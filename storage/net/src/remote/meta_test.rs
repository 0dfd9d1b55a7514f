use axum::Router;
use axum::routing::{get, post};
use cairn_storage_api::cluster::ClusterSecret;
use cairn_storage_api::meta::CommandOutcome;
use futures::future::join_all;
use http::StatusCode;
use tokio::net::TcpListener;

use super::*;
use crate::cluster::ClusterCredentials;

const GROUP: GroupId = GroupId(1);
const LEADER: DiskId = DiskId([7; 16]);

/// Starts a node that always returns this response and names [`LEADER`]. Returns its address.
async fn start_fake_node(status: StatusCode, body: Vec<u8>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let router = Router::new().route(path::CHALLENGE, get([0u8; 16])).fallback((
        status,
        [(message::LEADER_HEADER, LEADER.to_string())],
        body,
    ));
    tokio::spawn(axum::serve(listener, router).into_future());
    address
}

fn client_for(nodes: &[&String]) -> RpcClient {
    let remote = RpcClient::new(
        ClusterCredentials::new(&ClusterSecret::random(), None).unwrap(),
        "test",
        wire::RpcProtocol::Plain,
    );
    *remote.join_addresses.write() = nodes.iter().map(|node| (*node).clone()).collect();
    remote
}

#[tokio::test]
async fn a_node_that_rejects_authentication_is_skipped() {
    let skewed = start_fake_node(StatusCode::UNAUTHORIZED, Vec::new()).await;
    let healthy = start_fake_node(StatusCode::OK, wire::encode(&7u32).unwrap()).await;
    let remote = client_for(&[&skewed, &healthy]);
    assert_eq!(remote.send_to_leader_or_any_node::<u32>(GROUP, "/", Vec::new()).await.unwrap(), 7);
    assert_eq!(remote.addresses_by_preference(), [healthy, skewed], "it is asked last for a while");
}

#[tokio::test]
async fn the_error_is_refused_only_if_all_nodes_reject_authentication() {
    let skewed = start_fake_node(StatusCode::UNAUTHORIZED, Vec::new()).await;
    // A call that runs out of time returns `Unavailable` instead.
    assert!(matches!(
        client_for(&[&skewed]).send_to_leader_or_any_node::<u32>(GROUP, "/", Vec::new()).await,
        Err(ServiceError::Refused(_))
    ));
    let down = "127.0.0.1:1".to_owned();
    let both = client_for(&[&skewed, &down]);
    assert!(matches!(
        both.send_to_leader_or_any_node::<u32>(GROUP, "/", Vec::new()).await,
        Err(ServiceError::Unavailable)
    ));
}

#[tokio::test]
async fn a_map_refresh_is_unauthorized_only_if_all_nodes_reject_it() {
    let skewed = start_fake_node(StatusCode::UNAUTHORIZED, Vec::new()).await;
    let down = "127.0.0.1:1".to_owned();
    for nodes in [[&skewed, &down], [&down, &skewed]] {
        assert!(!matches!(
            client_for(&nodes).refresh_view(crate::wire::map_delta::MapFreshness::Cached).await,
            Ok(()) | Err(RpcError::Unauthorized(_))
        ));
    }
    assert!(matches!(
        client_for(&[&skewed]).refresh_view(crate::wire::map_delta::MapFreshness::Cached).await,
        Err(RpcError::Unauthorized(_))
    ));
}

#[tokio::test]
async fn requests_go_to_the_leader_unless_it_hangs() {
    let first = start_fake_node(StatusCode::OK, wire::encode(&1u32).unwrap()).await;
    let leader = start_fake_node(StatusCode::OK, wire::encode(&2u32).unwrap()).await;
    let remote = client_for(&[&first]);
    let submit = async |group| remote.send_to_leader_or_any_node::<u32>(group, "/", Vec::new()).await.unwrap();
    remote.set_disk_locations([(LEADER, leader)].into(), &[]);
    assert_eq!([submit(GROUP).await, submit(GROUP).await, submit(GroupId(2)).await], [1, 2, 1]);
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    remote.set_disk_locations([(LEADER, silent.local_addr().unwrap().to_string())].into(), &[]);
    assert_eq!(submit(GROUP).await, 1);
    assert_eq!(remote.cached_leader(GROUP), None, "though the other node has named it again");
}

#[tokio::test]
async fn a_lookup_fails_over_unless_the_leader_returns_one_final_result_for_it() {
    let other = start_fake_node(StatusCode::OK, wire::encode(&QueryResponse::TooLarge).unwrap()).await;
    let cases: [(Vec<message::ObjectLookupResult>, &str); 4] = [
        (vec![Ok(QueryResponse::Invalid)], "Ok(Invalid)"),
        (vec![Err(ServiceError::Busy)], "Err(Busy)"),
        (vec![Err(ServiceError::Unavailable)], "Ok(TooLarge)"),
        (vec![Ok(QueryResponse::Invalid); 2], "Ok(TooLarge)"),
    ];
    for (responses, expected) in cases {
        let leader = start_fake_node(StatusCode::OK, wire::encode(&responses).unwrap()).await;
        let remote = Arc::new(client_for(&[&other]));
        remote.set_disk_locations([(LEADER, leader)].into(), &[]);
        let (group, query) = cairn_storage_testing::fixtures::object_query(0);
        remote.leaders.lock().leader_disks.insert(group, LEADER);
        assert_eq!(format!("{:?}", remote.look_up_object(group, query).await), expected);
    }
}

#[tokio::test]
async fn concurrent_commands_share_requests_and_each_gets_its_own_result() {
    const COMMANDS: u8 = 200;
    let requests = Arc::new(parking_lot::Mutex::new(0));
    let echo = {
        let requests = requests.clone();
        async move |body: Bytes| {
            *requests.lock() += 1;
            let commands: Vec<Bytes> = wire::decode(&body).unwrap();
            let result = |command: &Bytes| Ok(Ok(CommandOutcome::Progress { taken: command[0].into(), more: false }));
            wire::encode(&commands.iter().map(result).collect::<Vec<CommandResult>>()).unwrap()
        }
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let leader = listener.local_addr().unwrap().to_string();
    let router = Router::new().route(path::CHALLENGE, get([0u8; 16])).route(&path::commands(GROUP), post(echo));
    tokio::spawn(axum::serve(listener, router).into_future());
    let remote = Arc::new(client_for(&[]));
    remote.set_disk_locations([(LEADER, leader)].into(), &[]);
    remote.leaders.lock().leader_disks.insert(GROUP, LEADER);

    let results = join_all((0..COMMANDS).map(|number| remote.submit_batched(GROUP, vec![number].into()))).await;
    for (number, result) in (0..).zip(results) {
        assert_eq!(result.unwrap(), Ok(CommandOutcome::Progress { taken: number, more: false }));
    }
    let batched = usize::from(COMMANDS) - COMMAND_SLOTS;
    assert_eq!(*requests.lock(), COMMAND_SLOTS + batched.div_ceil(message::MAX_BATCHED_COMMANDS));
}
