//! Authorizes the writes that are marked as replicas or imports. The state machine orders them and recognizes repeats.
//!
//! A replica needs a versioned bucket, and `s3:ReplicateObject` or `s3:ReplicateDelete` besides the operation's own
//! action. It keeps the source's time unless that is in the future. If the key's current version or one of the 16
//! before it is this or a later version from the same source, the request succeeds without adding a version.

use cairn_gateway_core::gate::{Access, admit_to_admin_action};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::{lineage, replica};
use cairn_storage_api::meta::lineage::{Arrival, Lineage};
use cairn_storage_api::meta::record::{Attributes, ETag, Label, Versioning};
use cairn_storage_api::meta::replication::ReplicaOf;
use cairn_storage_base::types::Level;
use http::HeaderMap;

/// The actions that the replica of a version and of a delete marker need, besides those of their operations.
pub(crate) const REPLICATE_OBJECT: &str = "s3:ReplicateObject";
pub(crate) const REPLICATE_DELETE: &str = "s3:ReplicateDelete";

/// Checks that the cluster's level allows replication.
pub(crate) fn require_level(gateway: &Gateway) -> Result<(), S3Error> {
    let allowed = gateway.level().require(Level::V4, "Replication");
    allowed.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()).of_destination())
}

/// The error for a replica whose bucket does not have versioning enabled. The state machine checks that again at commit,
/// and returns `Rejection::Invalid`.
pub(crate) fn not_versioned() -> S3Error {
    S3Error::with(Code::InvalidRequest, "Destination bucket must have versioning enabled.").of_destination()
}

/// How a write is marked as the copy of a version from another store.
pub(crate) struct Marks {
    pub replica: Option<ReplicaOf>,
    pub arrival: Option<Arrival>,
}

impl Marks {
    pub(crate) fn insert(&self, attributes: &mut Attributes) {
        attributes.set_label(Label::Replication, self.replica.as_ref().map(ReplicaOf::encode));
        attributes.set_label(Label::Lineage, self.arrival.as_ref().map(Arrival::encode));
    }
}

/// Whether a request has a header that marks it as a replica or an import.
pub(crate) fn is_marked(headers: &HeaderMap) -> bool {
    let starts = [replica::PREFIX, lineage::IMPORT_PREFIX, lineage::LINEAGE];
    headers.keys().any(|name| starts.iter().any(|start| name.as_str().starts_with(start)))
}

/// Parses the headers of a replica or an import, and authorizes the import. A replica also needs [`admit`].
///
/// # Errors
/// `InvalidArgument`, or those of [`admit_import`].
pub(crate) fn marks(access: &Access, request: &Request) -> Result<Option<Box<Marks>>, S3Error> {
    if !is_marked(&request.headers) {
        return Ok(None);
    }
    let replica = replica::from_headers(&request.headers)?;
    let lineage = lineage::from_header(&request.headers, lineage::LINEAGE)?;
    check_signature(request)?;
    let invalid = |problem| Err(S3Error::with(Code::InvalidArgument, problem));
    let modified_ms = match (&replica, lineage::imported_time(&request.headers)?) {
        (Some(_), Some(_)) => return invalid("A replica cannot be an import."),
        (None, None) if lineage.is_some() => return invalid("Only a replica or an import can have a lineage."),
        (None, None) => None,
        (None, Some(time)) => admit_import(access, request).map(|()| Some(time))?,
        // Below level 5, the lineage is ignored, as it is by the release that other gateways may still run.
        (Some(replica), None) => lineage
            .filter(|_| access.gateway().level() >= Level::V5)
            .map(|lineage| replica.modified_ms.unwrap_or(lineage.stamp.time_ms)),
    };
    Ok(Some(Box::new(Marks { replica, arrival: modified_ms.map(|modified_ms| Arrival { modified_ms, lineage }) })))
}

/// Other signatures do not cover the headers, so whoever holds a presigned URL or a form could add them.
fn check_signature(request: &Request) -> Result<(), S3Error> {
    if request.signature.is_some_and(|signature| signature.version == "AWS4-HMAC-SHA256" && signature.kind != "POST") {
        return Ok(());
    }
    Err(S3Error::with(Code::AccessDenied, "A replica or an import must be signed with Signature Version 4."))
}

/// Authorizes choosing a version's modification time or ETag.
///
/// # Errors
/// `AccessDenied`, or `InvalidRequest` below cluster level 5.
pub(crate) fn admit_import(access: &Access, request: &Request) -> Result<(), S3Error> {
    check_signature(request)?;
    admit_to_admin_action(access.gateway(), request, Some(lineage::IMPORT_ACTION))?;
    let allowed = access.gateway().level().require(Level::V5, "Importing times and ETags");
    allowed.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()).of_destination())
}

/// Parses and authorizes the ETag that an imported version is to keep.
pub(crate) fn imported_etag(access: &Access, request: &Request) -> Result<Option<ETag>, S3Error> {
    lineage::imported_etag(&request.headers)?.map(|etag| admit_import(access, request).map(|()| etag)).transpose()
}

/// Parses the lineage that dates another site's change of tags or legal hold. The caller authorizes
/// [`REPLICATE_OBJECT`] if there is one.
pub(crate) fn lineage_of_change(access: &Access, request: &Request) -> Result<Option<Lineage>, S3Error> {
    let lineage =
        lineage::from_header(&request.headers, lineage::LINEAGE)?.filter(|_| access.gateway().level() >= Level::V5);
    lineage.map(|lineage| check_signature(request).map(|()| lineage)).transpose()
}

/// Authorizes `action` for a replica.
///
/// # Errors
/// `AccessDenied`, or `InvalidRequest` if the bucket's versioning is not enabled.
pub(crate) async fn admit(access: &Access, marks: Option<&Marks>, action: &'static str) -> Result<(), S3Error> {
    if marks.is_none_or(|marks| marks.replica.is_none()) {
        return Ok(());
    }
    Box::pin(async {
        access.also(action, access.key()).await?;
        require_level(access.gateway())?;
        if access.found().versioning != Versioning::Enabled
            && access.settings().await?.versioning != Versioning::Enabled
        {
            return Err(not_versioned());
        }
        Ok(())
    })
    .await
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_gateway_core::encryption::stored::{SealedBy, StoredEncryption};
    use cairn_storage_api::meta::record::{Attributes, Label};
    use cairn_storage_api::meta::replication::has_customer_key;

    #[test]
    fn the_state_machine_recognizes_exactly_the_versions_with_a_customer_key() {
        let named = SealedBy::Named { id: "k".into(), context: None, bucket_key: false };
        for by in [SealedBy::Bucket, named, SealedBy::Customer, SealedBy::Object { tells_md5: true }] {
            for wrapped in [None, Some("w".to_owned())] {
                let (data_key, attributes) = (Bytes::new(), Bytes::new());
                let (by, asked, tells_md5) = (by.clone(), (true, true), true);
                let stored = StoredEncryption { by, asked, tells_md5, data_key, seal: None, attributes, wrapped };
                let labels = vec![(Label::Encryption, stored.encode().unwrap())];
                let found = has_customer_key(&Attributes { labels, ..Attributes::default() });
                assert_eq!(found, stored.by == SealedBy::Customer, "{:?}", stored.by);
            }
        }
        assert!(!has_customer_key(&Attributes::default()));
    }
}
