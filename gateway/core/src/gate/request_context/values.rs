//! The values of the condition keys that only some operations have. A policy sees the same value that the operation
//! goes on to use.
//!
//! A copy has the source's tags unless its tagging directive is `REPLACE`, and an append has those of the existing
//! object. A rename has the object's tags, ACL, storage class and encryption. Parts and the completion of an upload
//! have the values that it was created with. For `s3:DeleteObject`, `s3:if-match` is a rename's condition on its
//! source, or the `ETag` of each entry of `DeleteObjects`. Grants in a body count as `s3:x-amz-grant-*`, in the form
//! `id=ID,uri=URI`. `s3:max-keys` is at most 1,000.

use cairn_gateway_policy::{ConditionContext, key_id_for_conditions};
use cairn_gateway_protocol::acl::{Acl, CannedAcl};
use cairn_gateway_protocol::attributes::{parse_website_redirect, to_header_value};
use cairn_gateway_protocol::bucket_name::strip_view_suffix;
use cairn_gateway_protocol::copy_source::CopySource;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_gateway_protocol::params::parse_capped_page_limit;
use cairn_gateway_protocol::table::ConditionKeySet;
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel, VersionLock};
use cairn_storage_base::types::UserId;
use http::{HeaderMap, HeaderValue};

use super::{
    AuthorizationContext, ENCRYPTION_HEADER_KEYS, PARAMETER_KEYS, REQUEST_OBJECT_TAG_KEYS, REQUEST_OBJECT_TAG_PREFIX,
    first_header_value,
};
use crate::bucket::Bucket;
use crate::gate::abac;
use crate::{encryption, storage_class};

const CANNED_ACL_HEADER: &str = "x-amz-acl";

/// The ACL grant headers and their condition keys. If such a header is repeated, operations read all of its values.
const GRANT_HEADER_KEYS: [(&str, &str); 5] = [
    ("x-amz-grant-full-control", "s3:x-amz-grant-full-control"),
    ("x-amz-grant-read", "s3:x-amz-grant-read"),
    ("x-amz-grant-read-acp", "s3:x-amz-grant-read-acp"),
    ("x-amz-grant-write", "s3:x-amz-grant-write"),
    ("x-amz-grant-write-acp", "s3:x-amz-grant-write-acp"),
];

/// Headers of which operations read only the first value, each with the key set that it belongs to and its condition
/// key.
const FIRST_VALUE_HEADERS: [(ConditionKeySet, &str, &str); 4] = [
    (ConditionKeySet::ACL, CANNED_ACL_HEADER, "s3:x-amz-acl"),
    (ConditionKeySet::METADATA_DIRECTIVE, "x-amz-metadata-directive", "s3:x-amz-metadata-directive"),
    (ConditionKeySet::OWNERSHIP, "x-amz-object-ownership", "s3:x-amz-object-ownership"),
    (ConditionKeySet::STORAGE_CLASS, "x-amz-storage-class", "s3:x-amz-storage-class"),
];

/// The canned ACLs that grant something to others, and so can be recognized in a stored ACL.
const RECOGNIZABLE_CANNED_ACLS: [&str; 6] = [
    "public-read",
    "public-read-write",
    "authenticated-read",
    "bucket-owner-read",
    "bucket-owner-full-control",
    "log-delivery-write",
];

impl AuthorizationContext {
    /// Returns a copy of the context for a request whose resulting object keeps the stored attributes of a multipart
    /// upload or of the object being renamed.
    ///
    /// # Errors
    /// `InternalError` for tags that cannot be read.
    pub fn with_stored_attributes(
        &self,
        attributes: &ObjectAttributes,
        owner: UserId,
        bucket: &Bucket,
    ) -> Result<Self, S3Error> {
        let mut headers = encryption::rebuild_encryption_headers(attributes);
        if attributes.label(VersionLabel::StorageClass).is_some() {
            headers.insert("x-amz-storage-class", HeaderValue::from_static(storage_class::from_attributes(attributes)));
        }
        if let Some(redirect) = attributes.website_redirect.as_deref().and_then(to_header_value) {
            headers.insert("x-amz-website-redirect-location", redirect);
        }
        headers.extend(self.stored_acl_headers(attributes, owner, bucket));
        let VersionLock { retention, legal_hold } =
            VersionLock::decode_or_lock_forever(attributes.label(VersionLabel::Lock));
        Ok(Self {
            attribute_headers: headers.into(),
            tags: TagSet::decode(attributes.label(VersionLabel::Tags))?,
            lock: Some(lock::RequestedLock { retention, legal_hold }),
            deferred_keys: self.deferred_keys.without(ConditionKeySet::ATTRIBUTES),
            ..self.clone()
        })
    }

    /// Returns a copy of the context for writing a past version of an object again, as a PutObject with its attributes
    /// would. The new version does not get the old one's lock.
    ///
    /// # Errors
    /// `InternalError` for tags that cannot be read.
    pub fn for_restored_version(
        &self,
        attributes: &ObjectAttributes,
        owner: UserId,
        bucket: &Bucket,
    ) -> Result<Self, S3Error> {
        let stored =
            self.for_source_read(RequestedVersion::Current).with_stored_attributes(attributes, owner, bucket)?;
        let keys = ConditionKeySet::ATTRIBUTES.union(ConditionKeySet::CREATION);
        let lock = Some(lock::RequestedLock::default());
        Ok(Self { keys, creates_object: true, lock, ..stored })
    }

    /// Adjusts the context for a part sent by the upload's initiator. An upload does not record how its ACL and default
    /// storage class were spelled, its redirect may be encrypted, and its remaining retention days shrink. So the
    /// condition keys for these stay deferred (treated as unknown), which is safe because they were evaluated for this
    /// caller when the upload was created.
    pub fn for_upload_initiator(self, attributes: &ObjectAttributes) -> Self {
        let class = if attributes.label(VersionLabel::StorageClass).is_some() {
            ConditionKeySet::NONE
        } else {
            ConditionKeySet::STORAGE_CLASS
        };
        Self {
            deferred_keys: ConditionKeySet::ACL
                .union(ConditionKeySet::REDIRECT)
                .union(ConditionKeySet::LOCK)
                .union(class),
            ..self
        }
    }

    /// Returns the headers that would request the stored ACL. The request's own canned ACL is used only if it expands
    /// to the same grants.
    fn stored_acl_headers(&self, attributes: &ObjectAttributes, owner: UserId, bucket: &Bucket) -> HeaderMap {
        let label = attributes.label(VersionLabel::Acl).filter(|_| bucket.ownership.enables_acls());
        let acl = Acl::decode_or_owner_only_if_absent(label, owner);
        let requested_name = self.headers.get(CANNED_ACL_HEADER).and_then(|name| name.to_str().ok());
        let recognizable = RECOGNIZABLE_CANNED_ACLS.into_iter().filter(|_| label.is_some());
        let has_same_grants = |name: &&str| {
            CannedAcl::from_name(name).is_some_and(|canned| canned.to_acl(owner, bucket.entry.owner) == acl)
        };
        let canned = requested_name.into_iter().chain(recognizable).find(has_same_grants);
        let mut headers = HeaderMap::new();
        match canned.and_then(|name| HeaderValue::from_str(name).ok()) {
            Some(name) => drop(headers.insert(CANNED_ACL_HEADER, name)),
            None if label.is_some() => headers = acl.to_grant_headers(),
            None => {}
        }
        headers
    }

    /// Adds the values of the operation's own condition keys. A value that cannot be parsed is left out, because the
    /// operation rejects the request anyway.
    pub(super) fn push_operation_keys(&self, context: &mut ConditionContext<'static>, now_ms: u64) {
        if self.keys == ConditionKeySet::NONE {
            return;
        }
        self.deferred_keys.prefixes().for_each(|prefix| context.defer_key_prefix(prefix));
        let known_keys = self.keys.without(self.deferred_keys);
        if known_keys.contains(ConditionKeySet::LISTING) {
            self.push_listing_keys(context);
        }
        self.push_attribute_keys(known_keys, context);
        self.push_tag_keys(known_keys, context);
        if known_keys.contains(ConditionKeySet::RETENTION) || known_keys.contains(ConditionKeySet::LEGAL_HOLD) {
            let lock = self.lock.or_else(|| lock::RequestedLock::from_headers(&self.headers, 0).ok());
            lock.unwrap_or_default().add_condition_keys(context, now_ms);
        }
        if let Some(etag) = self.if_match.as_ref().filter(|_| known_keys.contains(ConditionKeySet::IF_MATCH)) {
            context.push("s3:if-match", etag.clone());
        }
        // A policy that demands `s3:if-none-match` forbids overwriting, which an ETag there does not prevent.
        if known_keys.contains(ConditionKeySet::IF_NONE_MATCH)
            && self.headers.get("if-none-match").is_some_and(|value| value == "*")
        {
            context.push("s3:if-none-match", "*");
        }
        if known_keys.contains(ConditionKeySet::COPY_SOURCE)
            && let Ok(source) = CopySource::from_headers(&self.headers)
        {
            // A view counts as its bucket, so that copying from a snapshot does not evade a Deny.
            context.push("s3:x-amz-copy-source", format!("{}/{}", strip_view_suffix(&source.bucket), source.key));
        }
        if known_keys.contains(ConditionKeySet::CREATION) {
            context.push("s3:objectcreationoperation", self.creates_object);
        }
    }

    fn push_listing_keys(&self, context: &mut ConditionContext<'static>) {
        for (parameter, key) in PARAMETER_KEYS {
            let Some(value) = self.query.get(parameter) else { continue };
            let page_len =
                (*parameter == "max-keys").then(|| parse_capped_page_limit(&self.query, "max-keys").ok()).flatten();
            context.push(*key, page_len.map_or_else(|| value.to_owned(), |len| len.to_string()));
        }
    }

    fn push_attribute_keys(&self, known_keys: ConditionKeySet, context: &mut ConditionContext<'static>) {
        let headers = &*self.attribute_headers;
        for (_, name, key) in FIRST_VALUE_HEADERS.into_iter().filter(|(set, ..)| known_keys.contains(*set)) {
            if let Some(value) = first_header_value(headers, name) {
                context.push(key, value);
            }
        }
        for (name, key) in GRANT_HEADER_KEYS.into_iter().filter(|_| known_keys.contains(ConditionKeySet::ACL)) {
            let lines = headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
            let lines: Vec<_> = lines.filter(|line| line.split(',').any(|grant| !grant.trim().is_empty())).collect();
            if !lines.is_empty() {
                context.push(key, lines.join(","));
            }
        }
        for (name, key) in ENCRYPTION_HEADER_KEYS.iter().filter(|_| known_keys.contains(ConditionKeySet::ENCRYPTION)) {
            match first_header_value(headers, name) {
                Some(id) if *name == encryption::KMS_KEY_ID_HEADER => {
                    context.push(*key, key_id_for_conditions(&id).to_owned())
                }
                Some(value) => context.push(*key, value),
                None => {}
            }
        }
        if known_keys.contains(ConditionKeySet::REDIRECT)
            && let Ok(Some(redirect)) = parse_website_redirect(headers)
            && let Some(header_value) = to_header_value(&redirect)
        {
            context.push(
                "s3:x-amz-website-redirect-location",
                String::from_utf8_lossy(header_value.as_bytes()).into_owned(),
            );
        }
    }

    fn push_tag_keys(&self, known_keys: ConditionKeySet, context: &mut ConditionContext<'static>) {
        for (key, value) in self.tags.iter() {
            if known_keys.contains(ConditionKeySet::OBJECT_TAGS) {
                context.push(format!("{REQUEST_OBJECT_TAG_PREFIX}{key}"), value.to_owned());
                context.push(REQUEST_OBJECT_TAG_KEYS, key.to_owned());
            }
            if known_keys.contains(ConditionKeySet::BUCKET_TAGS) {
                context.push(format!("{}{key}", abac::REQUEST_TAG_PREFIX), value.to_owned());
            }
            if known_keys.contains(ConditionKeySet::BUCKET_TAG_KEYS) {
                context.push(abac::TAG_KEYS, key.to_owned());
            }
        }
    }
}

#[cfg(test)]
#[path = "values_test.rs"]
mod tests;
