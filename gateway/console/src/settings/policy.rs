//! Bucket policy editor, with a preview of who could do what.
//!
//! Only a caller who may list users and simulate their policies learns anything about them. For other callers, each
//! user named in the policy is replaced by a stand-in with that ARN, whether or not the user exists.
//!
//! The preview requires `s3:PutBucketPolicy`, omits roles, and evaluates conditions against the browser's connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_core::gate::{Rehearsal, authorize_iam_action};
use cairn_gateway_core::identity::{ACCOUNT, Caller, Identity};
use cairn_gateway_ops::bucket::put_bucket_policy::{check_block, validate};
use cairn_gateway_policy::{MAX_LEN, is_public};
use cairn_gateway_protocol::error::{Code, S3Error};
use http::Method;
use maud::{Markup, html};

use super::{buttons, here};
use crate::language::{msg, t, tf};
use crate::{ConsoleRequest, editor, form};

pub(super) const TITLE: &str = msg("Policy");
pub(super) const HELP: &str = msg(
    "Controls who else can access this bucket, in the AWS IAM policy language. The preview validates a draft and shows who could do what.",
);

/// The maximum number of users that the preview takes from the policy. It takes as many again from the list of users.
const MAX_USERS: usize = 50;

const ACTIONS: [(&str, &str); 5] = [
    ("s3:ListBucket", msg("List")),
    ("s3:GetObject", msg("Read")),
    ("s3:PutObject", msg("Write")),
    ("s3:DeleteObject", msg("Delete")),
    ("s3:PutBucketPolicy", msg("Change policy")),
];

pub(super) fn call(method: Method, bucket: &str) -> Call {
    Call::new(method, bucket, "").with("policy", "")
}

/// Returns the stored policy, or an empty string. A one-line policy is pretty-printed if it stays within the size
/// limit.
pub(super) async fn stored(visit: &ConsoleRequest, bucket: &str) -> Result<String, S3Error> {
    let body = match visit.call(call(Method::GET, bucket)).await {
        Err(error) if error.code == Code::NoSuchBucketPolicy => return Ok(String::new()),
        reply => axum::body::to_bytes(reply?.into_body(), 1 << 20).await.map_err(|_| Code::InternalError)?,
    };
    let text = String::from_utf8_lossy(&body).into_owned();
    let spread = serde_json::from_str(&text).and_then(|json: serde_json::Value| serde_json::to_string_pretty(&json));
    Ok(spread.ok().filter(|spread| !text.contains('\n') && spread.len() <= MAX_LEN).unwrap_or(text))
}

fn draft(visit: &ConsoleRequest) -> Option<String> {
    visit.form.get("policy").map(|text| text.trim().replace("\r\n", "\n"))
}

pub(super) async fn save(visit: &ConsoleRequest, bucket: &str) -> Result<(), S3Error> {
    editor::check_unchanged(visit, &stored(visit, bucket).await?)?;
    let text = draft(visit).ok_or(Code::InvalidArgument)?;
    let call = if text.is_empty() { call(Method::DELETE, bucket) } else { call(Method::PUT, bucket).send(text) };
    visit.read(call).await.map(drop)
}

pub(super) async fn show(visit: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
    let stored = stored(visit, bucket).await?;
    let text = draft(visit).unwrap_or_else(|| stored.clone());
    let key = Some(visit.field("key")).filter(|key| (1..=1_024).contains(&key.len())).unwrap_or("example.txt");
    let preview = match visit.problem {
        None => Box::pin(preview(visit, bucket, key, &text, text.trim() != stored.trim())).await?,
        Some(_) => html! {},
    };
    let example = serde_json::json!({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow",
        "Principal": {"AWS": format!("arn:aws:iam::{ACCOUNT}:user/alice")},
        "Action": ["s3:ListBucket", "s3:GetObject"],
        "Resource": [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")],
    }]});
    Ok(html! {
        (preview)
        (form::post(&here(visit), "card", html! {
            (editor::seen(&visit.form, &stored))
            label { (t("Policy (JSON)")) textarea.code name="policy" rows="14" spellcheck="false" { "\n" (text) } }
            details.add { summary { (t("Example: alice may list and read")) } pre { (format!("{example:#}")) } }
            label { (t("Object key for the preview")) input name="key" value=(key) spellcheck="false"; }
            (buttons(true))
        }))
    })
}

async fn preview(
    visit: &ConsoleRequest,
    bucket: &str,
    key: &str,
    text: &str,
    is_draft: bool,
) -> Result<Markup, S3Error> {
    // Conditions in a draft can probe the bucket's tags, so a preview requires permission to set the policy.
    let access = visit.access(call(if is_draft { Method::PUT } else { Method::GET }, bucket)).await?;
    let found = access.settings().await?;
    let mut is_open = found.is_public;
    if is_draft {
        is_open = !text.is_empty() && is_public(&validate(text.as_bytes(), bucket)?);
        check_block(&found, is_open)?;
    }
    let rehearsal = Rehearsal::new(access, (!text.is_empty()).then(|| text.to_owned().into())).await?;
    let (preview_principals, is_partial) = Box::pin(preview_principals(visit, text)).await?;
    let mut rows = Vec::new();
    for (name, who) in preview_principals {
        tokio::task::yield_now().await;
        rows.push((name, ACTIONS.map(|(action, _)| rehearsal.judge(&who, action, key))));
    }
    Ok(html! {
        @if is_draft { p.notice role="status" { (t("This draft is valid. It is not saved yet.")) } }
        section.card {
            h2 { (t("Who can do what")) @if is_open { " " span.badge.fair { (t("public policy")) } } }
            div.scrolls {
                table.verdicts {
                    thead { tr { th { (t("Principal")) } @for (_, label) in ACTIONS { th { (t(label)) } } } }
                    tbody {
                        @for (name, verdicts) in rows {
                            tr {
                                th scope="row" { (name) }
                                @for verdict in verdicts {
                                    td { details {
                                        summary.badge.good[verdict.allowed] { @if verdict.allowed { (t("yes")) } @else { (t("no")) } }
                                        p.hint lang="en" { (verdict.because) }
                                    } }
                                }
                            }
                        }
                    }
                }
            }
            p.hint {
                (tf("Evaluated for the key “{key}” without tags or an ACL, from your address, at the current time. Click a result to see the reason.", &[("key", &key)]))
                " " (t("* The user's own policies and grants are not taken into account."))
                @if is_partial { " " (t("Not all users are shown.")) }
            }
        }
    })
}

/// Returns the principals to preview, and whether some users were left out.
async fn preview_principals(visit: &ConsoleRequest, policy: &str) -> Result<(Vec<(String, Caller)>, bool), S3Error> {
    let start = format!("arn:aws:iam::{ACCOUNT}:user/");
    let mut arns: BTreeSet<&str> = policy.split('"').filter(|word| word.starts_with(&start)).collect();
    let mut is_partial = arns.len() > MAX_USERS;
    arns = arns.into_iter().take(MAX_USERS).collect();
    let request = visit.unrecorded();
    let may =
        |action, arn: &str| authorize_iam_action(&visit.gateway, &request, &visit.caller, action, arn, &[]).is_ok();
    let listed = match may("iam:ListUsers", &start) {
        true => Some(visit.iam("ListUsers", &[("MaxItems", &MAX_USERS.to_string())]).await?),
        false => None,
    };
    if let Some(listed) = &listed {
        is_partial |= listed.get("IsTruncated") == "true";
        arns.extend(listed.all("Users").flat_map(|users| &users.children).map(|user| user.get("Arn")));
    }
    arns.remove(visit.caller.arn());
    let mut preview_principals = vec![
        (t("You").to_owned(), visit.caller.clone()),
        (t("Anyone, without credentials").to_owned(), Identity::anonymous()),
    ];
    for arn in arns {
        let stand_in = Identity::stand_in(arn);
        let may_know = listed.is_some() && may("iam:SimulatePrincipalPolicy", arn);
        let real = if may_know { visit.gateway.user_by_name(&stand_in.name).await? } else { None };
        preview_principals.push(match real.filter(|(user, _)| user.arn() == arn) {
            Some((user, false)) => (stand_in.name, user),
            Some((user, true)) => (tf("{name}, once enabled", &[("name", &stand_in.name)]), user),
            None => (format!("{} *", stand_in.name), Arc::new(stand_in)),
        });
    }
    let other = Identity::stand_in(&format!("{start}(other)"));
    preview_principals.push((format!("{} *", t("Any other user")), Arc::new(other)));
    Ok((preview_principals, is_partial))
}
