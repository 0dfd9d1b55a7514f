//! The HTTP/3 client.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use axum::body::Body;
use bytes::{BufMut, Bytes};
use cairn_storage_base::runtime;
use h3::error::{Code, StreamError};
use http::{Request, Response, header};
use hyper::body::Body as _;
use parking_lot::Mutex;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ConnectionError, Endpoint};
use tokio::time::Instant;
use tokio_rustls::rustls::{AlertDescription, ClientConfig};

use super::connection::{SendFailure, TransportError};
use crate::wire::MultiBufferBody;
use crate::wire::protocol::{MAX_HEADERS_LEN, RESPONSE_WINDOW};
use crate::wire::quic::{self, ResetOnDrop};

/// The client's QUIC endpoints: one for IPv4 and one for IPv6, each created on first use.
#[derive(Default)]
pub(super) struct QuicEndpoints([Mutex<Option<Endpoint>>; 2]);

/// An HTTP/3 connection, which closes when it is dropped.
pub(super) struct Http3Sender {
    requests: h3::client::SendRequest<h3_quinn::OpenStreams, Bytes>,
    connection: quinn::Connection,
}

impl QuicEndpoints {
    pub(super) async fn connect(
        &self,
        address: SocketAddr,
        name: &str,
        tls: Arc<ClientConfig>,
    ) -> Result<Http3Sender, TransportError> {
        let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
        config.transport_config(quic::transport_config_with_window(RESPONSE_WINDOW));
        let connection = self.get_or_bind_endpoint(address)?.connect_with(config, address, name)?.await?;
        let mut builder = h3::client::builder();
        builder.max_field_section_size(MAX_HEADERS_LEN.into()).send_grease(false);
        let built = builder.build(h3_quinn::Connection::new(connection.clone())).await;
        let (mut driver, requests) =
            built.map_err(|error| connection.close_reason().map_or(error.into(), TransportError::from))?;
        runtime::spawn(async move { driver.wait_idle().await });
        Ok(Http3Sender { requests, connection })
    }

    fn get_or_bind_endpoint(&self, address: SocketAddr) -> io::Result<Endpoint> {
        let mut endpoint = self.0[usize::from(address.is_ipv6())].lock();
        if let Some(endpoint) = &*endpoint {
            return Ok(endpoint.clone());
        }
        let any: IpAddr = if address.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        Ok(endpoint.insert(quic::new_endpoint(UdpSocket::bind((any, 0))?, None)?).clone())
    }
}

impl Http3Sender {
    pub(super) async fn send(
        &self,
        request: Request<MultiBufferBody>,
        deadline: Instant,
    ) -> Result<Response<Body>, SendFailure> {
        let (mut head, body) = request.into_parts();
        let remaining_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
        head.headers.insert(quic::TIMEOUT_HEADER, u64::try_from(remaining_ms + 1).unwrap_or(u64::MAX).into());
        head.headers.insert(header::CONTENT_LENGTH, body.size_hint().lower().into());
        let stream = self.requests.clone().send_request(Request::from_parts(head, ())).await;
        let (sending, mut receiving) = stream.map_err(|error| SendFailure::NotSent(error.into()))?.split();
        let mut sending = ResetOnDrop::new(sending, |stream| stream.stop_stream(Code::H3_REQUEST_CANCELLED));
        // A node that rejects the request stops reading it. Its response gives the reason.
        let _: Result<(), StreamError> = async move {
            for buffer in body {
                sending.stream.send_data(buffer).await?;
            }
            sending.stream.finish().await.map(|()| sending.mark_finished())
        }
        .await;
        let response = receiving.recv_response().await.map_err(|error| SendFailure::OutcomeUnknown(error.into()))?;
        let body = quic::body_from_packets(move |context, buffer| {
            receiving.poll_recv_data(context).map_ok(|data| data.map(|data| buffer.put(data)))
        });
        Ok(response.map(|()| body))
    }

    pub(super) fn close_cause(&self) -> Option<ConnectionError> {
        self.connection.close_reason()
    }
}

/// Returns the TLS alert with which either side closed a connection (RFC 9001, section 4.8).
pub(super) fn tls_alert(error: &ConnectionError) -> Option<AlertDescription> {
    let code = match error {
        ConnectionError::TransportError(error) => error.code,
        ConnectionError::ConnectionClosed(close) => close.error_code,
        _ => return None,
    };
    Some(u8::try_from(u64::from(code).checked_sub(0x100)?).ok()?.into())
}
