//! CreateMultipartUpload: opens an upload, and records the metadata, encryption and write condition of the future object.

use std::time::Duration;

use bytes::Bytes;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::acl::Asked;
use cairn_gateway_protocol::attributes;
use cairn_gateway_protocol::checksum::name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::xml::Document;
use cairn_gateway_sse::{self as sse, Sealing};
use cairn_storage_api::meta::record::{Attributes, Label};
use cairn_storage_api::meta::{Command, Rejection, queries};
use cairn_storage_base::types::{UploadId, now_ms};
use futures::future::join_all;
use http::{HeaderName, HeaderValue};

use super::checksum;
use super::condition::check_new_upload;
use crate::object::response::{insert_abort, kind_name};
use crate::object::{conditions, group, replica};

const CHECKSUM_ALGORITHM: HeaderName = HeaderName::from_static("x-amz-checksum-algorithm");
const CHECKSUM_TYPE: HeaderName = HeaderName::from_static("x-amz-checksum-type");

/// Maximum attempts when the bucket's settings change concurrently.
const MAX_TRIES: usize = 5;

/// Timeout for querying another Raft group for the caller's number of open uploads.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// A caller's remaining allowance of open uploads is cached, for `COUNT_CACHE_TTL`, only if it is at least this large.
const MIN_LEFT_TO_CACHE: u32 = 10_000;
const COUNT_CACHE_TTL: Duration = Duration::from_secs(10);

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CreateMultipartUpload.html>
pub async fn handle(access: Access, request: Request) -> Reply {
    let attributes = attributes::from_headers(&request.headers)?;
    cairn_gateway_protocol::limits::check_stored_headers(&attributes)?;
    let acl = Asked::from_headers(&request.headers)?;
    let tags = Tags::from_headers(&request.headers)?.encode();
    access.admit_acl(&acl).await?;
    let lock = group::requested_lock(&access, &request.headers).await?;
    if tags.is_some() {
        access.admit_tags().await?;
    }
    let marks = replica::marks(&access, &request)?;
    replica::admit(&access, marks.as_deref(), replica::REPLICATE_OBJECT).await?;
    let checksum = checksum::of_upload(&request.headers)?;
    let condition = conditions::write_condition(&request.headers)?;
    check_new_upload(&access, &condition).await?;
    let upload = UploadId::random();
    let most = access.gateway().settings().open_uploads;
    let most_of_user = upload_limit_for_group(&access).await?;
    let class = storage_class::wanted(&request.headers, access.gateway().settings())?;
    let command = |bucket, kept: &Attributes| {
        let (owner, label) = access.new_object_owner_and_acl(&acl);
        let mut attributes = kept.clone();
        attributes.set_label(Label::Acl, label);
        attributes.set_label(Label::Lock, lock.label_of_upload());
        attributes.set_label(Label::Tags, tags.clone());
        attributes.set_label(Label::StorageClass, class.clone());
        attributes.set_label(Label::Condition, condition.to_label());
        if let Some(marks) = &marks {
            marks.insert(&mut attributes);
        }
        let caller = access.caller().id;
        attributes.set_label(Label::Initiator, (caller != owner).then(|| Bytes::copy_from_slice(&caller.0)));
        Command::CreateUploadBy {
            bucket,
            key: request.key.clone(),
            upload,
            owner,
            attributes,
            checksum,
            most,
            user: caller,
            most_of_user,
        }
    };
    let mut tries = MAX_TRIES;
    let kept = loop {
        let sealing = Sealing::new(&access, &request.headers).await?;
        let kept = sse::kept(sealing.as_ref(), attributes.clone(), None)?;
        let found = access.found();
        let made = match sse::holds(&access, sealing.as_ref()) {
            true => access.submit_under(&found, |bucket| command(bucket, &kept)).await?,
            false => Err(Rejection::SettingsChanged),
        };
        tries -= 1;
        match made {
            Ok(_) => break kept,
            Err(Rejection::SettingsChanged) if tries > 0 => {}
            Err(Rejection::SettingsChanged) => return Err(Code::OperationAborted.into()),
            // S3 has no such limit, and so no error code for it.
            Err(Rejection::LimitExceeded) => {
                let problem = format!(
                    "The bucket has too many open multipart uploads: the limit is {most}. Complete or abort some."
                );
                return Err(S3Error::with(Code::InvalidRequest, problem));
            }
            Err(Rejection::TooManyUploads) => return Err(too_many(&access)),
            Err(rejection) => return Err(group::rejected(rejection, &request.key)),
        }
    };
    let mut document = Document::new("InitiateMultipartUploadResult");
    document.text("Bucket", &request.bucket).text("Key", &request.key).display("UploadId", upload);
    let mut response = document.reply();
    let headers = response.headers_mut();
    insert_abort(headers, &access.found(), &request.key, now_ms());
    sse::insert_new(headers, &kept, &request.headers);
    if let Some((algorithm, kind)) = checksum {
        headers.insert(CHECKSUM_ALGORITHM, HeaderValue::from_static(name(algorithm)));
        headers.insert(CHECKSUM_TYPE, HeaderValue::from_static(kind_name(kind)));
    }
    Ok(response)
}

/// Returns how many open uploads the caller may have in the bucket's Raft group, after subtracting those in other
/// groups; 0 means unlimited. A group that does not respond counts as having no uploads, so that its outage cannot
/// block uploads elsewhere.
async fn upload_limit_for_group(access: &Access) -> Result<u32, S3Error> {
    let most = access.gateway().settings().bounds.open_uploads_per_user;
    if most == 0 {
        return Ok(0);
    }
    let (client, user) = (access.gateway().client(access.pass()), access.caller().id);
    let (known, name) = (access.gateway().uploads_left(), format!("{user} {}", access.entry().group));
    if let Some(left) = known.get(&name) {
        return Ok(left);
    }
    let others: Vec<_> = client.map().metadata_groups().filter(|group| *group != access.entry().group).collect();
    let count = |group| async move {
        match tokio::time::timeout(COUNT_TIMEOUT, client.read(group, queries::OfUser { user })).await {
            Ok(Ok((_, open_uploads))) => u32::try_from(open_uploads).unwrap_or(u32::MAX),
            _ => 0,
        }
    };
    match join_all(others.into_iter().map(count)).await.into_iter().fold(most, u32::saturating_sub) {
        0 => Err(too_many(access)),
        left => {
            if left >= MIN_LEFT_TO_CACHE {
                known.insert(&name, left, COUNT_CACHE_TTL);
            }
            Ok(left)
        }
    }
}

fn too_many(access: &Access) -> S3Error {
    let limit = access.gateway().settings().bounds.open_uploads_per_user;
    let problem = format!("You have too many open multipart uploads: the limit is {limit}. Complete or abort some.");
    S3Error::with(Code::InvalidRequest, problem)
}
