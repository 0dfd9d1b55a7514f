//! Downloads, archives, previews and uploads. User content is never served as a page of this host: it is either an
//! attachment, or an image, video, audio file or PDF with a content type from a fixed list.

use axum::body::Body;
use cairn_gateway_console_calls::archive::{self, ArchiveContents};
use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::operation::{Operation, RequestTarget};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::router::find_operation;
use http::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG,
    LAST_MODIFIED, RANGE,
};
use http::{HeaderMap, HeaderValue, Response, request};

use super::ConsoleRequest;
use super::language::t;
use super::selection::ObjectSelection;

/// The kind of preview for an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PreviewKind {
    Image,
    Video,
    Audio,
    Pdf,
    Text,
}

/// Previewable content types, with the file extensions used for objects that declare no specific type.
const PREVIEW_TYPES: &[(&str, &[&str], PreviewKind)] = &[
    ("image/png", &["png"], PreviewKind::Image),
    ("image/jpeg", &["jpg", "jpeg"], PreviewKind::Image),
    ("image/gif", &["gif"], PreviewKind::Image),
    ("image/webp", &["webp"], PreviewKind::Image),
    ("image/avif", &["avif"], PreviewKind::Image),
    ("image/svg+xml", &["svg"], PreviewKind::Image),
    ("video/mp4", &["mp4", "m4v"], PreviewKind::Video),
    ("video/webm", &["webm"], PreviewKind::Video),
    ("audio/mpeg", &["mp3"], PreviewKind::Audio),
    ("audio/ogg", &["ogg", "opus"], PreviewKind::Audio),
    ("audio/flac", &["flac"], PreviewKind::Audio),
    ("audio/wav", &["wav"], PreviewKind::Audio),
    ("application/pdf", &["pdf"], PreviewKind::Pdf),
    ("application/json", &["json"], PreviewKind::Text),
    ("application/xml", &["xml"], PreviewKind::Text),
    ("application/yaml", &["yaml", "yml"], PreviewKind::Text),
    ("application/toml", &["toml"], PreviewKind::Text),
    ("application/javascript", &["js", "mjs", "ts"], PreviewKind::Text),
    (
        "text/",
        &["txt", "md", "log", "csv", "tsv", "html", "css", "rs", "py", "sh", "go", "c", "h", "ini", "conf", "sql"],
        PreviewKind::Text,
    ),
];

/// The S3 operations that the upload script may call through [`forward_upload`].
const UPLOAD_OPERATIONS: [Operation; 6] = [
    Operation::ListParts,
    Operation::PutObject,
    Operation::CreateMultipartUpload,
    Operation::UploadPart,
    Operation::CompleteMultipartUpload,
    Operation::AbortMultipartUpload,
];

/// Returns the kind of preview for an object with this content type and key.
pub(crate) fn preview_kind(content_type: &str, key: &str) -> Option<PreviewKind> {
    find_preview_type(content_type, key).map(|(_, kind)| kind)
}

/// Like [`preview_kind`], but also returns the content type to serve.
fn find_preview_type(content_type: &str, key: &str) -> Option<(&'static str, PreviewKind)> {
    let is_declared = !["", "application/octet-stream", "binary/octet-stream"].contains(&content_type);
    let declared = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let extension = key.rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase()).unwrap_or_default();
    let matches_type = |(name, extensions, _): &&(&str, &[&str], PreviewKind)| match is_declared {
        true => declared == *name || name.ends_with('/') && declared.starts_with(name),
        false => extensions.contains(&extension.as_str()),
    };
    PREVIEW_TYPES.iter().find(matches_type).map(|(name, _, kind)| (*name, *kind))
}

/// Serves the object as an attachment.
pub(crate) async fn serve_download(request: &ConsoleRequest, headers: &HeaderMap) -> HandlerResult {
    let key = request.query_param_or_empty("key");
    let name = key.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty()).unwrap_or("object");
    let disposition = format!("attachment; filename*=UTF-8''{}", uri_encode(name));
    let mut response = fetch_object(request, headers).await?;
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
pub(crate) async fn serve_preview(request: &ConsoleRequest, headers: &HeaderMap) -> HandlerResult {
    let mut response = fetch_object(request, headers).await?;
    let is_encoded =
        response.headers().get(CONTENT_ENCODING).is_some_and(|name| !name.is_empty() && name != "identity");
    if is_encoded && request.query.has("thumbnail") {
        return Err(Code::UnexpectedContent.into());
    }
    let declared =
        response.extensions_mut().remove::<DeclaredType>().map(|DeclaredType(declared)| declared).unwrap_or_default();
    let (name, kind) = find_preview_type(&declared, request.query_param_or_empty("key"))
        .filter(|(_, kind)| *kind != PreviewKind::Text)
        .ok_or(Code::UnexpectedContent)?;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(name));
    if kind == PreviewKind::Pdf {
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
async fn fetch_object(request: &ConsoleRequest, headers: &HeaderMap) -> HandlerResult {
    let mut call = S3Call::get(request.query_param_or_empty("bucket"), request.query_param_or_empty("key"))
        .with_version(request.query_param_or_empty("version"));
    if request.query_param_or_empty("bucket").is_empty() || request.query_param_or_empty("key").is_empty() {
        return Err(Code::NoSuchKey.into());
    }
    if let Some(range) = headers.get(RANGE) {
        call = call.with_header(RANGE, range.clone());
    }
    if let Some(etag) = request.query.get("etag") {
        call = call.try_with_header("if-match", etag)?;
    }
    let (head, body) = request.call_s3(call).await?.into_parts();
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
pub(crate) async fn forward_upload(request: &ConsoleRequest, head: &request::Parts, body: Body) -> HandlerResult {
    let bucket = request.query_param_or_empty("bucket").to_owned();
    let key = request.query_param_or_empty("key").to_owned();
    let rest = request.query.0.iter().filter(|(name, _)| !["bucket", "key"].contains(&name.as_str())).cloned();
    let target = RequestTarget { bucket, key, query: RequestParams(rest.collect()), virtual_host: false };
    let spec = find_operation(&head.method, &target, &HeaderMap::new())?;
    if !UPLOAD_OPERATIONS.contains(&spec.operation) {
        return Err(Code::MethodNotAllowed.into());
    }
    let mut call = S3Call::new(head.method.clone(), &target.bucket, &target.key).with_body(body);
    for (name, value) in target.query.0 {
        call = call.with_query(&name, value);
    }
    for name in [CONTENT_LENGTH, CONTENT_TYPE] {
        if let Some(value) = head.headers.get(&name) {
            call = call.with_header(name, value.clone());
        }
    }
    request.call_s3(call).await
}

/// Streams the requested folder as a zip archive.
pub(crate) async fn zip_folder(request: &ConsoleRequest) -> HandlerResult {
    let folder = request.query_param_or_empty("folder");
    serve_zip(
        request,
        ArchiveContents { bucket: request.require_bucket_param()?, folder, prefixes: &[folder.to_owned()], keys: &[] },
    )
    .await
}

/// Streams the posted selection as a zip archive.
pub(crate) async fn zip_selection(request: &ConsoleRequest) -> HandlerResult {
    let ObjectSelection { bucket, folder, keys, prefixes, .. } = &ObjectSelection::from_form(request)?;
    serve_zip(request, ArchiveContents { bucket, folder, prefixes, keys }).await
}

async fn serve_zip(request: &ConsoleRequest, contents: ArchiveContents<'_>) -> HandlerResult {
    let too_many_message = t("There are too many objects for one archive. Download the subfolders one by one.");
    archive::stream_zip_archive(request, contents, too_many_message).await
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn previews_use_only_listed_content_types() {
        assert_eq!(find_preview_type("IMAGE/PNG; x=y", "a.html"), Some(("image/png", PreviewKind::Image)));
        assert_eq!(find_preview_type("binary/octet-stream", "a/B.JPG"), Some(("image/jpeg", PreviewKind::Image)));
        assert_eq!(
            preview_kind("text/html", "a.png"),
            Some(PreviewKind::Text),
            "the declared type overrides the extension"
        );
        for (content_type, key) in [("application/zip", "a.png"), ("image/x-evil", "a.png"), ("", "a"), ("", "png")] {
            assert_eq!(preview_kind(content_type, key), None, "{content_type} {key}");
        }
        let pages = PREVIEW_TYPES
            .iter()
            .filter(|(name, _, kind)| *kind != PreviewKind::Text && (name.contains("html") || *name == "text/"));
        assert_eq!(pages.count(), 0);
    }
}
