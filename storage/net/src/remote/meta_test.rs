use axum::Router;
use axum::routing::get;
use cairn_storage_api::cluster::Secret;
use http::StatusCode;
use tokio::net::TcpListener;

use super::*;
use crate::cluster::Credentials;

const GROUP: GroupId = GroupId(1);
const LEADER: DiskId = DiskId([7; 16]);

/// Starts a node that always returns this response and names [`LEADER`]. Returns its address.
async fn node(status: StatusCode, body: Vec<u8>) -> String {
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

fn remote(nodes: &[&String]) -> Remote {
    let remote = Remote::new(Credentials::new(&Secret::random(), None).unwrap(), "test", wire::Protocol::Plain);
    *remote.joins.write() = nodes.iter().map(|node| (*node).clone()).collect();
    remote
}

#[tokio::test]
async fn a_node_that_rejects_authentication_is_skipped() {
    let skewed = node(StatusCode::UNAUTHORIZED, Vec::new()).await;
    let right = node(StatusCode::OK, wire::encode(&7u32).unwrap()).await;
    let remote = remote(&[&skewed, &right]);
    assert_eq!(remote.submit::<u32>(GROUP, "/", Vec::new()).await.unwrap(), 7);
    assert_eq!(remote.nodes(), [right, skewed], "it is asked last for a while");
}

#[tokio::test]
async fn the_error_is_refused_only_if_all_nodes_reject_authentication() {
    let skewed = node(StatusCode::UNAUTHORIZED, Vec::new()).await;
    // A call that runs out of time returns `Unavailable` instead.
    assert!(matches!(remote(&[&skewed]).submit::<u32>(GROUP, "/", Vec::new()).await, Err(ServiceError::Refused(_))));
    let down = "127.0.0.1:1".to_owned();
    let both = remote(&[&skewed, &down]);
    assert!(matches!(both.submit::<u32>(GROUP, "/", Vec::new()).await, Err(ServiceError::Unavailable)));
}

#[tokio::test]
async fn a_map_refresh_is_unauthorized_only_if_all_nodes_reject_it() {
    let skewed = node(StatusCode::UNAUTHORIZED, Vec::new()).await;
    let down = "127.0.0.1:1".to_owned();
    for nodes in [[&skewed, &down], [&down, &skewed]] {
        assert!(!matches!(
            remote(&nodes).refresh(crate::wire::map_delta::Freshness::Cached).await,
            Ok(()) | Err(CallError::Unauthorized(_))
        ));
    }
    assert!(matches!(
        remote(&[&skewed]).refresh(crate::wire::map_delta::Freshness::Cached).await,
        Err(CallError::Unauthorized(_))
    ));
}

#[tokio::test]
async fn requests_go_to_the_leader_unless_it_hangs() {
    let first = node(StatusCode::OK, wire::encode(&1u32).unwrap()).await;
    let leader = node(StatusCode::OK, wire::encode(&2u32).unwrap()).await;
    let remote = remote(&[&first]);
    let submit = async |group| remote.submit::<u32>(group, "/", Vec::new()).await.unwrap();
    remote.set_places([(LEADER, leader)].into(), &[]);
    assert_eq!([submit(GROUP).await, submit(GROUP).await, submit(GroupId(2)).await], [1, 2, 1]);
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    remote.set_places([(LEADER, silent.local_addr().unwrap().to_string())].into(), &[]);
    assert_eq!(submit(GROUP).await, 1);
    assert_eq!(remote.leader(GROUP), None, "though the other node has named it again");
}

#[tokio::test]
async fn a_lookup_fails_over_unless_the_leader_returns_one_final_result_for_it() {
    let other = node(StatusCode::OK, wire::encode(&Answer::TooLarge).unwrap()).await;
    let cases: [(Vec<message::LookedUp>, &str); 4] = [
        (vec![Ok(Answer::Invalid)], "Ok(Invalid)"),
        (vec![Err(ServiceError::Busy)], "Err(Busy)"),
        (vec![Err(ServiceError::Unavailable)], "Ok(TooLarge)"),
        (vec![Ok(Answer::Invalid); 2], "Ok(TooLarge)"),
    ];
    for (answers, expected) in cases {
        let leader = node(StatusCode::OK, wire::encode(&answers).unwrap()).await;
        let remote = Arc::new(remote(&[&other]));
        remote.set_places([(LEADER, leader)].into(), &[]);
        let (group, query) = cairn_storage_testing::fixtures::key(0);
        remote.leaders.lock().disks.insert(group, LEADER);
        assert_eq!(format!("{:?}", remote.look_up(group, query).await), expected);
    }
}
