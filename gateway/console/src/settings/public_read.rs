//! The switch that lets anyone read a bucket's objects. [`public_read`] edits the bucket policy for it.
//!
//! `PutBucketPolicy` has no conditional form, so a change that someone saves between the read and the write is lost.

use cairn_gateway_policy::public_read;
use cairn_gateway_protocol::error::{Code, S3Error};
use http::Method;
use maud::{Markup, html};

use super::{here, policy};
use crate::exposure::{Exposure, exposure, exposure_badge, setting};
use crate::form::{self, hidden};
use crate::language::{msg, t, tf};
use crate::{ConsoleRequest, link};

pub(super) const TITLE: &str = msg("Public read access");
pub(super) const HELP: &str =
    msg("Lets anyone download this bucket's objects without credentials. It does not allow listing or writing.");

async fn stored(visit: &ConsoleRequest, bucket: &str) -> Result<Option<String>, S3Error> {
    Ok(Some(policy::stored(visit, bucket).await?).filter(|text| !text.is_empty()))
}

/// Returns whether the switch is on.
pub(super) async fn is_on(visit: &ConsoleRequest, bucket: &str) -> Result<bool, S3Error> {
    public_read::is_granted(stored(visit, bucket).await?.as_deref(), bucket).map_err(|_| Code::MalformedPolicy.into())
}

/// Explains which Block Public Access setting prevents public reads, if one does and the user may read it.
async fn obstacle(visit: &ConsoleRequest, bucket: &str, is_on: bool) -> Option<String> {
    let block = setting(visit, bucket, "publicAccessBlock").await?;
    let label = if block.get("RestrictPublicBuckets") == "true" {
        t("Deny anonymous access even if the policy is public")
    } else if block.get("BlockPublicPolicy") == "true" && !is_on {
        t("Block new public policies")
    } else {
        return None;
    };
    Some(tf("Block Public Access prevents public reads. To allow them, turn off “{setting}”.", &[("setting", &label)]))
}

pub(super) async fn save(visit: &ConsoleRequest, bucket: &str) -> Result<(), S3Error> {
    let old = stored(visit, bucket).await?;
    let is_wanted = match visit.field("public") {
        "on" => true,
        "off" => false,
        _ => return Err(Code::InvalidArgument.into()),
    };
    let new = public_read::set(old.as_deref(), bucket, is_wanted).map_err(|_| Code::MalformedPolicy)?;
    if new == old {
        return Ok(());
    }
    if is_wanted && let Some(problem) = obstacle(visit, bucket, false).await {
        return Err(S3Error::with(Code::AccessDenied, problem));
    }
    let call = match new {
        Some(text) => policy::call(Method::PUT, bucket).send(text),
        None => policy::call(Method::DELETE, bucket),
    };
    visit.read(call).await.map(drop)
}

pub(super) async fn show(visit: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
    let is_on = is_on(visit, bucket).await?;
    let exposure = exposure(visit, bucket).await;
    let obstacle = obstacle(visit, bucket, is_on).await;
    let may_change = visit.access(policy::call(Method::PUT, bucket)).await.is_ok();
    let is_enabled = may_change && (is_on || obstacle.is_none());
    let settings = |name| link("settings", &[("bucket", bucket), ("of", name)]);
    let switch = html! {
        button.switch role="switch" aria-checked=(if is_on { "true" } else { "false" }) disabled[!is_enabled] { (t("Anyone can read objects")) }
        (exposure_badge(exposure))
    };
    Ok(html! {
        section.card.public-read {
            // Turning the switch on only leads to the warning.
            @if is_on { (form::post(&here(visit), "row", html! { (hidden("do", "save")) (hidden("public", "off")) (switch) })) }
            @else { form.row method="get" action=(link("settings", &[])) { (hidden("bucket", bucket)) (hidden("of", "public")) (hidden("confirm", "1")) (switch) } }
            @if let Some(obstacle) = &obstacle {
                p.notice.caution { (obstacle) " " a href=(settings("publicAccessBlock")) { (t("Block public access")) } }
            } @else if is_on {
                p { (t("Unless another statement denies it, each object is available at:")) }
                p.long { code { (visit.s3_url()) "/" (bucket) "/KEY" } }
            }
            @if !is_on && exposure == Some(Exposure::Public) {
                p.notice.caution { (t("This bucket is public through another policy statement or its ACL. This switch does not change those.")) }
            }
            @if !may_change { p.hint { (t("Changing this requires the permission s3:PutBucketPolicy.")) } }
            @if is_enabled && !is_on && visit.query.has("confirm") {
                div.notice.caution role="alert" {
                    p { strong { (tf("Make {bucket} public?", &[("bucket", &bucket)])) } }
                    p { (t("Anyone who can reach this server and knows or guesses a key can download that object. This includes objects that are uploaded later.")) }
                }
                (form::post(&here(visit), "row", html! {
                    (hidden("public", "on"))
                    button.bad name="do" value="save" { (t("Make public")) }
                    a.button.quiet href=(here(visit)) { (t("Cancel")) }
                }))
            }
        }
        p.hint { (t("The switch adds or removes one statement of the bucket policy, and keeps the others.")) " " a href=(settings("policy")) { (t("Show the policy")) } }
    })
}
