//! Webhook sink for the audit log: posts batches of lines as NDJSON.
//!
//! A batch has up to 1 MiB, and is retried until the response is 2xx. A line that gets 400, 413 or 422 when sent alone
//! is dropped.

use std::collections::VecDeque;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_outbound::{CallFailureKind, HttpService, OutboundCertificates};
use http::{HeaderMap, HeaderValue, header};

use super::AuditSink;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct WebhookSink(HttpService);

impl WebhookSink {
    pub(super) fn new(url: &str) -> io::Result<Self> {
        HttpService::new(url, RESPONSE_TIMEOUT, OutboundCertificates::default()).map(Self)
    }
}

impl AuditSink for WebhookSink {
    const LINGER: Duration = Duration::from_millis(500);

    async fn send(&mut self, lines: &mut VecDeque<Bytes>) -> io::Result<()> {
        let mut count = lines.len();
        while !lines.is_empty() {
            count = count.clamp(1, lines.len());
            let body: Vec<u8> = lines.iter().take(count).flatten().copied().collect();
            let content_type = (header::CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
            let (status, _) =
                self.0.post(HeaderMap::from_iter([content_type]), body).await.map_err(io::Error::other)?;
            match status {
                status if status.is_success() => {
                    lines.drain(..count);
                }
                status if CallFailureKind::from_status(status) == CallFailureKind::Refused => {
                    // Halve the batch: it may be too large, or only one line in it may be unacceptable.
                    if count > 1 {
                        count /= 2;
                        continue;
                    }
                    // Drop the line: it would be rejected forever and block all later lines.
                    metrics::counter!("cairn_audit_dropped_total", "sink" => "webhook").increment(1);
                    tracing::error!(%status, "dropped an audit log line that the webhook rejects");
                    lines.pop_front();
                }
                status => return Err(io::Error::other(format!("the webhook responded with {status}"))),
            }
        }
        Ok(())
    }
}
