//! CompleteMultipartUpload: validates the parts, then commits them as an object. Part data is never moved, and is read
//! only to verify an object checksum that cannot be derived from the parts' checksums.

use std::sync::Arc;

use cairn_gateway_core::encryption;
use cairn_gateway_core::gate::{Access, upload};
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::checksum::DEFAULT;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_upload};
use cairn_gateway_protocol::url_encoding::url_encode;
use cairn_gateway_protocol::xml::{CompleteMultipartUpload, CompletedPart, Document};
use cairn_gateway_sse as sse;
use cairn_storage_api::meta::commands::{MaybeReplica, Written};
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::query::UploadState;
use cairn_storage_api::meta::record::{Checksum, ETag, Label, PartRecord, UploadRecord, Versioning};
use cairn_storage_api::meta::{Rejection, commands, queries};
use cairn_storage_base::types::{ManifestId, UploadId, VersionId};
use http::HeaderValue;
use http::header::HOST;

use super::assemble::{self, Expected, MIN_PART_LEN, assemble};
use super::condition::{authorize_upload_condition, completion_error};
use super::{recompute, upload_id};
use crate::object::response::{insert_expiration, write_checksum};
use crate::object::{check_object_length, conditions, group, replica, version};

/// Number of parts fetched per query.
const PAGE: u32 = 1_000;

/// Maximum attempts when the parts or the bucket's settings change between reading the parts and committing the object.
const MAX_TRIES: usize = 4;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_CompleteMultipartUpload.html>
///
/// A retry within a day, with the same parts and the same declared checksum and size, gets the same response as the
/// first request.
pub async fn handle(access: Access, mut request: Request) -> Reply {
    let gateway = access.gateway();
    gateway.data().check_second_node()?;
    let condition = conditions::write_condition(&request.headers)?;
    let expected = Expected::take_from(Arc::make_mut(&mut request.headers))?;
    let id = upload_id(&request.query)?;
    let imported_etag = replica::imported_etag(&access, &request)?;
    group::admit_condition(&access, &condition).await?;
    // Reject unauthorized callers and unknown uploads before spending memory on the body.
    match upload::upload(&access, id).await?.1 {
        UploadState::Open(upload) => {
            access.admit_to_upload(&upload)?;
            if upload.attributes.label(Label::Replication).is_some() {
                access.also(replica::REPLICATE_OBJECT, access.key()).await?;
            } else if upload.attributes.label(Label::Lineage).is_some() {
                replica::admit_import(&access, &request)?;
            }
            sse::of_parts(&access, &upload, &request.headers, upload.checksum.is_some()).await?;
        }
        UploadState::Completed(_) => {}
        UploadState::Unknown => return Err(no_such_upload(&id.to_string())),
    }
    let asked = {
        let document = request.read_document(gateway).await?;
        CompleteMultipartUpload::parse(&document)?.parts
    };
    assemble::check_order(&asked)?;
    // Encrypted uploads store the digest without checksums, so that it reveals nothing about the plaintext.
    let digests = [true, false].map(|with_checksums| assemble::digest(&asked, &expected, with_checksums));
    let declares_checksums = expected.algorithm().is_some() || asked.iter().any(|part| !part.checksums.is_empty());
    // S3 returns the default checksum even if the client did not ask for it, but minio-java 8.5 then finds no ETag.
    let is_omitted =
        |checksum: &Checksum| gateway.has_minio_defaults() && !declares_checksums && checksum.algorithm == DEFAULT;
    let mut tries = MAX_TRIES;
    loop {
        tries -= 1;
        let (upload, mut uploaded) = match read_parts(&access, id, &asked).await? {
            (UploadState::Open(upload), uploaded) => (upload, uploaded),
            (UploadState::Completed(done), _) if digests.contains(&done.request_digest) => {
                let null = access.found().versioning != Versioning::Enabled;
                let mut checksum = done.checksum;
                sse::open_checksum(None, &mut checksum);
                // A completed upload does not record whether it was created with the default algorithm, or with none.
                checksum.take_if(|checksum| is_omitted(checksum));
                return Ok(build_response(&request, (done.version, null), &done.etag, checksum.as_ref()));
            }
            (UploadState::Completed(_) | UploadState::Unknown, _) => return Err(no_such_upload(&id.to_string())),
        };
        let with_checksums = upload.checksum.is_some() || declares_checksums;
        let key = sse::of_parts(&access, &upload, &request.headers, with_checksums).await?;
        uploaded.iter_mut().for_each(|part| sse::open_checksum(key.as_ref(), &mut part.checksum));
        let UploadRecord { checksum, attributes, owner, .. } = *upload;
        let found = access.found();
        let stored_condition = authorize_upload_condition(&access, &attributes).await?;
        // An ACL that was allowed when the upload began may be blocked by now.
        found.check_kept_acl(&Acl::decode(attributes.label(Label::Acl), owner))?;
        // An upload without an algorithm has the default one, whichever checksums its parts were sent with.
        let object = if checksum.is_none() && expected.algorithm() == Some(DEFAULT) {
            let mut object = assemble(&asked, &uploaded, None, &expected.without_checksum(), MIN_PART_LEN)?;
            check_object_length(&access, object.size)?;
            let whole = Box::pin(recompute::default_checksum(&access, &object.parts, &uploaded, key.as_ref())).await?;
            assemble::check_expected(&expected, object.size, Some(&whole), asked.len(), None)?;
            object.checksum = Some(whole);
            object
        } else {
            let object = assemble(&asked, &uploaded, checksum, &expected, MIN_PART_LEN)?;
            check_object_length(&access, object.size)?;
            object
        };
        // The number in an ETag also tells clients which parts they can read.
        let etag = imported_etag.filter(|etag| etag.parts == object.etag.parts).unwrap_or(object.etag);
        let manifest = ManifestId::random();
        let is_sealed = attributes.label(Label::Encryption).is_some();
        let kept = sse::kept_checksum(key.as_ref(), object.checksum.as_ref())?;
        let reported_checksum = object.checksum.as_ref().filter(|whole| checksum.is_some() || !is_omitted(whole));
        let command = |bucket| {
            MaybeReplica(commands::CompleteUpload {
                bucket,
                key: request.key.clone(),
                upload: id,
                condition: condition.clone(),
                parts: object.parts.clone(),
                manifest,
                size: object.size,
                etag,
                checksum: kept.clone(),
                request_digest: digests[usize::from(is_sealed)],
            })
        };
        match access.submit_under(&found, command).await? {
            Ok(Written::New(record)) => {
                let named = (record.version, record.null);
                let mut response = build_response(&request, named, &record.etag, reported_checksum);
                encryption::insert(response.headers_mut(), &record.attributes, &request.headers);
                insert_expiration(response.headers_mut(), &found, &request.key, &record);
                return Ok(response);
            }
            Ok(Written::AlreadyReplicated(version)) => {
                let named = (version.unwrap_or_default(), version.is_none());
                return Ok(build_response(&request, named, &etag, reported_checksum));
            }
            Err(Rejection::SettingsChanged) if tries > 0 => group::admit_condition(&access, &condition).await?,
            Err(Rejection::SettingsChanged) => return Err(Code::OperationAborted.into()),
            // A part was uploaded again, or an identical request won the race.
            Err(Rejection::UploadChanged | Rejection::NoSuchUpload) if tries > 0 => {}
            Err(Rejection::NoSuchUpload) => return Err(no_such_upload(&id.to_string())),
            Err(Rejection::Invalid) if attributes.label(Label::Replication).is_some() => {
                return Err(replica::not_versioned());
            }
            Err(rejection) => return Err(completion_error(rejection, &request.key, &condition, &stored_condition)),
        }
    }
}

/// Returns the upload's state and, if the upload is open, all parts from the first requested to the last. The pages are
/// not one snapshot. That is safe because the commit command lists the parts that were read, and is rejected if they
/// have changed.
async fn read_parts(
    access: &Access,
    upload: UploadId,
    asked: &[CompletedPart],
) -> Result<(UploadState, Vec<PartRecord>), S3Error> {
    let mut after = asked.first().map_or(0, |part| part.number.saturating_sub(1));
    let last = asked.last().map_or(0, |part| part.number);
    let mut uploaded: Vec<PartRecord> = Vec::with_capacity(asked.len());
    loop {
        let query = |bucket| queries::Parts { bucket, key: access.key().to_owned(), upload, after, limit: PAGE };
        let (state, Page { entries: parts, more }) = access.read(query).await?.1;
        uploaded.extend(parts);
        let reached = uploaded.last().map_or(0, |part| part.number);
        if !more || reached >= last || reached <= after {
            return Ok((state, uploaded));
        }
        after = reached;
    }
}

/// Returns the object's URL in the request's scheme and addressing style. A proxy that terminates TLS reports the
/// scheme in `x-forwarded-proto`.
pub fn location(request: &Request) -> String {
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
    url_encode(&mut location, &request.key);
    location
}

fn build_response(
    request: &Request,
    named: (VersionId, bool),
    etag: &ETag,
    checksum: Option<&Checksum>,
) -> http::Response<axum::body::Body> {
    let mut document = Document::new("CompleteMultipartUploadResult");
    document
        .text("Location", &location(request))
        .text("Bucket", &request.bucket)
        .text("Key", &request.key)
        .etag("ETag", *etag);
    if let Some(checksum) = checksum {
        write_checksum(&mut document, checksum, etag.parts, true);
    }
    let mut response = document.reply();
    version::insert_new(response.headers_mut(), named);
    response
}
