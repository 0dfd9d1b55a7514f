//! CreateMultipartUpload: opens an upload, and records the metadata, encryption and write condition of the future
//! object.

use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::attributes;
use cairn_gateway_protocol::checksum::algorithm_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::TagSet;
use cairn_gateway_protocol::xml::XmlDocument;
use cairn_gateway_sse::{self as sse, ObjectEncryption};
use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel};
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_base::types::{UploadId, now_ms};
use futures::future::join_all;
use http::{HeaderName, HeaderValue};

use super::condition::authorize_and_precheck_condition;
use super::{checksum, replace};
use crate::object::response::{checksum_type_name, insert_abort_date};
use crate::object::{conditions, metadata, replica};

const CHECKSUM_ALGORITHM: HeaderName = HeaderName::from_static("x-amz-checksum-algorithm");
const CHECKSUM_TYPE: HeaderName = HeaderName::from_static("x-amz-checksum-type");

/// Maximum attempts when the bucket's settings change concurrently.
const MAX_ATTEMPTS: usize = 5;

/// Timeout for querying another Raft group for the caller's number of open uploads.
const UPLOAD_COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// A caller's remaining allowance of open uploads is cached, for `COUNT_CACHE_TTL`, only if it is at least this large.
const MIN_ALLOWANCE_TO_CACHE: u32 = 10_000;
const COUNT_CACHE_TTL: Duration = Duration::from_secs(10);

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CreateMultipartUpload.html>
pub async fn handle(access: BucketAccess, request: GatewayRequest) -> HandlerResult {
    let replacement_attributes = match replace::parse_and_authorize_replacement(&access, &request)? {
        Some(requested) => Some(Box::pin(replace::load_upload_attributes(&access, &requested)).await?),
        None => None,
    };
    let attributes = attributes::parse_attribute_headers(&request.headers)?;
    cairn_gateway_protocol::limits::check_stored_headers_size(&attributes)?;
    let acl = RequestedAcl::from_headers(&request.headers)?;
    let tags = TagSet::from_headers(&request.headers)?.encode_unless_empty();
    access.authorize_new_object_acl(&acl).await?;
    let lock = metadata::parse_and_authorize_lock(&access, &request.headers).await?;
    if tags.is_some() {
        access.authorize_new_object_tags().await?;
    }
    let provenance = replica::parse_origin_and_authorize_import(&access, &request)?;
    replica::authorize_if_replica(&access, provenance.as_deref(), replica::REPLICATE_OBJECT).await?;
    let checksum = checksum::parse_upload_checksum(&request.headers)?;
    let condition = conditions::parse_write_condition(&request.headers)?;
    authorize_and_precheck_condition(&access, &condition).await?;
    let upload = UploadId::random();
    let bucket_limit = access.gateway().settings().open_uploads;
    let user_limit = fetch_open_upload_allowance(&access).await?;
    let class_label = storage_class::parse_enabled_class(&request.headers, access.gateway().settings())?;
    let command = |bucket, stored_attributes: &ObjectAttributes| {
        let (owner, acl_label) = access.new_object_owner_and_acl(&acl);
        let mut attributes = stored_attributes.clone();
        attributes.set_label(VersionLabel::Acl, acl_label);
        attributes.set_label(VersionLabel::Lock, lock.encode_for_upload());
        attributes.set_label(VersionLabel::Tags, tags.clone());
        attributes.set_label(VersionLabel::StorageClass, class_label.clone());
        attributes.set_label(VersionLabel::Condition, condition.to_label());
        if let Some(provenance) = &provenance {
            provenance.set_labels(&mut attributes);
        }
        let caller = access.caller().id;
        attributes.set_label(VersionLabel::Initiator, (caller != owner).then(|| Bytes::copy_from_slice(&caller.0)));
        Command::CreateUploadBy {
            bucket,
            key: request.key.clone(),
            upload,
            owner,
            attributes,
            checksum,
            most: bucket_limit,
            user: caller,
            most_of_user: user_limit,
        }
    };
    let mut attempts_left = MAX_ATTEMPTS;
    let stored_attributes = loop {
        let (encryption, stored_attributes) = match &replacement_attributes {
            Some(stored) => (None, stored.clone()),
            None => {
                let encryption = ObjectEncryption::for_request(&access, &request.headers).await?;
                let stored = sse::encrypt_attributes_if_enabled(encryption.as_ref(), attributes.clone(), None)?;
                (encryption, stored)
            }
        };
        let bucket_state = access.loaded_bucket();
        let result = match replacement_attributes.is_some() || sse::is_encryption_current(&access, encryption.as_ref())
        {
            true => {
                access
                    .submit_unless_settings_changed(&bucket_state, |bucket| command(bucket, &stored_attributes))
                    .await?
            }
            false => Err(Rejection::SettingsChanged),
        };
        attempts_left -= 1;
        match result {
            Ok(_) => break stored_attributes,
            Err(Rejection::SettingsChanged) if attempts_left > 0 => {}
            Err(Rejection::SettingsChanged) => return Err(Code::OperationAborted.into()),
            // S3 has no such limit, and so no error code for it.
            Err(Rejection::LimitExceeded) => {
                let problem = format!(
                    "The bucket has too many open multipart uploads: the limit is {bucket_limit}. Complete or abort some."
                );
                return Err(S3Error::with_message(Code::InvalidRequest, problem));
            }
            Err(Rejection::TooManyUploads) => return Err(too_many_uploads_error(&access)),
            Err(rejection) => return Err(metadata::rejection_to_error(rejection, &request.key)),
        }
    };
    let mut document = XmlDocument::new("InitiateMultipartUploadResult");
    document
        .text_element("Bucket", &request.bucket)
        .text_element("Key", &request.key)
        .display_element("UploadId", upload);
    let mut response = document.into_response();
    let headers = response.headers_mut();
    insert_abort_date(headers, &access.loaded_bucket(), &request.key, now_ms());
    sse::insert_new_object_headers(headers, &stored_attributes, &request.headers);
    if let Some((algorithm, kind)) = checksum {
        headers.insert(CHECKSUM_ALGORITHM, HeaderValue::from_static(algorithm_name(algorithm)));
        headers.insert(CHECKSUM_TYPE, HeaderValue::from_static(checksum_type_name(kind)));
    }
    Ok(response)
}

/// Returns how many open uploads the caller may have in the bucket's Raft group, after subtracting those in other
/// groups; 0 means unlimited. A group that does not respond counts as having no uploads, so that its outage cannot
/// block uploads elsewhere.
async fn fetch_open_upload_allowance(access: &BucketAccess) -> Result<u32, S3Error> {
    let user_limit = access.gateway().settings().bounds.open_uploads_per_user;
    if user_limit == 0 {
        return Ok(0);
    }
    let client = access.gateway().client(access.authorized_pass());
    let user = access.caller().id;
    let allowance_cache = access.gateway().upload_allowances();
    let name = format!("{user} {}", access.directory_entry().group);
    if let Some(allowance) = allowance_cache.get_unexpired(&name) {
        return Ok(allowance);
    }
    let others: Vec<_> =
        client.map().metadata_groups().filter(|group| *group != access.directory_entry().group).collect();
    let count = |group| async move {
        match tokio::time::timeout(UPLOAD_COUNT_TIMEOUT, client.read(group, queries::OfUser { user })).await {
            Ok(Ok((_, open_uploads))) => u32::try_from(open_uploads).unwrap_or(u32::MAX),
            _ => 0,
        }
    };
    match join_all(others.into_iter().map(count)).await.into_iter().fold(user_limit, u32::saturating_sub) {
        0 => Err(too_many_uploads_error(access)),
        allowance => {
            if allowance >= MIN_ALLOWANCE_TO_CACHE {
                allowance_cache.insert(&name, allowance, COUNT_CACHE_TTL);
            }
            Ok(allowance)
        }
    }
}

fn too_many_uploads_error(access: &BucketAccess) -> S3Error {
    let limit = access.gateway().settings().bounds.open_uploads_per_user;
    let problem = format!("You have too many open multipart uploads: the limit is {limit}. Complete or abort some.");
    S3Error::with_message(Code::InvalidRequest, problem)
}
