//! Pages for IAM groups, implemented with IAM actions.

use cairn_gateway_protocol::error::S3Error;
use maud::html;

use super::policy_cards::Holder;
use super::{button, crumbs, delete_button, heading, input, members, next_page, offers, paged};
use crate::formatting::time;
use crate::language::t;
use crate::{ConsoleRequest, Done, Page, form, link};

pub(crate) async fn list(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let found = paged(visit, "ListGroups", &[]).await?;
    let groups = members(&found, "Groups");
    let content = html! {
        (heading(visit, ("groups", t("Groups")), offers(visit, "CreateGroup").then_some(t("New group")), html! {
            (input(visit, t("Name"), "name"))
            button.main { (t("Create group")) }
        }))
        @if groups.is_empty() {
            div.empty { p { (t("There are no groups yet. A group's policies apply to all its members.")) } }
        } @else {
            table {
                thead { tr { th { (t("Name")) } th.wide { (t("Created")) } } }
                tbody { @for group in groups { tr {
                    td.long { a href=(link("group", &[("name", group.get("GroupName"))])) { (group.get("GroupName")) } }
                    td.wide { (time(group.get("CreateDate"))) }
                } } }
            }
        }
        (next_page("groups", &[], found.get("Marker")))
    };
    Ok(Page { title: t("Groups").to_owned(), content })
}

pub(crate) async fn show(visit: &ConsoleRequest) -> Result<Page, S3Error> {
    let name = visit.param("name");
    let here = link("group", &[("name", name)]);
    let found = paged(visit, "GetGroup", &[("GroupName", name)]).await?;
    let policies = Holder::group(name).cards(visit, &here).await;
    let content = html! {
        (crumbs(&link("groups", &[]), t("Groups"), name))
        h1 { (name) }
        section.card {
            h2 { (t("Members")) }
            ul.entries { @for user in members(&found, "Users") { li {
                a href=(link("user", &[("name", user.get("UserName"))])) { (user.get("UserName")) }
                @if offers(visit, "RemoveUserFromGroup") { (super::withdrawal(t("Remove"), &button(&here, ("leave", user.get("UserName")), t("Remove")))) }
            } } }
            (next_page("group", &[("name", name)], found.get("Marker")))
            @if offers(visit, "AddUserToGroup") {
                (form::post(&here, "controls", html! { (input(visit, t("User"), "user")) button name="do" value="join" { (t("Add")) } }))
            }
        }
        (policies)
        @if offers(visit, "DeleteGroup") {
            (delete_button(&here, ("delete", ""), t("Delete this group…"), t("Remove the group's members and policies first.")))
        }
    };
    Ok(Page { title: name.to_owned(), content })
}

pub(crate) async fn act(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    let name = visit.query.get("name").unwrap_or(visit.field("name").trim());
    let group = ("GroupName", name);
    match visit.field("do") {
        "make" => drop(visit.iam("CreateGroup", &[group]).await?),
        "join" => drop(visit.iam("AddUserToGroup", &[group, ("UserName", visit.field("user").trim())]).await?),
        "leave" => drop(visit.iam("RemoveUserFromGroup", &[group, ("UserName", visit.field("what"))]).await?),
        "delete" => {
            visit.iam("DeleteGroup", &[group]).await?;
            return Ok(Done::Next(link("groups", &[("done", "removed")])));
        }
        _ => Holder::group(name).act(visit).await?,
    }
    Ok(Done::Next(link("group", &[("name", name), ("done", "saved")])))
}
