//! Whether a bucket is public, as far as the logged-in user may know, and the badge that shows it.

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_protocol::acl::Grantee;
use cairn_gateway_protocol::error::Code;
use cairn_gateway_protocol::xml::XmlElement;
use http::StatusCode;
use maud::{Markup, html};

use crate::language::t;
use crate::page::is_history_view;
use crate::{ConsoleRequest, console_url};

/// Whether the bucket's policy or ACL allows anything to the public.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BucketExposure {
    Public,
    /// The policy is public, but `RestrictPublicBuckets` rejects anonymous requests.
    Blocked,
    NotPublic,
}

/// Reads a bucket's subresource. Returns an empty element if it is not configured, and `None` if it cannot be read.
pub(crate) async fn read_subresource(request: &ConsoleRequest, bucket: &str, name: &str) -> Option<XmlElement> {
    match request.call_s3_xml_unaudited(S3Call::get(bucket, "").with_query(name, "")).await {
        Ok(document) => Some(document),
        Err(error) if error.code.status() == StatusCode::NOT_FOUND && error.code != Code::NoSuchBucket => {
            Some(XmlElement::default())
        }
        Err(_) => None,
    }
}

/// Determines whether a bucket is public. Returns `None` without `s3:GetBucketPolicyStatus`.
///
/// The policy status covers the policy, the ACL and `IgnorePublicAcls`, but not `RestrictPublicBuckets`. That setting
/// applies only to a public policy, so a bucket counts as blocked only if the ACL is known not to be the cause.
pub(crate) async fn fetch_public_access_state(request: &ConsoleRequest, bucket: &str) -> Option<BucketExposure> {
    if read_subresource(request, bucket, "policyStatus").await?.child_text("IsPublic") == "false" {
        return Some(BucketExposure::NotPublic);
    }
    let block = read_subresource(request, bucket, "publicAccessBlock").await.unwrap_or_default();
    let is_blocked = block.child_text("RestrictPublicBuckets") == "true"
        && (block.child_text("IgnorePublicAcls") == "true"
            || read_subresource(request, bucket, "acl").await.is_some_and(|acl| !has_public_grant(&acl)));
    Some(if is_blocked { BucketExposure::Blocked } else { BucketExposure::Public })
}

fn has_public_grant(acl: &XmlElement) -> bool {
    let grants = acl.children_named("AccessControlList").flat_map(|list| &list.children);
    let mut groups = grants.filter_map(|grant| Grantee::from_group_uri(grant.child("Grantee")?.child_text("URI")));
    groups.any(|group| matches!(group, Grantee::AllUsers | Grantee::AuthenticatedUsers))
}

/// Renders the badge for a bucket's exposure. There is no "private" badge, because single objects may have public ACLs.
pub(crate) fn exposure_badge(exposure: Option<BucketExposure>) -> Markup {
    match exposure {
        Some(BucketExposure::Public) => html! { span.badge.public { (t("public")) } },
        Some(BucketExposure::Blocked) => html! { span.badge.fair { (t("public policy blocked")) } },
        Some(BucketExposure::NotPublic) => html! {},
        None => html! { span.badge.unknown { (t("access unknown")) } },
    }
}

/// Renders a warning for the object pages of a bucket that is known to be public.
pub(crate) async fn render_public_notice(request: &ConsoleRequest, bucket: &str) -> Markup {
    let is_public = !is_history_view(bucket)
        && Box::pin(fetch_public_access_state(request, bucket)).await == Some(BucketExposure::Public);
    html! {
        @if is_public {
            p.notice.caution {
                (t("This bucket is public: its policy or ACL gives everyone some access.")) " "
                a href=(console_url("settings", &[("bucket", bucket)])) { (t("Review access")) }
            }
        }
    }
}
