//! PutObject: stores the body, then commits it as the object's current version.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_data::IncomingBody;
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::{attributes, checksum};
use cairn_gateway_sse::{self as sse, ObjectEncryption};
use cairn_storage_api::meta::command::WriteCondition;
use cairn_storage_api::meta::commands::{MaybeReplica, ReplicaWriteOutcome};
use cairn_storage_api::meta::record::{ETag, VersionLabel};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::{MAX_INLINE_LEN, now_ms};
use http::Response;

use super::response::{insert_checksum_headers, insert_etag, insert_expiration_header};
use super::{append, check_put_length, conditions, max_put_length, metadata, replica, version};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html>
///
/// Validates the headers before reading the body. For large bodies it also checks preconditions and quota early; the
/// state machine checks both again at commit.
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    if cairn_gateway_protocol::append::is_append(&request.headers) {
        if replica::is_replica_or_import(&request.headers) {
            return Err(S3Error::with_message(Code::InvalidArgument, "An append cannot be a replica or an import."));
        }
        return Box::pin(append::handle(access, request)).await;
    }
    put_whole_object(access, request).await
}

/// Handles a PutObject that writes a whole object, as opposed to an append.
pub(super) async fn put_whole_object(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    if request.version != RequestedVersion::Current {
        return Err(S3Error::with_message(Code::InvalidArgument, "This operation does not accept a version-id."));
    }
    let provenance = replica::parse_origin_and_authorize_import(&access, &request)?;
    let imported_etag =
        if provenance.is_some() { replica::parse_and_authorize_imported_etag(&access, &request)? } else { None };
    let GatewayRequest { headers, payload, body, .. } = request;
    let attributes = attributes::parse_attribute_headers(&headers)?;
    cairn_gateway_protocol::limits::check_stored_headers_size(&attributes)?;
    let acl = RequestedAcl::from_headers(&headers)?;
    let lock = metadata::parse_and_authorize_lock(&access, &headers).await?;
    replica::authorize_if_replica(&access, provenance.as_deref(), replica::REPLICATE_OBJECT).await?;
    let tags = TagSet::from_headers(&headers)?.encode_unless_empty();
    let class_label = storage_class::parse_enabled_class(&headers, access.gateway().settings())?;
    let condition = conditions::parse_write_condition(&headers)?;
    // `curl -X PUT` sends no length. That creates a folder marker, but for any other key it is probably a mistake,
    // which would replace the object with an empty one.
    let new_incoming = if access.key().ends_with('/') {
        IncomingBody::from_headers_or_empty
    } else {
        IncomingBody::from_headers_with_limit
    };
    let mut incoming = new_incoming(max_put_length(&access), &headers, payload, body.into_body())?;
    check_put_length(&access, incoming.length)?;
    access.authorize_new_object_acl(&acl).await?;
    if tags.is_some() {
        access.authorize_new_object_tags().await?;
    }
    metadata::authorize_write_condition(&access, &condition).await?;
    incoming.checksum = incoming.checksum.or_algorithm(checksum::DEFAULT_ALGORITHM);
    let encryption = ObjectEncryption::for_request(&access, &headers).await?;
    incoming.key = encryption.as_ref().map(ObjectEncryption::data_key);
    if condition != WriteCondition::Always && incoming.length > MAX_INLINE_LEN as u64 {
        let current_etag = metadata::load_current_etag(&access).await?;
        condition
            .check(current_etag.as_ref())
            .map_err(|rejection| metadata::write_rejection_to_error(rejection, access.key(), &condition))?;
    }

    let (stored, _, pending_pieces) =
        metadata::store_body_within_quota(&access, access.directory_entry().group, incoming, None).await?;
    let stored_attributes = sse::encrypt_attributes_if_enabled(encryption.as_ref(), attributes, stored.seal)?;
    let checksum = sse::encrypt_checksum_if_keyed(
        encryption.as_ref().map(ObjectEncryption::data_key).as_ref(),
        stored.checksum.as_ref(),
    )?;
    // Clients verify downloads against an ETag that should be the MD5, so only another kind can be replaced.
    let has_opaque_etag = || encryption.as_ref().is_some_and(|encryption| !encryption.data_key().reveals_md5());
    let etag = imported_etag
        .filter(|etag| etag.parts.is_none() && has_opaque_etag())
        .unwrap_or(ETag { md5: stored.md5, parts: None });
    let command = |bucket, body| {
        let (owner, acl_label) = access.new_object_owner_and_acl(&acl);
        let mut attributes = stored_attributes.clone();
        attributes.set_label(VersionLabel::Acl, acl_label);
        attributes
            .set_label(VersionLabel::Lock, lock.encode_for_object(access.loaded_bucket().lock.as_ref(), now_ms()));
        attributes.set_label(VersionLabel::Tags, tags.clone());
        attributes.set_label(VersionLabel::StorageClass, class_label.clone());
        if let Some(provenance) = &provenance {
            provenance.set_labels(&mut attributes);
        }
        let command = commands::PutObject {
            bucket,
            key: access.key().to_owned(),
            condition: condition.clone(),
            owner,
            size: stored.size,
            etag,
            checksum: checksum.clone(),
            attributes,
            body,
        };
        sse::is_encryption_current(&access, encryption.as_ref()).then_some(MaybeReplica(command))
    };
    match metadata::commit_body(&access, access.directory_entry(), stored.body.clone(), stored.since, command).await? {
        Ok(Some(ReplicaWriteOutcome::New(record))) => {
            pending_pieces.wait_or_queue_repair().await;
            let mut response = Response::new(Body::empty());
            insert_etag(&record.etag, response.headers_mut());
            version::insert_version_id_unless_null(response.headers_mut(), record.version, record.null);
            append::insert_object_size(response.headers_mut(), &headers, &record);
            insert_expiration_header(response.headers_mut(), &access.loaded_bucket(), access.key(), &record);
            sse::insert_new_object_headers(response.headers_mut(), &record.attributes, &headers);
            if let Some(checksum) = &stored.checksum {
                insert_checksum_headers(checksum, None, response.headers_mut());
            }
            Ok(response)
        }
        Ok(Some(ReplicaWriteOutcome::AlreadyReplicated(version))) => {
            pending_pieces.wait_or_queue_repair().await;
            let mut response = Response::new(Body::empty());
            insert_etag(&etag, response.headers_mut());
            version::insert_replica_version_id(response.headers_mut(), version);
            Ok(response)
        }
        Ok(None) => Err(sse::encryption_changed_error()),
        Err(Rejection::Invalid) if provenance.as_ref().is_some_and(|provenance| provenance.replica.is_some()) => {
            Err(replica::unversioned_bucket_error())
        }
        Err(rejection) => Err(metadata::write_rejection_to_error(rejection, access.key(), &condition)),
    }
}
