//! Downloads, archives, previews and uploads. User content is never served as a page of this host: it is either an
//! attachment, or an image, video, audio file or PDF with a content type from a fixed list.

use axum::body::Body;
use cairn_gateway_console_calls::archive::{self, Contents};
use cairn_gateway_console_calls::call::Call;
use cairn_gateway_core::request::Reply;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::{Operation, Target};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::router::route;
use http::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG,
    LAST_MODIFIED, RANGE,
};
use http::{HeaderMap, HeaderValue, Response, request};

use super::ConsoleRequest;
use super::language::t;
use super::selection::Selection;

/// The kind of preview for an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Image,
    Video,
    Audio,
    Pdf,
    Text,
}

/// Previewable content types, with the file extensions used for objects that declare no specific type.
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

/// The S3 operations that the upload script may call through [`upload`].
const UPLOADS: [Operation; 6] = [
    Operation::ListParts,
    Operation::PutObject,
    Operation::CreateMultipartUpload,
    Operation::UploadPart,
    Operation::CompleteMultipartUpload,
    Operation::AbortMultipartUpload,
];

/// Returns the kind of preview for an object with this content type and key.
pub(crate) fn kind(content_type: &str, key: &str) -> Option<Kind> {
    found(content_type, key).map(|(_, kind)| kind)
}

/// Like [`kind`], but also returns the content type to serve.
fn found(content_type: &str, key: &str) -> Option<(&'static str, Kind)> {
    let is_declared = !["", "application/octet-stream", "binary/octet-stream"].contains(&content_type);
    let declared = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let end = key.rsplit_once('.').map(|(_, end)| end.to_ascii_lowercase()).unwrap_or_default();
    let fits = |(name, ends, _): &&(&str, &[&str], Kind)| match is_declared {
        true => declared == *name || name.ends_with('/') && declared.starts_with(name),
        false => ends.contains(&end.as_str()),
    };
    TYPES.iter().find(fits).map(|(name, _, kind)| (*name, *kind))
}

/// Serves the object as an attachment.
pub(crate) async fn download(visit: &ConsoleRequest, headers: &HeaderMap) -> Reply {
    let key = visit.param("key");
    let name = key.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("object");
    let disposition = format!("attachment; filename*=UTF-8''{}", uri_encode(name));
    let mut response = bytes(visit, headers).await?;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    headers.insert(CONTENT_DISPOSITION, HeaderValue::from_str(&disposition).map_err(|_| Code::InternalError)?);
    Ok(response)
}

/// Serves the object inline as an image, video, audio file or PDF.
///
/// # Errors
/// `UnexpectedContent` for any other type. With the query parameter `thumbnail`, also for an object with a content
/// encoding: the grid limits images by their stored size, and a browser could inflate such an object a thousandfold.
pub(crate) async fn preview(visit: &ConsoleRequest, headers: &HeaderMap) -> Reply {
    let mut response = bytes(visit, headers).await?;
    let is_encoded =
        response.headers().get(CONTENT_ENCODING).is_some_and(|name| !name.is_empty() && name != "identity");
    if is_encoded && visit.query.has("thumbnail") {
        return Err(Code::UnexpectedContent.into());
    }
    let declared =
        response.extensions_mut().remove::<DeclaredType>().map(|DeclaredType(declared)| declared).unwrap_or_default();
    let (name, kind) =
        found(&declared, visit.param("key")).filter(|(_, kind)| *kind != Kind::Text).ok_or(Code::UnexpectedContent)?;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(name));
    if kind == Kind::Pdf {
        // Replace the sandbox policy, because a browser's PDF viewer does not start in a sandbox. The viewer has an
        // origin of its own.
        response.headers_mut().insert("content-security-policy", HeaderValue::from_static("frame-ancestors 'self'"));
        response.headers_mut().insert("x-frame-options", HeaderValue::from_static("SAMEORIGIN"));
    }
    Ok(response)
}

/// The content type that the uploader declared.
#[derive(Clone)]
struct DeclaredType(String);

/// Fetches the object, keeping only the headers that a browser needs to assemble the bytes. The query parameter
/// `etag` makes the read conditional.
async fn bytes(visit: &ConsoleRequest, headers: &HeaderMap) -> Reply {
    let mut call = Call::get(visit.param("bucket"), visit.param("key")).of_version(visit.param("version"));
    if visit.param("bucket").is_empty() || visit.param("key").is_empty() {
        return Err(Code::NoSuchKey.into());
    }
    if let Some(range) = headers.get(RANGE) {
        call = call.header(RANGE, range.clone());
    }
    if let Some(etag) = visit.query.get("etag") {
        call = call.text("if-match", etag)?;
    }
    let (head, body) = visit.call(call).await?.into_parts();
    let mut response = Response::new(body);
    *response.status_mut() = head.status;
    let needed = [ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, ETAG, LAST_MODIFIED];
    for name in needed {
        if let Some(value) = head.headers.get(&name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    let declared =
        head.headers.get(CONTENT_TYPE).map(|declared| String::from_utf8_lossy(declared.as_bytes()).into_owned());
    response.extensions_mut().insert(DeclaredType(declared.unwrap_or_default()));
    Ok(response)
}

/// Forwards one S3 upload request. The query has `bucket`, `key` and the operation's S3 parameters.
pub(crate) async fn upload(visit: &ConsoleRequest, head: &request::Parts, body: Body) -> Reply {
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
    visit.call(call).await
}

/// Streams the requested folder as a zip archive.
pub(crate) async fn zip_folder(visit: &ConsoleRequest) -> Reply {
    let folder = visit.param("folder");
    zip(visit, Contents { bucket: visit.bucket()?, folder, prefixes: &[folder.to_owned()], keys: &[] }).await
}

/// Streams the posted selection as a zip archive.
pub(crate) async fn zip_selection(visit: &ConsoleRequest) -> Reply {
    let Selection { bucket, folder, keys, prefixes, .. } = &Selection::posted(visit)?;
    zip(visit, Contents { bucket, folder, prefixes, keys }).await
}

async fn zip(visit: &ConsoleRequest, contents: Contents<'_>) -> Reply {
    let too_many = t("There are too many objects for one archive. Download the subfolders one by one.");
    archive::respond(visit, contents, too_many).await
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn previews_use_only_listed_content_types() {
        assert_eq!(found("IMAGE/PNG; x=y", "a.html"), Some(("image/png", Kind::Image)));
        assert_eq!(found("binary/octet-stream", "a/B.JPG"), Some(("image/jpeg", Kind::Image)));
        assert_eq!(kind("text/html", "a.png"), Some(Kind::Text), "the declared type overrides the extension");
        for (content_type, key) in [("application/zip", "a.png"), ("image/x-evil", "a.png"), ("", "a"), ("", "png")] {
            assert_eq!(kind(content_type, key), None, "{content_type} {key}");
        }
        let pages =
            TYPES.iter().filter(|(name, _, kind)| *kind != Kind::Text && (name.contains("html") || *name == "text/"));
        assert_eq!(pages.count(), 0);
    }
}
