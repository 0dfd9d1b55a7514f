//! User pages for root and other authorized users, implemented with IAM actions. IAM cannot disable a user, so that
//! goes through the admin API.

use cairn_gateway_admin_types::routes;
use cairn_gateway_core::identity::BucketCreation;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::Element;
use maud::html;

use super::policy_cards::Holder;
use super::{
    ENABLE_USER, button, card, crumbs, delete_button, heading, input, is_allowed, keys, members, next_page, offers,
    paged,
};
use crate::formatting::time;
use crate::language::t;
use crate::{ConsoleRequest, Done, Page, link};

pub(crate) async fn list(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let found = paged(visit, "ListUsers", &[]).await?;
    let users = members(&found, "Users");
    let content = html! {
        (heading(visit, ("users", t("Users")), offers(visit, "CreateUser").then_some(t("New user")), html! {
            (input(visit, t("Name"), "name"))
            @if visit.gateway.bucket_creation() == BucketCreation::ByDefault {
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
                thead { tr { th { (t("Name")) } th.wide { (t("Created")) } } }
                tbody { @for user in users { tr {
                    td.long { a href=(link("user", &[("name", user.get("UserName"))])) { (user.get("UserName")) } }
                    td.wide { (time(user.get("CreateDate"))) }
                } } }
            }
        }
        (next_page("users", &[], found.get("Marker")))
    };
    Ok(Page { title: t("Users").to_owned(), content })
}

/// Shows one user, and the newly created access key if there is one.
pub(crate) async fn show(visit: &ConsoleRequest, made: Option<&Element>) -> Result<Page, S3Error> {
    let name = visit.param("name");
    let (here, user) = (link("user", &[("name", name)]), [("UserName", name)]);
    // A new secret must be shown even if other calls fail.
    if made.is_none() {
        visit.iam("GetUser", &user).await?;
    }
    let keys = visit.iam("ListAccessKeys", &[("UserName", name), keys::DETAILS]).await;
    let keys = keys::cards(visit, &here, &keys, made).await;
    let policies = Holder::user(name).cards(visit, &here).await;
    let groups = visit.iam("ListGroupsForUser", &user).await;
    let known = visit.gateway.user_by_name(name).await.ok().flatten().filter(|_| is_allowed(visit, ENABLE_USER));
    let is_disabled = known.map(|(_, is_disabled)| is_disabled);
    let content = html! {
        (crumbs(&link("users", &[]), t("Users"), name))
        h1 { (name) @if is_disabled == Some(true) { " " span.badge.bad { (t("disabled")) } } }
        (keys) (policies)
        (card(t("Groups"), &groups, |found| html! {
            ul.entries { @for group in members(found, "Groups") {
                li { a href=(link("group", &[("name", group.get("GroupName"))])) { (group.get("GroupName")) } }
            } }
            p.hint { (t("A user inherits the policies of their groups. Add members on the group's page.")) }
        }))
        @if let Some(is_disabled) = is_disabled {
            section.card {
                p { (t("A disabled user cannot make requests with any access key. The user's buckets are kept.")) }
                @if is_disabled { (button(&here, ("enable", ""), t("Enable this user"))) }
                @else { (button(&here, ("disable", ""), t("Disable this user"))) }
            }
        }
        @if offers(visit, "DeleteUser") {
            (delete_button(&here, ("delete", ""), t("Delete this user…"), t("Remove the user's buckets, policies, group memberships and additional keys first.")))
        }
    };
    Ok(Page { title: name.to_owned(), content })
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let name = visit.param("name");
    match visit.field("do") {
        "make" => {
            let name = visit.field("name").trim();
            visit.iam("CreateUser", &[("UserName", name), ("OwnBuckets", "true")]).await?;
            return Ok(Done::Next(link("user", &[("name", name), ("done", "user")])));
        }
        "delete" => {
            visit.iam("DeleteUser", &[("UserName", name)]).await?;
            return Ok(Done::Next(link("users", &[("done", "removed")])));
        }
        action @ ("disable" | "enable") => {
            visit
                .api(routes::switch_user(&cairn_gateway_core::identity::new_user::checked_user_name(name)?, action))
                .await?;
        }
        action if action.starts_with("key") => {
            if let Some(made) = keys::act(visit, vec![("UserName", name)]).await? {
                return show(visit, Some(&made)).await.map(Done::Show);
            }
        }
        _ => Holder::user(name).act(visit).await?,
    }
    Ok(Done::Next(link("user", &[("name", name), ("done", "saved")])))
}
