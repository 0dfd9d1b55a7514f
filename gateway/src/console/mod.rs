//! The console: pages for people, made on the server. A page asks for what it shows as a client would, for who is logged
//! in: of S3 and of IAM by way of the gate ([`Visit`]), so that nobody sees more here than there. Whoever calls this has seen to the
//! login, and to where a request comes from.
//!
//! A page has one address. What is posted to it says in the field `do` what is to be done; then the browser is sent on, or
//! gets the page again with what went wrong.

mod administration;
mod archive;
mod ask;
mod buckets;
mod choice;
mod copy;
mod copy_parts;
mod delete;
mod editor;
mod form;
mod frame;
mod history;
pub(crate) mod language;
mod listing;
mod metadata;
mod object;
mod objects;
mod settings;
mod transfer;
mod usage;
mod words;

pub use self::frame::InMemory;

use axum::body::Body;
use futures::FutureExt;
use http::{HeaderValue, Method, Response, StatusCode, header, request};
use maud::Markup;

pub(crate) use self::ask::{Visit, read_form};
pub(crate) use self::form::CSRF_TOKEN;
pub(crate) use self::frame::{asset, login, onward, problem};
use crate::error::{Code, S3Error};
use crate::request::{Params, Reply};

/// Where all pages are.
const HOME: &str = "/_cairn/console";

/// The longest form, in bytes: a page of keys fits, percent-encoded.
pub(crate) const MAX_FORM_LEN: usize = 1 << 20;

/// A page that is to be shown.
struct Page {
    title: String,
    content: Markup,
}

/// What comes of a form.
enum Done {
    /// The browser goes on to a page of the console.
    Next(String),
    Show(Page),
}

/// Answers a request for a part of the console, and says which operation it was in the end.
pub(crate) async fn answer(
    mut visit: Visit<'_>,
    head: &request::Parts,
    path: &str,
    body: Body,
) -> (&'static str, Reply) {
    let reply = match (&head.method, path) {
        (&Method::GET | &Method::HEAD, "download") => transfer::download(&visit, &head.headers).await,
        (&Method::GET | &Method::HEAD, "preview") => transfer::preview(&visit, &head.headers).await,
        (&Method::GET, "zip") => Box::pin(archive::download(&visit)).await,
        (_, "upload") => transfer::upload(&visit, head, body).await,
        (&Method::GET | &Method::HEAD, _) => Ok(show(&visit, path).await),
        (&Method::POST, _) => post(&mut visit, head, path, body).boxed().await,
        _ => Err(Code::MethodNotAllowed.into()),
    };
    (visit.operation(), reply)
}

async fn page(visit: &Visit<'_>, path: &str) -> Result<Page, S3Error> {
    match path {
        "" | "login" | "buckets" => buckets::show(visit).await,
        "settings" => settings::show(visit).await,
        "objects" => objects::show(visit).await,
        "object" => Box::pin(object::show(visit, None)).await,
        "compare" => Box::pin(history::compare(visit)).await,
        "usage" => Box::pin(usage::show(visit)).await,
        // They were posted; the switch of languages, or a login, comes back without the form.
        "copy" | "move" | "delete" if visit.form.0.is_empty() => buckets::show(visit).await,
        "copy" | "move" => copy::show(visit, path).await,
        _ => Box::pin(administration::page(visit, path)).await,
    }
}

async fn show(visit: &Visit<'_>, path: &str) -> Response<Body> {
    // With the type erased: the compiler gives up on futures that are nested as deeply as a page is in the server.
    let shown = page(visit, path).boxed().await;
    let code = visit.problem.as_ref().or(shown.as_ref().err()).map(|error| error.code);
    if let Some(code) = code {
        visit.trail().failed(code);
    }
    let mut response = frame::page(visit, path, shown);
    *response.status_mut() = code.map_or(StatusCode::OK, Code::status);
    response
}

async fn post(visit: &mut Visit<'_>, head: &request::Parts, path: &str, body: Body) -> Reply {
    // A form that has the CSRF token in it has been read for that.
    if visit.form.0.is_empty() {
        visit.form = read_form(visit.gateway, &visit.caller, &head.headers, body, MAX_FORM_LEN).await?;
    }
    let done = match path {
        "" | "buckets" => buckets::act(visit).await,
        "settings" => settings::act(visit).await,
        "object" => Box::pin(object::act(visit)).await,
        "usage" => Box::pin(usage::show(visit)).await.map(Done::Show),
        "copy" | "move" => copy::act(visit, path).await,
        "delete" => delete::act(visit).await,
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
        Ok(Done::Show(page)) => Ok(frame::page(visit, path, Ok(page))),
        // It has no page of its own to go back to.
        Err(error) if path == "delete" => {
            visit.trail().failed(error.code);
            let status = error.code.status();
            let mut response = frame::page(visit, path, Err(error));
            *response.status_mut() = status;
            Ok(response)
        }
        Err(error) => {
            visit.problem = Some(error);
            Ok(show(visit, path).await)
        }
    }
}

/// The address of a page.
fn link(page: &str, params: &[(&str, &str)]) -> String {
    let mut link = format!("{HOME}/{page}");
    for (number, (name, value)) in params.iter().enumerate() {
        link.push(if number == 0 { '?' } else { '&' });
        link.push_str(name);
        link.push('=');
        link.push_str(&crate::auth::sign::uri_encode(value));
    }
    link
}

/// Whether a browser may be sent there after a login: to no other host, however it is spelled.
pub(crate) fn is_page(next: &str) -> bool {
    let rest = next.strip_prefix(HOME);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        && next.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The fields of a form, or parameters, of one name.
fn values<'a>(params: &'a Params, name: &'a str) -> impl Iterator<Item = &'a str> {
    params.0.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_login_nobody_is_sent_to_another_host() {
        for next in ["/_cairn/console", "/_cairn/console/objects?bucket=a&folder=b%2F", "/_cairn/console?done=made"] {
            assert!(is_page(next), "{next}");
        }
        for next in [
            "",
            "/",
            "//evil.example",
            "https://evil.example/_cairn/console",
            "/_cairn/console.evil",
            "/_cairn/console/\r\nx",
            "/_cairn/consoles",
        ] {
            assert!(!is_page(next), "{next}");
        }
    }

    #[test]
    fn a_link_says_any_text() {
        assert_eq!(
            link("object", &[("bucket", "b"), ("key", "a/ü &\"<")]),
            "/_cairn/console/object?bucket=b&key=a%2F%C3%BC%20%26%22%3C"
        );
        assert_eq!(link("users", &[]), "/_cairn/console/users");
    }
}
