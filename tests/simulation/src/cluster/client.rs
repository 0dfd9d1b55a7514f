//! Signed S3 and admin requests, passed directly to a gateway's handler.

use std::fmt;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway::auth::SignatureRules;
use cairn_gateway::auth::sign::{RequestToSign, SigningCredentials, UNSIGNED_PAYLOAD, build_signature_headers};
use cairn_storage::types::now_ms;
use futures::StreamExt;
use http::Request;
use serde_json::Value;

use super::SimCluster;
use crate::machine::journal;
use crate::machine::scheduler::{self, HostId, now};

/// The read timeout of AWS's SDKs.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a client that outwaits every pause of its gateway.
const LONG_CLIENT_TIMEOUT: Duration = Duration::from_secs(600);
/// A slow upload sends this many bytes at a time.
const SLOW_FRAME_LEN: usize = 16 << 10;

#[derive(Default, Clone)]
pub struct ClientRequest {
    pub method: &'static str,
    pub target: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
    /// How long the client stalls before the body's last byte.
    pub stall: Duration,
    /// How long the client takes to send the body, or to read the response to a GET, at a steady rate.
    pub transfer_time: Duration,
    pub has_long_timeout: bool,
}

impl ClientRequest {
    pub fn new(method: &'static str, target: &str) -> Self {
        Self { method, target: target.to_owned(), ..Self::default() }
    }
}

pub struct ClientResponse {
    /// 0 if no complete response arrived.
    pub status: u16,
    pub body: Bytes,
}

impl ClientResponse {
    fn no_response(reason: &'static str) -> Self {
        Self { status: 0, body: reason.into() }
    }

    /// A long operation may report its error after the status 200.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status) && (!self.body.starts_with(b"<?xml") || self.xml_elements("Code").is_empty())
    }

    /// Returns the text of each XML element with this name.
    pub fn xml_elements(&self, name: &str) -> Vec<String> {
        let text = String::from_utf8_lossy(&self.body);
        text.split(&format!("<{name}>")).skip(1).filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())).collect()
    }
}

impl fmt::Display for ClientResponse {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_success() {
            return write!(out, "{}, {} bytes", self.status, self.body.len());
        }
        let message = self.xml_elements("Message").pop().unwrap_or_else(|| String::from_utf8_lossy(&self.body).into());
        write!(out, "{} {message}", self.status)
    }
}

impl SimCluster {
    pub async fn send(&'static self, gateway: HostId, request: ClientRequest) -> ClientResponse {
        let line = format!("{} {} via host {gateway}", request.method, request.target);
        let called_at = now();
        let response = self
            .send_to_handler(gateway, request)
            .await
            .unwrap_or_else(|| ClientResponse::no_response("the gateway is down"));
        scheduler::add_to_digest((&line, response.status, response.body.len()));
        journal::print(2, format_args!("{line} after {:.1?}: {response}", now() - called_at));
        response
    }

    /// Calls the admin API of the separate gateway.
    pub async fn admin_request(&'static self, method: &'static str, route: &str) -> Result<Value, String> {
        let response =
            self.send(self.gateways()[1], ClientRequest::new(method, &format!("/_cairn/admin/v1/{route}"))).await;
        if response.is_success() {
            Ok(serde_json::from_slice(&response.body).expect("JSON"))
        } else {
            Err(response.to_string())
        }
    }

    async fn send_to_handler(&'static self, gateway: HostId, request: ClientRequest) -> Option<ClientResponse> {
        let (process, service) =
            self.running.lock().get(&gateway).and_then(|it| Some((it.process, it.gateway.clone()?)))?;
        let timeout = request.stall
            + request.transfer_time
            + if request.has_long_timeout { LONG_CLIENT_TIMEOUT } else { CLIENT_TIMEOUT };
        let read_time = if request.method == "GET" { request.transfer_time } else { Duration::ZERO };
        let handling = async move {
            let (head, body) = service.handle_boxed(self.build_signed_request(request)).await.response.into_parts();
            let len = head.headers.get("content-length").and_then(|len| len.to_str().ok()?.parse::<u32>().ok());
            let mut frames = Body::new(body).into_data_stream();
            let mut received = Vec::new();
            while let Some(frame) = frames.next().await {
                let Ok(frame) = frame else { return ClientResponse::no_response("the response was cut off") };
                received.extend_from_slice(&frame);
                if let Some(len) = len.filter(|_| head.status.is_success() && !read_time.is_zero()) {
                    tokio::time::sleep(read_time * frame.len() as u32 / len).await;
                }
            }
            ClientResponse { status: head.status.as_u16(), body: received.into() }
        };
        let with_timeout = async move {
            tokio::time::timeout(timeout, handling).await.unwrap_or(ClientResponse::no_response("timed out"))
        };
        scheduler::run_in_process(process, with_timeout).await
    }

    /// Signs with the gateway's clock, as an SDK does once it has corrected for skew.
    fn build_signed_request(
        &self,
        ClientRequest { method, target, headers, mut body, stall, transfer_time, .. }: ClientRequest,
    ) -> Request<Body> {
        let request = Request::builder().method(method).uri(target).header("host", "cairn.test");
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let (mut head, ()) = request.header("content-length", body.len()).body(()).expect("a request").into_parts();
        let raw_path = head.uri.path();
        let raw_query = head.uri.query().unwrap_or("");
        let unsigned = RequestToSign { method: &head.method, raw_path, raw_query, headers: &head.headers };
        let keys = SigningCredentials { access_key: &self.root.access_key, secret_key: &self.root.secret_key };
        let signed =
            build_signature_headers(&unsigned, UNSIGNED_PAYLOAD, keys, &SignatureRules::for_s3("us-east-1"), now_ms());
        head.headers.extend(signed.expect("valid keys"));
        if body.is_empty() || (stall + transfer_time).is_zero() {
            return Request::from_parts(head, body.into());
        }
        let parts = if stall.is_zero() {
            let delay = transfer_time / body.len().div_ceil(SLOW_FRAME_LEN) as u32;
            body.chunks(SLOW_FRAME_LEN).map(|piece| (delay, body.slice_ref(piece))).collect()
        } else {
            vec![(Duration::ZERO, body.split_to(body.len() - 1)), (stall, body)]
        };
        let parts = futures::stream::iter(parts).then(|(delay, bytes)| async move {
            tokio::time::sleep(delay).await;
            std::io::Result::Ok(bytes)
        });
        Request::from_parts(head, Body::from_stream(parts))
    }
}
