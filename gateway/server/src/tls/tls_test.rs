use std::fs;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, KeyPair, PKCS_RSA_SHA256, date_time_ymd};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

use super::certificate::validity_period;
use super::*;
use crate::options::ServerLimits;
use crate::server::stream::Http1Stream;
use crate::server::tests::{
    LIVENESS_REQUEST, RunningTestServer, assert_refused, is_closed, read_response, start_server_with,
};

/// A polling interval short enough for tests.
const SHORT_POLL_INTERVAL: Duration = Duration::from_millis(20);

fn load(files: Vec<TlsPemFiles>) -> Result<Arc<TlsTerminator>, TlsError> {
    TlsTerminator::load(files, &TlsOptions::default())
}

fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", STANDARD.encode(der))
}

/// Issues self-signed certificates into a temporary directory.
struct TestIssuer(TempDir);

impl TestIssuer {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn files(&self, name: &str) -> TlsPemFiles {
        TlsPemFiles {
            certificate: self.0.path().join(format!("{name}.crt")),
            key: self.0.path().join(format!("{name}.key")),
        }
    }

    fn issue(&self, name: &str, hosts: &[&str]) -> TlsPemFiles {
        self.issue_with_key(name, hosts, &KeyPair::generate().unwrap(), 2040)
    }

    fn issue_with_key(&self, name: &str, hosts: &[&str], key: &KeyPair, year: i32) -> TlsPemFiles {
        self.issue_with_validity(name, hosts, key, (1975, year))
    }

    fn issue_with_validity(
        &self,
        name: &str,
        hosts: &[&str],
        key: &KeyPair,
        (begins, year): (i32, i32),
    ) -> TlsPemFiles {
        let mut params =
            CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>()).unwrap();
        params.not_before = date_time_ymd(begins, 2, 3);
        params.not_after = date_time_ymd(year, 2, 3);
        let files = self.files(name);
        fs::write(&files.key, key.serialize_pem()).unwrap();
        fs::write(&files.certificate, params.self_signed(key).unwrap().pem()).unwrap();
        files
    }
}

fn certificate_of(files: &TlsPemFiles) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(&files.certificate).unwrap()
}

/// Builds a client that trusts the given certificates and offers the given TLS versions and ALPN protocols.
fn connector(trusted: &[&TlsPemFiles], versions: &[&'static SupportedProtocolVersion], alpn: &[&str]) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    for files in trusted {
        roots.add(certificate_of(files)).unwrap();
    }
    let config = ClientConfig::builder_with_provider(crypto_provider()).with_protocol_versions(versions).unwrap();
    let mut config = config.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    TlsConnector::from(Arc::new(config))
}

async fn connect(server: &RunningTestServer, trusted: &[&TlsPemFiles], host: &str) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(server.address).await?;
    let host = ServerName::try_from(host.to_owned()).unwrap();
    connector(trusted, &[&TLS13, &TLS12], &[]).connect(host, stream).await
}

fn peer_certificate(stream: &TlsStream<TcpStream>) -> CertificateDer<'static> {
    stream.get_ref().1.peer_certificates().unwrap()[0].clone().into_owned()
}

async fn is_alive(stream: &mut TlsStream<TcpStream>) -> bool {
    stream.write_all(LIVENESS_REQUEST).await.unwrap();
    read_response(stream).await.unwrap().starts_with("HTTP/1.1 200")
}

#[tokio::test]
async fn without_http_2_http_1_is_spoken_over_tls_1_2_and_1_3_whatever_else_a_client_offers() {
    let issuer = TestIssuer::new();
    let files = issuer.issue("one", &["localhost"]);
    let server = start_server_with(ServerLimits::default(), Some(load(vec![files.clone()]).unwrap())).await;
    for (version, name) in [(&TLS12, rustls::ProtocolVersion::TLSv1_2), (&TLS13, rustls::ProtocolVersion::TLSv1_3)] {
        for alpn in [&[][..], &["http/1.1"], &["h2", "http/1.1"]] {
            let stream = TcpStream::connect(server.address).await.unwrap();
            let host = ServerName::try_from("localhost").unwrap();
            let mut stream = connector(&[&files], &[version], alpn).connect(host, stream).await.unwrap();
            assert_eq!(stream.get_ref().1.protocol_version(), Some(name));
            let agreed = stream.get_ref().1.alpn_protocol();
            assert_eq!(agreed, (!alpn.is_empty()).then_some(&b"http/1.1"[..]));
            assert!(is_alive(&mut stream).await && is_alive(&mut stream).await);
        }
    }
}

#[tokio::test]
async fn http_2_is_offered_to_connections_that_have_a_slot() {
    let issuer = TestIssuer::new();
    let files = issuer.issue("one", &["localhost"]);
    let tls = TlsTerminator::load(vec![files.clone()], &TlsOptions { http2: true, client_ca: None }).unwrap();
    let server = start_server_with(ServerLimits { connections: 2, ..ServerLimits::default() }, Some(tls)).await;
    let mut open = Vec::new();
    for (version, agreed) in [(&TLS12, "h2"), (&TLS13, "h2"), (&TLS13, "http/1.1")] {
        let host = ServerName::try_from("localhost").unwrap();
        let stream = TcpStream::connect(server.address).await;
        let stream =
            connector(&[&files], &[version], &["h2", "http/1.1"]).connect(host, stream.unwrap()).await.unwrap();
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(agreed.as_bytes()));
        open.push(stream);
    }
    assert!(is_alive(&mut open[2]).await);
}

#[tokio::test]
async fn keys_of_every_kind_are_served() {
    let issuer = TestIssuer::new();
    let rsa = KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap();
    let ec = KeyPair::generate().unwrap();
    for (key, label) in [(&rsa, None), (&rsa, Some("RSA PRIVATE KEY")), (&ec, None), (&ec, Some("EC PRIVATE KEY"))] {
        let files = issuer.issue_with_key("key", &["localhost"], key, 2040);
        if let Some(label) = label {
            // PKCS#8 wraps the older formats: a version, an algorithm, and then the key.
            let der = key.serialize_der();
            let (_, parts) = x509_parser::der_parser::parse_der(&der).unwrap();
            let inner = parts.as_sequence().unwrap()[2].as_slice().unwrap();
            // Imitate OpenSSL, which writes the curve parameters first.
            let before =
                if key.is_compatible(&PKCS_RSA_SHA256) { String::new() } else { pem("EC PARAMETERS", b"curve") };
            fs::write(&files.key, before + &pem(label, inner)).unwrap();
        }
        let server = start_server_with(ServerLimits::default(), Some(load(vec![files.clone()]).unwrap())).await;
        assert!(is_alive(&mut connect(&server, &[&files], "localhost").await.unwrap()).await, "{label:?}");
    }
}

#[tokio::test]
async fn a_client_gets_the_certificate_for_its_host_or_else_the_first() {
    let issuer = TestIssuer::new();
    let first = issuer.issue("first", &["first.example", "127.0.0.1", "unknown.example", "a.b.wild.example"]);
    let second = issuer.issue("second", &["second.example", "also.example"]);
    let wild = issuer.issue("wild", &["*.wild.example", "wild.example"]);
    let all = [&first, &second, &wild];
    let server = start_server_with(ServerLimits::default(), Some(load(all.map(Clone::clone).to_vec()).unwrap())).await;
    for (host, expected) in [
        ("first.example", &first),
        ("second.example", &second),
        ("SECOND.example", &second),
        ("also.example", &second),
        ("wild.example", &wild),
        ("bucket.wild.example", &wild),
        // A wildcard matches only one label.
        ("a.b.wild.example", &first),
        ("unknown.example", &first),
        // Clients send no SNI for an IP address.
        ("127.0.0.1", &first),
    ] {
        let stream = connect(&server, &all, host).await.unwrap_or_else(|error| panic!("{host}: {error}"));
        assert_eq!(peer_certificate(&stream), certificate_of(expected), "{host}");
    }
}

/// Waits until a new connection gets the certificate in `files`. Returns false on timeout.
async fn is_served(server: &RunningTestServer, files: &TlsPemFiles) -> bool {
    for _ in 0..500 {
        if let Ok(stream) = connect(server, &[files], "localhost").await
            && peer_certificate(&stream) == certificate_of(files)
        {
            return true;
        }
        sleep(SHORT_POLL_INTERVAL).await;
    }
    false
}

#[tokio::test]
async fn a_valid_certificate_is_reloaded_without_closing_connections_and_an_invalid_one_is_not() {
    let issuer = TestIssuer::new();
    let files = issuer.issue("served", &["localhost"]);
    let tls = Arc::new(
        TlsTerminator::load_with_poll_interval(vec![files.clone()], &TlsOptions::default(), SHORT_POLL_INTERVAL)
            .unwrap(),
    );
    let server = start_server_with(ServerLimits::default(), Some(tls)).await;
    let mut open = connect(&server, &[&files], "localhost").await.unwrap();
    assert!(is_alive(&mut open).await);

    let renewed = issuer.issue("renewed", &["localhost"]);
    fs::copy(&renewed.key, &files.key).unwrap();
    fs::copy(&renewed.certificate, &files.certificate).unwrap();
    assert!(is_served(&server, &renewed).await);
    assert!(is_alive(&mut open).await, "the open connection must survive the reload");

    let other = issuer.issue("other", &["localhost"]);
    let expired = issuer.issue_with_key("expired", &["localhost"], &KeyPair::generate().unwrap(), 2001);
    let early = issuer.issue_with_validity("early", &["localhost"], &KeyPair::generate().unwrap(), (2039, 2040));
    let corruptions: [&dyn Fn(); 5] = [
        &|| fs::write(&files.certificate, "no certificate").unwrap(),
        &|| assert!(fs::copy(&other.certificate, &files.certificate).is_ok()),
        &|| fs::remove_file(&files.certificate).unwrap(),
        &|| {
            fs::copy(&expired.key, &files.key).unwrap();
            fs::copy(&expired.certificate, &files.certificate).unwrap();
        },
        &|| {
            fs::copy(&early.key, &files.key).unwrap();
            fs::copy(&early.certificate, &files.certificate).unwrap();
        },
    ];
    for corruptions in corruptions {
        corruptions();
        sleep(SHORT_POLL_INTERVAL * 10).await;
        assert_eq!(
            peer_certificate(&connect(&server, &[&renewed], "localhost").await.unwrap()),
            certificate_of(&renewed)
        );
    }

    fs::copy(&other.key, &files.key).unwrap();
    fs::copy(&other.certificate, &files.certificate).unwrap();
    assert!(is_served(&server, &other).await, "earlier invalid files must not block a valid one");
    assert!(is_alive(&mut open).await);
}

#[tokio::test]
async fn a_stalled_handshake_closes_the_connection() {
    let issuer = TestIssuer::new();
    let tls = load(vec![issuer.issue("one", &["localhost"])]).unwrap();
    let limits = ServerLimits { head_timeout: Duration::from_millis(100), ..ServerLimits::default() };
    let server = start_server_with(limits, Some(tls)).await;
    for begun in [&[][..], &[HANDSHAKE_RECORD_TYPE], &[HANDSHAKE_RECORD_TYPE, 3, 1, 1, 0, 1]] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(begun).await.unwrap();
        assert!(is_closed(&mut stream).await);
    }
}

#[tokio::test]
async fn stalled_handshakes_take_slots_but_block_neither_health_checks_nor_shutdown() {
    let issuer = TestIssuer::new();
    let files = issuer.issue("one", &["localhost"]);
    let limits = ServerLimits { connections: 2, lane: 4, ..ServerLimits::default() };
    let mut server = start_server_with(limits, Some(load(vec![files.clone()]).unwrap())).await;
    let mut silent = Vec::new();
    for _ in 0..10 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&[HANDSHAKE_RECORD_TYPE]).await.unwrap();
        silent.push(stream);
    }
    assert!(is_alive(&mut connect(&server, &[&files], "localhost").await.unwrap()).await);
    let mut other = connect(&server, &[&files], "localhost").await.unwrap();
    other.write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    assert_refused(&mut other, "503", "SlowDown").await;
    server.stop.take().unwrap().send(()).unwrap();
    timeout(Duration::from_secs(5), server.running).await.unwrap().unwrap();
}

#[tokio::test]
async fn plaintext_http_on_a_tls_port_gets_an_error_that_mentions_https() {
    let issuer = TestIssuer::new();
    let server =
        start_server_with(ServerLimits::default(), Some(load(vec![issuer.issue("one", &["localhost"])]).unwrap()))
            .await;
    for request in
        [&b"GET /b/k HTTP/1.1\r\nhost: localhost\r\n\r\n"[..], LIVENESS_REQUEST, b"\x80\x2e\x01garbage\r\n\r\n"]
    {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(request).await.unwrap();
        assert_refused(&mut stream, "400", "BadRequest").await;
        assert!(is_closed(&mut stream).await);
    }
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(b"PUT /b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 8388608\r\n\r\n").await.unwrap();
    for _ in 0..128 {
        stream.write_all(&[0; 64 << 10]).await.unwrap();
    }
    let response = read_response(&mut stream).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 400") && response.contains("HTTPS"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tls_client_can_finish_a_rejected_upload_and_read_the_response() {
    let issuer = TestIssuer::new();
    let files = issuer.issue("one", &["localhost"]);
    let server = start_server_with(ServerLimits::default(), Some(load(vec![files.clone()]).unwrap())).await;
    for _ in 0..4 {
        let mut stream = connect(&server, &[&files], "localhost").await.unwrap();
        stream.write_all(b"PUT /b/k HTTP/1.1\r\nhost: localhost\r\ncontent-length: 16777216\r\n\r\n").await.unwrap();
        for _ in 0..256 {
            stream.write_all(&[0; 64 << 10]).await.unwrap();
        }
        let response = read_response(&mut stream).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 403") && response.ends_with("</Error>"), "{response}");
        // The connection ends with a TLS close_notify, not a truncation.
        assert_eq!(stream.read(&mut [0; 1]).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn a_tls_client_that_stops_reading_is_disconnected() {
    let issuer = TestIssuer::new();
    let files = issuer.issue("one", &["localhost"]);
    let tls = load(vec![files.clone()]).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for flushes in [false, true] {
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let opening = tls.handshake_or_plaintext(PacedSocket::new(stream, 1, Duration::from_millis(500)), true);
        let host = ServerName::try_from("localhost").unwrap();
        let (opened, client) = tokio::join!(opening, connector(&[&files], &[&TLS13], &[]).connect(host, client));
        let opened = opened.unwrap().unwrap();
        let _client = client.unwrap();
        assert!(opened.is_tls);
        let mut stream = Http1Stream::new(opened.stream, 1, Arc::default(), Box::new(|_| bytes::Bytes::new()));
        let writing = async {
            loop {
                // A small write fits in the TLS buffer, so only the flush notices that the client is not reading.
                stream.write_all(&[0; 1 << 10]).await?;
                if flushes {
                    stream.flush().await?;
                }
            }
        };
        let ended: io::Result<()> = timeout(Duration::from_secs(20), writing).await.unwrap();
        assert_eq!(ended.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}

#[test]
fn errors_name_the_invalid_file() {
    let issuer = TestIssuer::new();
    let good = issuer.issue("good", &["localhost"]);
    let other = issuer.issue("other", &["localhost"]);
    let text = |path: &Path| fs::read_to_string(path).unwrap();
    let certificate = text(&good.certificate);
    let key = text(&good.key);
    let cut = pem("CERTIFICATE", &certificate_of(&good)[..100]);
    for (spoilt_certificate, spoilt_key, wrong, why) in [
        (Some(""), None, "bad.crt", "no certificate"),
        (Some("garbage"), None, "bad.crt", "no certificate"),
        (Some(key.as_str()), None, "bad.crt", "no certificate"),
        (Some("-----BEGIN CERTIFICATE-----\n!!!\n-----END CERTIFICATE-----\n"), None, "bad.crt", ""),
        (Some("-----BEGIN CERTIFICATE-----\nAAAA\n"), None, "bad.crt", ""),
        (Some(cut.as_str()), None, "bad.crt", ""),
        (None, Some(""), "bad.key", "no private key"),
        (None, Some(certificate.as_str()), "bad.key", "no private key"),
        (None, Some(pem("ENCRYPTED PRIVATE KEY", b"secret").as_str()), "bad.key", "password"),
        (None, Some(pem("PRIVATE KEY", b"no key").as_str()), "bad.key", ""),
        (None, Some(text(&other.key).as_str()), "bad.key", "not the key of"),
    ] {
        let bad = issuer.files("bad");
        fs::write(&bad.certificate, spoilt_certificate.unwrap_or(&certificate)).unwrap();
        fs::write(&bad.key, spoilt_key.unwrap_or(&key)).unwrap();
        let error = TlsCertificate::load(&bad).unwrap_err().to_string();
        assert!(error.contains(&format!("{wrong}: ")) && error.contains(why), "{error}");
    }
    let missing = TlsPemFiles { key: issuer.0.path().join("missing.key"), ..good };
    assert!(TlsCertificate::load(&missing).unwrap_err().to_string().contains("missing.key: No such file"));
}

#[test]
fn the_time_of_expiry_is_read_in_both_of_its_forms() {
    let issuer = TestIssuer::new();
    let key = KeyPair::generate().unwrap();
    for (year, seconds) in [(1999, 918_000_000), (2049, 2_495_923_200), (2050, 2_527_459_200), (2140, 5_367_513_600)] {
        let files = issuer.issue_with_key("one", &["localhost"], &key, year);
        let certificate = TlsCertificate::load(&files).unwrap();
        assert_eq!((certificate.valid_from(), certificate.expires_at()), (160_617_600, seconds), "{year}");
    }
}

#[test]
fn bytes_that_are_not_a_certificate_have_no_expiry_time() {
    let issuer = TestIssuer::new();
    let der = certificate_of(&issuer.issue("one", &["localhost"])).to_vec();
    for at in 0..der.len() {
        let _ = validity_period(&der[..at]);
        for bit in 0..8 {
            let mut flipped = der.clone();
            flipped[at] ^= 1 << bit;
            let _ = validity_period(&flipped);
        }
    }
    assert_eq!(validity_period(b""), None);
}
