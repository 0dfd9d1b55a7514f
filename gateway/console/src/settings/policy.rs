//! Bucket policy editor, with a preview of who could do what.
//!
//! Only a caller who may list users and simulate their policies learns anything about them. For other callers, each
//! user named in the policy is replaced by a stand-in with that ARN, whether or not the user exists.
//!
//! The preview requires `s3:PutBucketPolicy`, omits roles, and evaluates conditions against the browser's connection.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_core::gate::{PolicySimulation, authorize_iam_action};
use cairn_gateway_core::identity::{ACCOUNT_ID, Caller, CallerIdentity};
use cairn_gateway_ops::bucket::put_bucket_policy::{check_block_public_policy, validate_bucket_policy};
use cairn_gateway_policy::{MAX_POLICY_LEN, is_policy_public};
use cairn_gateway_protocol::error::{Code, S3Error};
use http::Method;
use maud::{Markup, html};

use super::{current_page_url, submit_buttons};
use crate::language::{msg, t, tf};
use crate::{ConsoleRequest, editor, form};

pub(super) const TITLE: &str = msg("Policy");
pub(super) const HELP: &str = msg(
    "Controls who else can access this bucket, in the AWS IAM policy language. The preview validates a draft and shows who could do what.",
);

/// The maximum number of users that the preview takes from the policy. It takes as many again from the list of users.
const MAX_PREVIEW_USERS: usize = 50;

const PREVIEW_ACTIONS: [(&str, &str); 5] = [
    ("s3:ListBucket", msg("List")),
    ("s3:GetObject", msg("Read")),
    ("s3:PutObject", msg("Write")),
    ("s3:DeleteObject", msg("Delete")),
    ("s3:PutBucketPolicy", msg("Change policy")),
];

pub(super) fn policy_call(method: Method, bucket: &str) -> S3Call {
    S3Call::new(method, bucket, "").with_query("policy", "")
}

/// Returns the stored policy, or an empty string. A one-line policy is pretty-printed if it stays within the size
/// limit.
pub(super) async fn load_pretty_policy_or_empty(request: &ConsoleRequest, bucket: &str) -> Result<String, S3Error> {
    let body = match request.call_s3(policy_call(Method::GET, bucket)).await {
        Err(error) if error.code == Code::NoSuchBucketPolicy => return Ok(String::new()),
        result => axum::body::to_bytes(result?.into_body(), 1 << 20).await.map_err(|_| Code::InternalError)?,
    };
    let text = String::from_utf8_lossy(&body).into_owned();
    let pretty = serde_json::from_str(&text).and_then(|json: serde_json::Value| serde_json::to_string_pretty(&json));
    Ok(pretty.ok().filter(|pretty| !text.contains('\n') && pretty.len() <= MAX_POLICY_LEN).unwrap_or(text))
}

fn posted_draft(request: &ConsoleRequest) -> Option<String> {
    request.form.get("policy").map(|text| text.trim().replace("\r\n", "\n"))
}

pub(super) async fn save_or_delete_policy(request: &ConsoleRequest, bucket: &str) -> Result<(), S3Error> {
    editor::check_stored_unchanged(request, &load_pretty_policy_or_empty(request, bucket).await?)?;
    let text = posted_draft(request).ok_or(Code::InvalidArgument)?;
    let call = if text.is_empty() {
        policy_call(Method::DELETE, bucket)
    } else {
        policy_call(Method::PUT, bucket).with_document(text)
    };
    request.call_s3_xml(call).await.map(drop)
}

pub(super) async fn render_form(request: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
    let stored = load_pretty_policy_or_empty(request, bucket).await?;
    let text = posted_draft(request).unwrap_or_else(|| stored.clone());
    let key = Some(request.form_field_or_empty("key"))
        .filter(|key| (1..=1_024).contains(&key.len()))
        .unwrap_or("example.txt");
    let preview = match request.action_error {
        None => Box::pin(render_policy_preview(request, bucket, key, &text, text.trim() != stored.trim())).await?,
        Some(_) => html! {},
    };
    let example = serde_json::json!({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow",
        "Principal": {"AWS": format!("arn:aws:iam::{ACCOUNT_ID}:user/alice")},
        "Action": ["s3:ListBucket", "s3:GetObject"],
        "Resource": [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")],
    }]});
    Ok(html! {
        (preview)
        (form::render_post_form(&current_page_url(request), "card", html! {
            (editor::stored_hash_field(&request.form, &stored))
            label { (t("Policy (JSON)")) textarea.code name="policy" rows="14" spellcheck="false" { "\n" (text) } }
            details.add { summary { (t("Example: alice may list and read")) } pre { (format!("{example:#}")) } }
            label { (t("Object key for the preview")) input name="key" value=(key) spellcheck="false"; }
            (submit_buttons(true))
        }))
    })
}

async fn render_policy_preview(
    request: &ConsoleRequest,
    bucket: &str,
    key: &str,
    text: &str,
    is_draft: bool,
) -> Result<Markup, S3Error> {
    // Conditions in a draft can probe the bucket's tags, so a preview requires permission to set the policy.
    let access = request.authorize_call(policy_call(if is_draft { Method::PUT } else { Method::GET }, bucket)).await?;
    let settings = access.refresh_bucket().await?;
    let mut is_public_policy = settings.is_public;
    if is_draft {
        is_public_policy = !text.is_empty() && is_policy_public(&validate_bucket_policy(text.as_bytes(), bucket)?);
        check_block_public_policy(&settings, is_public_policy)?;
    }
    let simulation = PolicySimulation::new(access, (!text.is_empty()).then(|| text.to_owned().into())).await?;
    let (preview_principals, is_partial) = Box::pin(load_principals_to_preview(request, text)).await?;
    let mut rows = Vec::new();
    for (name, principal) in preview_principals {
        tokio::task::yield_now().await;
        rows.push((name, PREVIEW_ACTIONS.map(|(action, _)| simulation.simulate_action(&principal, action, key))));
    }
    Ok(html! {
        @if is_draft { p.notice role="status" { (t("This draft is valid. It is not saved yet.")) } }
        section.card {
            h2 { (t("Who can do what")) @if is_public_policy { " " span.badge.fair { (t("public policy")) } } }
            div.scrolls {
                table.verdicts {
                    thead { tr { th { (t("Principal")) } @for (_, label) in PREVIEW_ACTIONS { th { (t(label)) } } } }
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
async fn load_principals_to_preview(
    request: &ConsoleRequest,
    policy: &str,
) -> Result<(Vec<(String, Caller)>, bool), S3Error> {
    let user_arn_prefix = format!("arn:aws:iam::{ACCOUNT_ID}:user/");
    let mut arns: BTreeSet<&str> = policy.split('"').filter(|word| word.starts_with(&user_arn_prefix)).collect();
    let mut is_partial = arns.len() > MAX_PREVIEW_USERS;
    arns = arns.into_iter().take(MAX_PREVIEW_USERS).collect();
    let probe = request.unaudited_request();
    let is_allowed =
        |action, arn: &str| authorize_iam_action(&request.gateway, &probe, &request.caller, action, arn, &[]).is_ok();
    let listing = match is_allowed("iam:ListUsers", &user_arn_prefix) {
        true => Some(request.call_iam("ListUsers", &[("MaxItems", &MAX_PREVIEW_USERS.to_string())]).await?),
        false => None,
    };
    if let Some(listing) = &listing {
        is_partial |= listing.child_text("IsTruncated") == "true";
        arns.extend(
            listing.children_named("Users").flat_map(|users| &users.children).map(|user| user.child_text("Arn")),
        );
    }
    arns.remove(request.caller.arn());
    let mut preview_principals = vec![
        (t("You").to_owned(), request.caller.clone()),
        (t("Anyone, without credentials").to_owned(), CallerIdentity::anonymous()),
    ];
    for arn in arns {
        let stand_in = CallerIdentity::for_simulation(arn);
        let may_simulate = listing.is_some() && is_allowed("iam:SimulatePrincipalPolicy", arn);
        let real_user =
            if may_simulate { request.gateway.find_user_with_disabled_flag(&stand_in.name).await? } else { None };
        preview_principals.push(match real_user.filter(|(user, _)| user.arn() == arn) {
            Some((user, false)) => (stand_in.name, user),
            Some((user, true)) => (tf("{name}, once enabled", &[("name", &stand_in.name)]), user),
            None => (format!("{} *", stand_in.name), Arc::new(stand_in)),
        });
    }
    let other = CallerIdentity::for_simulation(&format!("{user_arn_prefix}(other)"));
    preview_principals.push((format!("{} *", t("Any other user")), Arc::new(other)));
    Ok((preview_principals, is_partial))
}
