//! Authorizes the writes that are marked as replicas or imports. The state machine orders them and recognizes repeats.
//!
//! A replica needs a versioned bucket, and `s3:ReplicateObject` or `s3:ReplicateDelete` besides the operation's own
//! action. It keeps the source's time unless that is in the future. If the key's current version or one of the 16
//! before it is this or a later version from the same source, the request succeeds without adding a version.

use cairn_gateway_core::gate::{BucketAccess, authorize_admin_action};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::{lineage, replica};
use cairn_storage_api::meta::lineage::{Lineage, ReplicaArrival};
use cairn_storage_api::meta::record::{ETag, ObjectAttributes, VersionLabel, Versioning};
use cairn_storage_api::meta::replication::ReplicaProvenance;
use cairn_storage_base::types::ClusterLevel;
use http::HeaderMap;

/// The actions that the replica of a version and of a delete marker need, besides those of their operations.
pub(crate) const REPLICATE_OBJECT: &str = "s3:ReplicateObject";
pub(crate) const REPLICATE_DELETE: &str = "s3:ReplicateDelete";

/// Checks that the cluster's level allows replication.
pub(crate) fn require_replication_level(gateway: &Gateway) -> Result<(), S3Error> {
    let level_check = gateway.cluster_level().require(ClusterLevel::V4, "Replication");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, error.to_string()).mark_destination_error())
}

/// The error for a replica whose bucket does not have versioning enabled. The state machine checks that again at commit,
/// and returns `Rejection::Invalid`.
pub(crate) fn unversioned_bucket_error() -> S3Error {
    S3Error::with_message(Code::InvalidRequest, "Destination bucket must have versioning enabled.")
        .mark_destination_error()
}

/// How a write is marked as the copy of a version from another store.
pub(crate) struct WriteProvenance {
    pub replica: Option<ReplicaProvenance>,
    pub arrival: Option<ReplicaArrival>,
}

impl WriteProvenance {
    pub(crate) fn set_labels(&self, attributes: &mut ObjectAttributes) {
        attributes.set_label(VersionLabel::Replication, self.replica.as_ref().map(ReplicaProvenance::encode));
        attributes.set_label(VersionLabel::Lineage, self.arrival.as_ref().map(ReplicaArrival::encode));
    }
}

/// Whether a request has a header that marks it as a replica or an import.
pub(crate) fn is_replica_or_import(headers: &HeaderMap) -> bool {
    let prefixes = [replica::REPLICA_HEADER_PREFIX, lineage::IMPORT_HEADER_PREFIX, lineage::LINEAGE_HEADER];
    headers.keys().any(|name| prefixes.iter().any(|prefix| name.as_str().starts_with(prefix)))
}

/// Parses the headers of a replica or an import, and authorizes the import. A replica also needs [`authorize_if_replica`].
///
/// # Errors
/// `InvalidArgument`, or those of [`authorize_import`].
pub(crate) fn parse_origin_and_authorize_import(
    access: &BucketAccess,
    request: &GatewayRequest,
) -> Result<Option<Box<WriteProvenance>>, S3Error> {
    if !is_replica_or_import(&request.headers) {
        return Ok(None);
    }
    let replica = replica::parse_replica_headers(&request.headers)?;
    let lineage = lineage::parse_lineage_header(&request.headers, lineage::LINEAGE_HEADER)?;
    require_sigv4(request)?;
    let invalid = |problem| Err(S3Error::with_message(Code::InvalidArgument, problem));
    let modified_ms = match (&replica, lineage::parse_imported_time(&request.headers)?) {
        (Some(_), Some(_)) => return invalid("x-cairn-replica-* and x-cairn-import-* headers cannot be combined."),
        (None, None) if lineage.is_some() => {
            return invalid("The header x-cairn-lineage needs x-cairn-replica-of or x-cairn-import-modified.");
        }
        (None, None) => None,
        (None, Some(time)) => authorize_import(access, request).map(|()| Some(time))?,
        // Below level 5, the lineage is ignored, as it is by the release that other gateways may still run.
        (Some(replica), None) => lineage
            .filter(|_| access.gateway().cluster_level() >= ClusterLevel::V5)
            .map(|lineage| replica.modified_ms.unwrap_or(lineage.stamp.time_ms)),
    };
    Ok(Some(Box::new(WriteProvenance {
        replica,
        arrival: modified_ms.map(|modified_ms| ReplicaArrival { modified_ms, lineage }),
    })))
}

/// Other signatures do not cover the headers, so whoever holds a presigned URL or a form could add them.
fn require_sigv4(request: &GatewayRequest) -> Result<(), S3Error> {
    if request.signature.is_some_and(|signature| signature.version == "AWS4-HMAC-SHA256" && signature.kind != "POST") {
        return Ok(());
    }
    Err(S3Error::with_message(Code::AccessDenied, "A replica or an import must be signed with Signature Version 4."))
}

/// Authorizes choosing a version's modification time or ETag.
///
/// # Errors
/// `AccessDenied`, or `InvalidRequest` below cluster level 5.
pub(crate) fn authorize_import(access: &BucketAccess, request: &GatewayRequest) -> Result<(), S3Error> {
    require_sigv4(request)?;
    authorize_admin_action(access.gateway(), request, Some(lineage::IMPORT_ACTION))?;
    let level_check = access.gateway().cluster_level().require(ClusterLevel::V5, "Importing times and ETags");
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, error.to_string()).mark_destination_error())
}

/// Parses and authorizes the ETag that an imported version is to keep.
pub(crate) fn parse_and_authorize_imported_etag(
    access: &BucketAccess,
    request: &GatewayRequest,
) -> Result<Option<ETag>, S3Error> {
    lineage::parse_imported_etag(&request.headers)?
        .map(|etag| authorize_import(access, request).map(|()| etag))
        .transpose()
}

/// Parses the lineage that dates another site's change of tags or legal hold. The caller authorizes
/// [`REPLICATE_OBJECT`] if there is one.
pub(crate) fn parse_change_lineage(
    access: &BucketAccess,
    request: &GatewayRequest,
) -> Result<Option<Lineage>, S3Error> {
    let lineage = lineage::parse_lineage_header(&request.headers, lineage::LINEAGE_HEADER)?
        .filter(|_| access.gateway().cluster_level() >= ClusterLevel::V5);
    lineage.map(|lineage| require_sigv4(request).map(|()| lineage)).transpose()
}

/// Authorizes `action` for a replica.
///
/// # Errors
/// `AccessDenied`, or `InvalidRequest` if the bucket's versioning is not enabled.
pub(crate) async fn authorize_if_replica(
    access: &BucketAccess,
    provenance: Option<&WriteProvenance>,
    action: &'static str,
) -> Result<(), S3Error> {
    if provenance.is_none_or(|provenance| provenance.replica.is_none()) {
        return Ok(());
    }
    Box::pin(async {
        access.authorize_extra_action_on(action, access.key()).await?;
        require_replication_level(access.gateway())?;
        if access.loaded_bucket().versioning != Versioning::Enabled
            && access.refresh_bucket().await?.versioning != Versioning::Enabled
        {
            return Err(unversioned_bucket_error());
        }
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_gateway_core::encryption::stored::{ClientEncryptionChoice, SealingKeyKind, StoredEncryption};
    use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel};
    use cairn_storage_api::meta::replication::has_customer_key;

    #[test]
    fn the_state_machine_recognizes_exactly_the_versions_with_a_customer_key() {
        let named = SealingKeyKind::Named { id: "k".into(), context: None, bucket_key: false };
        for by in [SealingKeyKind::Bucket, named, SealingKeyKind::Customer, SealingKeyKind::Object { tells_md5: true }]
        {
            for wrapped in [None, Some("w".to_owned())] {
                let data_key = Bytes::new();
                let attributes = Bytes::new();
                let by = by.clone();
                let client_choice = ClientEncryptionChoice { requests_encryption: true, names_kms_key: true };
                let tells_md5 = true;
                let stored =
                    StoredEncryption { by, client_choice, tells_md5, data_key, seal: None, attributes, wrapped };
                let labels = vec![(VersionLabel::Encryption, stored.encode().unwrap())];
                let is_customer_key = has_customer_key(&ObjectAttributes { labels, ..ObjectAttributes::default() });
                assert_eq!(is_customer_key, stored.by == SealingKeyKind::Customer, "{:?}", stored.by);
            }
        }
        assert!(!has_customer_key(&ObjectAttributes::default()));
    }
}
