//! Users, for root and for whom policies let: by the actions of IAM. Only that a user is disabled IAM does not know; that is
//! root's, by the admin API.

use http::Method;
use maud::{Markup, html};

use super::ask::Call;
use super::words::time;
use super::{Done, Page, Visit, form, link};
use crate::error::{Code, S3Error};
use crate::xml::Element;
use crate::{admin, gate};

pub(super) async fn list(visit: &Visit<'_>) -> Result<Page, S3Error> {
    let after = visit.param("after");
    let marker = [("Marker", after)];
    let found = visit.iam("ListUsers", if after.is_empty() { &[] } else { &marker }).await?;
    let users = members(&found, "Users");
    let content = html! {
        div.head {
            h1 { "Users" }
            details.new open[visit.problem.is_some()] {
                summary.button.main { "New user" }
                (form::post(&link("users", &[]), "card", html! {
                    input type="hidden" name="do" value="make";
                    label { "Name" input name="name" value=(visit.field("name")) required maxlength="64" pattern="[A-Za-z0-9._@+=\\-]+" autocapitalize="none" spellcheck="false" autocomplete="off"; }
                    p.hint { "A new user may use buckets of its own. What else it may, policies say." }
                    button.main { "Make the user" }
                }))
            }
        }
        @if users.is_empty() { div.empty { p { "There is nobody but root yet." } p.hint { "Give each person and each program a user of its own, so that you can take away one key without touching the others." } } }
        @else {
            table {
                thead { tr { th { "Name" } th.wide { "Made" } } }
                tbody { @for user in &users { tr { td.name { a href=(link("user", &[("name", user.get("UserName"))])) { (user.get("UserName")) } } td.wide { (time(user.get("CreateDate"))) } } } }
            }
        }
        @if !found.get("Marker").is_empty() { p.pages { a.button href=(link("users", &[("after", found.get("Marker"))])) { "Next page" } } }
    };
    Ok(Page { title: "Users".to_owned(), content })
}

/// One user. A key that was just made is shown with its secret, and never again.
pub(super) async fn show(visit: &Visit<'_>, made: Option<&Element>) -> Result<Page, S3Error> {
    let name = visit.param("name");
    let of_user = [("UserName", name)];
    visit.iam("GetUser", &of_user).await?;
    let keys = visit.iam("ListAccessKeys", &of_user).await;
    let attached = visit.iam("ListAttachedUserPolicies", &of_user).await;
    let groups = visit.iam("ListGroupsForUser", &of_user).await;
    let policies = visit.iam("ListPolicies", &[("MaxItems", "1000")]).await;
    let is_disabled = disabled(visit, name).await;
    let content = html! {
        nav.crumbs aria-label="Where you are" { a href=(link("users", &[])) { "Users" } span aria-current="page" { (name) } }
        h1 { (name) @if is_disabled == Some(true) { " " span.badge.bad { "disabled" } } }
        @if let Some(key) = made { (new_key(key)) }
        section.card {
            h2 { "Access keys" }
            @match &keys { Ok(found) => (keys_table(name, &members(found, "AccessKeyMetadata"))), Err(error) => p.hint { (error.message()) } }
            (button(name, "key", "", "Make a key"))
        }
        section.card {
            h2 { "Policies" }
            @match &attached {
                Ok(found) => ul.plain { @for policy in members(found, "AttachedPolicies") { li.row { span { (policy.get("PolicyName")) } (button(name, "detach", policy.get("PolicyArn"), "Take away")) } } },
                Err(error) => p.hint { (error.message()) },
            }
            @if let Ok(found) = &policies {
                (form::post(&link("user", &[("name", name)]), "row", html! {
                    input type="hidden" name="do" value="attach";
                    label for="what" { "Give it" }
                    select id="what" name="what" required { option value="" { "a policy…" } @for policy in members(found, "Policies") { option value=(policy.get("Arn")) { (policy.get("PolicyName")) } } }
                    button { "Attach" }
                }))
            }
            @if let Ok(found) = &groups {
                @let groups = members(found, "Groups");
                @if !groups.is_empty() { p.hint { "It also has the policies of its groups: " (groups.iter().map(|group| group.get("GroupName")).collect::<Vec<_>>().join(", ")) "." } }
            }
        }
        section.card.danger {
            h2 { "Stop" }
            @if let Some(is_disabled) = is_disabled {
                @if is_disabled { (button(name, "enable", "", "Enable this user")) }
                @else { p { "A disabled user cannot do anything, with any key, and keeps its buckets." } (button(name, "disable", "", "Disable this user")) }
            }
            details { summary.button.quiet { "Delete this user…" } p { "Delete " strong { (name) } "? It must have no buckets, no policies and no further keys." } (button(name, "delete", "", "Delete it")) }
        }
    };
    Ok(Page { title: name.to_owned(), content })
}

fn new_key(key: &Element) -> Markup {
    html! {
        section.card.glance.good role="status" {
            h2 { "The new key" }
            p { "Write the secret down now: it is shown this once only." }
            @for (id, label, value) in [("new-access-key", "Access key", key.get("AccessKeyId")), ("new-secret-key", "Secret key", key.get("SecretAccessKey"))] {
                label for=(id) { (label) }
                div.row { input id=(id) readonly value=(value); button type="button" data-copy=(id) { "Copy" } }
            }
        }
    }
}

fn keys_table(name: &str, keys: &[Element]) -> Markup {
    html! {
        table {
            thead { tr { th { "Key" } th.wide { "Made" } th { span.unseen { "Actions" } } } }
            tbody {
                @for key in keys {
                    @let (id, is_active) = (key.get("AccessKeyId"), key.get("Status") == "Active");
                    tr {
                        td { code { (id) } @if !is_active { " " span.badge.bad { "off" } } }
                        td.wide { (time(key.get("CreateDate"))) }
                        td.end {
                            @if is_active { (button(name, "key-off", id, "Switch off")) } @else { (button(name, "key-on", id, "Switch on")) }
                            (button(name, "key-remove", id, "Remove"))
                        }
                    }
                }
            }
        }
    }
}

fn button(name: &str, what: &str, about: &str, label: &str) -> Markup {
    html! {
        (form::post(&link("user", &[("name", name)]), "inline", html! {
            input type="hidden" name="what" value=(about);
            button.bad[what == "delete"] name="do" value=(what) { (label) }
        }))
    }
}

/// The items of a list.
fn members(found: &Element, list: &str) -> Vec<Element> {
    found.find(list).iter().flat_map(|list| list.all("member")).cloned().collect()
}

/// Whether a user is disabled; `None` for who may not know, and is not root.
async fn disabled(visit: &Visit<'_>, name: &str) -> Option<bool> {
    visit.caller.is_root().then_some(())?;
    visit.gateway.user_by_name(name).await.ok().flatten().map(|(_, is_disabled)| is_disabled)
}

pub(super) async fn act(visit: &Visit<'_>) -> Result<Done, S3Error> {
    let (what, about) = (visit.field("do"), visit.field("what"));
    if what == "make" {
        let name = visit.field("name").trim();
        visit.iam("CreateUser", &[("UserName", name), ("OwnBuckets", "true")]).await?;
        return Ok(Done::Next(link("user", &[("name", name), ("done", "user")])));
    }
    let name = visit.param("name");
    let user = ("UserName", name);
    let status = |status| [user, ("AccessKeyId", about), ("Status", status)];
    match what {
        "key" => {
            let made = visit.iam("CreateAccessKey", &[user]).await?;
            return Ok(Done::Show(show(visit, made.find("AccessKey")).await?));
        }
        "key-off" => visit.iam("UpdateAccessKey", &status("Inactive")).await?,
        "key-on" => visit.iam("UpdateAccessKey", &status("Active")).await?,
        "key-remove" => visit.iam("DeleteAccessKey", &[user, ("AccessKeyId", about)]).await?,
        "attach" => visit.iam("AttachUserPolicy", &[user, ("PolicyArn", about)]).await?,
        "detach" => visit.iam("DetachUserPolicy", &[user, ("PolicyArn", about)]).await?,
        "delete" => {
            visit.iam("DeleteUser", &[user]).await?;
            return Ok(Done::Next(link("users", &[("done", "removed")])));
        }
        "disable" | "enable" => {
            let pass = gate::admit_to_admin(&visit.caller, "cairn:Admin", visit.trail())?;
            let request = visit.request(Call::new(Method::POST, "", &format!("admin/v1/users/{name}/{what}")));
            admin::handle(visit.gateway, pass, request).await?;
            Element::default()
        }
        _ => return Err(Code::InvalidArgument.into()),
    };
    Ok(Done::Next(link("user", &[("name", name), ("done", "saved")])))
}
