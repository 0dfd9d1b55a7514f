//! Administration pages for the cluster and for access management, and their shared components.

pub(crate) mod audit;
pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod explain;
pub(crate) mod grants;
pub(crate) mod groups;
mod key_form;
pub(crate) mod keys;
pub(crate) mod overview;
mod plots;
pub(crate) mod policies;
mod policy_cards;
pub(crate) mod protection;
mod space;
mod summary;
pub(crate) mod users;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_core::audit::Trail;
use cairn_gateway_core::gate::{self, Pass};
use cairn_gateway_core::identity::ACCOUNT;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::Element;
use http::Method;
use maud::{Markup, html};

use super::language::t;
use super::{ConsoleRequest, form, frame, link};

/// The `admin:` actions that the pages require. A page that calls an admin API route requires that route's action.
const SERVER_INFO: Option<&str> = Some("admin:ServerInfo");
const DECOMMISSION: Option<&str> = Some("admin:Decommission");
const INSPECT_DATA: Option<&str> = Some("admin:InspectData");
const ENABLE_USER: Option<&str> = Some("admin:EnableUser");
const AUDIT_LOG: Option<&str> = Some("admin:GetAuditLog");
const ROOT_ONLY: Option<&str> = None;

/// Renders the main menu, with links to the pages that the logged-in user may open.
pub(crate) fn menu(visit: &ConsoleRequest, path: &str) -> Markup {
    let (caller, request) = (&visit.caller, unlogged(visit));
    let may = |action: &str, arn: &str| {
        gate::authorize_iam_action(&visit.gateway, &request, caller, action, arn, &[]).is_ok()
    };
    let lists = |action: &str, kind: &str| may(action, &format!("arn:aws:iam::{ACCOUNT}:{kind}/"));
    let places: [(&[&str], &str, bool); 7] = [
        (&["grants"], t("Grants"), true),
        (&["keys"], t("My keys"), !caller.is_guest() && may("iam:ListAccessKeys", caller.arn())),
        (&["users", "user"], t("Users"), lists("iam:ListUsers", "user")),
        (&["groups", "group"], t("Groups"), lists("iam:ListGroups", "group")),
        (&["policies", "managed-policy"], t("Policies"), lists("iam:ListPolicies", "policy")),
        (&["cluster", "change", "protection"], t("Cluster"), is_allowed(visit, SERVER_INFO)),
        (&["audit"], t("Audit log"), is_allowed(visit, AUDIT_LOG)),
    ];
    let is_elsewhere = path == "overview" || places.iter().any(|(pages, ..)| pages.contains(&path));
    html! {
        nav aria-label=(t("Main menu")) {
            a href=(link("overview", &[])) aria-current=[(path == "overview").then_some("page")] { (t("Overview")) }
            a href=(super::HOME) aria-current=[(!is_elsewhere).then_some("page")] { (t("Buckets")) }
            @for (pages, name, _) in places.iter().filter(|(.., is_open)| *is_open) {
                a href=(link(pages[0], &[])) aria-current=[pages.contains(&path).then_some("page")] { (name) }
            }
        }
    }
}

/// Renders the link from an object's page to its storage locations, if the user may see them.
pub(crate) fn explain_link(visit: &ConsoleRequest, bucket: &str, key: &str) -> Markup {
    html! { @if is_allowed(visit, INSPECT_DATA) { a.button href=(link("explain", &[("bucket", bucket), ("key", key)])) { (t("Storage locations")) } } }
}

fn admit(visit: &ConsoleRequest, action: Option<&str>) -> Result<Pass, S3Error> {
    gate::admit_to_admin_action(&visit.gateway, &visit.request(Call::get("", "")), action)
}

/// Whether [`admit`] would succeed. The audit log does not record the check.
fn is_allowed(visit: &ConsoleRequest, action: Option<&str>) -> bool {
    gate::admit_to_admin_action(&visit.gateway, &unlogged(visit), action).is_ok()
}

/// Returns whether to show a button for an IAM action. It is shown if any policy allows the action on any resource.
fn offers(visit: &ConsoleRequest, action: &str) -> bool {
    gate::admit_to_table(&visit.gateway, &unlogged(visit), &format!("iam:{action}"), "*").is_ok()
}

/// Returns a request to use for permission checks. The audit log does not record checks made with it.
fn unlogged(visit: &ConsoleRequest) -> Request {
    Request { trail: Trail::default(), ..visit.request(Call::new(Method::POST, "", "")) }
}

/// Fetches the page of an IAM listing that the `after` query parameter selects.
async fn paged(visit: &ConsoleRequest, action: &str, params: &[(&str, &str)]) -> Result<Element, S3Error> {
    let mut params = params.to_vec();
    params.extend(visit.query.get("after").map(|after| ("Marker", after)));
    visit.iam(action, &params).await
}

fn next_page(page: &str, params: &[(&str, &str)], after: &str) -> Markup {
    let params = [params, &[("after", after)]].concat();
    html! { @if !after.is_empty() { p.pages { a.button href=(link(page, &params)) { (t("Next page")) } } } }
}

/// Renders a card from an IAM response. The card is omitted if access was denied.
fn card(title: &str, found: &Result<Element, S3Error>, content: impl FnOnce(&Element) -> Markup) -> Markup {
    match found {
        Ok(found) => html! { section.card { h2 { (title) } (content(found)) } },
        Err(error) if error.code == Code::AccessDenied => html! {},
        Err(error) => frame::error_notice(error),
    }
}

/// Renders the heading of a list and, if `new` is set, the form that creates an item.
fn heading(visit: &ConsoleRequest, (page, title): (&str, &str), new: Option<&str>, fields: Markup) -> Markup {
    html! {
        div.head {
            h1 { (title) }
            @if let Some(new) = new {
                details.new open[visit.field("do") == "make"] {
                    summary.button.main { (new) }
                    (form::post(&link(page, &[]), "card", html! { (form::hidden("do", "make")) (fields) }))
                }
            }
        }
    }
}

fn crumbs(back: &str, list: &str, name: &str) -> Markup {
    html! { nav.crumbs aria-label=(t("Breadcrumb")) { a href=(back) { (list) } span aria-current="page" { (name) } } }
}

/// Renders a text field that keeps its value when the form is rejected.
fn input(visit: &ConsoleRequest, label: &str, name: &str) -> Markup {
    html! { label { (label) input name=(name) value=(visit.field(name)) required autocapitalize="none" spellcheck="false" autocomplete="off"; } }
}

/// Renders a button that posts the fields `do` (the action) and `what` (its target) to a page.
fn button(page: &str, (action, what): (&str, &str), label: &str) -> Markup {
    form::post(page, "inline", html! { (form::hidden("what", what)) button name="do" value=(action) { (label) } })
}

/// Hides the form that withdraws a permission behind a confirmation.
fn withdrawal(label: &str, form: &Markup) -> Markup {
    html! { details.confirm { summary.button.quiet { (label) "…" } p { (t("This changes access immediately.")) } (form) } }
}

/// Like [`button`], for irreversible actions: asks for confirmation first.
fn delete_button(page: &str, (action, what): (&str, &str), label: &str, warning: &str) -> Markup {
    let fields = html! { (form::hidden("what", what)) button.bad name="do" value=(action) { (t("Yes, delete it")) } };
    html! { details.confirm { summary.button.quiet { (label) } p { (warning) } (form::post(page, "", fields)) } }
}

/// Returns the members of a list in an IAM response.
fn members<'a>(found: &'a Element, list: &str) -> Vec<&'a Element> {
    found.find(list).into_iter().flat_map(|list| list.all("member")).collect()
}
