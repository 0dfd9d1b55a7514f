//! Makes a tower layer of a function that calls the inner service. Unlike axum's `from_fn`, it neither clones that
//! service nor boxes its future, which matters on the path of every small request.

use std::convert::Infallible;
use std::task::{Context, Poll};

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use cairn_gateway_core::routing::extract::require_extension;
use futures::FutureExt;
use futures::future::{Either, Map, Ready, ready};
use tower::layer::layer_fn;
use tower::{Layer, Service};

use crate::exchange::Exchange;

/// The service within a layer.
pub(super) trait InnerService:
    Service<Request, Response = Response, Error = Infallible, Future: Send + 'static>
{
}

impl<S: Service<Request, Response = Response, Error = Infallible, Future: Send + 'static>> InnerService for S {}

pub(super) fn around_layer<F: Clone, S>(function: F) -> impl Layer<S, Service = AroundService<F, S>> {
    layer_fn(move |inner| AroundService { function: function.clone(), inner })
}

#[derive(Clone)]
pub(super) struct AroundService<F, S> {
    function: F,
    inner: S,
}

impl<F, S: InnerService, Output: Future<Output = Response>> Service<Request> for AroundService<F, S>
where
    F: Fn(Exchange, Request, &mut S) -> Output,
{
    type Response = Response;
    type Error = Infallible;
    type Future =
        Either<Map<Output, fn(Response) -> Result<Response, Infallible>>, Ready<Result<Response, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        match require_extension(request.extensions()) {
            Ok(exchange) => Either::Left((self.function)(exchange, request, &mut self.inner).map(Ok as _)),
            Err(error) => Either::Right(ready(Ok(error.into_response()))),
        }
    }
}
