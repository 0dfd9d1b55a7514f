//! One object: what it is, what is in it, its earlier versions, and links for others.

use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use maud::{Markup, html};

use super::ask::Call;
use super::listing::{Past, versions};
use super::objects::crumbs;
use super::settings::{tags_as_text, tags_field, tags_from_text};
use super::transfer::{Kind, kind};
use super::words::{size, time};
use super::{Done, Page, Visit, form, link};
use crate::auth::sign::{Unsigned, uri_encode};
use crate::error::{Code, S3Error};
use crate::xml::Element;

/// How much of a text is shown, in bytes.
const PREVIEW_LEN: usize = 64 << 10;

/// How many of its versions are shown.
const VERSIONS: usize = 100;

/// For how long a link may be good: what it is called, and seconds.
const PERIODS: [(&str, u64); 4] = [("an hour", 3_600), ("a day", 86_400), ("three days", 259_200), ("a week", 604_800)];

const COPY_SOURCE: HeaderName = HeaderName::from_static("x-amz-copy-source");

pub(super) async fn show(visit: &Visit<'_>, shared: Option<&str>) -> Result<Page, S3Error> {
    let (bucket, key, version) = (visit.param("bucket"), visit.param("key"), visit.param("version"));
    if bucket.is_empty() || key.is_empty() {
        return Err(Code::NoSuchKey.into());
    }
    let head = visit.ask(Call::new(Method::HEAD, bucket, key).of_version(version));
    // The key itself comes before all that begin with it.
    let past = versions(visit, bucket, key, (("", ""), VERSIONS, true));
    let tags = visit.read(Call::get(bucket, key).with("tagging", "").of_version(version));
    let (head, past, tags) = futures::join!(head, past, tags);
    let past: Vec<Past> = past.map(|found| found.past).unwrap_or_default();
    let past: Vec<Past> = past.into_iter().filter(|past| past.key == key).collect();
    let folder = folder_of(key);
    let name = key.strip_prefix(folder).filter(|name| !name.is_empty()).unwrap_or(key);
    let place = [("bucket", bucket), ("key", key), ("version", version)];
    let main = match head {
        Ok(head) => there(visit, (name, &place), head.headers(), tags, shared).await,
        // Where it is deleted its versions may be there still.
        Err(error) if error.code == Code::NoSuchKey && !past.is_empty() => {
            html! { h1 { (name) } p.notice { "It was deleted. Restore one of its earlier versions below." } }
        }
        Err(error) => return Err(error),
    };
    let content = html! {
        (crumbs(bucket, folder, Some(key)))
        (main)
        @if past.len() > 1 || past.iter().any(|past| past.size.is_none()) { (history(&place, &past)) }
    };
    Ok(Page { title: name.to_owned(), content })
}

/// A key up to its last slash.
fn folder_of(key: &str) -> &str {
    key.rfind('/').and_then(|at| key.get(..=at)).unwrap_or_default()
}

async fn there(
    visit: &Visit<'_>,
    (name, place): (&str, &[(&str, &str); 3]),
    headers: &HeaderMap,
    tags: Result<Element, S3Error>,
    shared: Option<&str>,
) -> Markup {
    let text = |name: HeaderName| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let text = |name: HeaderName| text(name).unwrap_or_default();
    let length = text(header::CONTENT_LENGTH).parse().unwrap_or(0);
    let content_type = text(header::CONTENT_TYPE);
    let kept = headers.iter().filter_map(|(name, value)| {
        let name = name.as_str().strip_prefix("x-amz-meta-")?;
        Some((name.to_owned(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
    });
    let facts = [
        ("Size", size(length)),
        ("Type", content_type.clone()),
        ("Changed", text(header::LAST_MODIFIED)),
        ("ETag", text(header::ETAG).trim_matches('"').to_owned()),
        ("Version", text(HeaderName::from_static("x-amz-version-id"))),
        ("Encryption", text(HeaderName::from_static("x-amz-server-side-encryption"))),
        ("Kept until", text(HeaderName::from_static("x-amz-object-lock-retain-until-date"))),
    ];
    let facts = facts.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(kept);
    let preview = preview(visit, place, &content_type, length).await;
    let [bucket, key, version] = *place;
    html! {
        div.head {
            h1 { (name) }
            div.actions {
                a.button.main href=(link("download", place)) download { "Download" }
                (super::administration::explain_link(visit, bucket.1, key.1))
                (form::post(&link("delete", &[]), "", html! {
                    input type="hidden" name="bucket" value=(bucket.1);
                    input type="hidden" name="key" value=(uri_encode(key.1));
                    input type="hidden" name="folder" value=(uri_encode(folder_of(key.1)));
                    button.quiet { "Delete…" }
                }))
            }
        }
        @if !version.1.is_empty() { p.notice { "This is version " code { (version.1) } ". " a href=(link("object", &[bucket, key])) { "Show the current one" } } }
        (preview)
        section.card {
            h2 { "Share" }
            @if let Some(url) = shared {
                p { "Whoever has this link can download the object, and needs no key:" }
                div.row { input id="shared" readonly value=(url) aria-label="The link"; button.main type="button" data-copy="shared" { "Copy" } }
                p.hint { "It ends by itself, and before that if your access key is disabled or removed." }
            } @else {
                (form::post(&link("object", place), "row", html! {
                    input type="hidden" name="do" value="share";
                    label for="seconds" { "A link that is good for" }
                    select id="seconds" name="seconds" { @for (name, seconds) in PERIODS { option value=(seconds) selected[seconds == 86_400] { (name) } } }
                    button { "Make the link" }
                    @if visit.caller.is_guest() { span.hint { (super::language::t("It expires with your login at the latest.")) } }
                }))
            }
        }
        section.card {
            h2 { "Details" }
            dl { @for (name, value) in facts.filter(|(_, value)| !value.is_empty()) { div { dt { (name) } dd { (value) } } } }
        }
        @if let Ok(tags) = tags {
            section.card {
                h2 { "Tags" }
                (form::post(&link("object", place), "", html! {
                    input type="hidden" name="do" value="tags";
                    (tags_field(if visit.field("do") == "tags" { visit.field("tags").to_owned() } else { tags_as_text(&tags) }.as_str()))
                    button { "Save" }
                }))
            }
        }
    }
}

/// What browsers show without any harm; of a text its beginning, as text.
async fn preview(visit: &Visit<'_>, place: &[(&str, &str); 3], content_type: &str, length: u64) -> Markup {
    let [(_, bucket), (_, key), (_, version)] = *place;
    let source = link("preview", place);
    match kind(content_type, key) {
        _ if length == 0 => html! {},
        Some(Kind::Image) => html! { figure.preview { img src=(source) alt={ "Preview of " (key) } loading="lazy"; } },
        Some(Kind::Video) => html! { figure.preview { video src=(source) controls preload="metadata" {} } },
        Some(Kind::Audio) => html! { figure.preview { audio src=(source) controls preload="metadata" {} } },
        Some(Kind::Text) => {
            let range = HeaderValue::from_str(&format!("bytes=0-{}", PREVIEW_LEN - 1));
            let Ok(range) = range else { return html! {} };
            let reply = visit.ask(Call::get(bucket, key).of_version(version).header(header::RANGE, range)).await;
            let Ok(reply) = reply else { return html! {} };
            // What is compressed is no text.
            let is_plain = !reply.headers().contains_key(header::CONTENT_ENCODING);
            let read = axum::body::to_bytes(reply.into_body(), PREVIEW_LEN).await;
            let bytes = read.ok().filter(|bytes| is_plain && !bytes.contains(&0)).unwrap_or_default();
            html! {
                @if !bytes.is_empty() {
                    figure.preview {
                        pre tabindex="0" { (String::from_utf8_lossy(&bytes)) }
                        @if length > PREVIEW_LEN as u64 { figcaption.hint { "The first " (size(PREVIEW_LEN as u64)) } }
                    }
                }
            }
        }
        None => html! {},
    }
}

fn history(place: &[(&str, &str); 3], past: &[Past]) -> Markup {
    let [bucket, key, _] = *place;
    html! {
        section.card {
            h2 { "Versions" }
            table {
                thead { tr { th { "Changed" } th.number { "Size" } th { span.unseen { "Actions" } } } }
                tbody {
                    @for one in past {
                        @let this = [bucket, key, ("version", one.version.as_str())];
                        tr {
                            td { @if one.size.is_some() { a href=(link("object", &this)) { (time(&one.modified)) } } @else { (time(&one.modified)) } @if one.is_current { " " span.badge { "current" } } }
                            td.number { @if let Some(bytes) = one.size { (size(bytes)) } @else { "deleted" } }
                            td.end {
                                (form::post(&link("object", &[bucket, key]), "inline", html! {
                                    input type="hidden" name="version" value=(one.version);
                                    @if one.size.is_some() && !one.is_current { button.quiet name="do" value="restore" { "Restore" } }
                                    details.inline { summary.button.quiet { "Remove…" } p { "Remove this version for good? Nobody can bring it back." } button.bad name="do" value="remove" { "Remove it" } }
                                }))
                            }
                        }
                    }
                }
            }
        }
    }
}

pub(super) async fn act(visit: &Visit<'_>) -> Result<Done, S3Error> {
    let (bucket, key, version) = (visit.param("bucket"), visit.param("key"), visit.param("version"));
    let done = |what| Ok(Done::Next(link("object", &[("bucket", bucket), ("key", key), ("done", what)])));
    match visit.field("do") {
        "share" => Ok(Done::Show(show(visit, Some(&share(visit, bucket, key, version)?)).await?)),
        "tags" => {
            let tags = tags_from_text(visit.field("tags")).finish();
            visit.read(Call::new(Method::PUT, bucket, key).with("tagging", "").of_version(version).send(tags)).await?;
            done("saved")
        }
        "restore" => {
            let source = format!("{}/{}?versionId={}", uri_encode(bucket), uri_encode(key), visit.field("version"));
            let source = HeaderValue::from_str(&source).map_err(|_| Code::InvalidArgument)?;
            visit.read(Call::new(Method::PUT, bucket, key).header(COPY_SOURCE, source)).await?;
            done("restored")
        }
        "remove" if !visit.field("version").is_empty() => {
            visit.read(Call::new(Method::DELETE, bucket, key).of_version(visit.field("version"))).await?;
            done("removed")
        }
        _ => Err(Code::InvalidArgument.into()),
    }
}

/// A URL by which anybody can read the object for a time, at the host that the browser uses.
fn share(visit: &Visit<'_>, bucket: &str, key: &str, version: &str) -> Result<String, S3Error> {
    let seconds =
        visit.field("seconds").parse().ok().filter(|seconds| PERIODS.iter().any(|(_, known)| known == seconds));
    let seconds = seconds.ok_or(Code::InvalidArgument)?;
    let parts: Vec<String> = key.split('/').map(uri_encode).collect();
    let path = format!("/{}/{}", uri_encode(bucket), parts.join("/"));
    let query = if version.is_empty() { String::new() } else { format!("versionId={}", uri_encode(version)) };
    let headers = HeaderMap::from_iter([(header::HOST, visit.host())]);
    let request = Unsigned { method: &Method::GET, raw_path: &path, raw_query: &query, headers: &headers };
    let query = visit.login.presign(visit.gateway, &request, seconds)?;
    Ok(format!("{}{path}?{query}", visit.origin))
}
