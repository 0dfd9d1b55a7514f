//! The operation table, with one row per S3 operation: how a request selects it, the actions that it needs and its
//! body size limit. The router, authorization, metric labels and exhaustive tests all use it. The handlers are bound in
//! `cairn_gateway_ops::dispatch`.
//!
//! Source: botocore's model of S3's API; the Service Authorization Reference, "Actions, resources, and condition keys
//! for Amazon S3".

mod keys;

pub use self::keys::{ConditionKeySet, action_has_key};
pub use crate::deprecated::table::*;

use cairn_gateway_policy as policy;
use cairn_storage_api::meta::record::MAX_ANNOTATION_LEN;

use self::HeaderFamily as P;
use self::keys::ConditionKeySet as K;
use crate::operation::ResourceLevel::{self, Bucket, Object, Service};
use crate::operation::{Operation, Operation as O, RequestedVersion};
use crate::xml::{MAX_DELETE_BODY_LEN, MAX_DOCUMENT_LEN};

/// The header or query parameter that distinguishes an operation from others with the same method, level and
/// subresource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationSelector {
    Nothing,
    Header(&'static str),
    Parameter(&'static str),
    Value(&'static str, &'static str),
}

/// A family of request headers that must not be silently ignored. If an operation's row does not list a family, the
/// server rejects requests with its headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeaderFamily {
    /// `If-Match` and `If-None-Match` of a write.
    ETag,
    /// `x-amz-object-if-match`, the precondition of a change to an annotation.
    ObjectETag,
    /// `x-amz-if-match-*`, the preconditions of a delete on the object's size and modification time.
    SizeAndTime,
    Acl,
    /// A canned ACL that grants nothing to others. Some clients send it with each part.
    OwnersAcl,
    Lock,
    Tags,
    /// Server-side encryption headers of any kind.
    Encryption,
    /// SSE-C headers only.
    CustomerKey,
    /// The preconditions and the SSE-C key of a copy's source.
    Source,
    SourceRange,
    /// `x-amz-mp-object-size`, the expected size of a completed multipart upload.
    ObjectSize,
    Append,
    Rename,
}

/// Whether `cairn_gateway_ops::dispatch` binds a handler to an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandlerBinding {
    Bound,
    NotBuilt,
}

/// One row of the table: how an operation is recognized and authorized.
pub struct OperationSpec {
    pub operation: Operation,
    pub method: &'static str,
    pub level: ResourceLevel,
    /// The query parameter that selects the operation, or empty.
    pub subresource: &'static str,
    pub mark: OperationSelector,
    /// A query parameter that the operation requires.
    pub required: Option<&'static str>,
    /// The IAM actions that must all be allowed for a request without a version id.
    current_actions: &'static [&'static str],
    /// The IAM actions that must all be allowed for a request with a version id.
    version_actions: &'static [&'static str],
    /// Whether the operation accepts the `versionId` parameter.
    pub versioned: bool,
    /// Maximum size of the body if it is read into memory as a document, in bytes. Otherwise 0.
    pub document_len: usize,
    pub promises: &'static [HeaderFamily],
    /// The condition keys whose values the operation uses. All other keys of a [`ConditionKeySet`] are absent when
    /// policies are evaluated.
    pub keys: ConditionKeySet,
    /// The subset of `keys` whose values come not from the request's head but from elsewhere, such as its body. The
    /// handler must supply these values for authorization.
    pub deferred: ConditionKeySet,
    pub handler: HandlerBinding,
}

/// Creates the row of an unimplemented operation, which the builder methods then fill in.
const fn spec(
    operation: Operation,
    method: &'static str,
    level: ResourceLevel,
    subresource: &'static str,
) -> OperationSpec {
    OperationSpec {
        operation,
        method,
        level,
        subresource,
        mark: OperationSelector::Nothing,
        required: None,
        current_actions: &[],
        version_actions: &[],
        versioned: false,
        document_len: 0,
        promises: &[],
        keys: K::NONE,
        deferred: K::NONE,
        handler: HandlerBinding::NotBuilt,
    }
}

impl OperationSpec {
    const fn selected_by(self, mark: OperationSelector) -> Self {
        Self { mark, ..self }
    }

    const fn requires_param(self, parameter: &'static str) -> Self {
        Self { required: Some(parameter), ..self }
    }

    /// Sets the required IAM actions, and marks the operation as implemented.
    const fn needs_actions(self, actions: &'static [&'static str]) -> Self {
        Self { current_actions: actions, version_actions: actions, handler: HandlerBinding::Bound, ..self }
    }

    /// Sets the IAM actions that are required, instead of the usual ones, when the request names a version.
    const fn version_actions(self, actions: &'static [&'static str]) -> Self {
        Self { version_actions: actions, versioned: true, ..self }
    }

    const fn with_max_body_len(self, document_len: usize) -> Self {
        Self { document_len, ..self }
    }

    const fn accepts_headers(self, promises: &'static [HeaderFamily]) -> Self {
        Self { promises, ..self }
    }

    const fn condition_keys(self, keys: ConditionKeySet) -> Self {
        Self { keys: self.keys.union(keys), ..self }
    }

    const fn deferred_keys(self, keys: ConditionKeySet) -> Self {
        Self { deferred: keys, ..self.condition_keys(keys) }
    }

    /// Returns the IAM actions that must all be allowed for a request that addresses `version`.
    pub fn required_actions(&self, version: &RequestedVersion) -> &'static [&'static str] {
        match version {
            RequestedVersion::Current => self.current_actions,
            RequestedVersion::Null | RequestedVersion::Id(_) => self.version_actions,
        }
    }

    /// Whether the operation is implemented. Only the row of an implemented operation names any IAM actions.
    #[inline]
    pub fn is_implemented(&self) -> bool {
        self.handler == HandlerBinding::Bound
    }
}

/// Cairn's own subresource for S3 Control operations. The server rewrites S3 Control requests to use it.
pub const RESOURCE_TAGS: &str = "resourceTags";

const COPY: OperationSelector = OperationSelector::Header("x-amz-copy-source");

const PUT_OBJECT: &[&str] = &["s3:PutObject"];
const GET_OBJECT: &[&str] = &["s3:GetObject"];
const GET_VERSION: &[&str] = &["s3:GetObjectVersion"];
const LIST_BUCKET: &[&str] = &["s3:ListBucket"];
const GET_RETENTION: &[&str] = &["s3:GetObjectRetention"];
const PUT_RETENTION: &[&str] = &["s3:PutObjectRetention"];
const GET_HOLD: &[&str] = &["s3:GetObjectLegalHold"];
const PUT_HOLD: &[&str] = &["s3:PutObjectLegalHold"];
const UPDATE_ENCRYPTION: &[&str] = &["s3:UpdateObjectEncryption"];

const NEW_OBJECT: ConditionKeySet = K::ATTRIBUTES.union(K::CREATION);
const NEW_BUCKET_TAGS: ConditionKeySet = K::BUCKET_TAGS.union(K::BUCKET_TAG_KEYS);

/// The operation table. Among rows that differ only in their `mark`, the row with `OperationSelector::Nothing` must
/// come last, because the router takes the first match.
#[rustfmt::skip]
pub static OPERATION_TABLE: &[OperationSpec] = &[
    spec(O::ListBuckets, "GET", Service, "").needs_actions(&["s3:ListAllMyBuckets"]),

    spec(O::CreateBucket, "PUT", Bucket, "").needs_actions(&["s3:CreateBucket"]).with_max_body_len(64 << 10)
        .accepts_headers(&[P::Acl])
        .condition_keys(K::ACL.union(K::OWNERSHIP)).deferred_keys(NEW_BUCKET_TAGS),
    spec(O::HeadBucket, "HEAD", Bucket, "").needs_actions(LIST_BUCKET),
    spec(O::DeleteBucket, "DELETE", Bucket, "").needs_actions(&["s3:DeleteBucket"]),
    spec(O::GetBucketLocation, "GET", Bucket, "location").needs_actions(&["s3:GetBucketLocation"]),
    spec(O::GetBucketVersioning, "GET", Bucket, "versioning").needs_actions(&["s3:GetBucketVersioning"]),
    spec(O::PutBucketVersioning, "PUT", Bucket, "versioning").needs_actions(&["s3:PutBucketVersioning"]).with_max_body_len(16 << 10),
    spec(O::GetBucketLifecycleConfiguration, "GET", Bucket, "lifecycle").needs_actions(&["s3:GetLifecycleConfiguration"]),
    spec(O::PutBucketLifecycleConfiguration, "PUT", Bucket, "lifecycle").needs_actions(&["s3:PutLifecycleConfiguration"])
        .with_max_body_len(1 << 20),
    spec(O::DeleteBucketLifecycle, "DELETE", Bucket, "lifecycle").needs_actions(&["s3:PutLifecycleConfiguration"]),
    spec(O::GetObjectLockConfiguration, "GET", Bucket, "object-lock")
        .needs_actions(&["s3:GetBucketObjectLockConfiguration"]),
    spec(O::PutObjectLockConfiguration, "PUT", Bucket, "object-lock")
        .needs_actions(&["s3:PutBucketObjectLockConfiguration"]).with_max_body_len(16 << 10),
    spec(O::GetBucketAcl, "GET", Bucket, "acl").needs_actions(&["s3:GetBucketAcl"]),
    spec(O::PutBucketAcl, "PUT", Bucket, "acl").needs_actions(&["s3:PutBucketAcl"]).with_max_body_len(64 << 10)
        .accepts_headers(&[P::Acl])
        .deferred_keys(K::ACL),
    spec(O::GetBucketOwnershipControls, "GET", Bucket, "ownershipControls")
        .needs_actions(&["s3:GetBucketOwnershipControls"]),
    spec(O::PutBucketOwnershipControls, "PUT", Bucket, "ownershipControls")
        .needs_actions(&["s3:PutBucketOwnershipControls"]).with_max_body_len(16 << 10),
    spec(O::DeleteBucketOwnershipControls, "DELETE", Bucket, "ownershipControls")
        .needs_actions(&["s3:PutBucketOwnershipControls"]),
    spec(O::ListObjectsV2, "GET", Bucket, "").selected_by(OperationSelector::Value("list-type", "2")).needs_actions(LIST_BUCKET)
        .condition_keys(K::LISTING),
    spec(O::ListObjects, "GET", Bucket, "").needs_actions(LIST_BUCKET)
        .condition_keys(K::LISTING),
    spec(O::ListObjectVersions, "GET", Bucket, "versions").needs_actions(&["s3:ListBucketVersions"])
        .condition_keys(K::LISTING),
    spec(O::ListMultipartUploads, "GET", Bucket, "uploads").needs_actions(&["s3:ListBucketMultipartUploads"]),
    spec(O::GetBucketPolicy, "GET", Bucket, "policy").needs_actions(&["s3:GetBucketPolicy"]),
    spec(O::PutBucketPolicy, "PUT", Bucket, "policy").needs_actions(&["s3:PutBucketPolicy"]).with_max_body_len(policy::MAX_POLICY_LEN),
    spec(O::DeleteBucketPolicy, "DELETE", Bucket, "policy").needs_actions(&["s3:DeleteBucketPolicy"]),
    spec(O::GetBucketPolicyStatus, "GET", Bucket, "policyStatus").needs_actions(&["s3:GetBucketPolicyStatus"]),
    spec(O::GetPublicAccessBlock, "GET", Bucket, "publicAccessBlock").needs_actions(&["s3:GetBucketPublicAccessBlock"]),
    spec(O::PutPublicAccessBlock, "PUT", Bucket, "publicAccessBlock").needs_actions(&["s3:PutBucketPublicAccessBlock"])
        .with_max_body_len(16 << 10),
    spec(O::DeletePublicAccessBlock, "DELETE", Bucket, "publicAccessBlock")
        .needs_actions(&["s3:PutBucketPublicAccessBlock"]),
    spec(O::GetBucketEncryption, "GET", Bucket, "encryption").needs_actions(&["s3:GetEncryptionConfiguration"]),
    spec(O::PutBucketEncryption, "PUT", Bucket, "encryption").needs_actions(&["s3:PutEncryptionConfiguration"])
        .with_max_body_len(16 << 10),
    spec(O::DeleteBucketEncryption, "DELETE", Bucket, "encryption").needs_actions(&["s3:PutEncryptionConfiguration"]),
    spec(O::GetBucketLogging, "GET", Bucket, "logging").needs_actions(&["s3:GetBucketLogging"]),
    spec(O::PutBucketLogging, "PUT", Bucket, "logging").needs_actions(&["s3:PutBucketLogging"]).with_max_body_len(16 << 10),
    spec(O::GetBucketCors, "GET", Bucket, "cors").needs_actions(&["s3:GetBucketCORS"]),
    spec(O::PutBucketCors, "PUT", Bucket, "cors").needs_actions(&["s3:PutBucketCORS"]).with_max_body_len(64 << 10),
    spec(O::DeleteBucketCors, "DELETE", Bucket, "cors").needs_actions(&["s3:PutBucketCORS"]),
    spec(O::GetBucketWebsite, "GET", Bucket, "website").needs_actions(&["s3:GetBucketWebsite"]),
    spec(O::PutBucketWebsite, "PUT", Bucket, "website").needs_actions(&["s3:PutBucketWebsite"]).with_max_body_len(128 << 10),
    spec(O::DeleteBucketWebsite, "DELETE", Bucket, "website").needs_actions(&["s3:DeleteBucketWebsite"]),
    spec(O::GetBucketTagging, "GET", Bucket, "tagging").needs_actions(&["s3:GetBucketTagging"]),
    spec(O::PutBucketTagging, "PUT", Bucket, "tagging").needs_actions(&["s3:PutBucketTagging"]).with_max_body_len(256 << 10),
    spec(O::DeleteBucketTagging, "DELETE", Bucket, "tagging").needs_actions(&["s3:PutBucketTagging"]),
    spec(O::GetBucketAbac, "GET", Bucket, "abac").needs_actions(&["s3:GetBucketAbac"]),
    spec(O::PutBucketAbac, "PUT", Bucket, "abac").needs_actions(&["s3:PutBucketAbac"]).with_max_body_len(16 << 10),
    spec(O::ListTagsForResource, "GET", Bucket, RESOURCE_TAGS).needs_actions(&["s3:ListTagsForResource"]),
    spec(O::TagResource, "POST", Bucket, RESOURCE_TAGS).needs_actions(&["s3:TagResource"]).with_max_body_len(256 << 10)
        .deferred_keys(NEW_BUCKET_TAGS),
    spec(O::UntagResource, "DELETE", Bucket, RESOURCE_TAGS).requires_param("tagKeys").needs_actions(&["s3:UntagResource"])
        .deferred_keys(K::BUCKET_TAG_KEYS),
    spec(O::GetBucketNotificationConfiguration, "GET", Bucket, "notification").needs_actions(&["s3:GetBucketNotification"]),
    spec(O::PutBucketNotificationConfiguration, "PUT", Bucket, "notification").needs_actions(&["s3:PutBucketNotification"])
        .with_max_body_len(64 << 10),
    spec(O::GetBucketReplication, "GET", Bucket, "replication").needs_actions(&["s3:GetReplicationConfiguration"]),
    spec(O::PutBucketReplication, "PUT", Bucket, "replication").needs_actions(&["s3:PutReplicationConfiguration"])
        .with_max_body_len(1 << 20),
    spec(O::DeleteBucketReplication, "DELETE", Bucket, "replication").needs_actions(&["s3:PutReplicationConfiguration"]),
    // These two are MinIO's.
    spec(O::ListenBucketNotification, "GET", Bucket, "events").needs_actions(&["s3:ListenBucketNotification"]),
    spec(O::ListenNotification, "GET", Service, "events").needs_actions(&["s3:ListenNotification"]),
    // Each key in the body is authorized separately.
    spec(O::DeleteObjects, "POST", Bucket, "delete").needs_actions(&["s3:DeleteObject"]).with_max_body_len(MAX_DELETE_BODY_LEN)
        .condition_keys(K::IF_MATCH),

    spec(O::GetObject, "GET", Object, "").needs_actions(GET_OBJECT).version_actions(GET_VERSION)
        .accepts_headers(&[P::CustomerKey]),
    spec(O::HeadObject, "HEAD", Object, "").needs_actions(GET_OBJECT).version_actions(GET_VERSION)
        .accepts_headers(&[P::CustomerKey]),
    spec(O::GetObjectAttributes, "GET", Object, "attributes").needs_actions(&["s3:GetObject", "s3:GetObjectAttributes"])
        .version_actions(&["s3:GetObjectVersion", "s3:GetObjectVersionAttributes"])
        .accepts_headers(&[P::CustomerKey]),
    spec(O::GetObjectAcl, "GET", Object, "acl").needs_actions(&["s3:GetObjectAcl"]).version_actions(&["s3:GetObjectVersionAcl"]),
    spec(O::PutObjectAcl, "PUT", Object, "acl").needs_actions(&["s3:PutObjectAcl"]).version_actions(&["s3:PutObjectVersionAcl"])
        .with_max_body_len(64 << 10).accepts_headers(&[P::Acl])
        .deferred_keys(K::ACL),
    spec(O::GetObjectRetention, "GET", Object, "retention").needs_actions(GET_RETENTION).version_actions(GET_RETENTION),
    spec(O::PutObjectRetention, "PUT", Object, "retention").needs_actions(PUT_RETENTION).version_actions(PUT_RETENTION)
        .with_max_body_len(16 << 10)
        .deferred_keys(K::RETENTION),
    spec(O::GetObjectLegalHold, "GET", Object, "legal-hold").needs_actions(GET_HOLD).version_actions(GET_HOLD),
    spec(O::PutObjectLegalHold, "PUT", Object, "legal-hold").needs_actions(PUT_HOLD).version_actions(PUT_HOLD)
        .with_max_body_len(16 << 10)
        .deferred_keys(K::LEGAL_HOLD),
    spec(O::GetObjectTagging, "GET", Object, "tagging").needs_actions(&["s3:GetObjectTagging"])
        .version_actions(&["s3:GetObjectVersionTagging"]),
    spec(O::UpdateObjectEncryption, "PUT", Object, "encryption").needs_actions(UPDATE_ENCRYPTION)
        .version_actions(UPDATE_ENCRYPTION).with_max_body_len(16 << 10)
        .deferred_keys(K::ENCRYPTION),
    spec(O::PutObjectTagging, "PUT", Object, "tagging").needs_actions(&["s3:PutObjectTagging"])
        .version_actions(&["s3:PutObjectVersionTagging"]).with_max_body_len(64 << 10)
        .deferred_keys(K::OBJECT_TAGS),
    spec(O::DeleteObjectTagging, "DELETE", Object, "tagging").needs_actions(&["s3:DeleteObjectTagging"])
        .version_actions(&["s3:DeleteObjectVersionTagging"]),
    spec(O::CopyObject, "PUT", Object, "").selected_by(COPY).needs_actions(PUT_OBJECT)
        .accepts_headers(&[P::ETag, P::Acl, P::Lock, P::Tags, P::Encryption, P::Source])
        .condition_keys(NEW_OBJECT.union(K::PRECONDITIONS).union(K::COPY_SOURCE).union(K::METADATA_DIRECTIVE)).deferred_keys(K::OBJECT_TAGS),
    spec(O::RenameObject, "PUT", Object, "renameObject").needs_actions(PUT_OBJECT)
        .accepts_headers(&[P::ETag, P::Rename])
        .condition_keys(K::CREATION.union(K::PRECONDITIONS)).deferred_keys(K::ATTRIBUTES),
    spec(O::PutObject, "PUT", Object, "").needs_actions(PUT_OBJECT).version_actions(PUT_OBJECT)
        .accepts_headers(&[P::ETag, P::Acl, P::Lock, P::Tags, P::Encryption, P::Append])
        .condition_keys(NEW_OBJECT.union(K::PRECONDITIONS)),
    // The key is a form field.
    spec(O::PostObject, "POST", Bucket, "").needs_actions(PUT_OBJECT).accepts_headers(&[P::Acl, P::Tags, P::Encryption])
        .condition_keys(NEW_OBJECT.without(K::LOCK)),
    spec(O::DeleteObject, "DELETE", Object, "").needs_actions(&["s3:DeleteObject"]).version_actions(&["s3:DeleteObjectVersion"])
        .accepts_headers(&[P::ETag, P::SizeAndTime])
        .condition_keys(K::IF_MATCH),

    spec(O::GetObjectAnnotation, "GET", Object, "annotation").selected_by(OperationSelector::Parameter("annotationName"))
        .needs_actions(&["s3:GetObjectAnnotation"]).version_actions(&["s3:GetObjectVersionAnnotation"]),
    spec(O::ListObjectAnnotations, "GET", Object, "annotation").needs_actions(&["s3:ListObjectAnnotations"])
        .version_actions(&["s3:ListObjectVersionAnnotations"]),
    spec(O::PutObjectAnnotation, "PUT", Object, "annotation").requires_param("annotationName")
        .needs_actions(&["s3:PutObjectAnnotation"]).version_actions(&["s3:PutObjectVersionAnnotation"]).with_max_body_len(MAX_ANNOTATION_LEN)
        .accepts_headers(&[P::ObjectETag]),
    spec(O::DeleteObjectAnnotation, "DELETE", Object, "annotation").requires_param("annotationName")
        .needs_actions(&["s3:DeleteObjectAnnotation"]).version_actions(&["s3:DeleteObjectVersionAnnotation"])
        .accepts_headers(&[P::ObjectETag]),

    spec(O::CreateMultipartUpload, "POST", Object, "uploads").needs_actions(PUT_OBJECT)
        .accepts_headers(&[P::ETag, P::Acl, P::Lock, P::Tags, P::Encryption])
        .condition_keys(NEW_OBJECT.union(K::PRECONDITIONS)),
    spec(O::UploadPartCopy, "PUT", Object, "uploadId").selected_by(COPY).requires_param("partNumber").needs_actions(PUT_OBJECT)
        .accepts_headers(&[P::Encryption, P::Source, P::SourceRange])
        .condition_keys(K::CREATION.union(K::COPY_SOURCE)).deferred_keys(K::ATTRIBUTES),
    spec(O::UploadPart, "PUT", Object, "uploadId").requires_param("partNumber").needs_actions(PUT_OBJECT)
        .accepts_headers(&[P::OwnersAcl, P::Encryption])
        .condition_keys(K::CREATION).deferred_keys(K::ATTRIBUTES),
    spec(O::CompleteMultipartUpload, "POST", Object, "uploadId").needs_actions(PUT_OBJECT).with_max_body_len(MAX_DOCUMENT_LEN)
        .accepts_headers(&[P::ETag, P::OwnersAcl, P::Encryption, P::ObjectSize])
        .condition_keys(K::CREATION.union(K::PRECONDITIONS)).deferred_keys(K::ATTRIBUTES),
    spec(O::AbortMultipartUpload, "DELETE", Object, "uploadId").needs_actions(&["s3:AbortMultipartUpload"]),
    spec(O::GetPart, "GET", Object, "uploadId").selected_by(OperationSelector::Parameter("part")),
    spec(O::ListParts, "GET", Object, "uploadId").needs_actions(&["s3:ListMultipartUploadParts"])
        .accepts_headers(&[P::CustomerKey]),

    spec(O::GetBucketInventoryConfiguration, "GET", Bucket, "inventory").selected_by(OperationSelector::Parameter("id"))
        .needs_actions(&["s3:GetInventoryConfiguration"]),
    spec(O::ListBucketInventoryConfigurations, "GET", Bucket, "inventory")
        .needs_actions(&["s3:GetInventoryConfiguration"]),
    spec(O::PutBucketInventoryConfiguration, "PUT", Bucket, "inventory").requires_param("id")
        .needs_actions(&["s3:PutInventoryConfiguration"]).with_max_body_len(16 << 10),
    spec(O::DeleteBucketInventoryConfiguration, "DELETE", Bucket, "inventory").requires_param("id")
        .needs_actions(&["s3:PutInventoryConfiguration"]),
    spec(O::GetBucketMetricsConfiguration, "GET", Bucket, "metrics").selected_by(OperationSelector::Parameter("id"))
        .needs_actions(&["s3:GetMetricsConfiguration"]),
    spec(O::ListBucketMetricsConfigurations, "GET", Bucket, "metrics")
        .needs_actions(&["s3:GetMetricsConfiguration"]),
    spec(O::PutBucketMetricsConfiguration, "PUT", Bucket, "metrics").requires_param("id")
        .needs_actions(&["s3:PutMetricsConfiguration"]).with_max_body_len(16 << 10),
    spec(O::DeleteBucketMetricsConfiguration, "DELETE", Bucket, "metrics").requires_param("id")
        .needs_actions(&["s3:PutMetricsConfiguration"]),
    spec(O::GetBucketAnalyticsConfiguration, "GET", Bucket, "analytics").selected_by(OperationSelector::Parameter("id"))
        .needs_actions(&["s3:GetAnalyticsConfiguration"]),
    spec(O::ListBucketAnalyticsConfigurations, "GET", Bucket, "analytics")
        .needs_actions(&["s3:GetAnalyticsConfiguration"]),
    spec(O::PutBucketAnalyticsConfiguration, "PUT", Bucket, "analytics").requires_param("id")
        .needs_actions(&["s3:PutAnalyticsConfiguration"]).with_max_body_len(16 << 10),
    spec(O::DeleteBucketAnalyticsConfiguration, "DELETE", Bucket, "analytics").requires_param("id")
        .needs_actions(&["s3:PutAnalyticsConfiguration"]),

    // S3 rejects these too: a restore of an unarchived object, and features that it has closed to new accounts.
    spec(O::RestoreObject, "POST", Object, "restore").needs_actions(&["s3:RestoreObject"]).version_actions(&["s3:RestoreObject"]),
    spec(O::SelectObjectContent, "POST", Object, "select").needs_actions(GET_OBJECT).accepts_headers(&[P::CustomerKey]),
    spec(O::GetObjectTorrent, "GET", Object, "torrent").needs_actions(GET_OBJECT),

    // Configurations that no bucket can have yet.
    spec(O::PutBucketAccelerateConfiguration, "PUT", Bucket, "accelerate").needs_actions(&["s3:PutAccelerateConfiguration"])
        .with_max_body_len(16 << 10),
    spec(O::PutBucketRequestPayment, "PUT", Bucket, "requestPayment").needs_actions(&["s3:PutBucketRequestPayment"])
        .with_max_body_len(16 << 10),
    spec(O::DeleteBucketIntelligentTieringConfiguration, "DELETE", Bucket, "intelligent-tiering")
        .needs_actions(&["s3:PutIntelligentTieringConfiguration"]),
    spec(O::GetBucketAccelerateConfiguration, "GET", Bucket, "accelerate").needs_actions(&["s3:GetAccelerateConfiguration"]),
    spec(O::GetBucketRequestPayment, "GET", Bucket, "requestPayment").needs_actions(&["s3:GetBucketRequestPayment"]),
    spec(O::GetBucketIntelligentTieringConfiguration, "GET", Bucket, "intelligent-tiering").selected_by(OperationSelector::Parameter("id"))
        .needs_actions(&["s3:GetIntelligentTieringConfiguration"]),
    spec(O::ListBucketIntelligentTieringConfigurations, "GET", Bucket, "intelligent-tiering").needs_actions(&["s3:GetIntelligentTieringConfiguration"]),

    // Not implemented yet.
    spec(O::GetBucketDefaultStorageClass, "GET", Bucket, "default-storage-class"),
    spec(O::PutBucketDefaultStorageClass, "PUT", Bucket, "default-storage-class"),
    spec(O::PutBucketIntelligentTieringConfiguration, "PUT", Bucket, "intelligent-tiering"),
    spec(O::UpdateBucketMetadataAnnotationTableConfiguration, "PUT", Bucket, "metadataAnnotationTable"),
    spec(O::DeleteBucketMetadataConfiguration, "DELETE", Bucket, "metadataConfiguration"),
    spec(O::GetBucketMetadataConfiguration, "GET", Bucket, "metadataConfiguration"),
    spec(O::CreateBucketMetadataConfiguration, "POST", Bucket, "metadataConfiguration"),
    spec(O::UpdateBucketMetadataInventoryTableConfiguration, "PUT", Bucket, "metadataInventoryTable"),
    spec(O::UpdateBucketMetadataJournalTableConfiguration, "PUT", Bucket, "metadataJournalTable"),
    spec(O::DeleteBucketMetadataTableConfiguration, "DELETE", Bucket, "metadataTable"),
    spec(O::GetBucketMetadataTableConfiguration, "GET", Bucket, "metadataTable"),
    spec(O::CreateBucketMetadataTableConfiguration, "POST", Bucket, "metadataTable"),
    spec(O::CreateSession, "GET", Bucket, "session"),
];

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;
