//! Extracts what authorization needs from a metadata group's responses: the object and the settings epoch (the version
//! number of the bucket's settings).

use cairn_gateway_protocol::acl::Acl;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::record::{Label, VersionRecord};
use cairn_storage_api::meta::{Answer, Query};

use super::evaluation::Of;

/// Calls `ask` with the object's owner, ACL and tags.
pub(super) fn with_object<T>(object: &VersionRecord, ask: impl FnOnce(Of<'_>) -> T) -> Result<T, S3Error> {
    let list = Acl::decode(object.attributes.label(Label::Acl), object.owner);
    let tags = Tags::decode(object.attributes.label(Label::Tags))?;
    Ok(ask((object.owner, &list, &tags)))
}

/// Whether `matches` holds for the object with any of the `later` tag sets in place of its own.
pub(super) fn with_later_tags(object: &VersionRecord, later: &[Tags], matches: impl Fn(Of<'_>) -> bool) -> bool {
    let acl = || Acl::decode(object.attributes.label(Label::Acl), object.owner);
    later.iter().any(|tags| matches((object.owner, &acl(), tags)))
}

/// Returns the object in a response, with the object key taken from the query.
pub(super) fn object_in<'a>(answer: &'a Answer, query: &'a Query) -> Option<(&'a str, &'a VersionRecord)> {
    let object = match answer {
        Answer::Object { object, .. } => object.as_ref().map(|object| &object.record),
        Answer::ObjectParts { record, .. } | Answer::Annotations { record, .. } => record.as_deref(),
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
pub(super) fn settings(answer: &Answer) -> Option<Option<u64>> {
    match answer {
        Answer::Bucket(bucket) => Some(bucket.as_ref().map(|(_, epoch)| *epoch)),
        Answer::BucketSettings { settings, .. }
        | Answer::Object { settings, .. }
        | Answer::ObjectParts { settings, .. }
        | Answer::Annotations { settings, .. }
        | Answer::List { settings, .. }
        | Answer::Versions { settings, .. }
        | Answer::Upload { settings, .. }
        | Answer::Parts { settings, .. }
        | Answer::Uploads { settings, .. } => Some(*settings),
        Answer::History(answer) => answer.settings(),
        _ => None,
    }
}
