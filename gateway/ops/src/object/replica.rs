//! Authorizes the writes that another Cairn cluster marks as replicas. The state machine recognizes repeats.

use cairn_gateway_core::gate::Access;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::SignatureFacts;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::replica;
use cairn_storage_api::meta::record::Versioning;
use cairn_storage_api::meta::replication::ReplicaOf;
use cairn_storage_base::types::Level;
use http::HeaderMap;

/// The actions that the replica of a version and of a delete marker need, besides those of their operations.
pub(crate) const REPLICATE_OBJECT: &str = "s3:ReplicateObject";
pub(crate) const REPLICATE_DELETE: &str = "s3:ReplicateDelete";

/// Checks that the cluster's level allows replication.
pub(crate) fn require_level(gateway: &Gateway) -> Result<(), S3Error> {
    let allowed = gateway.level().require(Level::V4, "Replication");
    allowed.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()))
}

/// The error for a replica whose bucket does not have versioning enabled. The state machine checks that again at commit,
/// and returns `Rejection::Invalid`.
pub(crate) fn not_versioned() -> S3Error {
    S3Error::with(Code::InvalidRequest, "Destination bucket must have versioning enabled.")
}

/// Parses the headers of a replica, and authorizes `action` for it. Returns `None` for an ordinary write.
///
/// # Errors
/// `InvalidArgument`, `AccessDenied`, or `InvalidRequest` if the bucket's versioning is not enabled.
pub(crate) async fn admit(
    access: &Access,
    (headers, signature): (&HeaderMap, Option<SignatureFacts>),
    action: &'static str,
) -> Result<Option<ReplicaOf>, S3Error> {
    let Some(replica) = replica::from_headers(headers)? else { return Ok(None) };
    // Other signatures do not cover the headers, so whoever holds a presigned URL or a form could add them.
    if !signature.is_some_and(|signature| signature.version == "AWS4-HMAC-SHA256" && signature.kind != "POST") {
        return Err(S3Error::with(Code::AccessDenied, "A replica must be signed with Signature Version 4."));
    }
    Box::pin(async {
        access.also(action, access.key()).await?;
        require_level(access.gateway())?;
        if access.found().versioning != Versioning::Enabled
            && access.settings().await?.versioning != Versioning::Enabled
        {
            return Err(not_versioned());
        }
        Ok(Some(replica))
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
