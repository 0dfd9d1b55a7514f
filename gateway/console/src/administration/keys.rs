//! Access key management, for a given user and for the logged-in user.

use cairn_gateway_admin_types::client_settings::ClientSettings;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{Element, iso_8601};
use cairn_storage_base::types::now_ms;
use maud::{Markup, html};
use percent_encoding::percent_decode_str;

use super::{button, card, delete_button, key_form, members, offers};
use crate::formatting::time;
use crate::language::t;
use crate::{ConsoleRequest, Done, Page, link, quick_start};

/// The parameter with which `ListAccessKeys` includes names, expiry times and policies.
pub(super) const DETAILS: (&str, &str) = ("Details", "true");

pub(crate) async fn show_own(visit: &ConsoleRequest, made: Option<&Element>) -> Result<Page, S3Error> {
    let found = match visit.iam("ListAccessKeys", &[DETAILS]).await {
        Err(error) if made.is_none() => return Err(error),
        found => found,
    };
    let cards = cards(visit, &link("keys", &[]), &found, made).await;
    let content = html! { h1 { (t("My keys")) } (cards) };
    Ok(Page { title: t("My keys").to_owned(), content })
}

pub(crate) async fn act_on_own(visit: &ConsoleRequest) -> Result<Done, S3Error> {
    match act(visit, Vec::new()).await? {
        Some(made) => show_own(visit, Some(&made)).await.map(Done::Show),
        None => Ok(Done::Next(link("keys", &[("done", "saved")]))),
    }
}

/// Renders the access keys. A newly created key is shown with its secret, this one time only.
pub(super) async fn cards(
    visit: &ConsoleRequest,
    here: &str,
    found: &Result<Element, S3Error>,
    made: Option<&Element>,
) -> Markup {
    let is_rejected = visit.problem.is_some() && visit.field("do") == "key";
    let form = if offers(visit, "CreateAccessKey") {
        Box::pin(key_form::show(visit, here, is_rejected)).await
    } else {
        html! {}
    };
    let now = iso_8601(now_ms());
    let is_root = key_form::is_for_root(visit);
    html! {
        @if let Some(key) = made { (new_key(visit, key)) }
        (card(t("Access keys"), found, |found| html! {
            @if is_root {
                p.hint { (t("Root's keys are never copied to a standby, so they stop working at a failover. Give each application a key for chosen buckets.")) }
            }
            ul.entries { @for key in members(found, "AccessKeyMetadata") {
                @let (id, is_active) = (key.get("AccessKeyId"), key.get("Status") == "Active");
                @let (name, expiry) = (decoded(key, "Description"), key.get("Expiration"));
                @let is_expired = !expiry.is_empty() && expiry <= now.as_str();
                li {
                    span {
                        @if !name.is_empty() { strong { (name) } " " }
                        code { (id) }
                        @if is_expired { " " span.badge.bad { (t("expired")) } }
                        @else if !is_active { " " span.badge.bad { (t("inactive")) } }
                        @else if is_root { " " span.badge.fair { (t("not copied to a standby")) } }
                        span.hint.scope {
                            (key_form::describe(&decoded(key, "PolicyDocument")))
                            @if !expiry.is_empty() { " · " (t("until")) " " (time(expiry)) }
                        }
                    }
                    span.hint { (time(key.get("CreateDate"))) }
                    @if !is_expired && offers(visit, "UpdateAccessKey") {
                        @if is_active {
                            details.confirm {
                                summary.button.quiet { (t("Deactivate…")) }
                                p { (t("Programs, logins and links that use this key stop working.")) }
                                (button(here, ("key-off", id), t("Deactivate")))
                            }
                        }
                        @else { (button(here, ("key-on", id), t("Activate"))) }
                    }
                    @if offers(visit, "DeleteAccessKey") {
                        (delete_button(here, ("key-delete", id), t("Delete…"), t("Programs, logins and links that use this key stop working.")))
                    }
                }
            } }
            (form)
        }))
    }
}

/// Renders the key that the posted form has created, with its secret and the settings for clients.
fn new_key(visit: &ConsoleRequest, key: &Element) -> Markup {
    let (endpoint, user) = (visit.s3_url(), key.get("UserName"));
    let scope = key_form::scope(&visit.form).ok().flatten();
    let settings = ClientSettings {
        endpoint: &endpoint,
        region: &visit.gateway.settings().region,
        access_key: key.get("AccessKeyId"),
        secret_key: key.get("SecretAccessKey"),
        bucket: scope.as_ref().and_then(|scope| scope.buckets.first()).map(String::as_str),
        ca: None,
    };
    let fields = [
        ("AccessKeyId", t("Access key"), settings.access_key),
        ("SecretAccessKey", t("Secret key"), settings.secret_key),
        ("endpoint", t("Endpoint"), settings.endpoint),
        ("region", t("Region"), settings.region),
    ];
    html! {
        section.card.glance.good role="status" {
            h2 { (t("New access key")) }
            p { (t("Save the secret key now. It will not be shown again.")) }
            @if scope.is_some() && key_form::is_for_root(visit) {
                p.long { (t("This key is listed on the page of its new user:")) " " a href=(link("user", &[("name", user)])) { (user) } }
            }
            @for (id, label, value) in fields {
                label for=(id) { (label) }
                div.row { input id=(id) readonly value=(value); button type="button" data-copy=(id) { (t("Copy")) } }
            }
        }
        section.card.quick-start {
            h2 { (t("Settings for clients")) }
            p.hint { (t("Paste one of these into bash or zsh. Each contains the secret key.")) }
            @for (client, commands) in settings.commands() { (quick_start::block(&format!("settings-{client}"), client, &commands)) }
            @if endpoint.starts_with("https:") {
                p.hint { (t("If the server's certificate is self-signed, each client needs a copy of it.")) }
            }
        }
    }
}

fn decoded(key: &Element, field: &str) -> String {
    percent_decode_str(key.get(field)).decode_utf8_lossy().into_owned()
}

/// Performs the form's action for the user named in `params`, or for the caller. Returns the access key if one was
/// created.
pub(super) async fn act<'a>(
    visit: &'a ConsoleRequest,
    params: Vec<(&'a str, &'a str)>,
) -> Result<Option<Element>, S3Error> {
    let key = ("AccessKeyId", visit.field("what"));
    let (action, more) = match visit.field("do") {
        "key" => return Ok(key_form::create(visit, &params).await?.find("AccessKey").cloned()),
        "key-off" => ("UpdateAccessKey", vec![key, ("Status", "Inactive")]),
        "key-on" => ("UpdateAccessKey", vec![key, ("Status", "Active")]),
        "key-delete" => ("DeleteAccessKey", vec![key]),
        _ => return Err(Code::InvalidArgument.into()),
    };
    let params = [params, more].concat();
    visit.iam(action, &params).await.map(|_| None)
}
