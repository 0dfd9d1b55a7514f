//! Access key management, for a given user and for the logged-in user.

use cairn_gateway_admin_types::client_settings::ClientSettings;
use cairn_gateway_policy::bucket_scope::ScopeFolder;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlElement, format_iso_8601};
use cairn_storage_base::types::now_ms;
use maud::{Markup, html};
use percent_encoding::percent_decode_str;

use super::{
    action_button, delete_button_with_prompt, key_form, may_offer_iam_action, member_elements,
    render_iam_card_unless_denied,
};
use crate::formatting::render_time;
use crate::language::t;
use crate::{ConsolePage, ConsoleRequest, FormOutcome, console_url, quick_start};

/// The parameter with which `ListAccessKeys` includes names, expiry times and policies.
pub(super) const DETAILS_PARAM: (&str, &str) = ("Details", "true");

pub(crate) async fn render_own_keys_page(
    request: &ConsoleRequest,
    created_key: Option<&XmlElement>,
) -> Result<ConsolePage, S3Error> {
    let listing = match request.call_iam("ListAccessKeys", &[DETAILS_PARAM]).await {
        Err(error) if created_key.is_none() => return Err(error),
        listing => listing,
    };
    let cards = render_key_cards(request, &console_url("keys", &[]), &listing, created_key, false).await;
    let content = html! { h1 { (t("My keys")) } (cards) };
    Ok(ConsolePage { title: t("My keys").to_owned(), content })
}

pub(crate) async fn handle_own_keys_post(request: &ConsoleRequest) -> Result<FormOutcome, S3Error> {
    match apply_key_action(request, Vec::new()).await? {
        Some(created_key) => render_own_keys_page(request, Some(&created_key)).await.map(FormOutcome::ShowPage),
        None => Ok(FormOutcome::Redirect(console_url("keys", &[("done", "saved")]))),
    }
}

/// Renders the access keys. A newly created key is shown with its secret, this one time only.
pub(super) async fn render_key_cards(
    request: &ConsoleRequest,
    page_url: &str,
    listing: &Result<XmlElement, S3Error>,
    created_key: Option<&XmlElement>,
    is_user_disabled: bool,
) -> Markup {
    let is_rejected = request.action_error.is_some() && request.form_field_or_empty("do") == "key";
    let form = if may_offer_iam_action(request, "CreateAccessKey") {
        Box::pin(key_form::render_form(request, page_url, is_rejected)).await
    } else {
        html! {}
    };
    let now = format_iso_8601(now_ms());
    let is_root = key_form::shows_root_keys(request);
    let may_have_standby = !request.gateway.settings().replication.all().is_empty();
    html! {
        @if let Some(key) = created_key { (render_new_key(request, key)) }
        (render_iam_card_unless_denied(t("Access keys"), listing, |listing| html! {
            @if is_root {
                p.hint {
                    (t("Give each application its own key for chosen buckets."))
                    @if may_have_standby { " " (t("Root's keys are never copied to a standby, so they stop working at a failover.")) }
                }
            }
            ul.entries { @for key in member_elements(listing, "AccessKeyMetadata") {
                @let id = key.child_text("AccessKeyId");
                 @let is_active = key.child_text("Status") == "Active";
                @let name = decoded_field(key, "Description");
                 @let expiry = key.child_text("Expiration");
                @let is_expired = !expiry.is_empty() && expiry <= now.as_str();
                li {
                    span {
                        @if !name.is_empty() { strong { (name) } " " }
                        code { (id) }
                        @if is_expired { " " span.badge.bad { (t("expired")) } }
                        @else if is_user_disabled { " " span.badge.bad { (t("user disabled")) } }
                        @else if !is_active { " " span.badge.bad { (t("inactive")) } }
                        @else if is_root && may_have_standby { " " span.badge.fair { (t("not copied to a standby")) } }
                        span.hint.scope {
                            (key_form::describe_key_policy(&decoded_field(key, "PolicyDocument")))
                            @if !expiry.is_empty() { " · " (t("until")) " " (render_time(expiry)) }
                        }
                    }
                    span.hint { (render_time(key.child_text("CreateDate"))) }
                    @if !is_expired && !is_user_disabled && may_offer_iam_action(request, "UpdateAccessKey") {
                        @if is_active {
                            details.confirm {
                                summary.button.quiet { (t("Deactivate…")) }
                                p { (t("Programs, logins and links that use this key stop working.")) }
                                (action_button(page_url, "key-off", id, t("Deactivate")))
                            }
                        }
                        @else { (action_button(page_url, "key-on", id, t("Activate"))) }
                    }
                    @if may_offer_iam_action(request, "DeleteAccessKey") {
                        (delete_button_with_prompt(page_url, "key-delete", id, t("Delete…"), t("Programs, logins and links that use this key stop working.")))
                    }
                }
            } }
            (form)
        }))
    }
}

/// Renders the key that the posted form has created, with its secret and the settings for clients.
fn render_new_key(request: &ConsoleRequest, key: &XmlElement) -> Markup {
    let endpoint = request.s3_url();
    let user = key.child_text("UserName");
    let scope = key_form::parse_bucket_scope(&request.form).ok().flatten();
    let folder = key_form::parse_folder(&request.form).ok().flatten();
    let settings = ClientSettings {
        endpoint: &endpoint,
        region: &request.gateway.settings().region,
        access_key: key.child_text("AccessKeyId"),
        secret_key: key.child_text("SecretAccessKey"),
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
            @if scope.is_some() && key_form::shows_root_keys(request) {
                p.long { (t("This key is listed on the page of its new user:")) " " a href=(console_url("user", &[("name", user)])) { (user) } }
            }
            @for (id, label, value) in fields {
                label for=(id) { (label) }
                div.row { input id=(id) readonly value=(value); button type="button" data-copy=(id) { (t("Copy")) } }
            }
        }
        section.card.quick-start {
            h2 { (t("Settings for clients")) }
            p.hint { (t("Paste one of these into bash or zsh. Each contains the secret key.")) }
            @for (client, commands) in settings.setup_commands_within(folder.as_ref().map(ScopeFolder::as_str)) { (quick_start::render_command_block(&format!("settings-{client}"), client, &commands)) }
            @if endpoint.starts_with("https:") {
                p.hint { (t("If the server's certificate is self-signed, each client needs a copy of it.")) }
            }
        }
    }
}

fn decoded_field(key: &XmlElement, field: &str) -> String {
    percent_decode_str(key.child_text(field)).decode_utf8_lossy().into_owned()
}

/// Performs the form's action for the user named in `params`, or for the caller. Returns the access key if one was
/// created.
pub(super) async fn apply_key_action<'a>(
    request: &'a ConsoleRequest,
    params: Vec<(&'a str, &'a str)>,
) -> Result<Option<XmlElement>, S3Error> {
    let key = ("AccessKeyId", request.form_field_or_empty("what"));
    let (action, key_params) = match request.form_field_or_empty("do") {
        "key" => return Ok(key_form::create_key_or_application(request, &params).await?.child("AccessKey").cloned()),
        "key-off" => ("UpdateAccessKey", vec![key, ("Status", "Inactive")]),
        "key-on" => ("UpdateAccessKey", vec![key, ("Status", "Active")]),
        "key-delete" => ("DeleteAccessKey", vec![key]),
        _ => return Err(Code::InvalidArgument.into()),
    };
    let params = [params, key_params].concat();
    request.call_iam(action, &params).await.map(|_| None)
}
