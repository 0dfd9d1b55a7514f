//! Bytes of objects, in and out. Nothing that somebody has put into a bucket is ever a page of this host: it is saved to a file,
//! or shown as a picture, a film, a sound or a PDF, under a type of ours.

use axum::body::Body;
use http::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG,
    LAST_MODIFIED, RANGE,
};
use http::{HeaderMap, HeaderValue, Response, request};

use super::Visit;
use super::ask::Call;
use crate::auth::sign::uri_encode;
use crate::error::Code;
use crate::operation::{Operation, Target};
use crate::request::{Params, Reply};
use crate::router::route;

/// What is shown of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Image,
    Video,
    Audio,
    Pdf,
    Text,
}

/// Types that browsers show, and how names end that have no other type.
const TYPES: &[(&str, &[&str], Kind)] = &[
    ("image/png", &["png"], Kind::Image),
    ("image/jpeg", &["jpg", "jpeg"], Kind::Image),
    ("image/gif", &["gif"], Kind::Image),
    ("image/webp", &["webp"], Kind::Image),
    ("image/avif", &["avif"], Kind::Image),
    ("image/svg+xml", &["svg"], Kind::Image),
    ("video/mp4", &["mp4", "m4v"], Kind::Video),
    ("video/webm", &["webm"], Kind::Video),
    ("audio/mpeg", &["mp3"], Kind::Audio),
    ("audio/ogg", &["ogg", "opus"], Kind::Audio),
    ("audio/flac", &["flac"], Kind::Audio),
    ("audio/wav", &["wav"], Kind::Audio),
    ("application/pdf", &["pdf"], Kind::Pdf),
    ("application/json", &["json"], Kind::Text),
    ("application/xml", &["xml"], Kind::Text),
    ("application/yaml", &["yaml", "yml"], Kind::Text),
    ("application/toml", &["toml"], Kind::Text),
    ("application/javascript", &["js", "mjs", "ts"], Kind::Text),
    (
        "text/",
        &["txt", "md", "log", "csv", "tsv", "html", "css", "rs", "py", "sh", "go", "c", "h", "ini", "conf", "sql"],
        Kind::Text,
    ),
];

/// The operations by which a browser uploads.
const UPLOADS: [Operation; 6] = [
    Operation::ListParts,
    Operation::PutObject,
    Operation::CreateMultipartUpload,
    Operation::UploadPart,
    Operation::CompleteMultipartUpload,
    Operation::AbortMultipartUpload,
];

/// What can be shown of an object of this type and name.
pub(super) fn kind(content_type: &str, key: &str) -> Option<Kind> {
    found(content_type, key).map(|(_, kind)| kind)
}

/// The same, and under which type.
fn found(content_type: &str, key: &str) -> Option<(&'static str, Kind)> {
    let is_said = !["", "application/octet-stream", "binary/octet-stream"].contains(&content_type);
    let said = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let end = key.rsplit_once('.').map(|(_, end)| end.to_ascii_lowercase()).unwrap_or_default();
    let fits = |(name, ends, _): &&(&str, &[&str], Kind)| match is_said {
        true => said == *name || name.ends_with('/') && said.starts_with(name),
        false => ends.contains(&end.as_str()),
    };
    TYPES.iter().find(fits).map(|(name, _, kind)| (*name, *kind))
}

/// The object as a file.
pub(super) async fn download(visit: &Visit<'_>, headers: &HeaderMap) -> Reply {
    let key = visit.param("key");
    let name = key.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("object");
    let disposition = format!("attachment; filename*=UTF-8''{}", uri_encode(name));
    let mut response = bytes(visit, headers).await?;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(CONTENT_DISPOSITION, HeaderValue::from_str(&disposition).map_err(|_| Code::InternalError)?);
    Ok(response)
}

/// The object as a picture, a film, a sound or a PDF.
///
/// # Errors
/// `UnexpectedContent` for what is none.
pub(super) async fn preview(visit: &Visit<'_>, headers: &HeaderMap) -> Reply {
    let mut response = bytes(visit, headers).await?;
    let said = response.extensions_mut().remove::<Said>().map(|Said(said)| said).unwrap_or_default();
    let (name, kind) =
        found(&said, visit.param("key")).filter(|(_, kind)| *kind != Kind::Text).ok_or(Code::UnexpectedContent)?;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(name));
    if kind == Kind::Pdf {
        // A browser's viewer has an origin of its own, and does not start in a sandbox.
        response.headers_mut().insert("content-security-policy", HeaderValue::from_static("frame-ancestors 'self'"));
        response.headers_mut().insert("x-frame-options", HeaderValue::from_static("SAMEORIGIN"));
    }
    Ok(response)
}

/// The type that whoever put an object gave it.
#[derive(Clone)]
struct Said(String);

/// The bytes, with nothing of what is said of them but what a browser needs to put them together.
async fn bytes(visit: &Visit<'_>, headers: &HeaderMap) -> Reply {
    let mut call = Call::get(visit.param("bucket"), visit.param("key")).of_version(visit.param("version"));
    if visit.param("bucket").is_empty() || visit.param("key").is_empty() {
        return Err(Code::NoSuchKey.into());
    }
    if let Some(range) = headers.get(RANGE) {
        call = call.header(RANGE, range.clone());
    }
    let (told, body) = visit.ask(call).await?.into_parts();
    let mut response = Response::new(body);
    *response.status_mut() = told.status;
    let needed = [ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, ETAG, LAST_MODIFIED];
    for name in needed {
        if let Some(value) = told.headers.get(&name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    let said = told.headers.get(CONTENT_TYPE).map(|said| String::from_utf8_lossy(said.as_bytes()).into_owned());
    response.extensions_mut().insert(Said(said.unwrap_or_default()));
    Ok(response)
}

/// One of the requests that make an upload, with the parameters that S3 has for it, besides `bucket` and `key`.
pub(super) async fn upload(visit: &Visit<'_>, head: &request::Parts, body: Body) -> Reply {
    let (bucket, key) = (visit.param("bucket").to_owned(), visit.param("key").to_owned());
    let rest = visit.query.0.iter().filter(|(name, _)| !["bucket", "key"].contains(&name.as_str())).cloned();
    let target = Target { bucket, key, query: Params(rest.collect()), virtual_host: false };
    let row = route(&head.method, &target, &HeaderMap::new())?;
    if !UPLOADS.contains(&row.operation) {
        return Err(Code::MethodNotAllowed.into());
    }
    let mut call = Call::new(head.method.clone(), &target.bucket, &target.key).stream(body);
    for (name, value) in target.query.0 {
        call = call.with(&name, value);
    }
    for name in [CONTENT_LENGTH, CONTENT_TYPE] {
        if let Some(value) = head.headers.get(&name) {
            call = call.header(name, value.clone());
        }
    }
    visit.ask(call).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_shown_under_a_type_that_is_not_ours() {
        assert_eq!(found("IMAGE/PNG; x=y", "a.html"), Some(("image/png", Kind::Image)));
        assert_eq!(found("binary/octet-stream", "a/B.JPG"), Some(("image/jpeg", Kind::Image)));
        assert_eq!(kind("text/html", "a.png"), Some(Kind::Text), "what it is said to be goes before its name");
        for (content_type, key) in [("application/zip", "a.png"), ("image/x-evil", "a.png"), ("", "a"), ("", "png")] {
            assert_eq!(kind(content_type, key), None, "{content_type} {key}");
        }
        let pages =
            TYPES.iter().filter(|(name, _, kind)| *kind != Kind::Text && (name.contains("html") || *name == "text/"));
        assert_eq!(pages.count(), 0);
    }
}
