//! The extractors of the handlers in an [`ApiRouter`](super::ApiRouter).
//!
//! An [`AuthorizedPass`] and an [`AuthorizedClient`] can be extracted only if the caller of the router has supplied a
//! pass, so a handler that is reached without authorization cannot get to metadata.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::client::Client;
use http::request::Parts;
use http::{Extensions, Method};
use parking_lot::Mutex;

use crate::gate::AuthorizedPass;
use crate::gateway::Gateway;
use crate::request::GatewayRequest;

/// Returns a clone of an extension.
///
/// # Errors
/// `InternalError` if the request lacks it.
pub fn require_extension<T: Clone + Send + Sync + 'static>(extensions: &Extensions) -> Result<T, S3Error> {
    extensions.get().cloned().ok_or_else(log_missing_extension::<T>)
}

fn log_missing_extension<T>() -> S3Error {
    tracing::error!(extension = std::any::type_name::<T>(), "a handler needs an extension that its request lacks");
    Code::InternalError.into()
}

/// An extension that holds a value which cannot be cloned, until one extractor takes it.
pub struct TakeOnce<T>(Arc<Mutex<Option<T>>>);

impl<T> Clone for TakeOnce<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Send + 'static> TakeOnce<T> {
    pub fn insert(extensions: &mut Extensions, value: T) {
        extensions.insert(Self(Arc::new(Mutex::new(Some(value)))));
    }

    /// # Errors
    /// `InternalError` if the value is missing or was taken.
    pub fn take(extensions: &Extensions) -> Result<T, S3Error> {
        extensions.get::<Self>().and_then(|once| once.0.lock().take()).ok_or_else(log_missing_extension::<T>)
    }
}

/// Wraps an authenticated request for a router. `pass` is the result of its authorization, unless its handler
/// authorizes it against a bucket.
pub fn to_routable_request(
    gateway: &Gateway,
    pass: Option<AuthorizedPass>,
    request: GatewayRequest,
) -> http::Request<Body> {
    let mut routable = http::Request::new(Body::empty());
    *routable.method_mut() = Method::clone(&request.method);
    let extensions = routable.extensions_mut();
    extensions.insert(gateway.clone());
    extensions.insert(pass);
    extensions.insert(QueryParams(request.query.clone()));
    TakeOnce::insert(extensions, request);
    routable
}

#[derive(Clone)]
pub(super) struct RawPathParams(pub(super) Vec<String>);

/// The decoded values of a route's `N` path parameters, in order. A value may be empty.
pub struct PathParams<const N: usize>(pub [String; N]);

impl<const N: usize> FromRequestParts<()> for PathParams<N> {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        let RawPathParams(values) = require_extension(&parts.extensions)?;
        values.try_into().map(Self).map_err(|_| log_missing_extension::<Self>())
    }
}

/// The decoded query parameters.
#[derive(Clone)]
pub struct QueryParams(pub Arc<RequestParams>);

impl FromRequestParts<()> for QueryParams {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        require_extension(&parts.extensions)
    }
}

/// The cluster's client, for an authorized handler that needs nothing else of the gateway.
pub struct AuthorizedClient(pub Client);

impl FromRequestParts<()> for AuthorizedClient {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        let pass = AuthorizedPass::from_request_parts(parts, &()).await?;
        Ok(Self(require_extension::<Gateway>(&parts.extensions)?.client(pass).clone()))
    }
}

impl FromRequestParts<()> for AuthorizedPass {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        parts.extensions.get::<Option<Self>>().copied().flatten().ok_or_else(|| Code::AccessDenied.into())
    }
}

impl FromRequestParts<()> for Gateway {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        require_extension(&parts.extensions)
    }
}

/// The authenticated request, with its unread body.
impl FromRequest<()> for GatewayRequest {
    type Rejection = S3Error;

    async fn from_request(request: http::Request<Body>, (): &()) -> Result<Self, S3Error> {
        TakeOnce::take(request.extensions())
    }
}
