//! Helpers shared by the ACL operations: parse the requested ACL, and render an ACL as a response.

use std::collections::HashMap;

use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::{Acl, Grantee, RequestedAcl};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{AccessControlPolicy, acl_to_xml};
use cairn_storage_base::types::UserId;

/// Returns the ACL requested in the headers or the body, and the owner named in the body, if any.
///
/// # Errors
/// `MissingSecurityHeader` if neither has an ACL, `UnexpectedContent` if both do, or the error from parsing the ACL.
pub async fn read_requested_acl(
    access: &BucketAccess,
    request: &mut GatewayRequest,
) -> Result<(RequestedAcl, Option<String>), S3Error> {
    let requested_acl = RequestedAcl::from_headers(&request.headers)?;
    let document = request.read_verified_body(access.gateway()).await?;
    match (requested_acl, document.is_empty()) {
        (RequestedAcl::Nothing, true) if request.headers.contains_key("x-amz-acl") => Ok((RequestedAcl::Nothing, None)),
        (RequestedAcl::Nothing, true) => Err(Code::MissingSecurityHeader.into()),
        (RequestedAcl::Nothing, false) => {
            let AccessControlPolicy { owner, list: acl } = AccessControlPolicy::parse(&document)?;
            Ok((RequestedAcl::Grants(acl), owner))
        }
        (requested_acl, true) => Ok((requested_acl, None)),
        (_, false) => Err(Code::UnexpectedContent.into()),
    }
}

/// Builds the ACL for a resource that `owner` owns in a bucket of `bucket_owner`.
///
/// # Errors
/// `AccessDenied` if the request names a different owner: ownership cannot be transferred.
pub fn build_acl(
    requested_acl: &RequestedAcl,
    claimed_owner: Option<&str>,
    owner: UserId,
    bucket_owner: UserId,
) -> Result<Acl, S3Error> {
    if claimed_owner.is_some_and(|claimed_owner| claimed_owner != owner.to_string()) {
        return Err(Code::AccessDenied.into());
    }
    Ok(match requested_acl {
        RequestedAcl::Nothing => Acl::owner_only(owner),
        RequestedAcl::Canned(canned) => canned.to_acl(owner, bucket_owner),
        RequestedAcl::Grants(acl) => acl.clone(),
    })
}

/// Checks that the requested ACL is valid in a bucket with ACLs disabled, where only an ACL that gives the bucket owner
/// sole control is accepted, or under `minio-defaults` any canned ACL.
///
/// # Errors
/// `AccessControlListNotSupported`.
pub async fn check_owner_only_acl(
    access: &BucketAccess,
    requested_acl: &RequestedAcl,
    claimed_owner: Option<&str>,
) -> Result<(), S3Error> {
    let bucket_owner = access.loaded_bucket().entry.owner;
    let is_owner_only = match requested_acl {
        RequestedAcl::Grants(acl) => {
            let owner_grant = &Acl::owner_only(bucket_owner).0[0];
            !acl.0.is_empty() && acl.0.iter().all(|grant| grant == owner_grant)
        }
        RequestedAcl::Nothing | RequestedAcl::Canned(_) => {
            access.authorize_new_object_acl(requested_acl).await?;
            requested_acl.is_owner_only()
                || access.gateway().ignores_acl(access.loaded_bucket().ownership, requested_acl)
        }
    };
    if is_owner_only && claimed_owner.is_none_or(|claimed_owner| claimed_owner == bucket_owner.to_string()) {
        Ok(())
    } else {
        Err(Code::AccessControlListNotSupported.into())
    }
}

/// Renders an ACL as a response. Grants to S3's predefined groups come first, as in canned ACLs.
pub async fn acl_response(gateway: &Gateway, owner: UserId, acl: &Acl) -> HandlerResult {
    let mut names = HashMap::from([(owner, gateway.look_up_display_name(owner).await?)]);
    for (grantee, _) in &acl.0 {
        if let Grantee::User(user) = grantee
            && !names.contains_key(user)
        {
            names.insert(*user, gateway.look_up_display_name(*user).await?);
        }
    }
    let mut acl = acl.clone();
    acl.0.sort_by_key(|(grantee, _)| matches!(grantee, Grantee::User(_)));
    Ok(acl_to_xml(owner, &acl, |user| names.get(&user).cloned().unwrap_or_default()).into_response())
}
