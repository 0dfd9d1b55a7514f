//! PutObjectAcl: replaces an object's ACL. If ACLs are disabled, only an ACL that gives the bucket owner sole control
//! is accepted.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::acl::Asked;
use cairn_gateway_protocol::error::Code;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::Label;
use http::Response;

use super::group;
use crate::acl;

/// Maximum attempts when the object is replaced concurrently.
const ATTEMPTS: usize = 4;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectAcl.html>
pub async fn handle(mut access: Access, mut request: Request) -> Reply {
    let (asked, named) = acl::wanted(&access, &mut request).await?;
    access.resolve_acl(&asked).await?;
    for _ in 0..ATTEMPTS {
        let (_, object) = group::get(&access, Wanted::Nothing).await?;
        let found = access.found();
        if !found.ownership.has_acls() {
            acl::check_owners(&access, (&asked, named.as_deref())).await?;
            return Ok(Response::new(Body::empty()));
        }
        let owner = object.record.owner;
        let list = acl::resolve((&asked, named.as_deref()), owner, found.entry.owner)?;
        access.gateway().check_grantees(&list).await?;
        let value = list.encode(owner);
        found.check_acl(&Asked::Grants(list))?;
        if group::set_label(&access, &found, &object.record, Label::Acl, value).await? {
            return Ok(Response::new(Body::empty()));
        }
    }
    Err(Code::OperationAborted.into())
}
