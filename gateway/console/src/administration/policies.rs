//! Pages for managed policies and their versions, implemented with IAM actions. IAM also validates the policies.

use cairn_gateway_core::identity::built_in_arn;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Element;
use maud::{Markup, html};
use percent_encoding::percent_decode_str;

use super::{button, card, crumbs, delete_button, heading, input, members, next_page, offers, paged};
use crate::formatting::time;
use crate::language::{t, tf};
use crate::{ConsoleRequest, Done, Page, form, link};

/// The template for a new policy.
pub(super) const EXAMPLE: &str = r#"{
  "Version": "2012-10-17",
  "Statement": [{
    "Effect": "Allow",
    "Action": ["s3:ListBucket", "s3:GetObject"],
    "Resource": ["arn:aws:s3:::BUCKET", "arn:aws:s3:::BUCKET/*"]
  }]
}"#;

/// Renders the editor for a policy document. A rejected document stays in the editor.
pub(super) fn editor(visit: &ConsoleRequest, text: &str, is_writable: bool) -> Markup {
    let text = visit.form.get("document").unwrap_or(text);
    let rows = (text.lines().count() + 1).clamp(8, 30);
    html! { label { (t("Policy (JSON)")) textarea.code name="document" rows=(rows) spellcheck="false" required readonly[!is_writable] { (text) } } }
}

/// Returns the policy text posted from the editor, without the carriage returns that browsers add.
pub(super) fn posted(visit: &ConsoleRequest) -> String {
    visit.field("document").replace("\r\n", "\n")
}

pub(super) fn decoded(document: &str) -> String {
    percent_decode_str(document).decode_utf8_lossy().into_owned()
}

fn is_built_in(policy: &Element) -> bool {
    policy.get("Arn") == built_in_arn(policy.get("PolicyName"))
}

pub(crate) async fn list(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let found = paged(visit, "ListPolicies", &[]).await?;
    let content = html! {
        (heading(visit, ("policies", t("Policies")), offers(visit, "CreatePolicy").then_some(t("New policy")), html! {
            (input(visit, t("Name"), "name"))
            (editor(visit, EXAMPLE, true))
            button.main { (t("Create policy")) }
        }))
        table {
            thead { tr { th { (t("Name")) } th.number { (t("Attached to")) } } }
            tbody { @for policy in members(&found, "Policies") { tr {
                td.long {
                    a href=(link("managed-policy", &[("arn", policy.get("Arn"))])) { (policy.get("PolicyName")) }
                    @if is_built_in(policy) { " " span.badge { (t("built-in")) } }
                }
                td.number { (policy.get("AttachmentCount")) }
            } } }
        }
        (next_page("policies", &[], found.get("Marker")))
    };
    Ok(Page { title: t("Policies").to_owned(), content })
}

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let (arn, place) = (("PolicyArn", visit.param("arn")), ("arn", visit.param("arn")));
    let here = link("managed-policy", &[place]);
    let found = visit.iam("GetPolicy", &[arn]).await?;
    let policy = found.find("Policy").ok_or(Code::InternalError)?;
    let (name, in_force) = (policy.get("PolicyName"), policy.get("DefaultVersionId"));
    let shown = visit.query.get("version").unwrap_or(in_force);
    let version = visit.iam("GetPolicyVersion", &[arn, ("VersionId", shown)]).await;
    let versions = visit.iam("ListPolicyVersions", &[arn]).await;
    let holders = paged(visit, "ListEntitiesForPolicy", &[arn]).await;
    let can = |action| !is_built_in(policy) && offers(visit, action);
    let content = html! {
        (crumbs(&link("policies", &[]), t("Policies"), name))
        h1 { (name) @if is_built_in(policy) { " " span.badge { (t("built-in")) } } }
        (card(&tf("Policy document ({version})", &[("version", &shown)]), &version, |found| form::post(&here, "", html! {
            (editor(visit, &decoded(found.find("PolicyVersion").map_or("", |one| one.get("Document"))), can("CreatePolicyVersion")))
            @if can("CreatePolicyVersion") {
                p.hint { (t("Saving creates a new default version that takes effect immediately. A policy can have up to five versions.")) }
                button.main name="do" value="save" { (t("Save")) }
            }
        })))
        @if !is_built_in(policy) {
            (card(t("Versions"), &versions, |found| html! { ul.entries { @for version in members(found, "Versions") {
                @let id = version.get("VersionId");
                li {
                    span { a href=(link("managed-policy", &[place, ("version", id)])) { (id) } " " span.hint { (time(version.get("CreateDate"))) } }
                    @if id == in_force { span.badge.good { (t("default")) } } @else {
                        @if can("SetDefaultPolicyVersion") { (button(&here, ("use", id), t("Set as default"))) }
                        @if can("DeletePolicyVersion") { (delete_button(&here, ("delete-version", id), t("Delete…"), t("The policy document is deleted permanently."))) }
                    }
                }
            } } }))
        }
        @if policy.get("AttachmentCount") != "0" {
            (card(t("Attached to"), &holders, |found| html! {
                ul.entries {
                    @for (list, element, page, kind) in [("PolicyUsers", "UserName", "user", t("User")), ("PolicyGroups", "GroupName", "group", t("Group"))] {
                        @for one in members(found, list) { li { a href=(link(page, &[("name", one.get(element))])) { (one.get(element)) } span.hint { (kind) } } }
                    }
                    @for role in members(found, "PolicyRoles") { li { span { (role.get("RoleName")) } span.hint { (t("Role")) } } }
                }
                (next_page("managed-policy", &[place], found.get("Marker")))
            }))
        }
        @if can("DeletePolicy") {
            (delete_button(&here, ("delete", ""), t("Delete this policy…"), t("Detach the policy everywhere and delete its other versions first.")))
        }
    };
    Ok(Page { title: name.to_owned(), content })
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let (arn, version, text) = (("PolicyArn", visit.param("arn")), ("VersionId", visit.field("what")), posted(visit));
    let document = ("PolicyDocument", text.as_str());
    let answer = match visit.field("do") {
        "make" => visit.iam("CreatePolicy", &[("PolicyName", visit.field("name").trim()), document]).await?,
        "save" => visit.iam("CreatePolicyVersion", &[arn, document, ("SetAsDefault", "true")]).await?,
        "use" => visit.iam("SetDefaultPolicyVersion", &[arn, version]).await?,
        "delete-version" => visit.iam("DeletePolicyVersion", &[arn, version]).await?,
        "delete" => {
            visit.iam("DeletePolicy", &[arn]).await?;
            return Ok(Done::Next(link("policies", &[("done", "removed")])));
        }
        _ => return Err(Code::InvalidArgument.into()),
    };
    let arn = answer.find("Policy").map_or(arn.1, |made| made.get("Arn"));
    Ok(Done::Next(link("managed-policy", &[("arn", arn), ("done", "saved")])))
}
