//! Pages for IAM groups, implemented with IAM actions.

use cairn_gateway_protocol::error::S3Error;
use maud::html;

use super::policy_cards::PolicyCardOwner;
use super::{
    action_button, delete_button_with_prompt, fetch_iam_page, may_offer_iam_action, member_elements, next_page_link,
    render_breadcrumbs, render_heading_with_create_form, text_input,
};
use crate::formatting::render_time;
use crate::language::t;
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url, form};

pub(crate) async fn render_list_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let response = fetch_iam_page(request, "ListGroups", &[]).await?;
    let groups = member_elements(&response, "Groups");
    let content = html! {
        (render_heading_with_create_form(request, "groups", t("Groups"), may_offer_iam_action(request, "CreateGroup").then_some(t("New group")), html! {
            (text_input(request, t("Name"), "name"))
            button.main { (t("Create group")) }
        }))
        @if groups.is_empty() {
            div.empty { p { (t("There are no groups yet. A group's policies apply to all its members.")) } }
        } @else {
            table {
                thead { tr { th { (t("Name")) } th.wide { (t("Created")) } } }
                tbody { @for group in groups { tr {
                    td.long { a href=(console_url("group", &[("name", group.child_text("GroupName"))])) { (group.child_text("GroupName")) } }
                    td.wide { (render_time(group.child_text("CreateDate"))) }
                } } }
            }
        }
        (next_page_link("groups", &[], response.child_text("Marker")))
    };
    Ok(ConsolePage { title: t("Groups").to_owned(), content })
}

pub(crate) async fn render_group_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let name = request.query_param_or_empty("name");
    let page_url = console_url("group", &[("name", name)]);
    let response = fetch_iam_page(request, "GetGroup", &[("GroupName", name)]).await?;
    let policies = PolicyCardOwner::for_group(name).render_policy_cards(request, &page_url).await;
    let content = html! {
        (render_breadcrumbs(&console_url("groups", &[]), t("Groups"), name))
        h1 { (name) }
        section.card {
            h2 { (t("Members")) }
            ul.entries { @for user in member_elements(&response, "Users") { li {
                a href=(console_url("user", &[("name", user.child_text("UserName"))])) { (user.child_text("UserName")) }
                @if may_offer_iam_action(request, "RemoveUserFromGroup") { (super::render_withdrawal_prompt(t("Remove"), &action_button(&page_url, "leave", user.child_text("UserName"), t("Remove")))) }
            } } }
            (next_page_link("group", &[("name", name)], response.child_text("Marker")))
            @if may_offer_iam_action(request, "AddUserToGroup") {
                (form::render_post_form(&page_url, "controls", html! { (text_input(request, t("User"), "user")) button name="do" value="join" { (t("Add")) } }))
            }
        }
        (policies)
        @if may_offer_iam_action(request, "DeleteGroup") {
            (delete_button_with_prompt(&page_url, "delete", "", t("Delete this group…"), t("Remove the group's members and policies first.")))
        }
    };
    Ok(ConsolePage { title: name.to_owned(), content })
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let name = request.query.get("name").unwrap_or(request.form_field_or_empty("name").trim());
    let group = ("GroupName", name);
    match request.form_field_or_empty("do") {
        "make" => drop(request.call_iam("CreateGroup", &[group]).await?),
        "join" => drop(
            request
                .call_iam("AddUserToGroup", &[group, ("UserName", request.form_field_or_empty("user").trim())])
                .await?,
        ),
        "leave" => drop(
            request
                .call_iam("RemoveUserFromGroup", &[group, ("UserName", request.form_field_or_empty("what"))])
                .await?,
        ),
        "delete" => {
            request.call_iam("DeleteGroup", &[group]).await?;
            return Ok(FormOutcome::Redirect(console_url("groups", &[("done", "removed")])));
        }
        _ => PolicyCardOwner::for_group(name).apply_policy_action(request).await?,
    }
    Ok(FormOutcome::Redirect(console_url("group", &[("name", name), ("done", "saved")])))
}
