//! The values of the condition keys that only some operations have. A policy sees the same value that the operation
//! goes on to use.
//!
//! A copy has the source's tags unless its tagging directive is `REPLACE`, and an append has those of the existing
//! object. A rename has the object's tags, ACL, storage class and encryption. Parts and the completion of an upload
//! have the values that it was created with. For `s3:DeleteObject`, `s3:if-match` is a rename's condition on its
//! source, or the `ETag` of each entry of `DeleteObjects`. Grants in a body count as `s3:x-amz-grant-*`, in the form
//! `id=ID,uri=URI`. `s3:max-keys` is at most 1,000.

use cairn_gateway_policy::{Context, key_id_for_conditions};
use cairn_gateway_protocol::acl::{Acl, Canned};
use cairn_gateway_protocol::attributes::{as_sent, website_redirect};
use cairn_gateway_protocol::bucket_name::without_view;
use cairn_gateway_protocol::copy_source::CopySource;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::params::max_entries;
use cairn_gateway_protocol::table::KeySet;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::record::{Attributes, Label, Lock};
use cairn_storage_base::types::UserId;
use http::{HeaderMap, HeaderValue};

use super::{ENCRYPTION, PARAMETERS, REQUEST_TAG, REQUEST_TAG_KEYS, RequestContext, text};
use crate::bucket::Bucket;
use crate::gate::abac;
use crate::{encryption, storage_class};

const CANNED_ACL: &str = "x-amz-acl";

/// The ACL grant headers and their condition keys. If such a header is repeated, operations read all of its values.
const GRANTS: [(&str, &str); 5] = [
    ("x-amz-grant-full-control", "s3:x-amz-grant-full-control"),
    ("x-amz-grant-read", "s3:x-amz-grant-read"),
    ("x-amz-grant-read-acp", "s3:x-amz-grant-read-acp"),
    ("x-amz-grant-write", "s3:x-amz-grant-write"),
    ("x-amz-grant-write-acp", "s3:x-amz-grant-write-acp"),
];

/// Headers of which operations read only the first value, each with the key set that it belongs to and its condition
/// key.
const FIRST_VALUE_HEADERS: [(KeySet, &str, &str); 4] = [
    (KeySet::ACL, CANNED_ACL, "s3:x-amz-acl"),
    (KeySet::METADATA_DIRECTIVE, "x-amz-metadata-directive", "s3:x-amz-metadata-directive"),
    (KeySet::OWNERSHIP, "x-amz-object-ownership", "s3:x-amz-object-ownership"),
    (KeySet::STORAGE_CLASS, "x-amz-storage-class", "s3:x-amz-storage-class"),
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

impl RequestContext {
    /// Returns a copy of the context for a request whose resulting object keeps the stored attributes of a multipart
    /// upload or of the object being renamed.
    ///
    /// # Errors
    /// `InternalError` for tags that cannot be read.
    pub fn with_stored(&self, attributes: &Attributes, owner: UserId, found: &Bucket) -> Result<Self, S3Error> {
        let mut headers = encryption::as_asked(attributes);
        if attributes.label(Label::StorageClass).is_some() {
            headers.insert("x-amz-storage-class", HeaderValue::from_static(storage_class::name(attributes)));
        }
        if let Some(redirect) = attributes.website_redirect.as_deref().and_then(as_sent) {
            headers.insert("x-amz-website-redirect-location", redirect);
        }
        headers.extend(self.stored_acl(attributes, owner, found));
        let Lock { retention, legal_hold } = Lock::decode(attributes.label(Label::Lock));
        Ok(Self {
            attributes: headers.into(),
            tags: Tags::decode(attributes.label(Label::Tags))?,
            lock: Some(lock::Asked { retention, legal_hold }),
            deferred: self.deferred.without(KeySet::ATTRIBUTES),
            ..self.clone()
        })
    }

    /// Returns a copy of the context for writing a past version of an object again, as a PutObject with its attributes
    /// would. The new version does not get the old one's lock.
    ///
    /// # Errors
    /// `InternalError` for tags that cannot be read.
    pub fn of_past_version(&self, attributes: &Attributes, owner: UserId, found: &Bucket) -> Result<Self, S3Error> {
        let stored = self.of_source(Version::Current).with_stored(attributes, owner, found)?;
        let (keys, lock) = (KeySet::ATTRIBUTES.and(KeySet::CREATION), Some(lock::Asked::default()));
        Ok(Self { keys, creates: true, lock, ..stored })
    }

    /// Adjusts the context for a part sent by the upload's initiator. An upload does not record how its ACL and default
    /// storage class were spelled, its redirect may be encrypted, and its remaining retention days shrink. So the
    /// condition keys for these stay deferred (treated as unknown), which is safe because they were evaluated for this
    /// caller when the upload was created.
    pub fn of_initiator(self, attributes: &Attributes) -> Self {
        let class = if attributes.label(Label::StorageClass).is_some() { KeySet::NONE } else { KeySet::STORAGE_CLASS };
        Self { deferred: KeySet::ACL.and(KeySet::REDIRECT).and(KeySet::LOCK).and(class), ..self }
    }

    /// Returns the headers that would request the stored ACL. The request's own canned ACL is used only if it expands
    /// to the same grants.
    fn stored_acl(&self, attributes: &Attributes, owner: UserId, found: &Bucket) -> HeaderMap {
        let label = attributes.label(Label::Acl).filter(|_| found.ownership.has_acls());
        let acl = Acl::decode(label, owner);
        let claimed = self.headers.get(CANNED_ACL).and_then(|name| name.to_str().ok());
        let recognizable = RECOGNIZABLE_CANNED_ACLS.into_iter().filter(|_| label.is_some());
        let means_the_same =
            |name: &&str| Canned::named(name).is_some_and(|canned| canned.list(owner, found.entry.owner) == acl);
        let canned = claimed.into_iter().chain(recognizable).find(means_the_same);
        let mut headers = HeaderMap::new();
        match canned.and_then(|name| HeaderValue::from_str(name).ok()) {
            Some(name) => drop(headers.insert(CANNED_ACL, name)),
            None if label.is_some() => headers = acl.headers(),
            None => {}
        }
        headers
    }

    /// Adds the values of the operation's own condition keys. A value that cannot be parsed is left out, because the
    /// operation rejects the request anyway.
    pub(super) fn push_operation_keys(&self, context: &mut Context<'static>, now_ms: u64) {
        if self.keys == KeySet::NONE {
            return;
        }
        self.deferred.prefixes().for_each(|prefix| context.leave_open(prefix));
        let known = self.keys.without(self.deferred);
        if known.has(KeySet::LISTING) {
            self.push_listing(context);
        }
        self.push_attributes(known, context);
        self.push_tags(known, context);
        if known.has(KeySet::RETENTION) || known.has(KeySet::LEGAL_HOLD) {
            let lock = self.lock.or_else(|| lock::Asked::from_headers(&self.headers, 0).ok());
            lock.unwrap_or_default().tell(context, now_ms);
        }
        if let Some(etag) = self.if_match.as_ref().filter(|_| known.has(KeySet::IF_MATCH)) {
            context.push("s3:if-match", etag.clone());
        }
        // A policy that demands `s3:if-none-match` forbids overwriting, which an ETag there does not prevent.
        if known.has(KeySet::IF_NONE_MATCH) && self.headers.get("if-none-match").is_some_and(|value| value == "*") {
            context.push("s3:if-none-match", "*");
        }
        if known.has(KeySet::COPY_SOURCE)
            && let Ok(source) = CopySource::from_headers(&self.headers)
        {
            // A view counts as its bucket, so that copying from a snapshot does not evade a Deny.
            context.push("s3:x-amz-copy-source", format!("{}/{}", without_view(&source.bucket), source.key));
        }
        if known.has(KeySet::CREATION) {
            context.push("s3:objectcreationoperation", self.creates);
        }
    }

    fn push_listing(&self, context: &mut Context<'static>) {
        for (parameter, key) in PARAMETERS {
            let Some(value) = self.query.get(parameter) else { continue };
            let page_len = (*parameter == "max-keys").then(|| max_entries(&self.query, "max-keys").ok()).flatten();
            context.push(*key, page_len.map_or_else(|| value.to_owned(), |len| len.to_string()));
        }
    }

    fn push_attributes(&self, known: KeySet, context: &mut Context<'static>) {
        let headers = &*self.attributes;
        for (_, name, key) in FIRST_VALUE_HEADERS.into_iter().filter(|(set, ..)| known.has(*set)) {
            if let Some(value) = text(headers, name) {
                context.push(key, value);
            }
        }
        for (name, key) in GRANTS.into_iter().filter(|_| known.has(KeySet::ACL)) {
            let lines = headers.get_all(name).iter().map(|line| String::from_utf8_lossy(line.as_bytes()));
            let lines: Vec<_> = lines.filter(|line| line.split(',').any(|grant| !grant.trim().is_empty())).collect();
            if !lines.is_empty() {
                context.push(key, lines.join(","));
            }
        }
        for (name, key) in ENCRYPTION.iter().filter(|_| known.has(KeySet::ENCRYPTION)) {
            match text(headers, name) {
                Some(id) if *name == encryption::KEY_ID => context.push(*key, key_id_for_conditions(&id).to_owned()),
                Some(value) => context.push(*key, value),
                None => {}
            }
        }
        if known.has(KeySet::REDIRECT)
            && let Ok(Some(redirect)) = website_redirect(headers)
            && let Some(sent) = as_sent(&redirect)
        {
            context.push("s3:x-amz-website-redirect-location", String::from_utf8_lossy(sent.as_bytes()).into_owned());
        }
    }

    fn push_tags(&self, known: KeySet, context: &mut Context<'static>) {
        for (key, value) in self.tags.iter() {
            if known.has(KeySet::OBJECT_TAGS) {
                context.push(format!("{REQUEST_TAG}{key}"), value.to_owned());
                context.push(REQUEST_TAG_KEYS, key.to_owned());
            }
            if known.has(KeySet::BUCKET_TAGS) {
                context.push(format!("{}{key}", abac::REQUEST_TAG), value.to_owned());
            }
            if known.has(KeySet::BUCKET_TAG_KEYS) {
                context.push(abac::TAG_KEYS, key.to_owned());
            }
        }
    }
}

#[cfg(test)]
#[path = "values_test.rs"]
mod tests;
