//! Extracts what authorization needs from a metadata group's responses: the object and the settings epoch (the version
//! number of the bucket's settings).

use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::record::{VersionLabel, VersionRecord};
use cairn_storage_api::meta::{Query, QueryResponse};

use super::evaluation::ObjectFacts;

/// Calls `evaluate` with the object's owner, ACL and tags.
pub(super) fn with_object_facts<T>(
    object: &VersionRecord,
    evaluate: impl FnOnce(ObjectFacts<'_>) -> T,
) -> Result<T, S3Error> {
    let acl = Acl::decode_or_owner_only_if_absent(object.attributes.label(VersionLabel::Acl), object.owner);
    let tags = TagSet::decode(object.attributes.label(VersionLabel::Tags))?;
    Ok(evaluate(ObjectFacts { owner: object.owner, acl: &acl, tags: &tags }))
}

/// Whether `matches` holds for the object with any of the `later_tags` tag sets in place of its own.
pub(super) fn any_with_later_tags(
    object: &VersionRecord,
    later_tags: &[TagSet],
    matches: impl Fn(ObjectFacts<'_>) -> bool,
) -> bool {
    let acl = || Acl::decode_or_owner_only_if_absent(object.attributes.label(VersionLabel::Acl), object.owner);
    later_tags.iter().any(|tags| matches(ObjectFacts { owner: object.owner, acl: &acl(), tags }))
}

/// Returns the object in a response, with the object key taken from the query.
pub(super) fn object_in_response<'a>(
    response: &'a QueryResponse,
    query: &'a Query,
) -> Option<(&'a str, &'a VersionRecord)> {
    let object = match response {
        QueryResponse::Object { object, .. } => object.as_ref().map(|object| &object.record),
        QueryResponse::ObjectParts { record, .. } | QueryResponse::Annotations { record, .. } => record.as_deref(),
        _ => None,
    };
    let key = match query {
        Query::Object { key, .. } | Query::ObjectParts { key, .. } | Query::Annotations { key, .. } => {
            Some(key.as_str())
        }
        _ => None,
    };
    key.zip(object)
}

/// Returns the settings epoch in a response that carries one, or `Some(None)` if the metadata group does not know the
/// bucket.
pub(super) fn settings_epoch_in(response: &QueryResponse) -> Option<Option<u64>> {
    match response {
        QueryResponse::Bucket(bucket) => Some(bucket.as_ref().map(|(_, epoch)| *epoch)),
        QueryResponse::BucketSettings { settings, .. }
        | QueryResponse::Object { settings, .. }
        | QueryResponse::ObjectParts { settings, .. }
        | QueryResponse::Annotations { settings, .. }
        | QueryResponse::List { settings, .. }
        | QueryResponse::Versions { settings, .. }
        | QueryResponse::Upload { settings, .. }
        | QueryResponse::Parts { settings, .. }
        | QueryResponse::Uploads { settings, .. } => Some(*settings),
        QueryResponse::History(response) => response.settings_epoch(),
        _ => None,
    }
}
