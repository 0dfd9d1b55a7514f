use std::fs;

use cairn_storage_api::cluster::Secret;
use cairn_storage_base::types::now_ms;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use tempfile::TempDir;
use tokio_rustls::TlsAcceptor;

use super::harness::until;
use super::*;
use crate::cluster::CertificateFiles;
use crate::cluster::ballot::Candidate;
use crate::server::{Server, Sockets, waiting_router};
use crate::wire::tls::MEMBER_NAME;

const ENCRYPTED: [Protocol; 3] = [Protocol::Http1, Protocol::Http2, Protocol::Http3];
const HOUR_MS: u64 = 3_600_000;

type Ca = CertifiedIssuer<'static, KeyPair>;

fn ca(name: &str) -> Ca {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    Ca::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Writes a certificate from the first of the authorities, all of which are trusted.
fn issue(dir: &TempDir, authorities: &[&Ca], change: fn(&mut CertificateParams)) -> CertificateFiles {
    let (mut params, key) = (CertificateParams::new([MEMBER_NAME.to_owned()]).unwrap(), KeyPair::generate().unwrap());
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

fn credentials_with_certificates(secret: &Secret, authorities: &[&Ca]) -> Arc<Credentials> {
    Credentials::new(secret, Some(&issue(&TempDir::new().unwrap(), authorities, |_| {}))).unwrap()
}

async fn serve(credentials: Arc<Credentials>) -> Server {
    let ballot = Arc::new(Mutex::new(Ballot { own: Candidate { node: 1, round: 0 }, granted: None }));
    let router = waiting_router(ballot, credentials.secret()).route(path::HEALTH, axum::routing::get("ready"));
    Server::start(&Sockets::bind("127.0.0.1:0", Protocol::Http3).await.unwrap(), router, credentials).unwrap()
}

async fn fetch_ballot(
    server: &Server,
    credentials: &Arc<Credentials>,
    protocol: Protocol,
) -> Result<Ballot, CallError> {
    Remote::new(credentials.clone(), "test", protocol).waiting(&server.address.to_string()).await
}

#[track_caller]
fn assert_refused(answer: Result<Ballot, CallError>, why: &str) {
    assert!(matches!(&answer, Err(CallError::Unauthorized(text)) if text.contains(why)), "{answer:?}");
}

#[tokio::test]
async fn operator_certificates_require_both_a_certificate_and_the_secret() {
    let (secret, ours, theirs) = (Secret::random(), ca("ours"), ca("theirs"));
    let server = serve(credentials_with_certificates(&secret, &[&ours])).await;
    let secret_alone = Credentials::new(&secret, None).unwrap();
    for protocol in ENCRYPTED {
        fetch_ballot(&server, &credentials_with_certificates(&secret, &[&ours]), protocol).await.unwrap();
        assert_refused(fetch_ballot(&server, &secret_alone, protocol).await, "CA");
        assert_refused(
            fetch_ballot(&server, &credentials_with_certificates(&secret, &[&theirs, &ours]), protocol).await,
            "not trusted",
        );
        assert_refused(
            fetch_ballot(&server, &credentials_with_certificates(&Secret::random(), &[&ours]), protocol).await,
            "signature",
        );
    }
    assert_refused(fetch_ballot(&server, &secret_alone, Protocol::Plain).await, "TLS");
    for (path, expected) in [(path::HEALTH, "ready"), (path::WAITING, "the node requires TLS")] {
        let answer = plain().build().unwrap().get(format!("http://{}{path}", server.address)).send().await.unwrap();
        assert!(answer.text().await.unwrap().starts_with(expected));
    }
}

#[tokio::test]
async fn new_certificate_files_are_loaded_without_closing_connections() {
    let (secret, old, new, dir) = (Secret::random(), ca("old"), ca("new"), TempDir::new().unwrap());
    let server = serve(Credentials::new(&secret, Some(&issue(&dir, &[&old], |_| {}))).unwrap()).await;
    // The files of these two are deleted immediately.
    let (of_old, of_new) =
        (credentials_with_certificates(&secret, &[&old, &new]), credentials_with_certificates(&secret, &[&new]));
    let connected = Remote::new(of_old.clone(), "test", Protocol::Http2);
    connected.waiting(&server.address.to_string()).await.unwrap();
    for (ca, welcome, refused) in [(&new, &of_new, &of_old), (&old, &of_old, &of_new)] {
        issue(&dir, &[ca], |_| {});
        for protocol in ENCRYPTED {
            until("the files are read", async || fetch_ballot(&server, welcome, protocol).await.is_ok()).await;
            assert_refused(fetch_ballot(&server, refused, protocol).await, "not trusted");
        }
        connected.waiting(&server.address.to_string()).await.expect("no connection is ended");
    }
}

#[test]
fn files_that_others_would_refuse_are_refused_by_name() {
    let (ours, dir) = (ca("ours"), TempDir::new().unwrap());
    let refusal = |files: CertificateFiles| files.load().err().unwrap().to_string();
    assert!(refusal(issue(&dir, &[&ours], |own| own.subject_alt_names.clear())).contains(MEMBER_NAME));
    assert!(refusal(issue(&dir, &[&ours], |own| own.not_after = rcgen::date_time_ymd(2001, 1, 1))).contains("expired"));
    let for_servers = issue(&dir, &[&ours], |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    assert!(refusal(for_servers).contains("client"));
    let other_key = KeyPair::generate().unwrap().serialize_pem();
    for (name, text) in [("key", other_key), ("key", String::new()), ("ca", ca("theirs").pem()), ("ca", String::new())]
    {
        let files = issue(&dir, &[&ours], |_| {});
        fs::write(dir.path().join(name), text).unwrap();
        assert!(refusal(files).contains(dir.path().to_str().unwrap()));
    }
}

#[tokio::test]
async fn a_certificate_follows_its_clock_and_clock_skew_is_distinguished_from_a_wrong_secret() {
    let secret = Secret::random();
    let [node, member, stranger] = [&secret, &secret, &Secret::random()].map(|of| Credentials::new(of, None).unwrap());
    let (server, now) = (serve(node.clone()).await, now_ms());
    assert!(Arc::ptr_eq(&node.tls(now), &node.tls(now + 60_000)));
    assert!(!Arc::ptr_eq(&node.tls(now), &node.tls(now + HOUR_MS / 2)), "it is renewed long before it ends");
    for wrong in [now + 25 * HOUR_MS, now - 25 * HOUR_MS] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let tls = TlsAcceptor::from(node.tls(wrong).server(&[b"h2"]));
        tokio::spawn(async move { tls.accept(listener.accept().await.unwrap().0).await });
        assert_refused(Remote::new(member.clone(), "test", Protocol::Http2).waiting(&address).await, "clocks");
        for protocol in ENCRYPTED {
            node.tls(wrong);
            fetch_ballot(&server, &member, protocol).await.expect("the first handshake by the right time");
            assert_refused(fetch_ballot(&server, &stranger, protocol).await, "another cluster secret");
        }
    }
}
