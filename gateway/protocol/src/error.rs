//! The one table of S3 errors: code, HTTP status, default message. Only this file knows S3's status codes.
//!
//! Clients also compare messages, so the messages here match S3's, including the presence or absence of a final period.
//! Where S3's actual responses are known (from the documentation of its operations and SDKs), they take precedence over
//! the descriptions in the API Reference, "Error responses", which has been rewritten more than once.

use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::{Rejection, UnexpectedResponse};
use cairn_storage_base::request_context::mark_client_caused;
use http::StatusCode;

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident $status:literal $message:literal;)*) => {
        /// An S3 error code; its name on the wire is the name of the variant.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Code { $($(#[$doc])* $name,)* }

        impl Code {
            /// The code as S3 spells it.
            pub fn as_str(self) -> &'static str {
                // These codes contain a dot, which a variant's name cannot.
                let dotted = [
                    (Code::KMSDisabledException, "KMS.DisabledException"),
                    (Code::KMSInvalidKeyUsageException, "KMS.InvalidKeyUsageException"),
                    (Code::KMSInvalidStateException, "KMS.KMSInvalidStateException"),
                    (Code::KMSNotFoundException, "KMS.NotFoundException"),
                ];
                if let Some((_, name)) = dotted.into_iter().find(|(code, _)| *code == self) {
                    return name;
                }
                match self { $(Code::$name => stringify!($name),)* }
            }

            /// Returns the code that S3 spells as `name`.
            pub fn from_name(name: &str) -> Option<Self> {
                [$(Code::$name,)*].into_iter().find(|code| code.as_str() == name)
            }

            /// The HTTP status that goes with the code.
            pub fn status(self) -> StatusCode {
                let status: u16 = match self { $(Code::$name => $status,)* };
                StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
            }

            /// The default message, used when the caller supplies no more specific one.
            pub fn message(self) -> &'static str {
                match self { $(Code::$name => $message,)* }
            }
        }
    };
}

codes! {
    AccessControlListNotSupported 400 "The bucket does not allow ACLs";
    AccessDenied 403 "Access Denied";
    AccessForbidden 403 "Access Forbidden";
    AnnotationLimitExceeded 400 "An object can have at most 1,000 annotations.";
    AnnotationNameTooLong 400 "The annotation name exceeds 512 bytes.";
    AuthorizationHeaderMalformed 400 "The authorization header that you provided is not valid.";
    AuthorizationQueryParametersError 400 "The query parameters of the signature are not valid.";
    BadDigest 400 "The Content-MD5 or checksum value that you specified did not match what the server received.";
    BadRequest 400 "The request is not valid.";
    BucketAlreadyExists 409 "The requested bucket name is not available. The bucket namespace is shared by all users of the system. Please select a different name and try again.";
    BucketAlreadyOwnedByYou 409 "Your previous request to create the named bucket succeeded and you already own it.";
    BucketNotEmpty 409 "The bucket you tried to delete is not empty.";
    ConditionalRequestConflict 409 "The conditional request cannot succeed due to a conflicting operation against this resource.";
    EncryptionTypeMismatch 400 "The existing object was created with a different encryption type. Subsequent write requests must include the appropriate encryption parameters in the request or while creating the session.";
    EntityTooLarge 400 "Your proposed upload exceeds the maximum allowed size";
    EntityTooSmall 400 "Your proposed upload is smaller than the minimum allowed size";
    /// The session token of temporary credentials has expired.
    ExpiredToken 400 "The provided token has expired.";
    IdempotencyParameterMismatch 400 "Parameters on this idempotent request are inconsistent with parameters used in previous request(s).";
    IllegalVersioningConfigurationException 400 "The Versioning element must be specified";
    IllegalLocationConstraintException 400 "The specified location constraint is incompatible for the region specific endpoint this request was sent to.";
    IncompleteBody 400 "You did not provide the number of bytes specified by the Content-Length HTTP header";
    InternalError 500 "We encountered an internal error. Please try again.";
    InvalidAccessKeyId 403 "The AWS Access Key Id you provided does not exist in our records.";
    InvalidAnnotationName 400 "The annotation name you provided is invalid.";
    InvalidArgument 400 "Invalid Argument";
    InvalidBucketAclWithObjectOwnership 400 "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting";
    InvalidBucketState 409 "The request is not valid for the current state of the bucket.";
    InvalidBucketName 400 "The specified bucket is not valid.";
    InvalidDigest 400 "The Content-MD5 you specified was invalid.";
    InvalidEncryptionAlgorithmError 400 "The encryption request that you specified is not valid. The valid value is AES256.";
    InvalidLocationConstraint 400 "The specified location-constraint is not valid";
    InvalidPart 400 "One or more of the specified parts could not be found.  The part may not have been uploaded, or the specified entity tag may not match the part's entity tag.";
    InvalidPartNumber 416 "The requested partnumber is not satisfiable";
    InvalidPartOrder 400 "The list of parts was not in ascending order. Parts must be ordered by part number.";
    InvalidPolicyDocument 400 "The content of the form does not meet the conditions specified in the policy document.";
    InvalidPrefix 400 "The annotation prefix you provided is invalid.";
    InvalidRange 416 "The requested range is not satisfiable";
    InvalidRedirectLocation 400 "The website redirect location must have a prefix of 'http://' or 'https://' or '/'.";
    InvalidRequest 400 "Invalid Request";
    InvalidRetentionPeriod 400 "Default retention period must be a positive integer value";
    InvalidStorageClass 400 "The storage class you specified is not valid";
    /// The session token of temporary credentials is invalid.
    InvalidToken 400 "The provided token is malformed or otherwise invalid.";
    InvalidTargetBucketForLogging 400 "The target bucket for logging does not exist, is not owned by you, or does not have the appropriate grants for the log-delivery group";
    InvalidTag 400 "The tag provided was not a valid tag.";
    InvalidURI 400 "Couldn't parse the specified URI.";
    InvalidWriteOffset 400 "The write offset value that you specified does not match the current object size.";
    KMSDisabledException 400 "The key service has disabled the version of the key that encrypted this object.";
    KMSInvalidKeyUsageException 400 "The key is of a type that cannot be used here. Use a symmetric encryption key without derivation.";
    KMSInvalidStateException 400 "The key service rejected the request for this key. The server's log has its reason.";
    KMSNotFoundException 400 "The request was rejected because the specified key could not be found.";
    KeyTooLongError 400 "Your key is too long";
    MalformedACLError 400 "The XML you provided was not well-formed or did not validate against our published schema";
    MalformedPOSTRequest 400 "The body of your POST request is not well-formed multipart/form-data.";
    MalformedPolicy 400 "Policies must be valid JSON and the first byte must be '{'";
    MalformedTrailerError 400 "The request contained trailing data that was not well-formed or did not conform to our published schema.";
    MalformedXML 400 "The XML you provided was not well-formed or did not validate against our published schema";
    MaxMessageLengthExceeded 400 "Your request was too big.";
    MaxPostPreDataLengthExceeded 400 "Your POST request fields preceding the upload file were too large.";
    MetadataTooLarge 400 "Your metadata headers exceed the maximum allowed metadata size";
    InvalidObjectState 403 "Restore is not allowed for the object's current storage class";
    MethodNotAllowed 405 "The specified method is not allowed against this resource.";
    MissingContentLength 411 "You must provide the Content-Length HTTP header.";
    MissingRequestBodyError 400 "Request Body is empty";
    MissingSecurityHeader 400 "Your request was missing a required header";
    NoSuchAnnotation 404 "The specified annotation does not exist on this object.";
    NoSuchBucket 404 "The specified bucket does not exist";
    NoSuchBucketPolicy 404 "The bucket policy does not exist";
    NoSuchCORSConfiguration 404 "The CORS configuration does not exist";
    NoSuchConfiguration 404 "The specified configuration does not exist.";
    NoSuchKey 404 "The specified key does not exist.";
    NoSuchLifecycleConfiguration 404 "The lifecycle configuration does not exist";
    NoSuchObjectLockConfiguration 404 "The specified object does not have a ObjectLock configuration";
    NoSuchPublicAccessBlockConfiguration 404 "The public access block configuration was not found";
    /// Specific to Cairn: the bucket has no snapshot schedule of this name.
    NoSuchSchedule 404 "The specified snapshot schedule does not exist.";
    /// Specific to Cairn: the bucket has no snapshot of this name.
    NoSuchSnapshot 404 "The specified snapshot does not exist.";
    NoSuchTagSet 404 "The TagSet does not exist";
    NoSuchUpload 404 "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed.";
    NoSuchVersion 404 "The specified version does not exist.";
    NoSuchWebsiteConfiguration 404 "The specified bucket does not have a website configuration";
    NotImplemented 501 "A header you provided implies functionality that is not implemented";
    NotModified 304 "Not Modified";
    ObjectLockConfigurationNotFoundError 404 "Object Lock configuration does not exist for this bucket";
    OperationAborted 409 "A conflicting conditional operation is currently in progress against this resource. Please try again.";
    /// Specific to Cairn: the bucket's history does not reach the requested time.
    OutsideHistoryWindow 400 "The time is outside the bucket's history window.";
    OwnershipControlsNotFoundError 404 "The bucket ownership controls were not found";
    PreconditionFailed 412 "At least one of the pre-conditions you specified did not hold";
    /// Specific to Cairn: a write would exceed a quota that an administrator has set.
    QuotaExceeded 403 "The request would exceed the quota of the bucket or its owner.";
    ReplicationConfigurationNotFoundError 404 "The replication configuration was not found";
    RequestHeaderSectionTooLarge 400 "Your request header section exceeds the maximum allowed size.";
    RequestTimeout 400 "Your socket connection to the server was not read from or written to within the timeout period. Idle connections will be closed.";
    RequestTimeTooSkewed 403 "The difference between the request time and the current time is too large.";
    ServerSideEncryptionConfigurationNotFoundError 404 "The server side encryption configuration was not found";
    ServiceUnavailable 503 "Service is unable to handle request.";
    SignatureDoesNotMatch 403 "The request signature we calculated does not match the signature you provided. Check your key and signing method.";
    SlowDown 503 "Please reduce your request rate.";
    /// Specific to Cairn: the name of a new snapshot is taken.
    SnapshotAlreadyExists 409 "The bucket already has a snapshot with this name.";
    /// Specific to Cairn: the disks are full. The status is 503 so that clients retry.
    StorageFull 503 "There is not enough free space for new data. `cairn status` shows how to free some.";
    TooManyConfigurations 400 "A bucket can have at most 1,000 configurations of each kind, with a total size of 256 KiB.";
    TooManyParts 400 "You have attempted to add more parts than are allowed for this object. You can use the CopyObject operation to copy this object to another and then add more data to the newly copied object.";
    UnexpectedContent 400 "This request contains unsupported content.";
    UnresolvableGrantByEmailAddress 400 "The e-mail address you provided does not match any account on record.";
    UnsupportedMediaType 415 "The annotation payload is not valid UTF-8 encoded text.";
    XAmzContentSHA256Mismatch 400 "The provided 'x-amz-content-sha256' header does not match what was computed.";
    /// Admin API: an IAM entity cannot be deleted while it is in use.
    DeleteConflict 409 "The entity cannot be deleted because it is still attached or is not empty.";
    /// Admin API: the name of a new IAM entity is taken.
    EntityAlreadyExists 409 "An entity with this name already exists.";
    /// Admin API: a parameter is invalid.
    InvalidInput 400 "An invalid or out-of-range value was supplied for an input parameter.";
    LimitExceeded 409 "The request exceeds a limit on the number or size of entities.";
    /// Admin API: a policy document is invalid.
    MalformedPolicyDocument 400 "The policy is not well formed.";
    /// Admin API: the IAM entity does not exist.
    NoSuchEntity 404 "The specified entity does not exist.";
    /// Admin API: the user does not exist.
    NoSuchUser 404 "The specified user does not exist.";
    /// Admin API: the name of a new user is taken.
    UserAlreadyExists 409 "A user with this name already exists.";
    /// Admin API: a user who owns buckets cannot be deleted.
    UserHasBuckets 409 "The user still owns buckets.";
    /// STS: the web identity token has expired.
    ExpiredTokenException 400 "The web identity token that was passed is expired or is not valid.";
    /// IAM: another request changed the same entity concurrently.
    ConcurrentModification 409 "Another request modified the entity at the same time. Please try again.";
    PackedPolicyTooLarge 400 "The combined size of the session policies and session tags is too large.";
    InvalidParameterValue 400 "The value of a parameter is not valid.";
    IDPCommunicationError 400 "The identity provider did not respond. Please try again.";
    /// STS: the web identity token is invalid.
    InvalidIdentityToken 400 "The web identity token that was passed could not be validated.";
    /// MinIO's admin API: the request's JSON is malformed.
    XMinioAdminConfigBadJSON 400 "The JSON you provided has an incorrect format.";
    /// MinIO's admin API: an IAM group with members cannot be removed.
    XMinioAdminGroupNotEmpty 400 "The specified group is not empty - cannot remove it.";
    /// MinIO's admin API: an argument is invalid.
    XMinioAdminInvalidArgument 400 "Invalid arguments specified.";
    /// MinIO's admin API: the secret key is invalid.
    XMinioAdminInvalidSecretKey 400 "The secret key is invalid.";
    /// MinIO's admin API: the IAM group does not exist.
    XMinioAdminNoSuchGroup 404 "The specified group does not exist.";
    /// MinIO's admin API: the policy does not exist.
    XMinioAdminNoSuchPolicy 404 "The canned policy does not exist.";
    /// MinIO's admin API: the user does not exist.
    XMinioAdminNoSuchUser 404 "The specified user does not exist.";
    /// MinIO's admin API: attaching or detaching the policy would change nothing.
    XMinioAdminPolicyChangeAlreadyApplied 400 "The specified policy change is already in effect.";
    /// MinIO's admin API: a policy that is in use cannot be removed.
    XMinioIAMPolicyInUse 400 "The policy cannot be removed, as it is in use";
    /// MinIO's admin API: the service account does not exist.
    XMinioInvalidIAMCredentials 404 "The specified service account is not found";
    /// IAM and STS: the requested action is not supported.
    InvalidAction 400 "The requested action is not supported.";
    /// IAM and STS: the request's credentials are invalid.
    InvalidClientTokenId 403 "The security token included in the request is invalid.";
    /// IAM and STS: the request is not signed.
    MissingAuthenticationToken 403 "Request is missing Authentication Token";
    /// IAM and STS: an internal error.
    ServiceFailure 500 "The request processing has failed because of an unknown error. Please try again.";
    /// IAM and STS: the caller must reduce its request rate.
    Throttling 400 "Rate exceeded";
    /// IAM and STS: the entity is read-only.
    UnmodifiableEntity 400 "The entity cannot be modified.";
    /// IAM and STS: a parameter is missing or invalid.
    ValidationError 400 "A parameter is missing or has an invalid value.";
}

/// An error as the client sees it. Internal causes are logged where they are handled, and never included here.
#[derive(Debug, Clone)]
pub struct S3Error {
    pub code: Code,
    /// Overrides the code's default message.
    pub message: Option<String>,
    /// Additional elements of the XML response, such as `ArgumentName`.
    pub details: Vec<(&'static str, String)>,
    /// Additional response headers, such as `Content-Range` with a 416 or `ETag` with a 304.
    pub headers: Vec<(http::HeaderName, http::HeaderValue)>,
}

/// The response header which tells a replicating cluster that the fault is its destination's, and not the version's.
pub const DESTINATION_ERROR_HEADER: http::HeaderName = http::HeaderName::from_static("x-cairn-destination-error");

impl S3Error {
    pub fn new(code: Code) -> Self {
        Self { code, message: None, details: Vec::new(), headers: Vec::new() }
    }

    /// Creates an error with a custom message.
    pub fn with_message(code: Code, message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), ..Self::new(code) }
    }

    /// Adds an element to the XML error response.
    pub fn with_detail(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.details.push((name, value.into()));
        self
    }

    /// Adds a response header.
    pub fn with_header(mut self, name: http::HeaderName, value: http::HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// Marks the error with [`DESTINATION_ERROR_HEADER`].
    pub fn mark_destination_error(self) -> Self {
        self.with_header(DESTINATION_ERROR_HEADER, http::HeaderValue::from_static("true"))
    }

    /// Returns the message that is sent to the client.
    pub fn message(&self) -> &str {
        self.message.as_deref().unwrap_or_else(|| self.code.message())
    }
}

impl From<Code> for S3Error {
    fn from(code: Code) -> Self {
        Self::new(code)
    }
}

/// The response has no body yet. It carries the error as an extension, which the server renders in the format of the
/// API that was called.
impl axum::response::IntoResponse for S3Error {
    fn into_response(self) -> axum::response::Response {
        (self.code.status(), axum::Extension(self)).into_response()
    }
}

impl From<ServiceError> for S3Error {
    /// Converts the error of a failed call to a Raft group into an S3 error. Whether a failed command took effect is
    /// unknown.
    fn from(error: ServiceError) -> Self {
        match error {
            ServiceError::Unavailable => Code::ServiceUnavailable.into(),
            ServiceError::Busy => Code::SlowDown.into(),
            ServiceError::Full => Code::StorageFull.into(),
            ServiceError::WrongCluster(problem) => Self::with_message(Code::ServiceUnavailable, problem),
            ServiceError::Refused(reason) => {
                tracing::error!(reason, "metadata group rejected a request from this gateway");
                Code::InternalError.into()
            }
        }
    }
}

impl From<UnexpectedResponse> for S3Error {
    fn from(error: UnexpectedResponse) -> Self {
        ServiceError::from(error).into()
    }
}

impl std::fmt::Display for S3Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.code.as_str(), self.message())
    }
}

impl std::error::Error for S3Error {}

/// Returns `ServiceUnavailable` for a request that lost a race with other clients, and may be repeated.
pub fn record_lost_race_error(message: Option<&str>) -> S3Error {
    mark_client_caused();
    S3Error { message: message.map(str::to_owned), ..Code::ServiceUnavailable.into() }
}

/// Returns `NoSuchBucket` for the bucket `name`.
pub fn no_such_bucket(name: &str) -> S3Error {
    S3Error::new(Code::NoSuchBucket).with_detail("BucketName", name)
}

/// Returns `InvalidArgument` with this message.
pub fn invalid_argument(problem: impl Into<String>) -> S3Error {
    S3Error::with_message(Code::InvalidArgument, problem)
}

/// Returns `NotImplemented` for the named feature.
pub fn not_implemented(feature: &str) -> S3Error {
    S3Error::with_message(Code::NotImplemented, format!("Cairn does not implement this yet: {feature}"))
}

/// Logs a rejection that the caller has no S3 error for, and returns `InternalError`.
#[track_caller]
pub fn log_unexpected_rejection(rejection: Rejection) -> S3Error {
    let location = std::panic::Location::caller();
    tracing::error!(%rejection, %location, "metadata group rejected a command for a reason that has no S3 error");
    Code::InternalError.into()
}

/// Logs that a metadata group lacks, or cannot decode, the state with this name, and returns `InternalError`.
pub fn log_unexpected_state(question: &'static str) -> S3Error {
    tracing::error!(question, "unexpected response from a metadata group");
    Code::InternalError.into()
}

/// Logs data of a Raft group that contradicts the request, and returns `InternalError`.
#[track_caller]
pub fn log_unexpected_response(response: &impl std::fmt::Debug) -> S3Error {
    let response = variant_name(response);
    let location = std::panic::Location::caller();
    tracing::error!(response, %location, "metadata group returned an unexpected response type");
    Code::InternalError.into()
}

/// Returns the name of an enum variant without its fields, which may hold object data or keys.
fn variant_name(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

pub fn no_such_upload(id: &str) -> S3Error {
    S3Error::from(Code::NoSuchUpload).with_detail("UploadId", id)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_unexpected_response_is_logged_without_its_contents() {
        assert_eq!(variant_name(&Some("secret")), "Some");
        assert_eq!(variant_name(&Code::NoSuchKey), "NoSuchKey");
    }

    #[test]
    fn codes_have_the_spelling_and_the_status_of_s3() {
        assert_eq!((Code::NoSuchKey.as_str(), Code::NoSuchKey.status()), ("NoSuchKey", StatusCode::NOT_FOUND));
        assert_eq!(Code::SlowDown.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(Code::NotModified.status(), StatusCode::NOT_MODIFIED);
        assert_eq!(Code::InvalidRange.status(), StatusCode::RANGE_NOT_SATISFIABLE);
        assert_eq!(Code::MissingContentLength.status(), StatusCode::LENGTH_REQUIRED);
        assert_eq!(Code::NotImplemented.status(), StatusCode::NOT_IMPLEMENTED);
    }

    /// Covers the messages that clients are known to compare, including those that S3 sends without a final period.
    #[test]
    fn messages_match_s3_including_final_periods() {
        for (code, text) in [
            (Code::AccessDenied, "Access Denied"),
            (Code::BucketNotEmpty, "The bucket you tried to delete is not empty."),
            (Code::NoSuchBucket, "The specified bucket does not exist"),
            (Code::NoSuchKey, "The specified key does not exist."),
            (Code::NoSuchVersion, "The specified version does not exist."),
            (Code::InvalidBucketName, "The specified bucket is not valid."),
            (Code::InternalError, "We encountered an internal error. Please try again."),
            (Code::SlowDown, "Please reduce your request rate."),
            (Code::InvalidAccessKeyId, "The AWS Access Key Id you provided does not exist in our records."),
            (Code::MissingContentLength, "You must provide the Content-Length HTTP header."),
            (Code::MethodNotAllowed, "The specified method is not allowed against this resource."),
            (Code::PreconditionFailed, "At least one of the pre-conditions you specified did not hold"),
        ] {
            assert_eq!(code.message(), text);
        }
        for code in [
            Code::EntityTooLarge,
            Code::EntityTooSmall,
            Code::IncompleteBody,
            Code::InvalidLocationConstraint,
            Code::InvalidRange,
            Code::InvalidStorageClass,
            Code::KeyTooLongError,
            Code::MalformedXML,
            Code::MetadataTooLarge,
            Code::NotImplemented,
        ] {
            assert!(!code.message().ends_with('.'), "{code:?}");
        }
    }

    #[test]
    fn a_groups_rejection_reason_is_hidden_from_the_client() {
        let error = S3Error::from(ServiceError::Refused("the secret inside".to_owned()));
        assert_eq!(error.code, Code::InternalError);
        assert!(!error.to_string().contains("secret"));
        assert_eq!(S3Error::from(ServiceError::Unavailable).code, Code::ServiceUnavailable);
        assert_eq!(S3Error::from(ServiceError::Busy).code, Code::SlowDown);
        assert_eq!(S3Error::from(ServiceError::Full).code, Code::StorageFull);
    }
}
