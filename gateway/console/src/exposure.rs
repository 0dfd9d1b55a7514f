//! Whether a bucket is public, as far as the logged-in user may know, and the badge that shows it.

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::acl::Grantee;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::Element;
use http::StatusCode;
use maud::{Markup, html};

use crate::language::t;
use crate::page::is_past;
use crate::{ConsoleRequest, link};

/// Whether the bucket's policy or ACL allows anything to the public.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exposure {
    Public,
    /// The policy is public, but `RestrictPublicBuckets` rejects anonymous requests.
    Blocked,
    NotPublic,
}

/// Reads a bucket's subresource. Returns an empty element if it is not configured, and `None` if it cannot be read.
pub(crate) async fn setting(visit: &ConsoleRequest, bucket: &str, name: &str) -> Option<Element> {
    match visit.read_unrecorded(Call::get(bucket, "").with(name, "")).await {
        Ok(found) => Some(found),
        Err(error) if error.code.status() == StatusCode::NOT_FOUND && error.code != Code::NoSuchBucket => {
            Some(Element::default())
        }
        Err(_) => None,
    }
}

/// Determines whether a bucket is public. Returns `None` without `s3:GetBucketPolicyStatus`.
///
/// The policy status covers the policy, the ACL and `IgnorePublicAcls`, but not `RestrictPublicBuckets`. That setting
/// applies only to a public policy, so a bucket counts as blocked only if the ACL is known not to be the cause.
pub(crate) async fn exposure(visit: &ConsoleRequest, bucket: &str) -> Option<Exposure> {
    if setting(visit, bucket, "policyStatus").await?.get("IsPublic") == "false" {
        return Some(Exposure::NotPublic);
    }
    let block = setting(visit, bucket, "publicAccessBlock").await.unwrap_or_default();
    let is_blocked = block.get("RestrictPublicBuckets") == "true"
        && (block.get("IgnorePublicAcls") == "true"
            || setting(visit, bucket, "acl").await.is_some_and(|acl| !has_public_grant(&acl)));
    Some(if is_blocked { Exposure::Blocked } else { Exposure::Public })
}

fn has_public_grant(acl: &Element) -> bool {
    let grants = acl.all("AccessControlList").flat_map(|list| &list.children);
    let mut groups = grants.filter_map(|grant| Grantee::group(grant.find("Grantee")?.get("URI")));
    groups.any(|group| matches!(group, Grantee::AllUsers | Grantee::AuthenticatedUsers))
}

/// Renders the badge for a bucket's exposure. There is no "private" badge, because single objects may have public ACLs.
pub(crate) fn exposure_badge(exposure: Option<Exposure>) -> Markup {
    match exposure {
        Some(Exposure::Public) => html! { span.badge.public { (t("public")) } },
        Some(Exposure::Blocked) => html! { span.badge.fair { (t("public policy blocked")) } },
        Some(Exposure::NotPublic) => html! {},
        None => html! { span.badge.unknown { (t("access unknown")) } },
    }
}

/// Renders a warning for the object pages of a bucket that is known to be public.
pub(crate) async fn public_notice(visit: &ConsoleRequest, bucket: &str) -> Markup {
    let is_public = !is_past(bucket) && Box::pin(exposure(visit, bucket)).await == Some(Exposure::Public);
    html! {
        @if is_public {
            p.notice.caution {
                (t("This bucket is public: its policy or ACL gives everyone some access.")) " "
                a href=(link("settings", &[("bucket", bucket)])) { (t("Review access")) }
            }
        }
    }
}
