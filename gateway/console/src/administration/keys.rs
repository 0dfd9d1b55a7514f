//! Access key management, for a given user and for the logged-in user.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{Element, iso_8601};
use cairn_storage_base::types::now_ms;
use maud::{Markup, html};
use percent_encoding::percent_decode_str;

use super::{button, card, delete_button, key_form, members, offers};
use crate::formatting::time;
use crate::language::t;
use crate::{ConsoleRequest, Done, Page, link};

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
    html! {
        @if let Some(key) = made {
            section.card.glance.good role="status" {
                h2 { (t("New access key")) }
                p { (t("Save the secret key now. It will not be shown again.")) }
                @for (id, label) in [("AccessKeyId", t("Access key")), ("SecretAccessKey", t("Secret key"))] {
                    label for=(id) { (label) }
                    div.row { input id=(id) readonly value=(key.get(id)); button type="button" data-copy=(id) { (t("Copy")) } }
                }
            }
        }
        (card(t("Access keys"), found, |found| html! {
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
    let posted;
    let (action, more) = match visit.field("do") {
        "key" => {
            posted = key_form::parameters(&visit.form)?;
            ("CreateAccessKey", posted.iter().map(|(name, value)| (*name, value.as_str())).collect::<Vec<_>>())
        }
        "key-off" => ("UpdateAccessKey", vec![key, ("Status", "Inactive")]),
        "key-on" => ("UpdateAccessKey", vec![key, ("Status", "Active")]),
        "key-delete" => ("DeleteAccessKey", vec![key]),
        _ => return Err(Code::InvalidArgument.into()),
    };
    let params = [params, more].concat();
    Ok(visit.iam(action, &params).await?.find("AccessKey").cloned())
}
