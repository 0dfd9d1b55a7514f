//! Turns the functions that show a page and that act on its form into handlers.

use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::{POST, READ_METHODS, RouterBuilder};
use cairn_gateway_protocol::error::{Code, S3Error};
use futures::future::BoxFuture;
use http::{HeaderValue, Method, StatusCode, header};

use crate::language::t;
use crate::page::{ConsolePage, FormOutcome, MAX_FORM_LEN};
use crate::{ConsoleRequest, administration, frame, read_form};

/// An `async fn(&ConsoleRequest) -> Result<T, S3Error>`.
pub(super) trait PageFn<'a, T>: Send + Sync + 'static {
    fn run(&self, request: &'a ConsoleRequest) -> BoxFuture<'a, Result<T, S3Error>>;
}

impl<'a, T, F, Output> PageFn<'a, T> for F
where
    F: Fn(&'a ConsoleRequest) -> Output + Send + Sync + 'static,
    Output: Future<Output = Result<T, S3Error>> + Send + 'a,
{
    fn run(&self, request: &'a ConsoleRequest) -> BoxFuture<'a, Result<T, S3Error>> {
        Box::pin(self(request))
    }
}

type PageRenderer = Arc<dyn for<'a> PageFn<'a, ConsolePage>>;
type FormHandler = Arc<dyn for<'a> PageFn<'a, FormOutcome>>;

pub(super) trait PageRoutes: Sized {
    /// Adds a page with forms that are posted to it.
    fn page_with_form(
        self,
        path: &str,
        render_page: impl for<'a> PageFn<'a, ConsolePage>,
        handle_post: impl for<'a> PageFn<'a, FormOutcome>,
    ) -> Self;

    /// Adds the target of forms on other pages. A failure shows only its error, and a GET shows `fallback_page`.
    fn form_without_page(
        self,
        path: &str,
        fallback_page: impl for<'a> PageFn<'a, ConsolePage>,
        handle_post: impl for<'a> PageFn<'a, FormOutcome>,
    ) -> Self;

    /// Adds a page without forms.
    fn read_only_page(self, path: &str, render_page: impl for<'a> PageFn<'a, ConsolePage>) -> Self {
        self.page_with_form(path, render_page, reject_post)
    }
}

impl PageRoutes for RouterBuilder {
    fn page_with_form(
        self,
        path: &str,
        render_page: impl for<'a> PageFn<'a, ConsolePage>,
        handle_post: impl for<'a> PageFn<'a, FormOutcome>,
    ) -> Self {
        let render_page: PageRenderer = Arc::new(render_page);
        add_page_routes(self, path, render_page.clone(), Arc::new(handle_post), Some(render_page))
    }

    fn form_without_page(
        self,
        path: &str,
        fallback_page: impl for<'a> PageFn<'a, ConsolePage>,
        handle_post: impl for<'a> PageFn<'a, FormOutcome>,
    ) -> Self {
        add_page_routes(self, path, Arc::new(fallback_page), Arc::new(handle_post), None)
    }
}

fn add_page_routes(
    routes: RouterBuilder,
    path: &str,
    render_page: PageRenderer,
    handle_post: FormHandler,
    on_failure: Option<PageRenderer>,
) -> RouterBuilder {
    routes
        .route(READ_METHODS, path, move |request: ConsoleRequest| async move {
            render_response(&request, render_page.run(&request).await)
        })
        .route(POST, path, move |PostedForm(request)| run_form_action(request, handle_post, on_failure))
}

/// Runs a form's action. On success the browser is redirected, and on failure it gets the page again with the error.
async fn run_form_action(
    mut request: ConsoleRequest,
    handle_post: FormHandler,
    on_failure: Option<PageRenderer>,
) -> HandlerResult {
    match (handle_post.run(&request).await, on_failure) {
        (Ok(FormOutcome::Redirect(next)), _) => {
            let next = HeaderValue::from_str(&next).map_err(|_| Code::InternalError)?;
            Ok((StatusCode::SEE_OTHER, [(header::LOCATION, next)]).into_response())
        }
        (Ok(FormOutcome::ShowPage(page)), _) => Ok(render_response(&request, Ok(page))),
        (Err(error), None) => Ok(render_response(&request, Err(error))),
        (Err(error), Some(render_page)) => {
            request.action_error = Some(error);
            Ok(render_response(&request, render_page.run(&request).await))
        }
    }
}

pub(super) fn render_response(request: &ConsoleRequest, page: Result<ConsolePage, S3Error>) -> Response {
    let error = request.action_error.as_ref().or(page.as_ref().err());
    let code = error.inspect(|error| request.trail().record_page_error(error)).map(|error| error.code);
    let mut response =
        frame::render_framed_page(request, administration::render_main_menu(request, &request.path), page);
    *response.status_mut() = code.map_or(StatusCode::OK, Code::status);
    response
}

async fn reject_post(_: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    Err(Code::MethodNotAllowed.into())
}

/// Handles a request that has no route.
pub(super) async fn not_found(http_request: Request) -> HandlerResult {
    let request = match *http_request.method() {
        Method::GET | Method::HEAD => ConsoleRequest::from_request(http_request, &()).await?,
        Method::POST => {
            let PostedForm(mut request) = PostedForm::from_request(http_request, &()).await?;
            request.action_error = Some(Code::MethodNotAllowed.into());
            request
        }
        _ => return Err(Code::MethodNotAllowed.into()),
    };
    Ok(render_response(&request, Err(S3Error::with_message(Code::NoSuchKey, t("Page not found.")))))
}

/// A request whose form has been read.
pub(super) struct PostedForm(pub ConsoleRequest);

impl FromRequest<()> for PostedForm {
    type Rejection = S3Error;

    async fn from_request(http_request: Request, (): &()) -> Result<Self, S3Error> {
        let (mut head, body) = http_request.into_parts();
        let mut request = ConsoleRequest::from_request_parts(&mut head, &()).await?;
        // A form that carries the CSRF token has already been read for that check.
        if request.form.0.is_empty() {
            request.form = read_form(&request.gateway, &request.caller, &head.headers, body, MAX_FORM_LEN).await?;
        }
        Ok(Self(request))
    }
}
