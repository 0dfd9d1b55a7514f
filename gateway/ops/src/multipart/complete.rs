//! CompleteMultipartUpload: validates the parts, then commits them as an object. Part data is never moved, and is read
//! only to verify an object checksum that cannot be derived from the parts' checksums.

use std::sync::Arc;

use cairn_gateway_core::encryption;
use cairn_gateway_core::gate::{BucketAccess, upload};
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::checksum::DEFAULT_ALGORITHM;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_upload};
use cairn_gateway_protocol::lineage::FOREIGN_ETAG_HEADER;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::url_encoding::push_url_encoded;
use cairn_gateway_protocol::xml::{CompleteMultipartUpload, CompletedPart, XmlDocument};
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::command::CompleteImport;
use cairn_storage_api::meta::commands::{MaybeReplica, ReplicaWriteOutcome};
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::UploadState;
use cairn_storage_api::meta::record::{Checksum, ETag, PartRecord, UploadRecord, VersionLabel, Versioning};
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::{ClusterLevel, ManifestId, UploadId, VersionId};
use futures::future::Either;
use http::HeaderValue;
use http::header::HOST;

use super::assemble::{self, DeclaredObject, MIN_PART_LEN, validate_and_combine_parts};
use super::condition::{completion_error, decode_and_authorize_condition};
use super::{parse_upload_id, recompute, replace};
use crate::object::response::{insert_expiration_header, write_checksum};
use crate::object::{check_object_length, conditions, metadata, replica, version};

/// Number of parts fetched per query.
const PARTS_PAGE_SIZE: u32 = 1_000;

/// Maximum attempts when the parts or the bucket's settings change between reading the parts and committing the object.
const MAX_ATTEMPTS: usize = 4;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CompleteMultipartUpload.html>
///
/// A retry within a day, with the same parts and the same declared checksum and size, gets the same response as the
/// first request.
pub async fn handle(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let gateway = access.gateway();
    gateway.data_path().require_second_node()?;
    let condition = conditions::parse_write_condition(&request.headers)?;
    let declared = DeclaredObject::take_from_headers(Arc::make_mut(&mut request.headers))?;
    let requested_id = parse_upload_id(&request.query)?;
    let imported_etag = replica::parse_and_authorize_imported_etag(&access, &request)?;
    let replaces = replace::parse_and_authorize_replacement(&access, &request)?;
    metadata::authorize_write_condition(&access, &condition).await?;
    // Reject unauthorized callers and unknown uploads before spending memory on the body.
    match upload::fetch_upload_state(&access, requested_id).await?.1 {
        UploadState::Open(upload) => {
            access.authorize_adding_to_upload(&upload)?;
            if upload.attributes.label(VersionLabel::Replication).is_some() {
                access.authorize_extra_action_on(replica::REPLICATE_OBJECT, access.key()).await?;
            } else if upload.attributes.label(VersionLabel::Lineage).is_some() {
                replica::authorize_import(&access, &request)?;
            }
            sse::unseal_key_for_stored_parts(&access, &upload, &request.headers, upload.checksum.is_some()).await?;
        }
        UploadState::Completed(_) => {}
        UploadState::Unknown => return Err(no_such_upload(&requested_id.to_string())),
    }
    let requested_parts = {
        let document = request.read_verified_body(gateway).await?;
        CompleteMultipartUpload::parse(&document)?.parts
    };
    assemble::check_part_order(&requested_parts)?;
    // Encrypted uploads store the digest without checksums, so that it reveals nothing about the plaintext.
    let request_digests =
        [true, false].map(|with_checksums| assemble::request_digest(&requested_parts, &declared, with_checksums));
    let declares_checksums =
        declared.checksum_algorithm().is_some() || requested_parts.iter().any(|part| !part.checksums.is_empty());
    // S3 returns the default checksum even if the client did not request it, but minio-java 8.5 then finds no ETag.
    let is_omitted = |checksum: &Checksum| {
        gateway.has_minio_defaults() && !declares_checksums && checksum.algorithm == DEFAULT_ALGORITHM
    };
    let mut attempts_left = MAX_ATTEMPTS;
    loop {
        attempts_left -= 1;
        let (upload, mut uploaded_parts) =
            match fetch_upload_state_and_parts(&access, requested_id, &requested_parts).await? {
                (UploadState::Open(upload), uploaded_parts) => (upload, uploaded_parts),
                (UploadState::Completed(completed), _) if request_digests.contains(&completed.request_digest) => {
                    let is_null_version = match &replaces {
                        Some(replaces) => replaces.version == RequestedVersion::Null,
                        None => access.loaded_bucket().versioning != Versioning::Enabled,
                    };
                    let mut checksum = completed.checksum;
                    sse::decrypt_or_clear_checksum(None, &mut checksum);
                    // A completed upload does not record whether it was created with the default algorithm, or with none.
                    checksum.take_if(|checksum| is_omitted(checksum));
                    return Ok(build_response(
                        &request,
                        completed.version,
                        is_null_version,
                        &completed.etag,
                        checksum.as_ref(),
                    ));
                }
                (UploadState::Completed(_) | UploadState::Unknown, _) => {
                    return Err(no_such_upload(&requested_id.to_string()));
                }
            };
        let with_checksums = upload.checksum.is_some() || declares_checksums;
        let data_key = sse::unseal_key_for_stored_parts(&access, &upload, &request.headers, with_checksums).await?;
        uploaded_parts
            .iter_mut()
            .for_each(|part| sse::decrypt_or_clear_checksum(data_key.as_ref(), &mut part.checksum));
        let UploadRecord { checksum, attributes, owner, .. } = *upload;
        let bucket_state = access.loaded_bucket();
        let stored_condition = decode_and_authorize_condition(&access, &attributes).await?;
        // An ACL that was allowed when the upload began may be blocked by now.
        bucket_state.check_stored_acl_not_blocked(&Acl::decode_or_owner_only_if_absent(
            attributes.label(VersionLabel::Acl),
            owner,
        ))?;
        // An upload without an algorithm has the default one, whichever checksums its parts were sent with.
        let object = if checksum.is_none() && declared.checksum_algorithm() == Some(DEFAULT_ALGORITHM) {
            let mut object = validate_and_combine_parts(
                &requested_parts,
                &uploaded_parts,
                None,
                &declared.without_checksum(),
                MIN_PART_LEN,
            )?;
            check_object_length(&access, object.size)?;
            let object_checksum = Box::pin(recompute::compute_default_checksum(
                &access,
                &object.parts,
                &uploaded_parts,
                data_key.as_ref(),
            ))
            .await?;
            assemble::check_declared_values(
                &declared,
                object.size,
                Some(&object_checksum),
                requested_parts.len(),
                None,
            )?;
            object.checksum = Some(object_checksum);
            object
        } else {
            let object =
                validate_and_combine_parts(&requested_parts, &uploaded_parts, checksum, &declared, MIN_PART_LEN)?;
            check_object_length(&access, object.size)?;
            object
        };
        // The number in an ETag also tells clients which parts they can read.
        let etag = imported_etag.filter(|etag| etag.parts == object.etag.parts).unwrap_or(object.etag);
        let has_foreign_etag = etag != object.etag
            && request.headers.contains_key(FOREIGN_ETAG_HEADER)
            && gateway.cluster_level() >= ClusterLevel::V8;
        let replacement =
            Box::pin(replace::authorize_completion(&access, replaces.as_ref(), &attributes, &object, etag)).await?;
        let manifest = ManifestId::random();
        let is_encrypted = attributes.label(VersionLabel::Encryption).is_some();
        let stored_checksum = sse::encrypt_checksum_if_keyed(data_key.as_ref(), object.checksum.as_ref())?;
        let reported_checksum =
            object.checksum.as_ref().filter(|object_checksum| checksum.is_some() || !is_omitted(object_checksum));
        let command = |bucket| {
            let complete = commands::CompleteUpload {
                bucket,
                key: request.key.clone(),
                upload: requested_id,
                condition: condition.clone(),
                parts: object.parts.clone(),
                manifest,
                size: object.size,
                etag,
                checksum: stored_checksum.clone(),
                request_digest: request_digests[usize::from(is_encrypted)],
            };
            MaybeReplica(match has_foreign_etag || replacement.is_some() {
                true => Either::Left(CompleteImport::new(complete, has_foreign_etag, replacement)),
                false => Either::Right(complete),
            })
        };
        match access.submit_unless_settings_changed(&bucket_state, command).await? {
            Ok(ReplicaWriteOutcome::New(record)) => {
                let mut response =
                    build_response(&request, record.version, record.null, &record.etag, reported_checksum);
                encryption::insert_encryption_headers(response.headers_mut(), &record.attributes, &request.headers);
                insert_expiration_header(response.headers_mut(), &bucket_state, &request.key, &record);
                return Ok(response);
            }
            Ok(ReplicaWriteOutcome::AlreadyReplicated(version)) => {
                let is_null = version.is_none();
                return Ok(build_response(&request, version.unwrap_or_default(), is_null, &etag, reported_checksum));
            }
            Err(Rejection::SettingsChanged) if attempts_left > 0 => {
                metadata::authorize_write_condition(&access, &condition).await?
            }
            Err(Rejection::SettingsChanged) => return Err(Code::OperationAborted.into()),
            // A part was uploaded again, or an identical request won the race.
            Err(Rejection::UploadChanged | Rejection::NoSuchUpload) if attempts_left > 0 => {}
            Err(Rejection::NoSuchUpload) => return Err(no_such_upload(&requested_id.to_string())),
            Err(Rejection::Invalid) if attributes.label(VersionLabel::Replication).is_some() => {
                return Err(replica::unversioned_bucket_error());
            }
            Err(rejection) => return Err(completion_error(rejection, &request.key, &condition, &stored_condition)),
        }
    }
}

/// Returns the upload's state and, if the upload is open, all parts from the first requested to the last. The pages are
/// not one snapshot. That is safe because the commit command lists the parts that were read, and is rejected if they
/// have changed.
async fn fetch_upload_state_and_parts(
    access: &BucketAccess,
    upload: UploadId,
    requested_parts: &[CompletedPart],
) -> Result<(UploadState, Vec<PartRecord>), S3Error> {
    let mut after = requested_parts.first().map_or(0, |part| part.number.saturating_sub(1));
    let last = requested_parts.last().map_or(0, |part| part.number);
    let mut uploaded_parts: Vec<PartRecord> = Vec::with_capacity(requested_parts.len());
    loop {
        let query =
            |bucket| queries::Parts { bucket, key: access.key().to_owned(), upload, after, limit: PARTS_PAGE_SIZE };
        let (_, (state, ListingPage { entries: parts, more })) = access.query_bucket_group(query).await?;
        uploaded_parts.extend(parts);
        let last_read = uploaded_parts.last().map_or(0, |part| part.number);
        if !more || last_read >= last || last_read <= after {
            return Ok((state, uploaded_parts));
        }
        after = last_read;
    }
}

/// Returns the object's URL in the request's scheme and addressing style. A proxy that terminates TLS reports the
/// scheme in `x-forwarded-proto`.
pub fn object_url(request: &GatewayRequest) -> String {
    let text = |name| request.headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let host = text(HOST.as_str()).unwrap_or("localhost");
    let secure = text("x-forwarded-proto")
        .and_then(|schemes| schemes.split(',').next())
        .map_or(request.peer.is_some_and(|peer| peer.secure), |first| first.trim().eq_ignore_ascii_case("https"));
    let scheme = if secure { "https" } else { "http" };
    let mut location = match request.virtual_host {
        true => format!("{scheme}://{host}/"),
        false => format!("{scheme}://{host}/{}/", request.bucket),
    };
    push_url_encoded(&mut location, &request.key);
    location
}

fn build_response(
    request: &GatewayRequest,
    new_version: VersionId,
    is_null: bool,
    etag: &ETag,
    checksum: Option<&Checksum>,
) -> http::Response<axum::body::Body> {
    let mut document = XmlDocument::new("CompleteMultipartUploadResult");
    document
        .text_element("Location", &object_url(request))
        .text_element("Bucket", &request.bucket)
        .text_element("Key", &request.key)
        .etag_element("ETag", *etag);
    if let Some(checksum) = checksum {
        write_checksum(&mut document, checksum, etag.parts, true);
    }
    let mut response = document.into_response();
    version::insert_version_id_unless_null(response.headers_mut(), new_version, is_null);
    response
}
