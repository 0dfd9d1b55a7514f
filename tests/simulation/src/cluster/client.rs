//! Signed S3 and admin requests, passed directly to a gateway's handler.

use std::fmt;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway::auth::Rules;
use cairn_gateway::auth::sign::{Credentials, UNSIGNED_PAYLOAD, Unsigned, sign_headers};
use cairn_storage::types::now_ms;
use futures::StreamExt;
use http::Request;
use serde_json::Value;

use super::Cluster;
use crate::machine::journal;
use crate::machine::scheduler::{self, HostId, now};

/// The read timeout of AWS's SDKs.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a client that outwaits every pause of its gateway.
const PATIENT_TIMEOUT: Duration = Duration::from_secs(600);
/// A slow upload sends this many bytes at a time.
const SLOW_PIECE_LEN: usize = 16 << 10;

#[derive(Default, Clone)]
pub struct Call {
    pub method: &'static str,
    pub target: String,
    pub headers: Vec<(&'static str, String)>,
    pub body: Bytes,
    /// How long the client stalls before the body's last byte.
    pub stall: Duration,
    /// How long the client takes to send the body, or to read the response to a GET, at a steady rate.
    pub transfer_time: Duration,
    pub is_patient: bool,
}

impl Call {
    pub fn new(method: &'static str, target: &str) -> Self {
        Self { method, target: target.to_owned(), ..Self::default() }
    }
}

pub struct Response {
    /// 0 if no complete response arrived.
    pub status: u16,
    pub body: Bytes,
}

impl Response {
    fn missing(why: &'static str) -> Self {
        Self { status: 0, body: why.into() }
    }

    /// A long operation may report its error after the status 200.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status) && (!self.body.starts_with(b"<?xml") || self.elements("Code").is_empty())
    }

    /// Returns the text of each XML element with this name.
    pub fn elements(&self, name: &str) -> Vec<String> {
        let text = String::from_utf8_lossy(&self.body);
        text.split(&format!("<{name}>")).skip(1).filter_map(|rest| Some(rest.split_once('<')?.0.to_owned())).collect()
    }
}

impl fmt::Display for Response {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_success() {
            return write!(out, "{}, {} bytes", self.status, self.body.len());
        }
        let message = self.elements("Message").pop().unwrap_or_else(|| String::from_utf8_lossy(&self.body).into());
        write!(out, "{} {message}", self.status)
    }
}

impl Cluster {
    pub async fn send(&'static self, gateway: HostId, call: Call) -> Response {
        let (line, called) = (format!("{} {} via host {gateway}", call.method, call.target), now());
        let response = self.exchange(gateway, call).await.unwrap_or_else(|| Response::missing("the gateway is down"));
        scheduler::record((&line, response.status, response.body.len()));
        journal::print(2, format_args!("{line} after {:.1?}: {response}", now() - called));
        response
    }

    /// Calls the admin API of the separate gateway.
    pub async fn admin(&'static self, method: &'static str, route: &str) -> Result<Value, String> {
        let response = self.send(self.gateways()[1], Call::new(method, &format!("/_cairn/admin/v1/{route}"))).await;
        if response.is_success() {
            Ok(serde_json::from_slice(&response.body).expect("JSON"))
        } else {
            Err(response.to_string())
        }
    }

    async fn exchange(&'static self, gateway: HostId, call: Call) -> Option<Response> {
        let (process, service) =
            self.running.lock().get(&gateway).and_then(|it| Some((it.process, it.gateway.clone()?)))?;
        let timeout = call.stall + call.transfer_time + if call.is_patient { PATIENT_TIMEOUT } else { TIMEOUT };
        let read_time = if call.method == "GET" { call.transfer_time } else { Duration::ZERO };
        let handled = async move {
            let (head, body) = service.handle_boxed(self.sign(call)).await.response.into_parts();
            let len = head.headers.get("content-length").and_then(|len| len.to_str().ok()?.parse::<u32>().ok());
            let (mut frames, mut received) = (Body::new(body).into_data_stream(), Vec::new());
            while let Some(frame) = frames.next().await {
                let Ok(frame) = frame else { return Response::missing("the response was cut off") };
                received.extend_from_slice(&frame);
                if let Some(len) = len.filter(|_| head.status.is_success() && !read_time.is_zero()) {
                    tokio::time::sleep(read_time * frame.len() as u32 / len).await;
                }
            }
            Response { status: head.status.as_u16(), body: received.into() }
        };
        let limited =
            async move { tokio::time::timeout(timeout, handled).await.unwrap_or(Response::missing("timed out")) };
        scheduler::call(process, limited).await
    }

    /// Signs with the gateway's clock, as an SDK does once it has corrected for skew.
    fn sign(&self, Call { method, target, headers, mut body, stall, transfer_time, .. }: Call) -> Request<Body> {
        let request = Request::builder().method(method).uri(target).header("host", "cairn.test");
        let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
        let (mut head, ()) = request.header("content-length", body.len()).body(()).expect("a request").into_parts();
        let (raw_path, raw_query) = (head.uri.path(), head.uri.query().unwrap_or(""));
        let unsigned = Unsigned { method: &head.method, raw_path, raw_query, headers: &head.headers };
        let keys = Credentials { access_key: &self.root.access_key, secret_key: &self.root.secret_key };
        let signed = sign_headers(&unsigned, UNSIGNED_PAYLOAD, keys, &Rules::s3("us-east-1"), now_ms());
        head.headers.extend(signed.expect("valid keys"));
        if body.is_empty() || (stall + transfer_time).is_zero() {
            return Request::from_parts(head, body.into());
        }
        let parts = if stall.is_zero() {
            let pause = transfer_time / body.len().div_ceil(SLOW_PIECE_LEN) as u32;
            body.chunks(SLOW_PIECE_LEN).map(|piece| (pause, body.slice_ref(piece))).collect()
        } else {
            vec![(Duration::ZERO, body.split_to(body.len() - 1)), (stall, body)]
        };
        let parts = futures::stream::iter(parts).then(|(pause, bytes)| async move {
            tokio::time::sleep(pause).await;
            std::io::Result::Ok(bytes)
        });
        Request::from_parts(head, Body::from_stream(parts))
    }
}
