//! Object page: details, preview, tags and shared links.

pub(crate) mod copy;
mod copy_parts;
mod diff;
pub(crate) mod history;
mod metadata;
mod undelete;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_protocol::auth::sign::{RequestToSign, uri_encode};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::xml::format_iso_8601;
use futures::TryStreamExt;
use http::{HeaderMap, Method, header};
use maud::{Markup, html};
use qrcodegen::{QrCode, QrCodeEcc};

use super::editor::{self, to_indented_xml};
use super::exposure::render_public_notice;
use super::formatting::{format_http_date, format_size, format_time, render_time};
use super::language::{msg, t, tf};
use super::objects::{render_folder_breadcrumbs, selection_buttons, undelete_button};
use super::page::is_history_view;
use super::selection::ObjectSelection;
use super::settings::table::TAG_FIELDS;
use super::transfer::{PreviewKind, preview_kind};
use super::{ConsolePage, ConsoleRequest, FormOutcome, console_url, form};

/// How much of a text object is previewed or compared, in bytes.
pub(super) const MAX_PREVIEW_TEXT_LEN: usize = 64 << 10;

/// The validity periods offered for shared links: label and seconds.
const LINK_VALIDITY_PERIODS: [(&str, u64); 4] =
    [(msg("an hour"), 3_600), (msg("a day"), 86_400), (msg("three days"), 259_200), (msg("a week"), 604_800)];

/// The data of an object version that a page shows.
pub(super) struct ObjectPageContent<'a> {
    url_params: [(&'static str, &'a str); 3],
    head: HeaderMap,
    len: u64,
    kind: Option<PreviewKind>,
    /// The beginning of the content, if it is text.
    pub text: Option<String>,
}

impl<'a> ObjectPageContent<'a> {
    pub async fn load(
        request: &ConsoleRequest,
        bucket: &'a str,
        key: &'a str,
        version: &'a str,
    ) -> Result<Self, S3Error> {
        let head =
            request.call_s3(S3Call::new(Method::HEAD, bucket, key).with_version(version)).await?.into_parts().0.headers;
        let len = copy::header_text(&head, "content-length").parse().unwrap_or(0);
        let kind = preview_kind(copy::header_text(&head, "content-type"), key);
        let mut text = (len == 0).then(String::new);
        // Compressed content cannot be shown as text.
        if len > 0 && kind == Some(PreviewKind::Text) && !head.contains_key(header::CONTENT_ENCODING) {
            let call = S3Call::get(bucket, key)
                .with_version(version)
                .try_with_header("range", &format!("bytes=0-{}", MAX_PREVIEW_TEXT_LEN - 1))?;
            if let Ok(response) = request.call_s3(call).await {
                // Copy each frame, because the body may wait for it to be dropped.
                let bytes =
                    response.into_body().into_data_stream().map_ok(|frame| frame.to_vec()).try_concat().await.ok();
                text =
                    bytes.filter(|bytes| !bytes.contains(&0)).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        Ok(Self { url_params: [("bucket", bucket), ("key", key), ("version", version)], head, len, kind, text })
    }

    /// Returns whether the text was truncated.
    pub fn is_preview_truncated(&self) -> bool {
        self.text.is_some() && self.len > MAX_PREVIEW_TEXT_LEN as u64
    }

    pub fn detail_rows(&self) -> Vec<(String, String)> {
        let header = |name: &str| copy::header_text(&self.head, name).replace('"', "");
        let standard = [
            (t("Size"), format_size(self.len)),
            (t("Last modified"), format_http_date(&header("last-modified"))),
            ("ETag", header("etag")),
            (t("Version"), header("x-amz-version-id")),
            (t("Storage class"), header("x-amz-storage-class")),
            (t("Encryption"), header("x-amz-server-side-encryption")),
            (t("Locked until"), format_time(&header("x-amz-object-lock-retain-until-date"))),
            (t("Legal hold"), header("x-amz-object-lock-legal-hold")),
        ];
        let mut facts = Vec::from(standard.map(|(label, value)| (label.to_owned(), value)));
        facts.retain(|(_, value)| !value.is_empty());
        facts.extend(
            metadata::document_to_headers(&metadata::metadata_to_document(&self.head))
                .into_iter()
                .map(|(name, value)| (name, value.to_owned())),
        );
        facts
    }

    /// Renders a preview, for the types that browsers can display safely.
    pub fn render_preview(&self) -> Markup {
        let source = console_url("preview", &self.url_params);
        let label = tf("Preview of {name}", &[("name", &self.url_params[1].1)]);
        let inner = match (self.kind, &self.text) {
            _ if self.len == 0 => return html! {},
            (_, Some(text)) => html! {
                pre tabindex="0" { (text) }
                @if self.is_preview_truncated() { figcaption.hint { (tf("Showing the first {size}", &[("size", &format_size(MAX_PREVIEW_TEXT_LEN as u64))])) } }
            },
            (Some(PreviewKind::Image), _) => html! { img src=(source) alt=(label); },
            (Some(PreviewKind::Video), _) => {
                html! { video src=(source) aria-label=(label) controls preload="metadata" {} }
            }
            (Some(PreviewKind::Audio), _) => {
                html! { audio src=(source) aria-label=(label) controls preload="metadata" {} }
            }
            (Some(PreviewKind::Pdf), _) => html! { iframe src=(source) title=(label) {} },
            _ => html! { p.hint { (t("There is no preview for this kind of file.")) } },
        };
        html! { figure.preview { (inner) } }
    }
}

pub(crate) async fn render_page(request: &ConsoleRequest, shared_url: Option<&str>) -> Result<ConsolePage, S3Error> {
    let bucket = request.require_bucket_param()?;
    let key = request.require_key_param()?;
    let warning = history::null_version_warning(request, bucket).await;
    // A view has one version of each key, which cannot be restored or removed here.
    let versions = if is_history_view(bucket) {
        None
    } else {
        history::list_object_versions(request, bucket, key, request.query_param_or_empty("after")).await.ok()
    };
    let versions = versions.filter(|page| {
        page.versions.iter().any(|entry| entry.version != "null" || !entry.is_current || entry.size.is_none())
    });
    let folder = folder_of(key);
    let name = key.strip_prefix(folder).filter(|name| !name.is_empty()).unwrap_or(key);
    let main = match ObjectPageContent::load(request, bucket, key, request.query_param_or_empty("version")).await {
        Ok(object) => render_existing_object(request, name, &object, shared_url, warning).await,
        Err(error) if error.code == Code::NoSuchKey && versions.is_some() => html! {
            div.head { h1 { (name) } (undelete_button(bucket, key)) }
            p.notice { (t("This object was deleted.")) }
        },
        Err(error) => return Err(error),
    };
    let notice = render_public_notice(request, bucket).await;
    let content = html! {
        (render_folder_breadcrumbs(bucket, folder, Some(key)))
        (notice)
        (main)
        @if let Some(versions) = versions { (history::render_versions_table(bucket, key, &versions, warning)) }
    };
    Ok(ConsolePage { title: name.to_owned(), content })
}

/// Returns the part of an object key up to and including its last slash.
pub(super) fn folder_of(key: &str) -> &str {
    key.trim_end_matches(|letter| letter != '/')
}

async fn render_existing_object(
    request: &ConsoleRequest,
    name: &str,
    object: &ObjectPageContent<'_>,
    shared_url: Option<&str>,
    warning: Option<&str>,
) -> Markup {
    let url_params = &object.url_params;
    let [(_, bucket), (_, key), (_, version)] = *url_params;
    let tags = request.call_s3_xml(S3Call::get(bucket, key).with_query("tagging", "").with_version(version)).await;
    let selection = ObjectSelection {
        bucket: bucket.to_owned(),
        folder: folder_of(key).to_owned(),
        keys: vec![key.to_owned()],
        prefixes: Vec::new(),
        view: String::new(),
    };
    let page_url = console_url("object", url_params);
    let empty_form = RequestParams::default();
    let draft = |action| if request.form_field_or_empty("do") == action { &request.form } else { &empty_form };
    html! {
        div.head {
            h1 { (name) }
            div.actions {
                a.button.main href=(console_url("download", url_params)) download { (t("Download")) }
                @if !is_history_view(bucket) { (super::administration::explain_link(request, bucket, key)) }
                @if version.is_empty() { (form::render_post_form(&console_url("delete", &[]), "actions", html! { (selection.hidden_fields()) (selection_buttons(bucket)) })) }
            }
        }
        @if !version.is_empty() {
            p.notice { (t("Version")) " " code { (version) } ". " a href=(console_url("object", &url_params[..2])) { (t("Show current version")) } }
        }
        @if let Some(url) = shared_url { (render_shared_link(url, request.form_field_or_empty("seconds").parse().unwrap_or(0))) }
        (object.render_preview())
        div.pair {
            section.card {
                h2 { (t("Details")) }
                dl { @for (name, value) in object.detail_rows() { div { dt { (name) } dd { (value) } } } }
                @if version.is_empty() && !is_history_view(bucket) {
                    details.add open[request.form_field_or_empty("do") == "metadata"] {
                        summary { (t("Edit metadata")) }
                        p.hint { (t("Saving copies the object onto itself. The copy gets a new modification date and the bucket's default ACL and lock settings.")) }
                        @if let Some(warning) = warning { p.notice { (warning) } }
                        (form::render_post_form(&page_url, "", html! {
                            (editor::render_editor(metadata::METADATA_FIELDS, &metadata::metadata_to_document(&object.head), draft("metadata")))
                            button name="do" value="metadata" { (t("Save metadata")) }
                        }))
                    }
                }
            }
            div {
                section.card id="share" {
                    h2 { (t("Share")) }
                    (form::render_post_form(&page_url, "row", html! {
                        label for="seconds" { (t("Valid for")) }
                        select id="seconds" name="seconds" { @for (name, seconds) in LINK_VALIDITY_PERIODS { option value=(seconds) selected[seconds == 86_400] { (t(name)) } } }
                        button name="do" value="share" { (t("Create link")) }
                        @if request.caller.is_guest() { span.hint { (t("The link expires no later than your login.")) } }
                    }))
                }
                @if let Some(tags) = tags.ok().filter(|tags| !is_history_view(bucket) || tags.children_named("TagSet").any(|set| !set.children.is_empty())) {
                    section.card {
                        h2 { (t("Tags")) }
                        @if is_history_view(bucket) {
                            dl { @for tag in tags.children_named("TagSet").flat_map(|set| set.children_named("Tag")) { div { dt { (tag.child_text("Key")) } dd { (tag.child_text("Value")) } } } }
                        } @else {
                            (form::render_post_form(&page_url, "", html! { (editor::render_editor(TAG_FIELDS, &tags, draft("tags"))) button name="do" value="tags" { (t("Save tags")) } }))
                        }
                    }
                }
            }
        }
    }
}

fn render_shared_link(url: &str, seconds: u32) -> Markup {
    let expires = format_iso_8601(cairn_storage_base::types::now_ms() + u64::from(seconds) * 1_000);
    let host = url.split('/').nth(2).unwrap_or_default();
    html! {
        section.card.shared {
            div {
                h2 { (t("Anyone with this link can download the object")) }
                div.row {
                    input id="shared" readonly value=(url) aria-label=(t("Shared link"));
                    button.main type="button" data-copy="shared" { (t("Copy")) }
                }
                p.hint { (t("The link stops working if your credentials are revoked or expire. Otherwise it is valid until")) " " (render_time(&expires)) "." }
                @if ["localhost", "127.", "[::1]"].iter().any(|loopback| host.starts_with(loopback)) {
                    p.hint { (t("This address works only on this computer. To share with other devices, open the console at the server's network address.")) }
                }
            }
            (render_qr_code(url))
        }
    }
}

/// Renders a URL as an SVG QR code: black on white in either theme, with the quiet zone of four modules that ISO/IEC
/// 18004 demands.
fn render_qr_code(url: &str) -> Markup {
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

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let bucket = request.require_bucket_param()?;
    let key = request.require_key_param()?;
    let version = request.query_param_or_empty("version");
    let redirect_with = |message| {
        FormOutcome::Redirect(console_url(
            "object",
            &[("bucket", bucket), ("key", key), ("version", version), ("done", message)],
        ))
    };
    let chosen_version = request.form_field_or_empty("version");
    match request.form_field_or_empty("do") {
        "share" => Ok(FormOutcome::ShowPage(
            render_page(request, Some(&presign_share_url(request, bucket, key, version).await?)).await?,
        )),
        "tags" => {
            let call = |method| S3Call::new(method, bucket, key).with_query("tagging", "").with_version(version);
            editor::check_stored_unchanged(request, &to_indented_xml(&request.call_s3_xml(call(Method::GET)).await?))?;
            request
                .call_s3_xml(call(Method::PUT).with_document(to_indented_xml(
                    &editor::parse_posted_document(TAG_FIELDS, "Tagging", &request.form)?.document,
                )))
                .await?;
            Ok(redirect_with("saved"))
        }
        "metadata" => {
            metadata::replace_metadata_by_self_copy(request, bucket, key).await.map(|()| redirect_with("saved"))
        }
        "undelete" => Box::pin(undelete::undelete_object(request, bucket, key)).await,
        "restore" if !chosen_version.is_empty() => {
            history::restore_version(request, bucket, key, chosen_version).await.map(|()| redirect_with("restored"))
        }
        "remove" if !chosen_version.is_empty() => {
            request.call_s3_xml(S3Call::new(Method::DELETE, bucket, key).with_version(chosen_version)).await?;
            if history::list_object_versions(request, bucket, key, "")
                .await
                .is_ok_and(|remaining| !remaining.versions.is_empty())
            {
                return Ok(redirect_with("removed"));
            }
            Ok(FormOutcome::Redirect(console_url(
                "objects",
                &[("bucket", bucket), ("folder", folder_of(key)), ("done", "removed")],
            )))
        }
        _ => Err(Code::InvalidArgument.into()),
    }
}

/// Creates a presigned URL for the object, on the host that the browser uses.
async fn presign_share_url(
    request: &ConsoleRequest,
    bucket: &str,
    key: &str,
    version: &str,
) -> Result<String, S3Error> {
    let seconds = request
        .form_field_or_empty("seconds")
        .parse()
        .ok()
        .filter(|seconds| LINK_VALIDITY_PERIODS.iter().any(|(_, offered)| offered == seconds));
    let seconds = seconds.ok_or(Code::InvalidArgument)?;
    let parts: Vec<String> = key.split('/').map(uri_encode).collect();
    let path = format!("/{}/{}", uri_encode(bucket), parts.join("/"));
    let query = if version.is_empty() { String::new() } else { format!("versionId={}", uri_encode(version)) };
    let headers = HeaderMap::from_iter([(header::HOST, request.host())]);
    let unsigned = RequestToSign { method: &Method::GET, raw_path: &path, raw_query: &query, headers: &headers };
    let query = request.login.build_presigned_query(&request.gateway, &unsigned, seconds).await?;
    Ok(format!("{}{path}?{query}", request.origin))
}
