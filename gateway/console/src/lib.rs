//! The web console: server-rendered pages. A page gets its data from S3 and IAM on behalf of the logged-in user, with
//! normal authorization ([`ConsoleRequest`]), so it shows nothing that a client could not see. The server has already
//! checked the login and the request's origin.
//!
//! Each page has one URL. A form posted to it names the action in the field `do`. On success the browser is redirected;
//! on failure it gets the page again with the error.

mod administration;
mod buckets;
mod confirm;
mod delete;
mod editor;
mod exposure;
mod form;
mod formatting;
mod frame;
mod icons;
pub mod language;
mod menu;
mod object;
mod objects;
mod overwrite;
mod page;
mod quick_start;
mod recovery;
mod selection;
mod settings;
mod timeline;
mod transfer;
mod usage;

pub use self::frame::InMemory;

use axum::body::Body;
pub use cairn_gateway_console_calls::call::{ConsoleRequest, read_form};
use cairn_gateway_core::request::Reply;
use cairn_gateway_protocol::error::{Code, S3Error};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderValue, Method, Response, StatusCode, header, request};

pub use self::form::CSRF_TOKEN;
pub use self::frame::{asset, login, problem, redirect_page};
use self::object::{copy, history};
use self::page::{Done, HOME, Page, link, values};
pub use self::page::{MAX_FORM_LEN, is_page};

/// Handles a console request. Returns the operation name to log, and the response.
#[inline(never)]
pub fn respond<'a>(
    visit: ConsoleRequest<'a>,
    head: &'a request::Parts,
    path: &'a str,
    body: Body,
) -> BoxFuture<'a, (&'static str, Reply)> {
    Box::pin(respond_unboxed(visit, head, path, body))
}

async fn respond_unboxed(
    mut visit: ConsoleRequest<'_>,
    head: &request::Parts,
    path: &str,
    body: Body,
) -> (&'static str, Reply) {
    let reply = match (&head.method, path) {
        (&Method::GET | &Method::HEAD, "download") => transfer::download(&visit, &head.headers).await,
        (&Method::GET | &Method::HEAD, "preview") => transfer::preview(&visit, &head.headers).await,
        (&Method::GET, "zip") => transfer::zip_folder(&visit).await,
        (&Method::POST, "zip") => zip_selection(&mut visit, head, body).boxed().await,
        (_, "upload") => transfer::upload(&visit, head, body).await,
        (&Method::GET | &Method::HEAD, _) => Ok(show(&visit, path).await),
        (&Method::POST, _) => post(&mut visit, head, path, body).boxed().await,
        _ => Err(Code::MethodNotAllowed.into()),
    };
    (visit.operation(), reply)
}

async fn content(visit: &ConsoleRequest<'_>, path: &str) -> Result<Page, S3Error> {
    match path {
        "" | "login" | "buckets" => buckets::show(visit).await,
        "deleted-buckets" => Box::pin(buckets::deleted::show(visit)).await,
        "settings" => settings::show(visit).await,
        "objects" => objects::show(visit).await,
        "object" => Box::pin(object::show(visit, None)).await,
        "compare" => Box::pin(history::compare(visit)).await,
        "usage" => Box::pin(usage::show(visit)).await,
        "history" => Box::pin(timeline::show(visit)).await,
        // These pages need a posted form, which is lost after a language switch or a login.
        "copy" | "move" | "delete" if visit.form.0.is_empty() => buckets::show(visit).await,
        "copy" | "move" => copy::show(visit, path).await,
        _ => Box::pin(administration::page(visit, path)).await,
    }
}

async fn show(visit: &ConsoleRequest<'_>, path: &str) -> Response<Body> {
    // Boxed to erase the type: the future is otherwise nested too deeply for the compiler.
    let shown = content(visit, path).boxed().await;
    let code = visit.problem.as_ref().or(shown.as_ref().err()).map(|error| error.code);
    if let Some(code) = code {
        visit.trail().failed(code);
    }
    let mut response = frame::page(visit, administration::menu(visit, path), shown);
    *response.status_mut() = code.map_or(StatusCode::OK, Code::status);
    response
}

/// Reads the posted form. One that carries the CSRF token has already been read for that check.
async fn load_form(visit: &mut ConsoleRequest<'_>, head: &request::Parts, body: Body) -> Result<(), S3Error> {
    if visit.form.0.is_empty() {
        visit.form = read_form(visit.gateway, &visit.caller, &head.headers, body, MAX_FORM_LEN).await?;
    }
    Ok(())
}

async fn zip_selection(visit: &mut ConsoleRequest<'_>, head: &request::Parts, body: Body) -> Reply {
    load_form(visit, head, body).await?;
    transfer::zip_selection(visit).await
}

async fn post(visit: &mut ConsoleRequest<'_>, head: &request::Parts, path: &str, body: Body) -> Reply {
    load_form(visit, head, body).await?;
    let done = match path {
        "existing" => return Box::pin(overwrite::existing(visit)).await,
        "" | "buckets" => Box::pin(buckets::act(visit)).await,
        "deleted-buckets" => Box::pin(buckets::deleted::act(visit)).await,
        "settings" => settings::act(visit).await,
        "object" => Box::pin(object::act(visit)).await,
        "usage" => Box::pin(usage::show(visit)).await.map(Done::Show),
        "copy" | "move" => copy::act(visit, path).await,
        "history" => Box::pin(timeline::act(visit)).await,
        "delete" => Box::pin(delete::act(visit)).await,
        _ => Box::pin(administration::act(visit, path)).await,
    };
    match done {
        Ok(Done::Next(next)) => {
            let mut response = Response::new(Body::empty());
            *response.status_mut() = StatusCode::SEE_OTHER;
            let next = HeaderValue::from_str(&next).map_err(|_| Code::InternalError)?;
            response.headers_mut().insert(header::LOCATION, next);
            Ok(response)
        }
        Ok(Done::Show(page)) => Ok(frame::page(visit, administration::menu(visit, path), Ok(page))),
        // Deletion has no page of its own to show again.
        Err(error) if path == "delete" => {
            visit.trail().failed(error.code);
            let status = error.code.status();
            let mut response = frame::page(visit, administration::menu(visit, path), Err(error));
            *response.status_mut() = status;
            Ok(response)
        }
        Err(error) => {
            visit.problem = Some(error);
            Ok(show(visit, path).await)
        }
    }
}
