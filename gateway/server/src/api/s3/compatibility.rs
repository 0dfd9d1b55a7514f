//! Requests from software that was written for MinIO: region discovery, canned ACLs, endpoint names and MinIO's own
//! replication.

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Operation;
use cairn_gateway_protocol::table::OperationSpec;
use http::{HeaderMap, HeaderValue, header};

use super::header_support;
use crate::api::authenticate;
use crate::state::DISCOVERY_REGION;
use crate::warnings::try_admit_warning;

const ACL_HEADER: &str = "x-amz-acl";

const ACL_ADVICE: &str = "To accept and ignore canned ACLs as MinIO does, run `cairn config set minio-defaults on`.";

const REPLICATION_REFUSAL: &str =
    "Cairn cannot be the target of MinIO's replication. Copy the data with `cairn import minio` instead.";

/// Returns whether a request comes from a client that does not know the region yet.
pub(super) fn is_region_discovery(route: &OperationSpec, headers: &HeaderMap) -> bool {
    matches!(route.operation, Operation::GetBucketLocation | Operation::ListBuckets)
        && authenticate::credential_region(headers) == Some(DISCOVERY_REGION)
}

/// Reports the required region in the response to a discovery. Cairn's own commands learn it from ListBuckets.
pub(crate) fn add_region_header(rules: &SignatureRules, response: &mut HeaderMap) {
    if let Some(region) = HeaderValue::from_str(&rules.region).ok().filter(|_| !rules.any_region) {
        response.insert("x-cairn-region", region);
    }
}

/// Applies [`header_support::check_headers_supported`], except that under `minio-defaults` any operation may carry a canned ACL.
pub(super) fn check_headers(gateway: &Gateway, route: &OperationSpec, headers: &HeaderMap) -> Result<(), S3Error> {
    match header_support::check_headers_supported(route, headers) {
        Err(error) if is_about_acl_header(&error) && gateway.has_minio_defaults() => {
            let mut others = headers.clone();
            others.remove(ACL_HEADER);
            header_support::check_headers_supported(route, &others)
        }
        result => result,
    }
}

fn is_about_acl_header(error: &S3Error) -> bool {
    error.code == Code::NotImplemented && error.details.iter().any(|(_, value)| value == ACL_HEADER)
}

/// Names `minio-defaults` in the refusal of an ACL, and in the log. Returns other errors unchanged.
pub(crate) fn advise_and_warn_if_acl_refused(
    gateway: &Gateway,
    mut error: S3Error,
    operation: &str,
    bucket: &str,
) -> S3Error {
    let is_acl_refusal = match error.code {
        Code::AccessControlListNotSupported => true,
        Code::InvalidBucketAclWithObjectOwnership => operation == Operation::CreateBucket.as_str(),
        _ => is_about_acl_header(&error),
    };
    if is_acl_refusal && !gateway.has_minio_defaults() {
        error.message = Some(format!("{}. {ACL_ADVICE}", error.message().trim_end_matches('.')));
        if try_admit_warning("acl") {
            tracing::warn!(operation, bucket, advice = ACL_ADVICE, "refused a request that sets an ACL");
        }
    }
    error
}

/// Names `--domain` if the bucket of a virtual-hosted-style request is missing, because `host` may be meant as an
/// endpoint, like `minio.localhost`. Returns other errors unchanged, including that for a copy's source.
pub(crate) fn add_domain_advice_if_no_bucket(mut error: S3Error, host: &str) -> S3Error {
    let is_from_host = |(name, bucket): &(&str, String)| {
        *name == "BucketName" && host.to_ascii_lowercase().starts_with(&format!("{bucket}."))
    };
    if error.code == Code::NoSuchBucket && error.details.iter().any(is_from_host) {
        error.message = Some(format!(
            "{}. Its name was taken from the host {host}. If that is not intended, add the host name of your endpoint \
             to --domain (CAIRN_DOMAIN) on the server.",
            error.message().trim_end_matches('.')
        ));
    }
    error
}

/// Refuses MinIO's replication client, which needs a target that stores the source's version ids.
///
/// `mc replicate add` makes MinIO read the target's versioning state, and prints the error. Refusing new multipart
/// uploads keeps a rule that already exists from copying only its large objects.
pub(super) fn reject_minio_replication(route: &OperationSpec, headers: &HeaderMap) -> Result<(), S3Error> {
    let agent = || headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let is_checked = matches!(route.operation, Operation::GetBucketVersioning | Operation::CreateMultipartUpload);
    if !is_checked || !agent().contains(" minio-replication-target/") {
        return Ok(());
    }
    if try_admit_warning("replication") {
        tracing::warn!(advice = REPLICATION_REFUSAL, "refused a request from MinIO's replication");
    }
    Err(S3Error::with_message(Code::InvalidRequest, REPLICATION_REFUSAL))
}
