//! Turns the functions that show a page and that act on its form into handlers.

use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use cairn_gateway_core::request::Reply;
use cairn_gateway_core::routing::{POST, READ, Routes};
use cairn_gateway_protocol::error::{Code, S3Error};
use futures::future::BoxFuture;
use http::{HeaderValue, Method, StatusCode, header};

use crate::language::t;
use crate::page::{Done, MAX_FORM_LEN, Page};
use crate::{ConsoleRequest, administration, frame, read_form};

/// An `async fn(&ConsoleRequest) -> Result<T, S3Error>`.
pub(super) trait PageFn<'a, T>: Send + Sync + 'static {
    fn run(&self, visit: &'a ConsoleRequest) -> BoxFuture<'a, Result<T, S3Error>>;
}

impl<'a, T, F, Output> PageFn<'a, T> for F
where
    F: Fn(&'a ConsoleRequest) -> Output + Send + Sync + 'static,
    Output: Future<Output = Result<T, S3Error>> + Send + 'a,
{
    fn run(&self, visit: &'a ConsoleRequest) -> BoxFuture<'a, Result<T, S3Error>> {
        Box::pin(self(visit))
    }
}

type Show = Arc<dyn for<'a> PageFn<'a, Page>>;
type Act = Arc<dyn for<'a> PageFn<'a, Done>>;

pub(super) trait PageRoutes: Sized {
    /// Adds a page with forms that are posted to it.
    fn form(self, path: &str, show: impl for<'a> PageFn<'a, Page>, act: impl for<'a> PageFn<'a, Done>) -> Self;

    /// Adds the target of forms on other pages. A failure shows only its error, and a GET shows `instead`.
    fn form_without_page(
        self,
        path: &str,
        instead: impl for<'a> PageFn<'a, Page>,
        act: impl for<'a> PageFn<'a, Done>,
    ) -> Self;

    /// Adds a page without forms.
    fn page(self, path: &str, show: impl for<'a> PageFn<'a, Page>) -> Self {
        self.form(path, show, refuse)
    }
}

impl PageRoutes for Routes {
    fn form(self, path: &str, show: impl for<'a> PageFn<'a, Page>, act: impl for<'a> PageFn<'a, Done>) -> Self {
        let show: Show = Arc::new(show);
        add(self, path, show.clone(), Arc::new(act), Some(show))
    }

    fn form_without_page(
        self,
        path: &str,
        instead: impl for<'a> PageFn<'a, Page>,
        act: impl for<'a> PageFn<'a, Done>,
    ) -> Self {
        add(self, path, Arc::new(instead), Arc::new(act), None)
    }
}

fn add(routes: Routes, path: &str, show: Show, act: Act, on_failure: Option<Show>) -> Routes {
    routes.route(READ, path, move |visit: ConsoleRequest| async move { render(&visit, show.run(&visit).await) }).route(
        POST,
        path,
        move |Posted(visit)| post(visit, act, on_failure),
    )
}

/// Runs a form's action. On success the browser is redirected, and on failure it gets the page again with the error.
async fn post(mut visit: ConsoleRequest, act: Act, on_failure: Option<Show>) -> Reply {
    match (act.run(&visit).await, on_failure) {
        (Ok(Done::Next(next)), _) => {
            let next = HeaderValue::from_str(&next).map_err(|_| Code::InternalError)?;
            Ok((StatusCode::SEE_OTHER, [(header::LOCATION, next)]).into_response())
        }
        (Ok(Done::Show(page)), _) => Ok(render(&visit, Ok(page))),
        (Err(error), None) => Ok(render(&visit, Err(error))),
        (Err(error), Some(show)) => {
            visit.problem = Some(error);
            Ok(render(&visit, show.run(&visit).await))
        }
    }
}

pub(super) fn render(visit: &ConsoleRequest, page: Result<Page, S3Error>) -> Response {
    let error = visit.problem.as_ref().or(page.as_ref().err());
    let code = error.inspect(|error| visit.trail().failed_on_page(error)).map(|error| error.code);
    let mut response = frame::page(visit, administration::menu(visit, &visit.path), page);
    *response.status_mut() = code.map_or(StatusCode::OK, Code::status);
    response
}

async fn refuse(_: &ConsoleRequest) -> Result<Done, S3Error> {
    Err(Code::MethodNotAllowed.into())
}

/// Handles a request that has no route.
pub(super) async fn not_found(request: Request) -> Reply {
    let visit = match *request.method() {
        Method::GET | Method::HEAD => ConsoleRequest::from_request(request, &()).await?,
        Method::POST => {
            let Posted(mut visit) = Posted::from_request(request, &()).await?;
            visit.problem = Some(Code::MethodNotAllowed.into());
            visit
        }
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    Ok(render(&visit, Err(S3Error::with(Code::NoSuchKey, t("Page not found.")))))
}

/// A request whose form has been read.
pub(super) struct Posted(pub ConsoleRequest);

impl FromRequest<()> for Posted {
    type Rejection = S3Error;

    async fn from_request(request: Request, (): &()) -> Result<Self, S3Error> {
        let (mut head, body) = request.into_parts();
        let mut visit = ConsoleRequest::from_request_parts(&mut head, &()).await?;
        // A form that carries the CSRF token has already been read for that check.
        if visit.form.0.is_empty() {
            visit.form = read_form(&visit.gateway, &visit.caller, &head.headers, body, MAX_FORM_LEN).await?;
        }
        Ok(Self(visit))
    }
}
