//! Pages for managed policies and their versions, implemented with IAM actions. IAM also validates the policies.

use cairn_gateway_core::identity::built_in_policy_arn;
use cairn_gateway_policy::{Policy, PolicyKind};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlElement;
use maud::{Markup, html};
use percent_encoding::percent_decode_str;

use super::{
    action_button, delete_button_with_prompt, fetch_iam_page, may_offer_iam_action, member_elements, next_page_link,
    render_breadcrumbs, render_heading_with_create_form, render_iam_card_unless_denied, text_input,
};
use crate::formatting::render_time;
use crate::language::{t, tf};
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url, form};

/// The template for a new policy.
pub(super) const EXAMPLE_POLICY: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [{
    "Effect": "Allow",
    "Action": ["s3:ListBucket", "s3:GetObject"],
    "Resource": ["arn:aws:s3:::BUCKET", "arn:aws:s3:::BUCKET/*"]
  }]
}"#;

/// Renders the editor for a policy document. A rejected document stays in the editor.
pub(super) fn render_policy_editor(request: &ConsoleRequest, text: &str, is_writable: bool) -> Markup {
    let text = request.form.get("document").unwrap_or(text);
    let rows = (text.lines().count() + 1).clamp(8, 30);
    let policy = Policy::parse(text.as_bytes(), PolicyKind::Identity).ok();
    html! {
        @if let Some(position) = policy.and_then(|policy| policy.find_object_action_without_objects()) {
            p.notice.caution { (tf("Statement {number} has an action on objects, but names only buckets, so that action has no effect. To cover a bucket's objects, add the resource arn:aws:s3:::BUCKET/*.", &[("number", &(position + 1))])) }
        }
        label { (t("Policy (JSON)")) textarea.code name="document" rows=(rows) spellcheck="false" required readonly[!is_writable] { (text) } }
    }
}

/// Returns the policy text posted from the editor, without the carriage returns that browsers add.
pub(super) fn posted_policy_text(request: &ConsoleRequest) -> String {
    request.form_field_or_empty("document").replace("\r\n", "\n")
}

pub(super) fn decode_policy_document(document: &str) -> String {
    percent_decode_str(document).decode_utf8_lossy().into_owned()
}

fn is_built_in(policy: &XmlElement) -> bool {
    policy.child_text("Arn") == built_in_policy_arn(policy.child_text("PolicyName"))
}

pub(crate) async fn render_list_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let response = fetch_iam_page(request, "ListPolicies", &[]).await?;
    let content = html! {
        (render_heading_with_create_form(request, "policies", t("Policies"), may_offer_iam_action(request, "CreatePolicy").then_some(t("New policy")), html! {
            (text_input(request, t("Name"), "name"))
            (render_policy_editor(request, EXAMPLE_POLICY, true))
            button.main { (t("Create policy")) }
        }))
        table {
            thead { tr { th { (t("Name")) } th.number { (t("Attached to")) } } }
            tbody { @for policy in member_elements(&response, "Policies") { tr {
                td.long {
                    a href=(console_url("managed-policy", &[("arn", policy.child_text("Arn"))])) { (policy.child_text("PolicyName")) }
                    @if is_built_in(policy) { " " span.badge { (t("built-in")) } }
                }
                td.number { (policy.child_text("AttachmentCount")) }
            } } }
        }
        (next_page_link("policies", &[], response.child_text("Marker")))
    };
    Ok(ConsolePage { title: t("Policies").to_owned(), content })
}

pub(crate) async fn render_policy_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let arn = ("PolicyArn", request.query_param_or_empty("arn"));
    let arn_param = ("arn", request.query_param_or_empty("arn"));
    let page_url = console_url("managed-policy", &[arn_param]);
    let response = request.call_iam("GetPolicy", &[arn]).await?;
    let policy = response.child("Policy").ok_or(Code::InternalError)?;
    let name = policy.child_text("PolicyName");
    let default_version = policy.child_text("DefaultVersionId");
    let shown_version = request.query.get("version").unwrap_or(default_version);
    let version = request.call_iam("GetPolicyVersion", &[arn, ("VersionId", shown_version)]).await;
    let versions = request.call_iam("ListPolicyVersions", &[arn]).await;
    let holders = fetch_iam_page(request, "ListEntitiesForPolicy", &[arn]).await;
    let may_offer = |action| !is_built_in(policy) && may_offer_iam_action(request, action);
    let content = html! {
        (render_breadcrumbs(&console_url("policies", &[]), t("Policies"), name))
        h1 { (name) @if is_built_in(policy) { " " span.badge { (t("built-in")) } } }
        (render_iam_card_unless_denied(&tf("Policy document ({version})", &[("version", &shown_version)]), &version, |response| form::render_post_form(&page_url, "", html! {
            (render_policy_editor(request, &decode_policy_document(response.child("PolicyVersion").map_or("", |entry| entry.child_text("Document"))), may_offer("CreatePolicyVersion")))
            @if may_offer("CreatePolicyVersion") {
                p.hint { (t("Saving creates a new default version that takes effect immediately. A policy can have up to five versions.")) }
                button.main name="do" value="save" { (t("Save")) }
            }
        })))
        @if !is_built_in(policy) {
            (render_iam_card_unless_denied(t("Versions"), &versions, |response| html! { ul.entries { @for version in member_elements(response, "Versions") {
                @let id = version.child_text("VersionId");
                li {
                    span { a href=(console_url("managed-policy", &[arn_param, ("version", id)])) { (id) } " " span.hint { (render_time(version.child_text("CreateDate"))) } }
                    @if id == default_version { span.badge.good { (t("default")) } } @else {
                        @if may_offer("SetDefaultPolicyVersion") { (action_button(&page_url, "use", id, t("Set as default"))) }
                        @if may_offer("DeletePolicyVersion") { (delete_button_with_prompt(&page_url, "delete-version", id, t("Delete…"), t("The policy document is deleted permanently."))) }
                    }
                }
            } } }))
        }
        @if policy.child_text("AttachmentCount") != "0" {
            (render_iam_card_unless_denied(t("Attached to"), &holders, |response| html! {
                ul.entries {
                    @for (list, element, page, kind) in [("PolicyUsers", "UserName", "user", t("User")), ("PolicyGroups", "GroupName", "group", t("Group"))] {
                        @for entry in member_elements(response, list) { li { a href=(console_url(page, &[("name", entry.child_text(element))])) { (entry.child_text(element)) } span.hint { (kind) } } }
                    }
                    @for role in member_elements(response, "PolicyRoles") { li { span { (role.child_text("RoleName")) } span.hint { (t("Role")) } } }
                }
                (next_page_link("managed-policy", &[arn_param], response.child_text("Marker")))
            }))
        }
        @if may_offer("DeletePolicy") {
            (delete_button_with_prompt(&page_url, "delete", "", t("Delete this policy…"), t("Detach the policy everywhere and delete its other versions first.")))
        }
    };
    Ok(ConsolePage { title: name.to_owned(), content })
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let arn = ("PolicyArn", request.query_param_or_empty("arn"));
    let version = ("VersionId", request.form_field_or_empty("what"));
    let text = posted_policy_text(request);
    let document = ("PolicyDocument", text.as_str());
    let response = match request.form_field_or_empty("do") {
        "make" => {
            request
                .call_iam("CreatePolicy", &[("PolicyName", request.form_field_or_empty("name").trim()), document])
                .await?
        }
        "save" => request.call_iam("CreatePolicyVersion", &[arn, document, ("SetAsDefault", "true")]).await?,
        "use" => request.call_iam("SetDefaultPolicyVersion", &[arn, version]).await?,
        "delete-version" => request.call_iam("DeletePolicyVersion", &[arn, version]).await?,
        "delete" => {
            request.call_iam("DeletePolicy", &[arn]).await?;
            return Ok(FormOutcome::Redirect(console_url("policies", &[("done", "removed")])));
        }
        _ => return Err(Code::InvalidArgument.into()),
    };
    let arn = response.child("Policy").map_or(arn.1, |created| created.child_text("Arn"));
    Ok(FormOutcome::Redirect(console_url("managed-policy", &[("arn", arn), ("done", "saved")])))
}
