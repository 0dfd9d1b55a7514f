use cairn_gateway_protocol::xml::format_rfc_3339;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

/// An audit log in a temporary file, which can be read after the log is finished.
struct TempAuditLog {
    dir: tempfile::TempDir,
    audit: AuditLog,
}

impl TempAuditLog {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let destinations = AuditDestinations {
            file: Some(dir.path().join("audit.log")),
            max_file_len: 1 << 30,
            ..AuditDestinations::default()
        };
        Self { audit: AuditLog::start(&destinations).unwrap(), dir }
    }

    async fn finish_and_read_lines(self) -> Vec<Value> {
        self.audit.shut_down(Duration::from_secs(10)).await;
        let text = std::fs::read_to_string(self.dir.path().join("audit.log")).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

fn begin_trail(audit: &AuditLog, id: &str) -> AuditTrail {
    audit.begin_trail(id, None, &HeaderMap::new(), &[])
}

#[tokio::test]
async fn a_line_is_written_when_the_last_trail_clone_is_dropped() {
    let log = TempAuditLog::new();
    let first = begin_trail(&log.audit, "1");
    let suppressed = begin_trail(&log.audit, "2");
    let other = first.clone();
    drop(first);
    suppressed.suppress_line();
    drop(suppressed);
    other.record_operation("GetObject");
    drop(other);
    let lines = log.finish_and_read_lines().await;
    assert_eq!(lines.len(), 1);
    assert_eq!((lines[0]["request_id"].as_str(), lines[0]["operation"].as_str()), (Some("1"), Some("GetObject")));
    assert!(lines[0].get("status").is_none(), "no response was sent: {}", lines[0]);
    let time = lines[0]["time"].as_str().unwrap();
    assert!(time.len() == 24 && time.ends_with('Z'), "{time}");
}

#[tokio::test]
async fn an_additional_operation_gets_its_own_line() {
    let log = TempAuditLog::new();
    let trail = begin_trail(&log.audit, "1");
    trail.record_operation("CreateBucket");
    trail.record_error(cairn_gateway_protocol::error::Code::AccessDenied);
    trail.for_additional_operation().record_operation("PutBucketVersioning");
    drop(trail);
    let lines = log.finish_and_read_lines().await;
    let recorded: Vec<_> = lines.iter().map(|line| (line["operation"].as_str(), line["error"].as_str())).collect();
    assert_eq!(recorded, [(Some("PutBucketVersioning"), None), (Some("CreateBucket"), Some("AccessDenied"))]);
    assert!(lines.iter().all(|line| line["request_id"] == "1"));
}

#[tokio::test]
async fn client_text_is_truncated_and_cannot_break_a_line() {
    let log = TempAuditLog::new();
    let mut headers = HeaderMap::new();
    headers.insert("user-agent", http::HeaderValue::from_bytes(&[0xe9; 5_000]).unwrap());
    let trail = log.audit.begin_trail("1", None, &headers, &[]);
    let key = "a\n\"}{\u{1}\u{2028}".repeat(500);
    trail.log_deleted_key(&key, None, Ok(()));
    drop(trail);
    let lines = log.finish_and_read_lines().await;
    assert_eq!(lines.len(), 2);
    assert!(key.starts_with(lines[0]["key"].as_str().unwrap()), "{}", lines[0]);
    assert!(lines.iter().all(|line| line.to_string().len() < 10_000));
}

#[tokio::test]
async fn the_time_has_milliseconds() {
    assert_eq!(format_rfc_3339(1_139_000_000_007), "2006-02-03T20:53:20.007Z");
}

#[tokio::test]
async fn a_failed_webhook_delivery_is_retried_with_the_same_lines() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://user:password@{}/log?token=x", listener.local_addr().unwrap());
    let audit = AuditLog::start(&AuditDestinations { webhook: Some(url), ..AuditDestinations::default() }).unwrap();
    drop((begin_trail(&audit, "1"), begin_trail(&audit, "2")));
    let mut bodies = Vec::new();
    for status in ["503 Later", "200 OK"] {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut received = Vec::new();
        while received.iter().filter(|byte| **byte == b'}').count() < 2 {
            assert!(stream.read_buf(&mut received).await.unwrap() > 0);
        }
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
        stream.write_all(response.as_bytes()).await.unwrap();
        let received = String::from_utf8(received).unwrap();
        assert!(received.starts_with("POST /log?token=x") && received.contains("application/x-ndjson"), "{received}");
        bodies.push(received.split_once("\r\n\r\n").unwrap().1.to_owned());
    }
    assert_eq!(bodies[0], bodies[1]);
    assert_eq!(bodies[0].lines().count(), 2);
}

#[tokio::test]
async fn syslog_sends_one_datagram_per_line_and_a_length_prefix_over_tcp() {
    let udp = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [format!("udp://{}", udp.local_addr().unwrap()), format!("tcp://{}", tcp.local_addr().unwrap())];
    let logs = addresses.map(|syslog| {
        AuditLog::start(&AuditDestinations { syslog: Some(syslog), ..AuditDestinations::default() }).unwrap()
    });
    for audit in &logs {
        drop(begin_trail(audit, "1"));
        drop(begin_trail(audit, "2"));
    }
    let mut buffer = [0; 4096];
    for id in ["1", "2"] {
        let len = udp.recv(&mut buffer).await.unwrap();
        let message = std::str::from_utf8(&buffer[..len]).unwrap();
        assert!(message.starts_with("<110>1 ") && message.contains(&format!("\"request_id\":\"{id}\"")), "{message}");
    }
    let (mut stream, _) = tcp.accept().await.unwrap();
    for _ in 0..2 {
        let mut len = 0;
        loop {
            match stream.read_u8().await.unwrap() {
                b' ' => break,
                digit => len = 10 * len + usize::from(digit - b'0'),
            }
        }
        let mut message = vec![0; len];
        stream.read_exact(&mut message).await.unwrap();
        assert!(message.starts_with(b"<110>1 ") && message.ends_with(b"}"));
    }
}

#[tokio::test]
async fn an_invalid_destination_is_rejected_at_startup() {
    for destinations in [
        AuditDestinations { file: Some("/no/such/directory/audit.log".into()), ..AuditDestinations::default() },
        AuditDestinations { webhook: Some("ftp://localhost".to_owned()), ..AuditDestinations::default() },
        AuditDestinations { syslog: Some("localhost".to_owned()), ..AuditDestinations::default() },
    ] {
        assert!(AuditLog::start(&destinations).is_err(), "{destinations:?}");
    }
    let disabled = AuditLog::start(&AuditDestinations::default()).unwrap();
    assert!(disabled.0.is_none(), "auditing must be disabled without a destination");
}
