//! The switch that lets anyone read a bucket's objects. [`public_read`] edits the bucket policy for it.
//!
//! `PutBucketPolicy` has no conditional form, so a change that someone saves between the read and the write is lost.

use cairn_gateway_policy::public_read;
use cairn_gateway_protocol::error::{Code, S3Error};
use http::Method;
use maud::{Markup, html};

use super::{current_page_url, policy};
use crate::exposure::{BucketExposure, exposure_badge, fetch_public_access_state, read_subresource};
use crate::form::{self, hidden_input};
use crate::language::{msg, t, tf};
use crate::{ConsoleRequest, console_url};

pub(super) const TITLE: &str = msg("Public read access");
pub(super) const HELP: &str =
    msg("Lets anyone download this bucket's objects without credentials. It does not allow listing or writing.");

async fn load_policy(request: &ConsoleRequest, bucket: &str) -> Result<Option<String>, S3Error> {
    Ok(Some(policy::load_pretty_policy_or_empty(request, bucket).await?).filter(|text| !text.is_empty()))
}

/// Returns whether the switch is on.
pub(super) async fn fetch_is_public_read_on(request: &ConsoleRequest, bucket: &str) -> Result<bool, S3Error> {
    public_read::has_public_read(load_policy(request, bucket).await?.as_deref(), bucket)
        .map_err(|_| Code::MalformedPolicy.into())
}

/// Explains which Block Public Access setting prevents public reads, if one does and the user may read it.
async fn explain_blocking_setting(request: &ConsoleRequest, bucket: &str, is_on: bool) -> Option<String> {
    let block = read_subresource(request, bucket, "publicAccessBlock").await?;
    let label = if block.child_text("RestrictPublicBuckets") == "true" {
        t("Deny anonymous access even if the policy is public")
    } else if block.child_text("BlockPublicPolicy") == "true" && !is_on {
        t("Block new public policies")
    } else {
        return None;
    };
    Some(tf("Block Public Access prevents public reads. To allow them, turn off “{setting}”.", &[("setting", &label)]))
}

pub(super) async fn save_public_read(request: &ConsoleRequest, bucket: &str) -> Result<(), S3Error> {
    let old = load_policy(request, bucket).await?;
    let should_enable = match request.form_field_or_empty("public") {
        "on" => true,
        "off" => false,
        _ => return Err(Code::InvalidArgument.into()),
    };
    let new = public_read::policy_with_public_read_set(old.as_deref(), bucket, should_enable)
        .map_err(|_| Code::MalformedPolicy)?;
    if new == old {
        return Ok(());
    }
    if should_enable && let Some(message) = explain_blocking_setting(request, bucket, false).await {
        return Err(S3Error::with_message(Code::AccessDenied, message));
    }
    let call = match new {
        Some(text) => policy::policy_call(Method::PUT, bucket).with_document(text),
        None => policy::policy_call(Method::DELETE, bucket),
    };
    request.call_s3_xml(call).await.map(drop)
}

pub(super) async fn render_form(request: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
    let is_on = fetch_is_public_read_on(request, bucket).await?;
    let exposure = fetch_public_access_state(request, bucket).await;
    let obstacle = explain_blocking_setting(request, bucket, is_on).await;
    let may_change = request.authorize_call(policy::policy_call(Method::PUT, bucket)).await.is_ok();
    let is_enabled = may_change && (is_on || obstacle.is_none());
    let settings_url = |name| console_url("settings", &[("bucket", bucket), ("of", name)]);
    let switch = html! {
        button.switch role="switch" aria-checked=(if is_on { "true" } else { "false" }) disabled[!is_enabled] { (t("Anyone can read objects")) }
        (exposure_badge(exposure))
    };
    Ok(html! {
        section.card.public-read {
            // Turning the switch on only leads to the warning.
            @if is_on { (form::render_post_form(&current_page_url(request), "row", html! { (hidden_input("do", "save")) (hidden_input("public", "off")) (switch) })) }
            @else { form.row method="get" action=(console_url("settings", &[])) { (hidden_input("bucket", bucket)) (hidden_input("of", "public")) (hidden_input("confirm", "1")) (switch) } }
            @if let Some(obstacle) = &obstacle {
                p.notice.caution { (obstacle) " " a href=(settings_url("publicAccessBlock")) { (t("Block public access")) } }
            } @else if is_on {
                p { (t("Unless another statement denies it, each object is available at:")) }
                p.long { code { (request.s3_url()) "/" (bucket) "/KEY" } }
            }
            @if !is_on && exposure == Some(BucketExposure::Public) {
                p.notice.caution { (t("This bucket is public through another policy statement or its ACL. This switch does not change those.")) }
            }
            @if !may_change { p.hint { (t("Changing this requires the permission s3:PutBucketPolicy.")) } }
            @if is_enabled && !is_on && request.query.has("confirm") {
                div.notice.caution role="alert" {
                    p { strong { (tf("Make {bucket} public?", &[("bucket", &bucket)])) } }
                    p { (t("Anyone who can reach this server and knows or guesses a key can download that object. This includes objects that are uploaded later.")) }
                }
                (form::render_post_form(&current_page_url(request), "row", html! {
                    (hidden_input("public", "on"))
                    button.bad name="do" value="save" { (t("Make public")) }
                    a.button.quiet href=(current_page_url(request)) { (t("Cancel")) }
                }))
            }
        }
        p.hint { (t("The switch adds or removes one statement of the bucket policy, and keeps the others.")) " " a href=(settings_url("policy")) { (t("Show the policy")) } }
    })
}
