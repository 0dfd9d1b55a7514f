//! PutObject: stores the body, then commits it as the object's current version.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::storage_class;
use cairn_gateway_data::Intake;
use cairn_gateway_protocol::acl::Asked;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_gateway_protocol::{attributes, checksum};
use cairn_gateway_sse::{self as sse, Sealing};
use cairn_storage_api::meta::command::WriteCondition;
use cairn_storage_api::meta::commands::{MaybeReplica, Written};
use cairn_storage_api::meta::record::{ETag, Label};
use cairn_storage_api::meta::{Rejection, commands};
use cairn_storage_base::types::{MAX_INLINE_LEN, now_ms};
use http::Response;

use super::response::{insert_checksum, insert_etag, insert_expiration};
use super::{append, check_put_length, conditions, group, max_put_length, replica, version};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html>
///
/// Validates the headers before reading the body. For large bodies it also checks preconditions and quota early; the
/// state machine checks both again at commit.
pub async fn handle(access: Access, request: Request) -> Reply {
    if cairn_gateway_protocol::append::is_append(&request.headers) {
        if replica::is_marked(&request.headers) {
            return Err(S3Error::with(Code::InvalidArgument, "An append cannot be a replica or an import."));
        }
        return Box::pin(append::handle(access, request)).await;
    }
    put(access, request).await
}

/// Handles a PutObject that writes a whole object, as opposed to an append.
pub(super) async fn put(access: Access, request: Request) -> Reply {
    if request.version != Version::Current {
        return Err(S3Error::with(Code::InvalidArgument, "This operation does not accept a version-id."));
    }
    let marks = replica::marks(&access, &request)?;
    let imported_etag = if marks.is_some() { replica::imported_etag(&access, &request)? } else { None };
    let Request { headers, payload, body, .. } = request;
    let attributes = attributes::from_headers(&headers)?;
    cairn_gateway_protocol::limits::check_stored_headers(&attributes)?;
    let acl = Asked::from_headers(&headers)?;
    let lock = group::requested_lock(&access, &headers).await?;
    replica::admit(&access, marks.as_deref(), replica::REPLICATE_OBJECT).await?;
    let tags = Tags::from_headers(&headers)?.encode();
    let class = storage_class::wanted(&headers, access.gateway().settings())?;
    let condition = conditions::write_condition(&headers)?;
    // `curl -X PUT` sends no length. That creates a folder marker, but for any other key it is probably a mistake, which
    // would replace the object with an empty one.
    let open_body = if access.key().ends_with('/') { Intake::up_to_with_optional_length } else { Intake::up_to };
    let mut intake = open_body(max_put_length(&access), &headers, payload, body.into_body())?;
    check_put_length(&access, intake.length)?;
    access.admit_acl(&acl).await?;
    if tags.is_some() {
        access.admit_tags().await?;
    }
    group::admit_condition(&access, &condition).await?;
    intake.checksum = intake.checksum.or(checksum::DEFAULT);
    let sealing = Sealing::new(&access, &headers).await?;
    intake.key = sealing.as_ref().map(Sealing::key);
    if condition != WriteCondition::Always && intake.length > MAX_INLINE_LEN as u64 {
        let current = group::current_etag(&access).await?;
        condition
            .judge(current.as_ref())
            .map_err(|rejection| group::rejected_write(rejection, access.key(), &condition))?;
    }

    let (stored, _, pending) = group::store(&access, access.entry().group, intake, None).await?;
    let kept = sse::kept(sealing.as_ref(), attributes, stored.seal)?;
    let checksum = sse::kept_checksum(sealing.as_ref().map(Sealing::key).as_ref(), stored.checksum.as_ref())?;
    // Clients verify downloads against an ETag that should be the MD5, so only another kind can be replaced.
    let is_opaque = || sealing.as_ref().is_some_and(|sealing| !sealing.key().tells_md5());
    let etag = imported_etag
        .filter(|etag| etag.parts.is_none() && is_opaque())
        .unwrap_or(ETag { md5: stored.md5, parts: None });
    let command = |bucket, body| {
        let (owner, label) = access.new_object_owner_and_acl(&acl);
        let mut attributes = kept.clone();
        attributes.set_label(Label::Acl, label);
        attributes.set_label(Label::Lock, lock.label(access.found().lock.as_ref(), now_ms()));
        attributes.set_label(Label::Tags, tags.clone());
        attributes.set_label(Label::StorageClass, class.clone());
        if let Some(marks) = &marks {
            marks.insert(&mut attributes);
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
        sse::holds(&access, sealing.as_ref()).then_some(MaybeReplica(command))
    };
    match group::publish(&access, access.entry(), stored.body.clone(), stored.since, command).await? {
        Ok(Some(Written::New(record))) => {
            pending.finish().await;
            let mut response = Response::new(Body::empty());
            insert_etag(&record.etag, response.headers_mut());
            version::insert_new(response.headers_mut(), (record.version, record.null));
            append::insert_size(response.headers_mut(), &headers, &record);
            insert_expiration(response.headers_mut(), &access.found(), access.key(), &record);
            sse::insert_new(response.headers_mut(), &record.attributes, &headers);
            if let Some(checksum) = &stored.checksum {
                insert_checksum(checksum, None, response.headers_mut());
            }
            Ok(response)
        }
        Ok(Some(Written::AlreadyReplicated(version))) => {
            pending.finish().await;
            let mut response = Response::new(Body::empty());
            insert_etag(&etag, response.headers_mut());
            version::insert_replica(response.headers_mut(), version);
            Ok(response)
        }
        Ok(None) => Err(sse::changed()),
        Err(Rejection::Invalid) if marks.as_ref().is_some_and(|marks| marks.replica.is_some()) => {
            Err(replica::not_versioned())
        }
        Err(rejection) => Err(group::rejected_write(rejection, access.key(), &condition)),
    }
}
