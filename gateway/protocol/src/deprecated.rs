//! The released names of renamed types, methods and constants. No other code in the workspace uses them.

use std::fmt;

use axum::body::Body;
use bytes::Bytes;
use cairn_gateway_policy::{ConditionContext, IpNetwork};
use cairn_storage_api::meta::record::{BucketObjectLock, Checksum, ChecksumAlgorithm, ETag, VersionSelector};
use cairn_storage_base::types::UserId;
use http::{HeaderMap, Response};

use crate::acl::{Acl, AclCaller, AclPermission, CannedAcl, Grantee, ObjectOwnership, RequestedAcl};
use crate::auth::{
    AuthError, AwsChunkedDecoder, PayloadEncoding, SignatureLocation, SignatureRules, SignedRequest, SigningKeyCache,
};
use crate::checksum::RequestedChecksum;
use crate::cors::{CorsConfiguration, CorsRequest, CorsRule};
use crate::error::{Code, S3Error};
use crate::lock::RequestedLock;
use crate::operation::{RequestTarget, RequestedVersion, ResourceLevel};
use crate::origin::{ClientOrigin, RemotePeer};
use crate::table::{ConditionKeySet, OperationSpec};
use crate::tags::TagSet;
use crate::website::{WebsiteConfiguration, WebsiteRequest};
use crate::xml::{KeyEncoding, XmlDocument, XmlElement, XmlReader, XmlSchema};

impl Acl {
    #[deprecated(note = "renamed to `encode_unless_default`")]
    pub fn encode(&self, owner: UserId) -> Option<Bytes> {
        self.encode_unless_default(owner)
    }

    #[deprecated(note = "renamed to `decode_or_owner_only_if_absent`")]
    pub fn decode(bytes: Option<&Bytes>, owner: UserId) -> Self {
        Self::decode_or_owner_only_if_absent(bytes, owner)
    }

    #[deprecated(note = "renamed to `owner_only`")]
    pub fn of_owner(owner: UserId) -> Self {
        Self::owner_only(owner)
    }

    #[deprecated(note = "renamed to `allows`")]
    pub fn grants(&self, caller: AclCaller, required: AclPermission) -> bool {
        self.allows(caller, required)
    }

    #[deprecated(note = "renamed to `allows_without_grants_to_user`")]
    pub fn grants_without(&self, ignored_user: Option<UserId>, caller: AclCaller, required: AclPermission) -> bool {
        self.allows_without_grants_to_user(ignored_user, caller, required)
    }

    #[deprecated(note = "renamed to `to_grant_headers`")]
    pub fn headers(&self) -> HeaderMap {
        self.to_grant_headers()
    }
}

impl AclPermission {
    #[deprecated(note = "renamed to `from_name`")]
    pub fn named(name: &str) -> Option<Self> {
        Self::from_name(name)
    }

    #[deprecated(note = "renamed to `for_bucket_action`")]
    pub fn of_bucket(action: &str) -> Option<Self> {
        Self::for_bucket_action(action)
    }

    #[deprecated(note = "renamed to `for_object_action`")]
    pub fn of_object(action: &str) -> Option<Self> {
        Self::for_object_action(action)
    }
}

impl CannedAcl {
    #[deprecated(note = "renamed to `from_name`")]
    pub fn named(name: &str) -> Option<Self> {
        Self::from_name(name)
    }

    #[deprecated(note = "renamed to `to_acl`")]
    pub fn list(self, owner: UserId, bucket_owner: UserId) -> Acl {
        self.to_acl(owner, bucket_owner)
    }
}

impl ClientOrigin {
    #[deprecated(note = "renamed to `resolve`")]
    pub fn of(peer: RemotePeer, headers: &HeaderMap, trusted_proxies: &[IpNetwork]) -> Self {
        Self::resolve(peer, headers, trusted_proxies)
    }
}

impl ConditionKeySet {
    #[deprecated(note = "renamed to `union`")]
    pub const fn and(self, other: Self) -> Self {
        self.union(other)
    }

    #[deprecated(note = "renamed to `contains`")]
    pub const fn has(self, other: Self) -> bool {
        self.contains(other)
    }

    #[deprecated(note = "renamed to `for_key`")]
    pub fn of_key(key: &str) -> Self {
        Self::for_key(key)
    }

    #[deprecated(note = "renamed to `for_action`")]
    pub fn of_action(action: &str) -> Self {
        Self::for_action(action)
    }
}

impl CorsConfiguration {
    #[deprecated(note = "renamed to `add_headers_if_allowed`")]
    pub fn add_headers(&self, request: &CorsRequest<'_>, response_headers: &mut HeaderMap) -> bool {
        self.add_headers_if_allowed(request, response_headers)
    }

    #[deprecated(note = "renamed to `memory_size`")]
    pub fn weight(&self) -> usize {
        self.memory_size()
    }
}

impl CorsRule {
    #[deprecated(note = "renamed to `validate`")]
    pub fn check(&self) -> Result<(), S3Error> {
        self.validate()
    }
}

impl Grantee {
    #[deprecated(note = "renamed to `from_group_uri`")]
    pub fn group(uri: &str) -> Option<Self> {
        Self::from_group_uri(uri)
    }
}

impl ObjectOwnership {
    #[deprecated(note = "renamed to `enables_acls`")]
    pub fn has_acls(self) -> bool {
        self.enables_acls()
    }

    #[deprecated(note = "renamed to `encode_unless_default`")]
    pub fn encode(self) -> Option<Bytes> {
        self.encode_unless_default()
    }

    #[deprecated(note = "renamed to `from_name`")]
    pub fn named(name: &str) -> Option<Self> {
        Self::from_name(name)
    }
}

impl OperationSpec {
    #[deprecated(note = "renamed to `required_actions`")]
    pub fn actions(&self, version: &RequestedVersion) -> &'static [&'static str] {
        self.required_actions(version)
    }

    #[deprecated(note = "renamed to `is_implemented`")]
    pub fn is_built(&self) -> bool {
        self.is_implemented()
    }
}

impl RequestTarget {
    #[deprecated(note = "renamed to `resource_level`")]
    pub fn level(&self) -> ResourceLevel {
        self.resource_level()
    }

    #[deprecated(note = "renamed to `for_website`")]
    pub fn of_website(bucket: String, raw_path: &str) -> Result<Self, S3Error> {
        Self::for_website(bucket, raw_path)
    }
}

impl RequestedAcl {
    #[deprecated(note = "renamed to `is_owner_only`")]
    pub fn is_owners(&self) -> bool {
        self.is_owner_only()
    }
}

impl RequestedChecksum {
    #[deprecated(note = "renamed to `compute_only`")]
    pub fn computed(algorithm: ChecksumAlgorithm) -> Self {
        Self::compute_only(algorithm)
    }

    #[deprecated(note = "renamed to `or_algorithm`")]
    pub fn or(self, algorithm: ChecksumAlgorithm) -> Self {
        self.or_algorithm(algorithm)
    }

    #[deprecated(note = "renamed to `verify`")]
    pub fn check(&self, computed: Option<&Checksum>, trailers: &HeaderMap) -> Result<(), S3Error> {
        self.verify(computed, trailers)
    }
}

impl RequestedLock {
    #[deprecated(note = "renamed to `add_condition_keys`")]
    pub fn tell(&self, context: &mut ConditionContext<'static>, now_ms: u64) {
        self.add_condition_keys(context, now_ms);
    }

    #[deprecated(note = "renamed to `encode_for_upload`")]
    pub fn label_of_upload(&self) -> Option<Bytes> {
        self.encode_for_upload()
    }

    #[deprecated(note = "renamed to `encode_for_object`")]
    pub fn label(&self, bucket_lock: Option<&BucketObjectLock>, now_ms: u64) -> Option<Bytes> {
        self.encode_for_object(bucket_lock, now_ms)
    }
}

impl RequestedVersion {
    #[deprecated(note = "renamed to `to_selector`")]
    pub fn which(&self) -> Result<VersionSelector, S3Error> {
        self.to_selector()
    }
}

impl S3Error {
    #[deprecated(note = "renamed to `with_message`")]
    pub fn with(code: Code, message: impl Into<String>) -> Self {
        Self::with_message(code, message)
    }

    #[deprecated(note = "renamed to `with_detail`")]
    pub fn detail(self, name: &'static str, value: impl Into<String>) -> Self {
        self.with_detail(name, value)
    }

    #[deprecated(note = "renamed to `with_header`")]
    pub fn header(self, name: http::HeaderName, value: http::HeaderValue) -> Self {
        self.with_header(name, value)
    }

    #[deprecated(note = "renamed to `mark_destination_error`")]
    pub fn of_destination(self) -> Self {
        self.mark_destination_error()
    }
}

impl SignatureRules {
    #[deprecated(note = "renamed to `for_s3`")]
    pub fn s3(region: impl Into<String>) -> Self {
        Self::for_s3(region)
    }
}

impl SignedRequest {
    #[deprecated(note = "renamed to `verify_with_signing_key_cache`")]
    pub fn verify_cached(&self, secret: &str, cache: &SigningKeyCache) -> Result<PayloadEncoding, AuthError> {
        self.verify_with_signing_key_cache(secret, cache)
    }

    #[deprecated(note = "renamed to `signature_location`")]
    pub fn place(&self) -> SignatureLocation {
        self.signature_location()
    }
}

impl TagSet {
    #[deprecated(note = "renamed to `encode_unless_empty`")]
    pub fn encode(&self) -> Option<Bytes> {
        self.encode_unless_empty()
    }

    #[deprecated(note = "renamed to `has_replace_directive`")]
    pub fn are_replaced(headers: &HeaderMap) -> Result<bool, S3Error> {
        Self::has_replace_directive(headers)
    }
}

impl WebsiteConfiguration {
    #[deprecated(note = "renamed to `validate`")]
    pub fn check(&self) -> Result<(), S3Error> {
        self.validate()
    }

    #[deprecated(note = "renamed to `rule_count`")]
    pub fn weight(&self) -> usize {
        self.rule_count()
    }

    #[deprecated(note = "renamed to `find_redirect`")]
    pub fn redirect(&self, request: &WebsiteRequest<'_>, error: Option<u16>) -> Option<(u16, String)> {
        self.find_redirect(request, error)
    }

    #[deprecated(note = "renamed to `resolve_index_key`")]
    pub fn page(&self, key: &str) -> String {
        self.resolve_index_key(key)
    }
}

impl XmlDocument {
    #[deprecated(note = "renamed to `text_element`")]
    pub fn text(&mut self, name: &'static str, value: &str) -> &mut Self {
        self.text_element(name, value)
    }

    #[deprecated(note = "renamed to `optional_element`")]
    pub fn text_opt(&mut self, name: &'static str, value: Option<&str>) -> &mut Self {
        self.optional_element(name, value)
    }

    #[deprecated(note = "renamed to `display_element`")]
    pub fn display(&mut self, name: &'static str, value: impl fmt::Display) -> &mut Self {
        self.display_element(name, value)
    }

    #[deprecated(note = "renamed to `number_element`")]
    pub fn number(&mut self, name: &'static str, number: u64) -> &mut Self {
        self.number_element(name, number)
    }

    #[deprecated(note = "renamed to `etag_element`")]
    pub fn etag(&mut self, name: &'static str, etag: ETag) -> &mut Self {
        self.etag_element(name, etag)
    }

    #[deprecated(note = "renamed to `time_element`")]
    pub fn time(&mut self, name: &'static str, at_ms: u64) -> &mut Self {
        self.time_element(name, at_ms)
    }

    #[deprecated(note = "renamed to `with_namespace`")]
    pub fn within(root: &'static str, namespace: &str) -> Self {
        Self::with_namespace(root, namespace)
    }

    #[deprecated(note = "renamed to `without_namespace`")]
    pub fn plain(root: &'static str) -> Self {
        Self::without_namespace(root)
    }

    #[deprecated(note = "renamed to `open_with_attributes`")]
    pub fn open_with(&mut self, name: &'static str, attributes: &[(&'static str, &str)]) -> &mut Self {
        self.open_with_attributes(name, attributes)
    }

    #[deprecated(note = "renamed to `text_with_untrusted_name`")]
    pub fn named(&mut self, name: &str, value: &str) -> &mut Self {
        self.text_with_untrusted_name(name, value)
    }

    #[deprecated(note = "renamed to `write_text`")]
    pub fn content(&mut self, value: &str) -> &mut Self {
        self.write_text(value)
    }

    #[deprecated(note = "renamed to `unescaped_element`")]
    pub fn word(&mut self, name: &'static str, word: &'static str) -> &mut Self {
        self.unescaped_element(name, word)
    }

    #[deprecated(note = "renamed to `hex_id_element`")]
    pub fn id(&mut self, name: &'static str, id: [u8; 16]) -> &mut Self {
        self.hex_id_element(name, id)
    }

    #[deprecated(note = "renamed to `encoded_element`")]
    pub fn encoded(&mut self, name: &'static str, value: &str, encoding: KeyEncoding) -> &mut Self {
        self.encoded_element(name, value, encoding)
    }

    #[deprecated(note = "renamed to `into_response`")]
    pub fn reply(self) -> Response<Body> {
        self.into_response()
    }
}

impl XmlElement {
    #[deprecated(note = "renamed to `child`")]
    pub fn find(&self, name: &str) -> Option<&Self> {
        self.child(name)
    }

    #[deprecated(note = "renamed to `children_named`")]
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children_named(name)
    }

    #[deprecated(note = "renamed to `child_text`")]
    pub fn get(&self, name: &str) -> &str {
        self.child_text(name)
    }
}

impl XmlSchema {
    #[deprecated(note = "renamed to `parse`")]
    pub fn read(&self, document: &[u8]) -> Result<XmlElement, S3Error> {
        self.parse(document)
    }

    #[deprecated(note = "renamed to `to_document`")]
    pub fn write(&self, root: &XmlElement) -> XmlDocument {
        self.to_document(root)
    }
}

impl<'a> XmlReader<'a> {
    #[deprecated(note = "renamed to `for_setting`")]
    pub fn of_setting(document: &'a [u8], root: &str) -> Result<Self, S3Error> {
        Self::for_setting(document, root)
    }

    #[deprecated(note = "renamed to `parse_with`")]
    pub fn read<T>(self, parse: impl FnOnce(&mut Self) -> Result<T, S3Error>) -> Result<T, S3Error> {
        self.parse_with(parse)
    }

    #[deprecated(note = "renamed to `enter_next_child`")]
    pub fn child(&mut self) -> Result<Option<String>, S3Error> {
        self.enter_next_child()
    }

    #[deprecated(note = "renamed to `read_text_and_leave`")]
    pub fn text(&mut self) -> Result<String, S3Error> {
        self.read_text_and_leave()
    }

    #[deprecated(note = "renamed to `skip_element`")]
    pub fn skip(&mut self) -> Result<(), S3Error> {
        self.skip_element()
    }

    #[deprecated(note = "renamed to `expect_end`")]
    pub fn end(&mut self) -> Result<(), S3Error> {
        self.expect_end()
    }
}

pub(crate) mod table {
    #[deprecated(note = "renamed to `OperationSpec`")]
    pub type Row = crate::table::OperationSpec;
}

impl AwsChunkedDecoder {
    #[deprecated(note = "renamed to `decode_into`")]
    pub fn push(&mut self, input: Bytes, out: &mut Vec<Bytes>) -> Result<(), AuthError> {
        self.decode_into(input, out)
    }

    #[deprecated(note = "renamed to `finish_and_verify_trailers`")]
    pub fn finish(self) -> Result<HeaderMap, AuthError> {
        self.finish_and_verify_trailers()
    }
}
