//! Released names and signatures that have been replaced. Only the facade uses this module.

use std::io;
use std::net::IpAddr;

use bytes::Bytes;
use cairn_gateway_policy::Principal;
use cairn_gateway_protocol::acl::Asked;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::operation::Version;
use cairn_storage_base::types::UserId;
use http::HeaderMap;

use crate::audit::{Cursor, Found};
use crate::gate::{self, Access, Explained, Pass};
use crate::gateway::Gateway;
use crate::identity::{Identity, Role};
use crate::request::Request;

#[deprecated(note = "use `authorize_iam_action`")]
pub fn admit_to_identities(
    gateway: &Gateway,
    request: &Request,
    caller: &Identity,
    (action, resource): (&str, &str),
    facts: &[(String, String)],
) -> Result<Pass, S3Error> {
    gate::authorize_iam_action(gateway, request, caller, action, resource, facts)
}

#[deprecated(note = "use `authorize_federation_token`")]
pub fn admit_to_federation(
    gateway: &Gateway,
    request: &Request,
    (action, resource): (&str, &str),
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    gate::authorize_federation_token(gateway, request, action, resource, facts)
}

#[deprecated(note = "use `authorize_assume_role`")]
pub fn admit_to_role(
    gateway: &Gateway,
    request: &Request,
    role: &Role,
    (principal, action): (&Principal<'_>, &str),
    facts: &[(String, String)],
) -> Result<(), S3Error> {
    gate::authorize_assume_role(gateway, request, role, principal, action, facts)
}

#[deprecated(note = "use `authorize_delivery_target`")]
pub async fn admit_to_target(
    source: &Access,
    (bucket, key): (&str, &str),
    request: &Request,
    encryption: HeaderMap,
) -> Result<Access, S3Error> {
    gate::authorize_delivery_target(source, bucket, key, request, encryption).await
}

#[deprecated(note = "use `authorize_event_object`")]
pub async fn admit_listener_to_object(
    gateway: &Gateway,
    request: &Request,
    (bucket, key): (&str, &str),
    version: Version,
) -> Result<Access, S3Error> {
    gate::authorize_event_object(gateway, request, bucket, key, version).await
}

#[deprecated(note = "use `explain_access`")]
pub async fn explain(
    gateway: &Gateway,
    caller: &Identity,
    action: &str,
    (bucket, key): (&str, &str),
    address: Option<IpAddr>,
) -> Result<Explained, S3Error> {
    gate::explain_access(gateway, caller, action, bucket, key, address).await
}

impl Access {
    #[deprecated(note = "use `authorize_batch_entry_if_match`")]
    pub fn allow_if(
        &self,
        action: &'static str,
        (key, version): (&str, &Version),
        etag: Option<&str>,
    ) -> Result<(), S3Error> {
        self.authorize_batch_entry_if_match(action, key, version, etag)
    }

    #[deprecated(note = "renamed to `new_object_owner_and_acl`")]
    pub fn take_in(&self, requested_acl: &Asked) -> (UserId, Option<Bytes>) {
        self.new_object_owner_and_acl(requested_acl)
    }
}

impl Gateway {
    #[deprecated(note = "use `query_audit_log`")]
    pub async fn search_audit_log(
        &self,
        pass: Pass,
        (before, limit): (Option<Cursor>, usize),
        is_wanted: impl Fn(&serde_json::Value) -> bool + Send + 'static,
    ) -> io::Result<Found> {
        self.query_audit_log(pass, before, limit, is_wanted).await
    }
}
