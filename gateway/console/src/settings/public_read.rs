//! The switch that lets anyone read a bucket's objects. It adds or removes one statement of the bucket policy, which it
//! recognizes by content, and keeps all others.
//!
//! `PutBucketPolicy` has no conditional form, so a change that someone saves between the read and the write is lost.

use cairn_gateway_protocol::error::{Code, S3Error};
use http::Method;
use maud::{Markup, html};
use serde_json::{Value, json};

use super::{here, policy};
use crate::exposure::{Exposure, exposure, exposure_badge, setting};
use crate::form::{self, hidden};
use crate::language::{msg, t, tf};
use crate::{ConsoleRequest, link};

pub(super) const TITLE: &str = msg("Public read access");
pub(super) const HELP: &str =
    msg("Lets anyone download this bucket's objects without credentials. It does not allow listing or writing.");

const ACTION: &str = "s3:GetObject";

/// A bucket policy, split into its statements and its other fields.
struct Policy {
    document: serde_json::Map<String, Value>,
    statements: Vec<Value>,
    /// The ARN that covers all objects of the bucket.
    objects: String,
}

impl Policy {
    async fn stored(visit: &ConsoleRequest, bucket: &str) -> Result<Self, S3Error> {
        let text = policy::stored(visit, bucket).await?;
        let text = if text.is_empty() { r#"{"Version": "2012-10-17"}"# } else { &text };
        let mut document: serde_json::Map<String, Value> =
            serde_json::from_str(text).map_err(|_| Code::MalformedPolicy)?;
        let statements = document.remove("Statement").map(|found| list(&found).to_vec()).unwrap_or_default();
        Ok(Self { document, statements, objects: format!("arn:aws:s3:::{bucket}/*") })
    }

    fn is_on(&self) -> bool {
        self.statements.iter().any(|statement| allows_public_read(statement, &self.objects))
    }

    fn turn_on(&mut self) {
        let statement = json!({ "Effect": "Allow", "Principal": "*", "Action": ACTION, "Resource": self.objects });
        self.statements.push(statement);
    }

    /// Removes the public grant of [`ACTION`] on all objects, and keeps every other pair of action and resource. A
    /// statement that has both other actions and other resources becomes two.
    fn turn_off(&mut self) {
        // The action does not apply to the bucket itself, so a statement with only that resource would be invalid.
        let bucket = self.objects.trim_end_matches("/*");
        for mut statement in std::mem::take(&mut self.statements) {
            if !allows_public_read(&statement, &self.objects) {
                self.statements.push(statement);
                continue;
            }
            let (reads, actions): (Vec<_>, Vec<_>) = list(&statement["Action"]).iter().cloned().partition(is_read);
            let mut resources = list(&statement["Resource"]).to_vec();
            resources.retain(|resource| *resource != self.objects && *resource != bucket);
            let Some(fields) = statement.as_object_mut() else { continue };
            if !actions.is_empty() {
                fields.insert("Action".to_owned(), actions.into());
                self.statements.push(fields.clone().into());
                // Statement IDs must be unique.
                fields.remove("Sid");
            }
            if !resources.is_empty() {
                fields.insert("Action".to_owned(), reads.into());
                fields.insert("Resource".to_owned(), resources.into());
                self.statements.push(statement);
            }
        }
    }
}

/// Returns the items of a policy element, which is either an array or a single value.
fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn is_read(action: &Value) -> bool {
    action.as_str().is_some_and(|action| action.eq_ignore_ascii_case(ACTION))
}

/// Whether a statement names [`ACTION`] and allows it on `objects` to everyone, without conditions.
fn allows_public_read(statement: &Value, objects: &str) -> bool {
    let principal = &statement["Principal"];
    statement["Effect"] == "Allow"
        && (*principal == "*" || matches!(list(&principal["AWS"]), [only] if *only == "*"))
        && list(&statement["Action"]).iter().any(is_read)
        && list(&statement["Resource"]).iter().any(|resource| *resource == objects)
        && statement["Condition"].as_object().is_none_or(serde_json::Map::is_empty)
}

/// Returns whether the switch is on.
pub(super) async fn is_on(visit: &ConsoleRequest, bucket: &str) -> Result<bool, S3Error> {
    Ok(Policy::stored(visit, bucket).await?.is_on())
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
    let mut stored = Policy::stored(visit, bucket).await?;
    match (visit.field("public"), stored.is_on()) {
        ("on", true) | ("off", false) => return Ok(()),
        ("on", false) => {
            if let Some(problem) = obstacle(visit, bucket, false).await {
                return Err(S3Error::with(Code::AccessDenied, problem));
            }
            stored.turn_on();
        }
        ("off", true) => stored.turn_off(),
        _ => return Err(Code::InvalidArgument.into()),
    }
    let call = if stored.statements.is_empty() {
        policy::call(Method::DELETE, bucket)
    } else {
        stored.document.insert("Statement".to_owned(), stored.statements.into());
        policy::call(Method::PUT, bucket).send(Value::Object(stored.document).to_string())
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
