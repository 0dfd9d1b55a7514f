//! Object page: details, preview, tags and shared links.

pub(crate) mod copy;
mod copy_parts;
mod diff;
pub(crate) mod history;
mod metadata;
mod undelete;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::auth::sign::{Unsigned, uri_encode};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::Params;
use cairn_gateway_protocol::xml::iso_8601;
use futures::TryStreamExt;
use http::{HeaderMap, Method, header};
use maud::{Markup, html};
use qrcodegen::{QrCode, QrCodeEcc};

use super::editor::{self, xml};
use super::exposure::public_notice;
use super::formatting::{http_time_text, size, time, time_text};
use super::language::{msg, t, tf};
use super::objects::{choice_buttons, crumbs, undelete_button};
use super::page::is_past;
use super::selection::Selection;
use super::settings::table::TAGS;
use super::transfer::{Kind, kind};
use super::{ConsoleRequest, Done, Page, form, link};

/// How much of a text object is previewed or compared, in bytes.
pub(super) const TEXT_LEN: usize = 64 << 10;

/// The validity periods offered for shared links: label and seconds.
const PERIODS: [(&str, u64); 4] =
    [(msg("an hour"), 3_600), (msg("a day"), 86_400), (msg("three days"), 259_200), (msg("a week"), 604_800)];

/// The data of an object version that a page shows.
pub(super) struct Shown<'a> {
    place: [(&'static str, &'a str); 3],
    head: HeaderMap,
    len: u64,
    kind: Option<Kind>,
    /// The beginning of the content, if it is text.
    pub text: Option<String>,
}

impl<'a> Shown<'a> {
    pub async fn read(
        visit: &ConsoleRequest,
        bucket: &'a str,
        key: &'a str,
        version: &'a str,
    ) -> Result<Self, S3Error> {
        let head = visit.call(Call::new(Method::HEAD, bucket, key).of_version(version)).await?.into_parts().0.headers;
        let len = copy::header(&head, "content-length").parse().unwrap_or(0);
        let kind = kind(copy::header(&head, "content-type"), key);
        let mut text = (len == 0).then(String::new);
        // Compressed content cannot be shown as text.
        if len > 0 && kind == Some(Kind::Text) && !head.contains_key(header::CONTENT_ENCODING) {
            let call =
                Call::get(bucket, key).of_version(version).text("range", &format!("bytes=0-{}", TEXT_LEN - 1))?;
            if let Ok(reply) = visit.call(call).await {
                // Copy each frame, because the body may wait for it to be dropped.
                let bytes = reply.into_body().into_data_stream().map_ok(|frame| frame.to_vec()).try_concat().await.ok();
                text =
                    bytes.filter(|bytes| !bytes.contains(&0)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        Ok(Self { place: [("bucket", bucket), ("key", key), ("version", version)], head, len, kind, text })
    }

    /// Returns whether the text was truncated.
    pub fn is_truncated(&self) -> bool {
        self.text.is_some() && self.len > TEXT_LEN as u64
    }

    pub fn facts(&self) -> Vec<(String, String)> {
        let header = |name: &str| copy::header(&self.head, name).replace('"', "");
        let standard = [
            (t("Size"), size(self.len)),
            (t("Last modified"), http_time_text(&header("last-modified"))),
            ("ETag", header("etag")),
            (t("Version"), header("x-amz-version-id")),
            (t("Storage class"), header("x-amz-storage-class")),
            (t("Encryption"), header("x-amz-server-side-encryption")),
            (t("Locked until"), time_text(&header("x-amz-object-lock-retain-until-date"))),
            (t("Legal hold"), header("x-amz-object-lock-legal-hold")),
        ];
        let mut facts = Vec::from(standard.map(|(label, value)| (label.to_owned(), value)));
        facts.retain(|(_, value)| !value.is_empty());
        facts.extend(
            metadata::pairs(&metadata::document(&self.head)).into_iter().map(|(name, value)| (name, value.to_owned())),
        );
        facts
    }

    /// Renders a preview, for the types that browsers can display safely.
    pub fn preview(&self) -> Markup {
        let source = link("preview", &self.place);
        let label = tf("Preview of {name}", &[("name", &self.place[1].1)]);
        let inner = match (self.kind, &self.text) {
            _ if self.len == 0 => return html! {},
            (_, Some(text)) => html! {
                pre tabindex="0" { (text) }
                @if self.is_truncated() { figcaption.hint { (tf("Showing the first {size}", &[("size", &size(TEXT_LEN as u64))])) } }
            },
            (Some(Kind::Image), _) => html! { img src=(source) alt=(label); },
            (Some(Kind::Video), _) => html! { video src=(source) aria-label=(label) controls preload="metadata" {} },
            (Some(Kind::Audio), _) => html! { audio src=(source) aria-label=(label) controls preload="metadata" {} },
            (Some(Kind::Pdf), _) => html! { iframe src=(source) title=(label) {} },
            _ => html! { p.hint { (t("There is no preview for this kind of file.")) } },
        };
        html! { figure.preview { (inner) } }
    }
}

pub(crate) async fn show(visit: &ConsoleRequest, shared: Option<&str>) -> Result<Page, S3Error> {
    let (bucket, key) = (visit.bucket()?, visit.key()?);
    let warning = history::loss_warning(visit, bucket).await;
    // A view has one version of each key, which cannot be restored or removed here.
    let past = if is_past(bucket) { None } else { history::of(visit, bucket, key, visit.param("after")).await.ok() };
    let past = past
        .filter(|found| found.past.iter().any(|one| one.version != "null" || !one.is_current || one.size.is_none()));
    let folder = folder_of(key);
    let name = key.strip_prefix(folder).filter(|name| !name.is_empty()).unwrap_or(key);
    let main = match Shown::read(visit, bucket, key, visit.param("version")).await {
        Ok(shown) => existing_object(visit, name, &shown, shared, warning).await,
        Err(error) if error.code == Code::NoSuchKey && past.is_some() => html! {
            div.head { h1 { (name) } (undelete_button(bucket, key)) }
            p.notice { (t("This object was deleted.")) }
        },
        Err(error) => return Err(error),
    };
    let notice = public_notice(visit, bucket).await;
    let content = html! {
        (crumbs(bucket, folder, Some(key)))
        (notice)
        (main)
        @if let Some(past) = past { (history::table(bucket, key, &past, warning)) }
    };
    Ok(Page { title: name.to_owned(), content })
}

/// Returns the part of an object key up to and including its last slash.
pub(super) fn folder_of(key: &str) -> &str {
    key.trim_end_matches(|letter| letter != '/')
}

async fn existing_object(
    visit: &ConsoleRequest,
    name: &str,
    shown: &Shown<'_>,
    shared: Option<&str>,
    warning: Option<&str>,
) -> Markup {
    let place = &shown.place;
    let [(_, bucket), (_, key), (_, version)] = *place;
    let tags = visit.read(Call::get(bucket, key).with("tagging", "").of_version(version)).await;
    let choice = Selection {
        bucket: bucket.to_owned(),
        folder: folder_of(key).to_owned(),
        keys: vec![key.to_owned()],
        prefixes: Vec::new(),
        view: String::new(),
    };
    let (here, nothing) = (link("object", place), Params::default());
    let draft = |what| if visit.field("do") == what { &visit.form } else { &nothing };
    html! {
        div.head {
            h1 { (name) }
            div.actions {
                a.button.main href=(link("download", place)) download { (t("Download")) }
                @if !is_past(bucket) { (super::administration::explain_link(visit, bucket, key)) }
                @if version.is_empty() { (form::post(&link("delete", &[]), "actions", html! { (choice.fields()) (choice_buttons(bucket)) })) }
            }
        }
        @if !version.is_empty() {
            p.notice { (t("Version")) " " code { (version) } ". " a href=(link("object", &place[..2])) { (t("Show current version")) } }
        }
        @if let Some(url) = shared { (shared_link(url, visit.field("seconds").parse().unwrap_or(0))) }
        (shown.preview())
        div.pair {
            section.card {
                h2 { (t("Details")) }
                dl { @for (name, value) in shown.facts() { div { dt { (name) } dd { (value) } } } }
                @if version.is_empty() && !is_past(bucket) {
                    details.add open[visit.field("do") == "metadata"] {
                        summary { (t("Edit metadata")) }
                        p.hint { (t("Saving copies the object onto itself. The copy gets a new modification date and the bucket's default ACL and lock settings.")) }
                        @if let Some(warning) = warning { p.notice { (warning) } }
                        (form::post(&here, "", html! {
                            (editor::show(metadata::FIELDS, &metadata::document(&shown.head), draft("metadata")))
                            button name="do" value="metadata" { (t("Save metadata")) }
                        }))
                    }
                }
            }
            div {
                section.card id="share" {
                    h2 { (t("Share")) }
                    (form::post(&here, "row", html! {
                        label for="seconds" { (t("Valid for")) }
                        select id="seconds" name="seconds" { @for (name, seconds) in PERIODS { option value=(seconds) selected[seconds == 86_400] { (t(name)) } } }
                        button name="do" value="share" { (t("Create link")) }
                        @if visit.caller.is_guest() { span.hint { (t("The link expires no later than your login.")) } }
                    }))
                }
                @if let Some(tags) = tags.ok().filter(|tags| !is_past(bucket) || tags.all("TagSet").any(|set| !set.children.is_empty())) {
                    section.card {
                        h2 { (t("Tags")) }
                        @if is_past(bucket) {
                            dl { @for tag in tags.all("TagSet").flat_map(|set| set.all("Tag")) { div { dt { (tag.get("Key")) } dd { (tag.get("Value")) } } } }
                        } @else {
                            (form::post(&here, "", html! { (editor::show(TAGS, &tags, draft("tags"))) button name="do" value="tags" { (t("Save tags")) } }))
                        }
                    }
                }
            }
        }
    }
}

fn shared_link(url: &str, seconds: u32) -> Markup {
    let ends = iso_8601(cairn_storage_base::types::now_ms() + u64::from(seconds) * 1_000);
    let host = url.split('/').nth(2).unwrap_or_default();
    html! {
        section.card.shared {
            div {
                h2 { (t("Anyone with this link can download the object")) }
                div.row {
                    input id="shared" readonly value=(url) aria-label=(t("Shared link"));
                    button.main type="button" data-copy="shared" { (t("Copy")) }
                }
                p.hint { (t("The link stops working if your credentials are revoked or expire. Otherwise it is valid until")) " " (time(&ends)) "." }
                @if ["localhost", "127.", "[::1]"].iter().any(|own| host.starts_with(own)) {
                    p.hint { (t("This address works only on this computer. To share with other devices, open the console at the server's network address.")) }
                }
            }
            (qr_code(url))
        }
    }
}

/// Renders a URL as an SVG QR code: black on white in either theme, with the quiet zone of four modules that ISO/IEC
/// 18004 demands.
fn qr_code(url: &str) -> Markup {
    let Ok(code) = QrCode::encode_text(url, QrCodeEcc::Low) else {
        return html! { p.hint { (t("The link is too long for a QR code.")) } };
    };
    let modules = (0..code.size()).flat_map(|y| (0..code.size()).map(move |x| (x, y)));
    let path: Vec<_> = modules.filter(|(x, y)| code.get_module(*x, *y)).map(|(x, y)| format!("M{x} {y}.5h1")).collect();
    let side = code.size() + 8;
    html! {
        svg.qr role="img" aria-label=(t("QR code")) viewBox={ "-4 -4 " (side) " " (side) } width=(side * 3) shape-rendering="crispEdges" {
            path d=(path.concat()) stroke="#000" {}
        }
    }
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let (bucket, key, version) = (visit.bucket()?, visit.key()?, visit.param("version"));
    let done =
        |what| Done::Next(link("object", &[("bucket", bucket), ("key", key), ("version", version), ("done", what)]));
    let chosen = visit.field("version");
    match visit.field("do") {
        "share" => Ok(Done::Show(show(visit, Some(&share(visit, bucket, key, version).await?)).await?)),
        "tags" => {
            let call = |method| Call::new(method, bucket, key).with("tagging", "").of_version(version);
            editor::check_unchanged(visit, &xml(&visit.read(call(Method::GET)).await?))?;
            visit.read(call(Method::PUT).send(xml(&editor::posted(TAGS, "Tagging", &visit.form)?.0))).await?;
            Ok(done("saved"))
        }
        "metadata" => metadata::save(visit, bucket, key).await.map(|()| done("saved")),
        "undelete" => Box::pin(undelete::act(visit, bucket, key)).await,
        "restore" if !chosen.is_empty() => {
            history::restore(visit, bucket, key, chosen).await.map(|()| done("restored"))
        }
        "remove" if !chosen.is_empty() => {
            visit.read(Call::new(Method::DELETE, bucket, key).of_version(chosen)).await?;
            if history::of(visit, bucket, key, "").await.is_ok_and(|left| !left.past.is_empty()) {
                return Ok(done("removed"));
            }
            Ok(Done::Next(link("objects", &[("bucket", bucket), ("folder", folder_of(key)), ("done", "removed")])))
        }
        _ => Err(Code::InvalidArgument.into()),
    }
}

/// Creates a presigned URL for the object, on the host that the browser uses.
async fn share(visit: &ConsoleRequest, bucket: &str, key: &str, version: &str) -> Result<String, S3Error> {
    let seconds =
        visit.field("seconds").parse().ok().filter(|seconds| PERIODS.iter().any(|(_, known)| known == seconds));
    let seconds = seconds.ok_or(Code::InvalidArgument)?;
    let parts: Vec<String> = key.split('/').map(uri_encode).collect();
    let path = format!("/{}/{}", uri_encode(bucket), parts.join("/"));
    let query = if version.is_empty() { String::new() } else { format!("versionId={}", uri_encode(version)) };
    let headers = HeaderMap::from_iter([(header::HOST, visit.host())]);
    let request = Unsigned { method: &Method::GET, raw_path: &path, raw_query: &query, headers: &headers };
    let query = visit.login.presign(&visit.gateway, &request, seconds).await?;
    Ok(format!("{}{path}?{query}", visit.origin))
}
