//! User pages for root and other authorized users, implemented with IAM actions. IAM cannot disable a user, so that
//! goes through the admin API.

use cairn_gateway_admin_types::routes;
use cairn_gateway_console_calls::users::{UserAccessSummary, summarize_user_access};
use cairn_gateway_core::identity::OwnBucketsSetting;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlElement;
use maud::{Markup, html};

use super::policy_cards::PolicyCardOwner;
use super::{
    ENABLE_USER, action_button, delete_button_with_prompt, fetch_iam_page, is_admin_action_allowed, keys,
    may_offer_iam_action, member_elements, next_page_link, render_breadcrumbs, render_heading_with_create_form,
    render_iam_card_unless_denied, text_input,
};
use crate::formatting::render_time;
use crate::language::{t, tf};
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url};

pub(crate) async fn render_list_page(request: &ConsoleRequest) -> Result<ConsolePage, S3Error> {
    let response = fetch_iam_page(request, "ListUsers", &[]).await?;
    let users = member_elements(&response, "Users");
    let names: Vec<&str> = users.iter().map(|user| user.child_text("UserName")).collect();
    let summaries = summarize_user_access(request, &names).await?;
    let content = html! {
        (render_heading_with_create_form(request, "users", t("Users"), may_offer_iam_action(request, "CreateUser").then_some(t("New user")), html! {
            (text_input(request, t("Name"), "name"))
            @if request.gateway.own_buckets_setting() == OwnBucketsSetting::ByDefault {
                p.hint { (t("A new user can create and use their own buckets. Attach policies to grant further access.")) }
            } @else {
                p.hint { (t("A new user can create buckets only if a policy allows it.")) }
            }
            button.main { (t("Create user")) }
        }))
        @if users.is_empty() {
            div.empty {
                p { (t("There are no users besides root yet.")) }
                p.hint { (t("Create a separate user for each person and each application.")) }
            }
        } @else {
            table {
                thead { tr {
                    th { (t("Name")) }
                    @if summaries.is_some() { th { (t("State")) } th { (t("Policies")) } }
                    th.wide { (t("Created")) }
                } }
                tbody { @for user in users { tr {
                    td.long { a href=(console_url("user", &[("name", user.child_text("UserName"))])) { (user.child_text("UserName")) } }
                    @if let Some(summaries) = &summaries { (render_access_cells(summaries.get(user.child_text("UserName")))) }
                    td.wide { (render_time(user.child_text("CreateDate"))) }
                } } }
            }
            @if summaries.is_none() { p.hint { (t("The users' states and policies require the permission admin:GetUser.")) } }
        }
        (next_page_link("users", &[], response.child_text("Marker")))
    };
    Ok(ConsolePage { title: t("Users").to_owned(), content })
}

/// Renders a user's state and policies. `summary` is `None` if the user has just been deleted.
fn render_access_cells(summary: Option<&UserAccessSummary>) -> Markup {
    let Some(UserAccessSummary { is_disabled, attached_policies, inline_policies, groups }) = summary else {
        return html! { td.unknown colspan="2" { (t("unknown")) } };
    };
    let inline_policies = inline_policies.iter().map(|name| tf("{name} (inline)", &[("name", name)]));
    let groups = groups.iter().map(|name| tf("those of the group {name}", &[("name", name)]));
    let sources: Vec<String> = attached_policies.iter().cloned().chain(inline_policies).chain(groups).collect();
    html! {
        td { @if *is_disabled { span.badge.bad { (t("disabled")) } } @else { span.badge.good { (t("enabled")) } } }
        td.long { @if sources.is_empty() { span.hint { (t("none")) } } @else { (sources.join(", ")) } }
    }
}

/// Shows one user, and the newly created access key if there is one.
pub(crate) async fn render_user_page(
    request: &ConsoleRequest,
    created_key: Option<&XmlElement>,
) -> Result<ConsolePage, S3Error> {
    let name = request.query_param_or_empty("name");
    let page_url = console_url("user", &[("name", name)]);
    let user = [("UserName", name)];
    // A new secret must be shown even if other calls fail.
    if created_key.is_none() {
        request.call_iam("GetUser", &user).await?;
    }
    let keys = request.call_iam("ListAccessKeys", &[("UserName", name), keys::DETAILS_PARAM]).await;
    let policies = PolicyCardOwner::for_user(name).render_policy_cards(request, &page_url).await;
    let groups = request.call_iam("ListGroupsForUser", &user).await;
    let user_lookup = request
        .gateway
        .find_user_with_disabled_flag(name)
        .await
        .ok()
        .flatten()
        .filter(|_| is_admin_action_allowed(request, ENABLE_USER));
    let is_disabled = user_lookup.map(|(_, is_disabled)| is_disabled);
    let keys = keys::render_key_cards(request, &page_url, &keys, created_key, is_disabled == Some(true)).await;
    let content = html! {
        (render_breadcrumbs(&console_url("users", &[]), t("Users"), name))
        h1 { (name) @if is_disabled == Some(true) { " " span.badge.bad { (t("disabled")) } } }
        (keys) (policies)
        (render_iam_card_unless_denied(t("Groups"), &groups, |response| html! {
            ul.entries { @for group in member_elements(response, "Groups") {
                li { a href=(console_url("group", &[("name", group.child_text("GroupName"))])) { (group.child_text("GroupName")) } }
            } }
            p.hint { (t("A user inherits the policies of their groups. Add members on the group's page.")) }
        }))
        @if let Some(is_disabled) = is_disabled {
            section.card {
                p { (t("A disabled user cannot make requests with any access key. The user's buckets are kept.")) }
                @if is_disabled { (action_button(&page_url, "enable", "", t("Enable this user"))) }
                @else { (action_button(&page_url, "disable", "", t("Disable this user"))) }
            }
        }
        @if may_offer_iam_action(request, "DeleteUser") {
            (delete_button_with_prompt(&page_url, "delete", "", t("Delete this user…"), t("Remove the user's buckets, policies, group memberships and additional keys first.")))
        }
    };
    Ok(ConsolePage { title: name.to_owned(), content })
}

pub(crate) async fn handle_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    let name = request.query_param_or_empty("name");
    match request.form_field_or_empty("do") {
        "make" => {
            let name = request.form_field_or_empty("name").trim();
            request.call_iam("CreateUser", &[("UserName", name), ("OwnBuckets", "true")]).await?;
            return Ok(FormOutcome::Redirect(console_url("user", &[("name", name), ("done", "user")])));
        }
        "delete" => {
            request.call_iam("DeleteUser", &[("UserName", name)]).await?;
            return Ok(FormOutcome::Redirect(console_url("users", &[("done", "removed")])));
        }
        action @ ("disable" | "enable") => {
            request
                .call_api(routes::switch_user(
                    &cairn_gateway_core::identity::new_user::validate_user_name(name)?,
                    action,
                ))
                .await?;
        }
        action if action.starts_with("key") => {
            if let Some(created_key) = keys::apply_key_action(request, vec![("UserName", name)]).await? {
                return render_user_page(request, Some(&created_key)).await.map(FormOutcome::ShowPage);
            }
        }
        _ => PolicyCardOwner::for_user(name).apply_policy_action(request).await?,
    }
    Ok(FormOutcome::Redirect(console_url("user", &[("name", name), ("done", "saved")])))
}
