//! Parses the ACL that a request's headers specify: a canned ACL or explicit grants.

use cairn_storage_base::types::UserId;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::{Acl, AclPermission, CannedAcl, Grantee, MAX_GRANTS};
use crate::error::{Code, S3Error};

/// The grant headers and their permissions.
const GRANT_HEADERS: [(&str, AclPermission); 5] = [
    ("x-amz-grant-read", AclPermission::Read),
    ("x-amz-grant-write", AclPermission::Write),
    ("x-amz-grant-read-acp", AclPermission::ReadAcp),
    ("x-amz-grant-write-acp", AclPermission::WriteAcp),
    ("x-amz-grant-full-control", AclPermission::FullControl),
];

/// A requested ACL. Its grantees have not been checked for existence.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RequestedAcl {
    #[default]
    Nothing,
    Canned(CannedAcl),
    Grants(Acl),
}

impl RequestedAcl {
    /// Parses `x-amz-acl` and the `x-amz-grant-*` headers.
    ///
    /// # Errors
    /// `InvalidArgument` for an unknown canned ACL or an invalid grantee, `InvalidRequest` for a canned ACL together
    /// with grants, or `UnresolvableGrantByEmailAddress` for a grantee given by email address.
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let canned = match headers.get("x-amz-acl").filter(|value| !value.is_empty()) {
            None => None,
            Some(value) => {
                let name = value.to_str().unwrap_or_default();
                Some(
                    CannedAcl::from_name(name)
                        .ok_or_else(|| invalid_header_error("x-amz-acl", &String::from_utf8_lossy(value.as_bytes())))?,
                )
            }
        };
        let mut grants = Vec::new();
        for (name, permission) in GRANT_HEADERS {
            for value in headers.get_all(name) {
                let value = value.to_str().map_err(|_| invalid_header_error(name, ""))?;
                for grantee_text in value.split(',').map(str::trim).filter(|grantee_text| !grantee_text.is_empty()) {
                    if grants.len() == MAX_GRANTS {
                        let problem = format!("An ACL can have at most {MAX_GRANTS} grants.");
                        return Err(
                            S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", name)
                        );
                    }
                    grants.push((parse_grantee(name, grantee_text)?, permission));
                }
            }
        }
        match (canned, grants.is_empty()) {
            (None, true) => Ok(Self::Nothing),
            (Some(canned), true) => Ok(Self::Canned(canned)),
            (None, false) => Ok(Self::Grants(Acl(grants))),
            (Some(_), false) => {
                let problem = "Specifying both Canned ACLs and Header Grants is not allowed";
                Err(S3Error::with_message(Code::InvalidRequest, problem))
            }
        }
    }

    /// Whether the requested ACL is accepted in a bucket with ACLs disabled, where the bucket's owner owns everything.
    pub fn is_owner_only(&self) -> bool {
        matches!(self, Self::Nothing | Self::Canned(CannedAcl::Private | CannedAcl::BucketOwnerFullControl))
    }

    /// Whether a write with this ACL needs `s3:PutObjectAcl`. Giving only the bucket's owner full control does not,
    /// whether by canned ACL or by grant (S3 User Guide, the policy example for `s3:x-amz-grant-full-control`).
    pub fn needs_acl_permission(&self, bucket_owner: UserId) -> bool {
        match self {
            Self::Grants(acl) => *acl != Acl::owner_only(bucket_owner),
            Self::Nothing | Self::Canned(_) => !self.is_owner_only(),
        }
    }
}

impl Acl {
    /// Returns the headers that would request this ACL.
    pub fn to_grant_headers(&self) -> HeaderMap {
        let header = |(name, header_permission): (&'static str, AclPermission)| {
            let grants = self.0.iter().filter(|(_, permission)| *permission == header_permission);
            let grantees = grants.map(|(grantee, _)| match grantee {
                Grantee::User(user) => format!("id={user}"),
                group => format!("uri={}", group.uri().unwrap_or_default()),
            });
            let value = HeaderValue::try_from(grantees.collect::<Vec<_>>().join(",")).ok()?;
            (!value.is_empty()).then(|| (HeaderName::from_static(name), value))
        };
        GRANT_HEADERS.into_iter().filter_map(header).collect()
    }
}

/// Parses one grantee of a grant header: `id="…"` or `uri="…"`. The quotes are optional.
fn parse_grantee(header: &str, grantee_text: &str) -> Result<Grantee, S3Error> {
    let (kind, value) = grantee_text.split_once('=').ok_or_else(|| invalid_header_error(header, grantee_text))?;
    let value = value.trim();
    let value = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value);
    match kind.trim().to_ascii_lowercase().as_str() {
        "id" => value.parse().map(Grantee::User).map_err(|_| invalid_grantee_id_error(value)),
        "uri" => Grantee::from_group_uri(value).ok_or_else(|| invalid_header_error(header, grantee_text)),
        "emailaddress" => Err(Code::UnresolvableGrantByEmailAddress.into()),
        _ => Err(invalid_header_error(header, grantee_text)),
    }
}

fn invalid_header_error(name: &str, value: &str) -> S3Error {
    S3Error::new(Code::InvalidArgument).with_detail("ArgumentName", name).with_detail("ArgumentValue", value)
}

/// Returns the error for a grantee id that is not a user's.
pub fn invalid_grantee_id_error(id: &str) -> S3Error {
    S3Error::with_message(Code::InvalidArgument, "Invalid id")
        .with_detail("ArgumentName", "CanonicalUser/ID")
        .with_detail("ArgumentValue", id)
}
