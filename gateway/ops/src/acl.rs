//! Helpers shared by the ACL operations: parse the requested ACL, and render an ACL as a response.

use std::collections::HashMap;

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::acl::{Acl, Asked, Grantee};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{AccessControlPolicy, write_acl};
use cairn_storage_base::types::UserId;

/// Returns the ACL requested in the headers or the body, and the owner named in the body, if any.
///
/// # Errors
/// `MissingSecurityHeader` if neither has an ACL, `UnexpectedContent` if both do, or the error from parsing the ACL.
pub async fn wanted(access: &Access, request: &mut Request) -> Result<(Asked, Option<String>), S3Error> {
    let asked = Asked::from_headers(&request.headers)?;
    let document = request.read_document(access.gateway()).await?;
    match (asked, document.is_empty()) {
        (Asked::Nothing, true) if request.headers.contains_key("x-amz-acl") => Ok((Asked::Nothing, None)),
        (Asked::Nothing, true) => Err(Code::MissingSecurityHeader.into()),
        (Asked::Nothing, false) => {
            let AccessControlPolicy { owner, list } = AccessControlPolicy::parse(&document)?;
            Ok((Asked::Grants(list), owner))
        }
        (asked, true) => Ok((asked, None)),
        (_, false) => Err(Code::UnexpectedContent.into()),
    }
}

/// Builds the ACL for a resource that `owner` owns in a bucket of `bucket_owner`.
///
/// # Errors
/// `AccessDenied` if the request names a different owner: ownership cannot be transferred.
pub fn resolve((asked, named): (&Asked, Option<&str>), owner: UserId, bucket_owner: UserId) -> Result<Acl, S3Error> {
    if named.is_some_and(|named| named != owner.to_string()) {
        return Err(Code::AccessDenied.into());
    }
    Ok(match asked {
        Asked::Nothing => Acl::of_owner(owner),
        Asked::Canned(canned) => canned.list(owner, bucket_owner),
        Asked::Grants(list) => list.clone(),
    })
}

/// Checks that the requested ACL is valid in a bucket with ACLs disabled, where only an ACL that gives the bucket owner
/// sole control is accepted, or under `minio-defaults` any canned ACL.
///
/// # Errors
/// `AccessControlListNotSupported`.
pub async fn check_owners(access: &Access, (asked, named): (&Asked, Option<&str>)) -> Result<(), S3Error> {
    let bucket_owner = access.found().entry.owner;
    let says_so = match asked {
        Asked::Grants(list) => {
            let own = &Acl::of_owner(bucket_owner).0[0];
            !list.0.is_empty() && list.0.iter().all(|grant| grant == own)
        }
        Asked::Nothing | Asked::Canned(_) => {
            access.admit_acl(asked).await?;
            asked.is_owners() || access.gateway().ignores_acl(access.found().ownership, asked)
        }
    };
    if says_so && named.is_none_or(|named| named == bucket_owner.to_string()) {
        Ok(())
    } else {
        Err(Code::AccessControlListNotSupported.into())
    }
}

/// Renders an ACL as a response. Grants to S3's predefined groups come first, as in canned ACLs.
pub async fn show(gateway: &Gateway, owner: UserId, list: &Acl) -> Reply {
    let mut names = HashMap::from([(owner, gateway.display_name(owner).await?)]);
    for (grantee, _) in &list.0 {
        if let Grantee::User(user) = grantee
            && !names.contains_key(user)
        {
            names.insert(*user, gateway.display_name(*user).await?);
        }
    }
    let mut list = list.clone();
    list.0.sort_by_key(|(grantee, _)| matches!(grantee, Grantee::User(_)));
    Ok(write_acl(owner, &list, |user| names.get(&user).cloned().unwrap_or_default()).reply())
}
