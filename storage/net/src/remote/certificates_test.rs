use std::fs;

use cairn_storage_api::cluster::ClusterSecret;
use cairn_storage_base::types::now_ms;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use tempfile::TempDir;
use tokio_rustls::TlsAcceptor;

use super::harness::wait_until;
use super::*;
use crate::cluster::CertificateFiles;
use crate::cluster::ballot::FounderCandidate;
use crate::server::{RpcServer, RpcSockets, waiting_router};
use crate::wire::tls::MEMBER_DNS_NAME;

const ENCRYPTED: [RpcProtocol; 3] = [RpcProtocol::Http1, RpcProtocol::Http2, RpcProtocol::Http3];
const HOUR_MS: u64 = 3_600_000;

type Ca = CertifiedIssuer<'static, KeyPair>;

fn new_ca(name: &str) -> Ca {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ca::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes a certificate from the first of the authorities, all of which are trusted.
fn issue_certificate(dir: &TempDir, authorities: &[&Ca], change: fn(&mut CertificateParams)) -> CertificateFiles {
    let mut params = CertificateParams::new([MEMBER_DNS_NAME.to_owned()]).unwrap();
    let key = KeyPair::generate().unwrap();
    change(&mut params);
    let write = |name: &str, pem: String| {
        fs::write(dir.path().join(name), pem).unwrap();
        dir.path().join(name)
    };
    CertificateFiles {
        ca: write("ca", authorities.iter().map(|ca| ca.pem()).collect()),
        certificate: write("certificate", params.signed_by(&key, authorities[0]).unwrap().pem()),
        key: write("key", key.serialize_pem()),
    }
}

fn credentials_with_certificates(secret: &ClusterSecret, authorities: &[&Ca]) -> Arc<ClusterCredentials> {
    ClusterCredentials::new(secret, Some(&issue_certificate(&TempDir::new().unwrap(), authorities, |_| {}))).unwrap()
}

async fn serve(credentials: Arc<ClusterCredentials>) -> RpcServer {
    let ballot = Arc::new(Mutex::new(FormationBallot { own: FounderCandidate { node: 1, round: 0 }, granted: None }));
    let router = waiting_router(ballot, credentials.secret()).route(path::HEALTH, axum::routing::get("ready"));
    RpcServer::start(&RpcSockets::bind("127.0.0.1:0", RpcProtocol::Http3).await.unwrap(), router, credentials).unwrap()
}

async fn fetch_ballot(
    server: &RpcServer,
    credentials: &Arc<ClusterCredentials>,
    protocol: RpcProtocol,
) -> Result<FormationBallot, RpcError> {
    RpcClient::new(credentials.clone(), "test", protocol).fetch_ballot(&server.address.to_string()).await
}

#[track_caller]
fn assert_refused(response: Result<FormationBallot, RpcError>, reason: &str) {
    assert!(matches!(&response, Err(RpcError::Unauthorized(text)) if text.contains(reason)), "{response:?}");
}

#[tokio::test]
async fn operator_certificates_require_both_a_certificate_and_the_secret() {
    let secret = ClusterSecret::random();
    let trusted_ca = new_ca("ours");
    let foreign_ca = new_ca("theirs");
    let server = serve(credentials_with_certificates(&secret, &[&trusted_ca])).await;
    let secret_alone = ClusterCredentials::new(&secret, None).unwrap();
    for protocol in ENCRYPTED {
        fetch_ballot(&server, &credentials_with_certificates(&secret, &[&trusted_ca]), protocol).await.unwrap();
        assert_refused(fetch_ballot(&server, &secret_alone, protocol).await, "CA");
        assert_refused(
            fetch_ballot(&server, &credentials_with_certificates(&secret, &[&foreign_ca, &trusted_ca]), protocol).await,
            "not trusted",
        );
        assert_refused(
            fetch_ballot(&server, &credentials_with_certificates(&ClusterSecret::random(), &[&trusted_ca]), protocol)
                .await,
            "signature",
        );
    }
    assert_refused(fetch_ballot(&server, &secret_alone, RpcProtocol::Plain).await, "TLS");
    for (path, expected) in [(path::HEALTH, "ready"), (path::WAITING, "the node requires TLS")] {
        let response = probe_client_builder()
            .build()
            .unwrap()
            .get(format!("http://{}{path}", server.address))
            .send()
            .await
            .unwrap();
        assert!(response.text().await.unwrap().starts_with(expected));
    }
}

#[tokio::test]
async fn new_certificate_files_are_loaded_without_closing_connections() {
    let secret = ClusterSecret::random();
    let old = new_ca("old");
    let new = new_ca("new");
    let dir = TempDir::new().unwrap();
    let server =
        serve(ClusterCredentials::new(&secret, Some(&issue_certificate(&dir, &[&old], |_| {}))).unwrap()).await;
    // The files of these two are deleted immediately.
    let old_credentials = credentials_with_certificates(&secret, &[&old, &new]);
    let new_credentials = credentials_with_certificates(&secret, &[&new]);
    let connected = RpcClient::new(old_credentials.clone(), "test", RpcProtocol::Http2);
    connected.fetch_ballot(&server.address.to_string()).await.unwrap();
    for (ca, welcome, refused) in
        [(&new, &new_credentials, &old_credentials), (&old, &old_credentials, &new_credentials)]
    {
        issue_certificate(&dir, &[ca], |_| {});
        for protocol in ENCRYPTED {
            wait_until("the files are read", async || fetch_ballot(&server, welcome, protocol).await.is_ok()).await;
            assert_refused(fetch_ballot(&server, refused, protocol).await, "not trusted");
        }
        connected.fetch_ballot(&server.address.to_string()).await.expect("no connection is ended");
    }
}

#[test]
fn unusable_certificate_files_are_rejected_with_their_path() {
    let trusted_ca = new_ca("ours");
    let dir = TempDir::new().unwrap();
    let refusal = |files: CertificateFiles| files.load().err().unwrap().to_string();
    assert!(
        refusal(issue_certificate(&dir, &[&trusted_ca], |own| own.subject_alt_names.clear())).contains(MEMBER_DNS_NAME)
    );
    assert!(
        refusal(issue_certificate(&dir, &[&trusted_ca], |own| own.not_after = rcgen::date_time_ymd(2001, 1, 1)))
            .contains("expired")
    );
    let for_servers = issue_certificate(&dir, &[&trusted_ca], |own| {
        own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]
    });
    assert!(refusal(for_servers).contains("client"));
    let other_key = KeyPair::generate().unwrap().serialize_pem();
    for (name, text) in
        [("key", other_key), ("key", String::new()), ("ca", new_ca("theirs").pem()), ("ca", String::new())]
    {
        let files = issue_certificate(&dir, &[&trusted_ca], |_| {});
        fs::write(dir.path().join(name), text).unwrap();
        assert!(refusal(files).contains(dir.path().to_str().unwrap()));
    }
}

#[tokio::test]
async fn a_certificate_follows_its_clock_and_clock_skew_is_distinguished_from_a_wrong_secret() {
    let secret = ClusterSecret::random();
    let [node, member, outsider] =
        [&secret, &secret, &ClusterSecret::random()].map(|of| ClusterCredentials::new(of, None).unwrap());
    let server = serve(node.clone()).await;
    let now = now_ms();
    assert!(Arc::ptr_eq(&node.tls_config_renewing_if_due(now), &node.tls_config_renewing_if_due(now + 60_000)));
    assert!(
        !Arc::ptr_eq(&node.tls_config_renewing_if_due(now), &node.tls_config_renewing_if_due(now + HOUR_MS / 2)),
        "it is renewed long before it ends"
    );
    for wrong in [now + 25 * HOUR_MS, now - 25 * HOUR_MS] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let tls = TlsAcceptor::from(node.tls_config_renewing_if_due(wrong).server_config(&[b"h2"]));
        tokio::spawn(async move { tls.accept(listener.accept().await.unwrap().0).await });
        assert_refused(
            RpcClient::new(member.clone(), "test", RpcProtocol::Http2).fetch_ballot(&address).await,
            "clocks",
        );
        for protocol in ENCRYPTED {
            node.tls_config_renewing_if_due(wrong);
            fetch_ballot(&server, &member, protocol).await.expect("the first handshake by the right time");
            assert_refused(fetch_ballot(&server, &outsider, protocol).await, "another cluster secret");
        }
    }
}
