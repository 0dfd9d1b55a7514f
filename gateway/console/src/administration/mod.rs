//! Administration pages for the cluster and for access management, and their shared components.

pub(crate) mod audit;
pub(crate) mod change;
pub(crate) mod cluster;
pub(crate) mod explain;
pub(crate) mod grants;
pub(crate) mod groups;
mod key_form;
pub(crate) mod keys;
mod largest_buckets;
pub(crate) mod overview;
mod plots;
pub(crate) mod policies;
mod policy_cards;
pub(crate) mod protection;
pub(crate) mod requests;
mod space;
mod summary;
pub(crate) mod users;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_core::audit::AuditTrail;
use cairn_gateway_core::gate::{self, AuthorizedPass};
use cairn_gateway_core::identity::ACCOUNT_ID;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::XmlElement;
use http::Method;
use maud::{Markup, html};

use super::language::t;
use super::{ConsoleRequest, console_url, form, frame};

/// The `admin:` actions that the pages require. A page that calls an admin API route requires that route's action.
const SERVER_INFO: Option<&str> = Some("admin:ServerInfo");
const DECOMMISSION: Option<&str> = Some("admin:Decommission");
const INSPECT_DATA: Option<&str> = Some("admin:InspectData");
const ENABLE_USER: Option<&str> = Some("admin:EnableUser");
const AUDIT_LOG: Option<&str> = Some("admin:GetAuditLog");
const SERVER_TRACE: Option<&str> = Some("admin:ServerTrace");
const ROOT_ONLY: Option<&str> = None;

/// Renders the main menu, with links to the pages that the logged-in user may open.
pub(crate) fn render_main_menu(request: &ConsoleRequest, path: &str) -> Markup {
    let caller = &request.caller;
    let probe = unaudited_post_request(request);
    let is_iam_allowed = |action: &str, arn: &str| {
        gate::authorize_iam_action(&request.gateway, &probe, caller, action, arn, &[]).is_ok()
    };
    let may_list = |action: &str, kind: &str| is_iam_allowed(action, &format!("arn:aws:iam::{ACCOUNT_ID}:{kind}/"));
    let entries: [(&[&str], &str, bool); 8] = [
        (&["grants"], t("Grants"), true),
        (&["keys"], t("My keys"), !caller.is_guest() && is_iam_allowed("iam:ListAccessKeys", caller.arn())),
        (&["users", "user"], t("Users"), may_list("iam:ListUsers", "user")),
        (&["groups", "group"], t("Groups"), may_list("iam:ListGroups", "group")),
        (&["policies", "managed-policy"], t("Policies"), may_list("iam:ListPolicies", "policy")),
        (&["cluster", "change", "protection"], t("Cluster"), is_admin_action_allowed(request, SERVER_INFO)),
        (&["requests"], t("Requests"), is_admin_action_allowed(request, SERVER_TRACE)),
        (&["audit"], t("Audit log"), is_admin_action_allowed(request, AUDIT_LOG)),
    ];
    let is_elsewhere = path == "overview" || entries.iter().any(|(pages, ..)| pages.contains(&path));
    html! {
        nav aria-label=(t("Main menu")) {
            a href=(console_url("overview", &[])) aria-current=[(path == "overview").then_some("page")] { (t("Overview")) }
            a href=(super::CONSOLE_ROOT) aria-current=[(!is_elsewhere).then_some("page")] { (t("Buckets")) }
            @for (pages, name, _) in entries.iter().filter(|(.., is_open)| *is_open) {
                a href=(console_url(pages[0], &[])) aria-current=[pages.contains(&path).then_some("page")] { (name) }
            }
        }
    }
}

/// Renders the link from an object's page to its storage locations, if the user may see them.
pub(crate) fn explain_link(request: &ConsoleRequest, bucket: &str, key: &str) -> Markup {
    html! { @if is_admin_action_allowed(request, INSPECT_DATA) { a.button href=(console_url("explain", &[("bucket", bucket), ("key", key)])) { (t("Storage locations")) } } }
}

fn authorize_admin_action(request: &ConsoleRequest, action: Option<&str>) -> Result<AuthorizedPass, S3Error> {
    gate::authorize_admin_action(&request.gateway, &request.build_request(S3Call::get("", "")), action)
}

/// Whether [`authorize_admin_action`] would succeed. The audit log does not record the check.
fn is_admin_action_allowed(request: &ConsoleRequest, action: Option<&str>) -> bool {
    gate::authorize_admin_action(&request.gateway, &unaudited_post_request(request), action).is_ok()
}

/// Returns whether to show a button for an IAM action. It is shown if any policy allows the action on any resource.
fn may_offer_iam_action(request: &ConsoleRequest, action: &str) -> bool {
    gate::authorize_user_table_read(&request.gateway, &unaudited_post_request(request), &format!("iam:{action}"), "*")
        .is_ok()
}

/// Returns a request to use for permission checks. The audit log does not record checks made with it.
fn unaudited_post_request(request: &ConsoleRequest) -> GatewayRequest {
    GatewayRequest { trail: AuditTrail::default(), ..request.build_request(S3Call::new(Method::POST, "", "")) }
}

/// Fetches the page of an IAM listing that the `after` query parameter selects.
async fn fetch_iam_page(
    request: &ConsoleRequest,
    action: &str,
    params: &[(&str, &str)],
) -> Result<XmlElement, S3Error> {
    let mut params = params.to_vec();
    params.extend(request.query.get("after").map(|after| ("Marker", after)));
    request.call_iam(action, &params).await
}

fn next_page_link(page: &str, params: &[(&str, &str)], after: &str) -> Markup {
    let params = [params, &[("after", after)]].concat();
    html! { @if !after.is_empty() { p.pages { a.button href=(console_url(page, &params)) { (t("Next page")) } } } }
}

/// Renders a card from an IAM response. The card is omitted if access was denied.
fn render_iam_card_unless_denied(
    title: &str,
    response: &Result<XmlElement, S3Error>,
    content: impl FnOnce(&XmlElement) -> Markup,
) -> Markup {
    match response {
        Ok(response) => html! { section.card { h2 { (title) } (content(response)) } },
        Err(error) if error.code == Code::AccessDenied => html! {},
        Err(error) => frame::error_notice(error),
    }
}

/// Renders the heading of a list and, if `new_label` is set, the form that creates an item.
fn render_heading_with_create_form(
    request: &ConsoleRequest,
    page: &str,
    title: &str,
    new_label: Option<&str>,
    fields: Markup,
) -> Markup {
    html! {
        div.head {
            h1 { (title) }
            @if let Some(new_label) = new_label {
                details.new open[request.form_field_or_empty("do") == "make"] {
                    summary.button.main { (new_label) }
                    (form::render_post_form(&console_url(page, &[]), "card", html! { (form::hidden_input("do", "make")) (fields) }))
                }
            }
        }
    }
}

/// Renders the heading of a page whose elements with `data-live` a script refreshes.
fn render_refresh_heading(title: &str) -> Markup {
    html! {
        div.head { h1 { (title) } label.check { input id="live" type="checkbox" checked; (t("Auto-refresh")) } }
        p.notice.bad id="stale" role="alert" hidden { (t("This page is out of date: the gateway is not responding.")) }
    }
}

fn render_breadcrumbs(back: &str, list: &str, name: &str) -> Markup {
    html! { nav.crumbs aria-label=(t("Breadcrumb")) { a href=(back) { (list) } span aria-current="page" { (name) } } }
}

/// Renders a text field that keeps its value when the form is rejected.
fn text_input(request: &ConsoleRequest, label: &str, name: &str) -> Markup {
    html! { label { (label) input name=(name) value=(request.form_field_or_empty(name)) required autocapitalize="none" spellcheck="false" autocomplete="off"; } }
}

/// Renders a button that posts the fields `do` (the action) and `what` (its target) to a page.
fn action_button(page: &str, action: &str, target: &str, label: &str) -> Markup {
    form::render_post_form(
        page,
        "inline",
        html! { (form::hidden_input("what", target)) button name="do" value=(action) { (label) } },
    )
}

/// Hides the form that withdraws a permission behind a confirmation.
fn render_withdrawal_prompt(label: &str, form: &Markup) -> Markup {
    html! { details.confirm { summary.button.quiet { (label) "…" } p { (t("This changes access immediately.")) } (form) } }
}

/// Like [`action_button`], for irreversible actions: asks for confirmation first.
fn delete_button_with_prompt(page: &str, action: &str, target: &str, label: &str, warning: &str) -> Markup {
    let fields =
        html! { (form::hidden_input("what", target)) button.bad name="do" value=(action) { (t("Yes, delete it")) } };
    html! { details.confirm { summary.button.quiet { (label) } p { (warning) } (form::render_post_form(page, "", fields)) } }
}

/// Returns the members of a list in an IAM response.
fn member_elements<'a>(response: &'a XmlElement, list: &str) -> Vec<&'a XmlElement> {
    response.child(list).into_iter().flat_map(|list| list.children_named("member")).collect()
}
