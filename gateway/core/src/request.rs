//! A request as the operations see it: authenticated, its target taken from the raw URI, its body not yet read.

use std::sync::Arc;

use axum::body::Body;
use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::origin::RemotePeer;
use cairn_gateway_protocol::params::RequestParams;
use http::{HeaderMap, Method, Response};
use parking_lot::Mutex;

use crate::audit::AuditTrail;
use crate::identity::Caller;

/// The result of an operation.
pub type HandlerResult = Result<Response<Body>, S3Error>;

/// How the signature covers the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignedPayloadKind {
    Unsigned,
    Sha256([u8; 32]),
    /// The body is `aws-chunked`, in the variant that `x-amz-content-sha256` names.
    Chunked,
}

impl From<&PayloadEncoding> for SignedPayloadKind {
    fn from(payload: &PayloadEncoding) -> Self {
        match payload {
            PayloadEncoding::Unsigned | PayloadEncoding::UpTo => Self::Unsigned,
            PayloadEncoding::Sha256(hash) => Self::Sha256(*hash),
            PayloadEncoding::Chunked(_) => Self::Chunked,
        }
    }
}

/// The properties of a signature that policy conditions can test.
#[derive(Debug, Clone, Copy)]
pub struct SignatureFacts {
    /// The value of `s3:authType`: `REST-HEADER`, `REST-QUERY-STRING` or, for a form upload, `POST`.
    pub kind: &'static str,
    /// The value of `s3:signatureversion`: `AWS4-HMAC-SHA256` or `AWS`.
    pub version: &'static str,
    /// The signing time, in Unix milliseconds. Version 2 presigned URLs do not have one.
    pub signed_ms: Option<u64>,
    pub content: SignedPayloadKind,
}

pub struct GatewayRequest {
    /// The request id: 16 upper-case hexadecimal digits. It appears in every response and log line.
    pub id: Arc<str>,
    pub caller: Caller,
    pub method: Method,
    /// The bucket name, percent-decoded once and otherwise untouched. Empty if the request has no bucket.
    pub bucket: String,
    /// The object key, percent-decoded once and otherwise untouched: `//`, `..` and a leading `/` are ordinary bytes of
    /// the key. Empty if the request has no object key.
    pub key: String,
    pub query: Arc<RequestParams>,
    pub version: RequestedVersion,
    /// Maximum size of the request's XML or JSON body, in bytes.
    pub document_len: usize,
    /// Whether the `Host` header names the bucket (virtual-hosted style).
    pub virtual_host: bool,
    /// The request's headers, including the `x-amz-*` query parameters of a presigned URL.
    pub headers: Arc<HeaderMap>,
    /// The properties of the request's signature. `None` for an unsigned request.
    pub signature: Option<SignatureFacts>,
    /// The remote end of the connection, if known.
    pub peer: Option<RemotePeer>,
    /// Collects the request's audit log entry.
    pub trail: AuditTrail,
    /// How the body is to be checked while it is read.
    pub payload: PayloadEncoding,
    pub body: UnreadBody,
}

impl GatewayRequest {
    /// Returns a request that was made in this process: it has no id, target, signature or peer.
    pub fn new_internal(caller: Caller, method: Method, headers: HeaderMap, body: Body) -> Self {
        Self {
            id: "".into(),
            caller,
            method,
            bucket: String::new(),
            key: String::new(),
            query: Default::default(),
            version: RequestedVersion::Current,
            document_len: 0,
            virtual_host: false,
            headers: headers.into(),
            signature: None,
            peer: None,
            trail: AuditTrail::default(),
            payload: PayloadEncoding::Unsigned,
            body: UnreadBody::new(body),
        }
    }

    /// Drops the body of a request whose operation does not need it, so that the server can read and discard the body
    /// while the operation runs.
    pub fn without_body(mut self) -> Self {
        drop(self.body.take());
        self
    }
}

/// A body that has not been read yet. The mutex is never locked: it only makes `GatewayRequest` `Sync`, which `Body` is not.
pub struct UnreadBody(Mutex<Body>);

impl UnreadBody {
    #[inline]
    pub fn new(body: Body) -> Self {
        Self(Mutex::new(body))
    }

    /// Returns the body for reading.
    #[inline]
    pub fn into_body(self) -> Body {
        self.0.into_inner()
    }

    /// Takes the body, leaving an empty one.
    #[inline]
    pub fn take(&mut self) -> Body {
        std::mem::take(self.0.get_mut())
    }
}
