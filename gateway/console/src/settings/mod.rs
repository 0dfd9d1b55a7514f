//! Bucket settings: an overview of the settings that the user may read, a page for each, and bucket deletion.
//!
//! Saving fails if the configuration changed after its form was opened. The check is not atomic, and quotas lack it.

mod forecast;
mod lifecycle;
mod overview;
mod policy;
mod public_read;
pub(crate) mod quota;
mod replication;
mod storage;
mod summary;
pub(crate) mod table;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_core::gate::{AuthorizedPass, authorize_minio_admin_call};
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::params::RequestParams;
use cairn_gateway_protocol::table::RESOURCE_TAGS;
use cairn_gateway_protocol::xml::XmlElement;
use http::Method;
use maud::{Markup, html};

use self::summary::SettingSummary;
use self::table::{SETTING_FORMS, SettingKind, XmlSettingForm};
use super::editor::{self, to_indented_xml};
use super::language::t;
use super::objects::render_bucket_tabs;
use super::{ConsolePage, ConsoleRequest, FormOutcome, confirm, console_url, form};

pub(crate) async fn render_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let bucket = request.require_bucket_param()?;
    let (title, help, content) = match request.query_param_or_empty("of") {
        "" => return Box::pin(overview::render_page(request, bucket)).await,
        "policy" => (policy::TITLE, policy::HELP, Box::pin(policy::render_form(request, bucket)).await?),
        "public" => (public_read::TITLE, public_read::HELP, Box::pin(public_read::render_form(request, bucket)).await?),
        "quota" => (quota::TITLE, quota::HELP, Box::pin(quota::render_form(request, bucket)).await?),
        "storage" => (storage::TITLE, storage::HELP, Box::pin(storage::render_form(request, bucket)).await?),
        name => {
            let setting = XmlSettingForm::find_by_name(name)?;
            (setting.title, setting.help, Box::pin(setting.render_form(request, bucket)).await?)
        }
    };
    let content =
        html! { (render_bucket_tabs(bucket, "", "settings")) h1 { (t(title)) } p.lead { (t(help)) } (content) };
    Ok(ConsolePage { title: format!("{} · {bucket}", t(title)), content })
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let bucket = request.require_bucket_param()?;
    let name = request.query_param_or_empty("of");
    if request.form_field_or_empty("do") == "save"
        && !confirm::is_confirmed(request)
        && let Some(confirmation) = Box::pin(confirmation_if_save_destructive(request, bucket, name)).await?
    {
        return Ok(confirmation);
    }
    let mut id = String::new();
    match (name, request.form_field_or_empty("do")) {
        (_, "preview") => return Ok(FormOutcome::ShowPage(render_page(request).await?)),
        ("", "delete") => {
            request.call_s3_xml(S3Call::new(Method::DELETE, bucket, "")).await?;
            return Ok(FormOutcome::Redirect(console_url("buckets", &[("done", "removed")])));
        }
        ("policy", "save") => policy::save_or_delete_policy(request, bucket).await?,
        ("public", "save") => Box::pin(public_read::save_public_read(request, bucket)).await?,
        ("quota", "save") => Box::pin(quota::store_quota(request, bucket, quota::parse_posted_quota(request)?)).await?,
        ("storage", "save") => Box::pin(storage::save_storage_rules(request, bucket)).await?,
        (_, "save") => {
            id = Box::pin(XmlSettingForm::find_by_name(name)?.save_or_delete_posted(request, bucket)).await?
        }
        (_, "remove") if XmlSettingForm::find_by_name(name)?.kind != SettingKind::Permanent => {
            let setting = XmlSettingForm::find_by_name(name)?;
            let stored = setting.load_stored(request, bucket, request.query_param_or_empty("id")).await?;
            editor::check_stored_unchanged(request, &to_indented_xml(&stored))?;
            request.call_s3_xml(setting.build_call(Method::DELETE, bucket, request.query_param_or_empty("id"))).await?;
        }
        _ => return Err(Code::InvalidArgument.into()),
    }
    let done = if request.form_field_or_empty("do") == "save" { "saved" } else { "removed" };
    Ok(FormOutcome::Redirect(console_url("settings", &[("bucket", bucket), ("of", name), ("id", &id), ("done", done)])))
}

/// Returns a confirmation page if saving the posted form would remove a whole configuration, or expire objects.
async fn confirmation_if_save_destructive(
    request: &ConsoleRequest,
    bucket: &str,
    name: &str,
) -> Result<Option<FormOutcome>, S3Error> {
    let is_removal = match XmlSettingForm::find_by_name(name) {
        Ok(setting) => {
            let editor::PostedDocument { document, is_filled } =
                editor::parse_posted_document(setting.fields, setting.root_element, &request.form)?;
            if is_filled && name == "lifecycle" {
                request.authorize_call(setting.build_call(Method::PUT, bucket, "")).await?;
                let losses = lifecycle::render_expected_deletions(request, bucket, &document).await?;
                return Ok(losses.map(|losses| {
                    confirm::confirmation_page(
                        request,
                        &current_page_url(request),
                        t("Save rules that delete data"),
                        &losses,
                    )
                }));
            }
            !is_filled && setting.kind == SettingKind::Deletable && setting.fetch_is_configured(request, bucket).await?
        }
        Err(_) => {
            name == "policy"
                && request.form_field_or_empty("policy").trim().is_empty()
                && !policy::load_pretty_policy_or_empty(request, bucket).await?.is_empty()
        }
    };
    let warning = html! { p { (t("The form is empty, so saving it removes the whole configuration.")) } };
    Ok(is_removal
        .then(|| confirm::confirmation_page(request, &current_page_url(request), t("Remove permanently"), &warning)))
}

/// Authorizes an admin action, for settings that are not part of the S3 API.
fn authorize_admin_action(
    request: &ConsoleRequest,
    s3_request: &GatewayRequest,
    action: &str,
) -> Result<AuthorizedPass, S3Error> {
    Ok(authorize_minio_admin_call(&request.gateway, s3_request, &request.caller, &[action], false)?.0)
}

/// Returns the names of the replication targets that a bucket may use.
fn replication_targets<'a>(request: &'a ConsoleRequest, bucket: &str) -> Vec<&'a str> {
    request.gateway.settings().replication.names_usable_by(bucket)
}

/// Returns the URL of the current page.
fn current_page_url(request: &ConsoleRequest) -> String {
    console_url("settings", &["bucket", "of", "id"].map(|name| (name, request.query_param_or_empty(name))))
}

/// Renders the submit buttons. Preview comes first, so that the Enter key previews instead of saving.
fn submit_buttons(has_preview: bool) -> Markup {
    html! {
        div.row {
            @if has_preview { button name="do" value="preview" { (t("Preview")) } }
            button.main name="do" value="save" { (t("Save")) }
        }
    }
}

impl XmlSettingForm {
    fn find_by_name(name: &str) -> Result<&'static Self, S3Error> {
        let matching = SETTING_FORMS.iter().find(|setting| setting.name == name);
        matching.ok_or_else(|| S3Error::with_message(Code::NoSuchKey, t("Page not found.")))
    }

    fn build_call(&self, method: Method, bucket: &str, id: &str) -> S3Call {
        let call = S3Call::new(method, bucket, "").with_query(self.name, "");
        if self.kind == SettingKind::ById { call.with_query("id", id) } else { call }
    }

    /// Returns the stored document, or an empty element if there is none.
    async fn load_stored(&self, request: &ConsoleRequest, bucket: &str, id: &str) -> Result<XmlElement, S3Error> {
        if self.kind == SettingKind::ById && id.is_empty() {
            return Ok(XmlElement::default());
        }
        Ok(request.call_s3_optional_xml(self.build_call(Method::GET, bucket, id)).await?.unwrap_or_default())
    }

    /// Whether a deletable configuration exists, or ABAC is enabled.
    async fn fetch_is_configured(&self, request: &ConsoleRequest, bucket: &str) -> Result<bool, S3Error> {
        let document =
            request.call_s3_optional_xml(S3Call::get(bucket, "").with_query(self.name, "")).await?.unwrap_or_default();
        Ok(if self.name == "abac" { document.child_text("Status") == "Enabled" } else { !document.children.is_empty() })
    }

    /// Summarizes the setting for its card in the overview.
    async fn load_summary(&self, request: &ConsoleRequest, bucket: &str) -> Result<SettingSummary, S3Error> {
        let document =
            request.call_s3_optional_xml(S3Call::get(bucket, "").with_query(self.name, "")).await?.unwrap_or_default();
        Ok(summary::summarize_document(self.name, self.root_element, &document))
    }

    /// Renders links to all of the bucket's configurations of this kind, of which there are at most 1,000.
    async fn render_id_links(&self, request: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
        let mut ids = Vec::new();
        let mut token = String::new();
        loop {
            let list = request
                .call_s3_xml(S3Call::get(bucket, "").with_query(self.name, "").with_query("continuation-token", token))
                .await?;
            ids.extend(
                list.children_named(self.root_element).map(|configuration| configuration.child_text("Id").to_owned()),
            );
            token = list.child_text("NextContinuationToken").to_owned();
            if token.is_empty() {
                break;
            }
        }
        Ok(html! {
            nav.pills aria-label=(t(self.title)) {
                @for id in ids.iter().map(String::as_str).chain([""]) {
                    a.button href=(console_url("settings", &[("bucket", bucket), ("of", self.name), ("id", id)])) aria-current=[(id == request.query_param_or_empty("id")).then_some("page")] {
                        @if id.is_empty() { (t("New configuration")) } @else { (id) }
                    }
                }
            }
        })
    }

    async fn render_form(&self, request: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
        let stored = self.load_stored(request, bucket, request.query_param_or_empty("id")).await?;
        let empty_form = RequestParams::default();
        let draft = if request.form_field_or_empty("do") == "remove" { &empty_form } else { &request.form };
        let is_lifecycle = self.name == "lifecycle";
        let preamble = if self.kind == SettingKind::ById {
            self.render_id_links(request, bucket).await?
        } else if is_lifecycle && request.action_error.is_none() {
            let is_draft = request.form.has("seen");
            let document = if is_draft {
                editor::parse_posted_document(self.fields, self.root_element, &request.form)?.document
            } else {
                stored.clone()
            };
            Box::pin(lifecycle::render_lifecycle_preview(request, bucket, &document, is_draft)).await?
        } else {
            html! {}
        };
        let controls = match self.name {
            // Reading the stored rules has authorized the caller for this bucket.
            "replication" => {
                replication::render_controls(self.fields, &stored, &replication_targets(request, bucket), draft)
            }
            _ => editor::render_editor(self.fields, &stored, draft),
        };
        Ok(html! {
            (preamble)
            (form::render_post_form(&current_page_url(request), "card", html! { (controls) (submit_buttons(is_lifecycle)) }))
            @if self.kind != SettingKind::Permanent && !stored.children.is_empty() {
                details.card {
                    summary { (t("Remove this configuration…")) }
                    (form::render_post_form(&current_page_url(request), "", html! { (editor::stored_hash_field(draft, &to_indented_xml(&stored))) button.bad name="do" value="remove" { (t("Remove permanently")) } }))
                }
            }
        })
    }

    /// Stores the posted configuration, and returns its ID if it has one.
    async fn save_or_delete_posted(&self, request: &ConsoleRequest, bucket: &str) -> Result<String, S3Error> {
        let editor::PostedDocument { mut document, is_filled } =
            editor::parse_posted_document(self.fields, self.root_element, &request.form)?;
        let id = document.child_text("Id").to_owned();
        let id = id.as_str();
        if !["", id].contains(&request.query_param_or_empty("id")) {
            let message = t("The name cannot be changed. Create a new configuration and remove this one.");
            return Err(S3Error::with_message(Code::InvalidArgument, message));
        }
        let stored = self.load_stored(request, bucket, id).await?;
        if id == request.query_param_or_empty("id") || !stored.children.is_empty() {
            editor::check_stored_unchanged(request, &to_indented_xml(&stored))?;
        }
        if self.name == "replication" && !request.form.has("xml") {
            replication::convert_form_to_replication_xml(
                &mut document,
                &stored,
                &replication_targets(request, bucket),
            )?;
        }
        if self.name == "tagging"
            && Self::find_by_name("abac")?.fetch_is_configured(request, bucket).await.unwrap_or(false)
        {
            apply_tag_changes(request, bucket, &stored, &document).await?;
        } else if !is_filled && self.kind == SettingKind::Deletable {
            request.call_s3_xml(self.build_call(Method::DELETE, bucket, id)).await?;
        } else if is_filled || self.kind == SettingKind::ById || !stored.children.is_empty() {
            // An untouched empty form is not saved, because it would suspend versioning, and such a bucket never
            // becomes unversioned again.
            request
                .call_s3_xml(self.build_call(Method::PUT, bucket, id).with_document(to_indented_xml(&document)))
                .await?;
        }
        Ok(id.to_owned())
    }
}

/// Applies a tag change with TagResource and UntagResource, the only operations that S3 accepts with ABAC enabled.
async fn apply_tag_changes(
    request: &ConsoleRequest,
    bucket: &str,
    old: &XmlElement,
    new: &XmlElement,
) -> Result<(), S3Error> {
    let [old, new] = [old, new].map(|document| document.child("TagSet").cloned().unwrap_or_default().children);
    let call = |method| S3Call::new(method, bucket, "").with_query(RESOURCE_TAGS, "");
    let children: Vec<_> = new.iter().filter(|tag| !old.contains(tag)).cloned().collect();
    if !children.is_empty() {
        let tags = to_indented_xml(&XmlElement { name: "Tags".to_owned(), children, ..XmlElement::default() });
        request
            .call_s3_xml(call(Method::POST).with_document(format!("<TagResourceRequest>{tags}</TagResourceRequest>")))
            .await?;
    }
    for tag in &old {
        if new.iter().all(|new_tag| new_tag.child_text("Key") != tag.child_text("Key")) {
            request.call_s3_xml(call(Method::DELETE).with_query("tagKeys", tag.child_text("Key"))).await?;
        }
    }
    Ok(())
}
