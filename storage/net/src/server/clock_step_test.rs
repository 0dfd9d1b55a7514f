//! Tests that callers get a node's new challenge after its clock was set back.

use std::time::Duration;

use axum::extract::Request;
use cairn_storage_base::types::now_ms;
use futures::future::join_all;
use http::{HeaderMap, Method};

use super::*;
use crate::cluster::ClusterCredentials;
use crate::cluster::ballot::FounderCandidate;
use crate::remote::RpcClient;
use crate::wire::auth::SignedBody;
use crate::wire::{RpcProtocol, RpcSigner};

/// Lets the verifier accept a request while its clock is two hours ahead.
fn verify_with_fast_clock(verifier: &RpcVerifier, secret: &ClusterSecret) {
    let now = now_ms() + 7_200_000;
    let mut headers = HeaderMap::new();
    let signer = RpcSigner::new(secret, verifier.challenge());
    signer.add_signature_headers(&mut headers, &Method::GET, "/", SignedBody::Chunk, &RpcContext::default(), now);
    verifier.verify_headers_and_reject_replay(&headers, &Method::GET, "/", || now).unwrap();
}

#[tokio::test]
async fn one_request_after_a_step_back_makes_all_callers_reconnect() {
    let secret = ClusterSecret::random();
    let credentials = ClusterCredentials::new(&secret, None).unwrap();
    for protocol in [RpcProtocol::Plain, RpcProtocol::Http1, RpcProtocol::Http2, RpcProtocol::Http3] {
        let verifier = Arc::new(RpcVerifier::new(&secret));
        let authenticate = async |verifier: State<Arc<RpcVerifier>>, request: Request| {
            admission::authenticate_with(&verifier, &request).map_err(admission::log_and_reject_auth_failure)?;
            reply::encode_response(&FormationBallot { own: FounderCandidate { node: 1, round: 0 }, granted: None })
        };
        let router = Router::new()
            .route(path::CHALLENGE, get(async |verifier: State<Arc<RpcVerifier>>| verifier.challenge()))
            .fallback(authenticate);
        let sockets = RpcSockets::bind("127.0.0.1:0", protocol).await.unwrap();
        let _server = RpcServer::start(&sockets, router.with_state(verifier.clone()), credentials.clone()).unwrap();
        let address = sockets.address.to_string();
        let callers = [(); 2].map(|()| RpcClient::new(credentials.clone(), "test", protocol));
        let call = async |caller: &RpcClient| caller.fetch_ballot(&address).await.map(drop);
        // Over HTTP/1.1, concurrent requests leave several connections in each pool.
        let call_from_all = async || {
            for result in join_all(callers.iter().cycle().take(6).map(&call)).await {
                result.unwrap_or_else(|error| panic!("{protocol:?}: {error}"));
            }
        };
        call_from_all().await;
        verify_with_fast_clock(&verifier, &secret);
        call(&callers[0]).await.unwrap_err();
        tokio::time::sleep(Duration::from_millis(300)).await;
        call_from_all().await;
    }
}
