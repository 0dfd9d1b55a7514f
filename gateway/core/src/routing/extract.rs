//! The extractors of the handlers in a [`Router`](super::Router).
//!
//! A [`Pass`] and a [`Cluster`] can be extracted only if the caller of the router has supplied a pass, so a handler that
//! is reached without authorization cannot get to metadata.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_storage_api::client::Client;
use http::request::Parts;
use http::{Extensions, Method};
use parking_lot::Mutex;

use crate::gate::Pass;
use crate::gateway::Gateway;
use crate::request::Request;

/// Returns a clone of an extension.
///
/// # Errors
/// `InternalError` if the request lacks it.
pub fn extension<T: Clone + Send + Sync + 'static>(extensions: &Extensions) -> Result<T, S3Error> {
    extensions.get().cloned().ok_or_else(missing::<T>)
}

fn missing<T>() -> S3Error {
    tracing::error!(extension = std::any::type_name::<T>(), "a handler needs an extension that its request lacks");
    Code::InternalError.into()
}

/// An extension that holds a value which cannot be cloned, until one extractor takes it.
pub struct Once<T>(Arc<Mutex<Option<T>>>);

impl<T> Clone for Once<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Send + 'static> Once<T> {
    pub fn insert(extensions: &mut Extensions, value: T) {
        extensions.insert(Self(Arc::new(Mutex::new(Some(value)))));
    }

    /// # Errors
    /// `InternalError` if the value is missing or was taken.
    pub fn take(extensions: &Extensions) -> Result<T, S3Error> {
        extensions.get::<Self>().and_then(|once| once.0.lock().take()).ok_or_else(missing::<T>)
    }
}

/// Wraps an authenticated request for a router. `pass` is the result of its authorization, unless its handler
/// authorizes it against a bucket.
pub fn routable(gateway: &Gateway, pass: Option<Pass>, request: Request) -> http::Request<Body> {
    let mut routable = http::Request::new(Body::empty());
    *routable.method_mut() = Method::clone(&request.method);
    let extensions = routable.extensions_mut();
    extensions.insert(gateway.clone());
    extensions.insert(pass);
    extensions.insert(Query(request.query.clone()));
    Once::insert(extensions, request);
    routable
}

#[derive(Clone)]
pub(super) struct PathParameters(pub(super) Vec<String>);

/// The decoded values of a route's `N` path parameters, in order. A value may be empty.
pub struct Path<const N: usize>(pub [String; N]);

impl<const N: usize> FromRequestParts<()> for Path<N> {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        let PathParameters(values) = extension(&parts.extensions)?;
        values.try_into().map(Self).map_err(|_| missing::<Self>())
    }
}

/// The decoded query parameters.
#[derive(Clone)]
pub struct Query(pub Arc<Params>);

impl FromRequestParts<()> for Query {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        extension(&parts.extensions)
    }
}

/// The cluster's client, for an authorized handler that needs nothing else of the gateway.
pub struct Cluster(pub Client);

impl FromRequestParts<()> for Cluster {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        let pass = Pass::from_request_parts(parts, &()).await?;
        Ok(Self(extension::<Gateway>(&parts.extensions)?.client(pass).clone()))
    }
}

impl FromRequestParts<()> for Pass {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        parts.extensions.get::<Option<Self>>().copied().flatten().ok_or_else(|| Code::AccessDenied.into())
    }
}

impl FromRequestParts<()> for Gateway {
    type Rejection = S3Error;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Self, S3Error> {
        extension(&parts.extensions)
    }
}

/// The authenticated request, with its unread body.
impl FromRequest<()> for Request {
    type Rejection = S3Error;

    async fn from_request(request: http::Request<Body>, (): &()) -> Result<Self, S3Error> {
        Once::take(request.extensions())
    }
}
