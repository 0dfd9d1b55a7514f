//! Rejects request headers whose guarantee Cairn cannot provide. A client relies on such headers, so an unsupported one
//! causes an error and is never silently ignored.
//!
//! The one exception is a checksum in the query of a presigned URL, which is signed but not compared with the body.

use cairn_gateway_core::{encryption, storage_class};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Operation;
use cairn_gateway_protocol::table::{HeaderFamily, OperationSpec};
use cairn_gateway_protocol::{checksum, lineage, replica};
use http::HeaderMap;

use super::content_range;

/// Name prefixes of unimplemented headers.
const UNIMPLEMENTED_PREFIXES: &[&str] = &[
    "x-amz-object-lock-event-hold",
    "x-amz-mfa",
    "x-amz-object-append",
    // These belong to directory buckets and unimplemented operations.
    "x-amz-if-match-initiated-time",
    "x-amz-create-session-mode",
    "x-amz-fwd-",
    "x-amz-request-route",
    "x-amz-request-token",
    "x-amz-bucket-object-lock-token",
];

/// Name prefixes of encryption headers: all of them, SSE-C, and SSE-C for a copy's source.
const SSE_PREFIX: &str = "x-amz-server-side-encryption";
const SSE_C_PREFIX: &str = "x-amz-server-side-encryption-customer-";
const SOURCE_SSE_C_PREFIX: &str = "x-amz-copy-source-server-side-encryption-customer-";

const SNOWBALL_REFUSAL: &str = "Cairn does not unpack snowball archives. Upload the files individually, or omit the \
                                metadata snowball-auto-extract to store the archive itself.";

/// The `x-amz-*` headers that Cairn honors: in this module, in authentication, or in the operations that accept them.
const SUPPORTED_HEADERS: &[&str] = &[
    "x-amz-acl",
    "x-amz-bucket-namespace",
    "x-amz-bucket-object-lock-enabled",
    "x-amz-bypass-governance-retention",
    "x-amz-checksum-algorithm",
    "x-amz-checksum-mode",
    "x-amz-checksum-type",
    "x-amz-client-token",
    "x-amz-copy-source",
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-if-modified-since",
    "x-amz-copy-source-if-none-match",
    "x-amz-copy-source-if-unmodified-since",
    "x-amz-copy-source-range",
    "x-amz-expected-bucket-owner",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-if-match-last-modified-time",
    "x-amz-if-match-size",
    "x-amz-max-parts",
    "x-amz-meta-",
    "x-amz-metadata-directive",
    "x-amz-mp-object-size",
    "x-amz-object-annotation-directive",
    "x-amz-object-attributes",
    "x-amz-object-if-match",
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-object-ownership",
    "x-amz-part-number-marker",
    "x-amz-rename-source",
    "x-amz-rename-source-if-match",
    "x-amz-rename-source-if-modified-since",
    "x-amz-rename-source-if-none-match",
    "x-amz-rename-source-if-unmodified-since",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-source-expected-bucket-owner",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-tagging-directive",
    "x-amz-transition-default-minimum-object-size",
    "x-amz-website-redirect-location",
    "x-amz-write-offset-bytes",
];

/// Checks that the operation supports every header that implies a guarantee.
///
/// # Errors
/// `NotImplemented` for a header that Cairn does not support, at all or for this operation. `InvalidArgument` or
/// `InvalidStorageClass` for input that S3 rejects too. `InvalidRequest` for an upload of a partial range.
pub fn check_headers_supported(spec: &OperationSpec, headers: &HeaderMap) -> Result<(), S3Error> {
    for (name, value) in headers {
        let name = name.as_str();
        // Fast path: nearly every request has these headers, and they imply no guarantee.
        if matches!(name, "authorization" | "host" | "user-agent" | "x-amz-content-sha256" | "x-amz-date") {
            continue;
        }
        // Scripts often send the same headers with every request. These describe an object that is being written.
        if matches!(name, "x-amz-acl" | "x-amz-tagging") && matches!(spec.method, "GET" | "HEAD" | "DELETE") {
            continue;
        }
        if !operation_supports_header(spec, name) {
            // A read cannot choose the encryption, and S3 has a specific error for that.
            let selects_encryption = name.starts_with(SSE_PREFIX) && matches!(spec.method, "GET" | "HEAD");
            return Err(if selects_encryption {
                encryption::unsupported_header_error(name)
            } else {
                not_implemented(name)
            });
        }
        if name == "content-range" {
            content_range::reject_partial_upload_range(spec.operation, value, headers)?;
        }
        if !name.starts_with("x-amz-") {
            continue;
        }
        match name {
            "x-amz-acl"
                if spec.promises.contains(&HeaderFamily::OwnersAcl) && !OWNER_ONLY_ACLS.contains(&value.as_bytes()) =>
            {
                return Err(not_implemented(name));
            }
            lineage::SNOWBALL_HEADER
                if value.as_bytes().eq_ignore_ascii_case(b"true") && is_ordinary_put_object(spec, headers) =>
            {
                return Err(S3Error::with_message(Code::NotImplemented, SNOWBALL_REFUSAL).with_detail("Header", name));
            }
            "x-amz-storage-class" => storage_class::validate_header(value)?,
            "x-amz-bucket-namespace" if value.as_bytes() != b"global" => return Err(not_implemented(name)),
            // An empty tag set is the same as no tags.
            "x-amz-tagging" if !value.is_empty() && !spec.promises.contains(&HeaderFamily::Tags) => {
                return Err(not_implemented(name));
            }
            _ if UNIMPLEMENTED_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) => {
                return Err(not_implemented(name));
            }
            _ if is_condition_or_checksum(name) && !is_supported_header(name) => return Err(not_implemented(name)),
            _ => {}
        }
    }
    Ok(())
}

/// Returns false if `name` is an operation-specific header that this operation would ignore (API Reference, the request
/// syntax of each operation).
fn operation_supports_header(spec: &OperationSpec, name: &str) -> bool {
    use cairn_gateway_protocol::operation::Operation as O;
    let operation = spec.operation;
    let is_read_only = matches!(spec.method, "GET" | "HEAD");
    let supports = |promise| spec.promises.contains(&promise);
    match name {
        // These operations do not receive the object's bytes, so they cannot verify a checksum of them.
        _ if checksum::is_header(name) => {
            !matches!(operation, O::CopyObject | O::UploadPartCopy | O::CreateMultipartUpload)
        }
        "x-amz-copy-source" => !matches!(operation, O::PostObject | O::RenameObject),
        "if-match" | "if-none-match" => is_read_only || supports(HeaderFamily::ETag),
        "if-unmodified-since" => is_read_only || supports(HeaderFamily::Rename),
        "x-amz-object-if-match" => supports(HeaderFamily::ObjectETag),
        "x-amz-client-token" => supports(HeaderFamily::Rename),
        "x-amz-write-offset-bytes" => supports(HeaderFamily::Append),
        "x-amz-acl" => supports(HeaderFamily::Acl) || supports(HeaderFamily::OwnersAcl),
        "x-amz-copy-source-range" => supports(HeaderFamily::SourceRange),
        "x-amz-mp-object-size" => supports(HeaderFamily::ObjectSize),
        // MinIO's header for reading inside a ZIP file.
        "x-minio-extract" => false,
        lineage::IMPORT_MODIFIED_HEADER => {
            matches!(operation, O::PutObject | O::CreateMultipartUpload | O::DeleteObject)
        }
        lineage::IMPORT_ETAG_HEADER => matches!(operation, O::PutObject | O::CompleteMultipartUpload),
        lineage::IMPORT_REPLACES_HEADER => matches!(operation, O::CreateMultipartUpload | O::CompleteMultipartUpload),
        _ if name.starts_with(lineage::IMPORT_HEADER_PREFIX) => false,
        _ if name.starts_with(replica::REPLICA_HEADER_PREFIX) => {
            matches!(operation, O::PutObject | O::CreateMultipartUpload | O::DeleteObject)
                && (name == replica::REPLICA_OF_HEADER || name == replica::REPLICA_MODIFIED_HEADER)
        }
        _ if name.starts_with("x-amz-rename-source") => supports(HeaderFamily::Rename),
        _ if name.starts_with("x-amz-grant-") => supports(HeaderFamily::Acl),
        _ if name.starts_with("x-amz-object-lock-") => supports(HeaderFamily::Lock),
        _ if name.starts_with(SOURCE_SSE_C_PREFIX) || name.starts_with("x-amz-copy-source-if-") => {
            supports(HeaderFamily::Source)
        }
        _ if name.starts_with(SSE_C_PREFIX) => {
            supports(HeaderFamily::Encryption) || supports(HeaderFamily::CustomerKey)
        }
        _ if name.starts_with(SSE_PREFIX) => supports(HeaderFamily::Encryption),
        _ if name.starts_with("x-amz-if-match-") => supports(HeaderFamily::SizeAndTime),
        _ => true,
    }
}

/// Returns whether a request is a PutObject other than a replica, import or restore, which repeat stored metadata.
fn is_ordinary_put_object(spec: &OperationSpec, headers: &HeaderMap) -> bool {
    spec.operation == Operation::PutObject
        && !headers.contains_key(replica::REPLICA_OF_HEADER)
        && !headers.contains_key(lineage::IMPORT_MODIFIED_HEADER)
        && !headers.contains_key(lineage::KEEP_ARCHIVE_HEADER)
}

fn is_supported_header(name: &str) -> bool {
    let has_known_prefix =
        ["x-amz-meta-", SSE_PREFIX, SOURCE_SSE_C_PREFIX].iter().any(|prefix| name.starts_with(prefix));
    SUPPORTED_HEADERS.contains(&name) || has_known_prefix || checksum::is_header(name)
}

/// Returns whether a header's name suggests a condition or a checksum, including those that S3 may add in future. Such
/// a header must not be ignored, because a client would take success to mean that the check passed.
fn is_condition_or_checksum(name: &str) -> bool {
    name.starts_with("x-amz-checksum-") || name.split('-').any(|word| matches!(word, "if" | "expected"))
}

/// Canned ACLs that grant access to the owner only.
const OWNER_ONLY_ACLS: &[&[u8]] = &[b"", b"private", b"bucket-owner-full-control"];

fn not_implemented(header: &str) -> S3Error {
    S3Error::new(Code::NotImplemented).with_detail("Header", header)
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::table::OPERATION_TABLE;
    use http::HeaderValue;

    use super::*;

    fn spec_of(operation: Operation) -> &'static OperationSpec {
        OPERATION_TABLE.iter().find(|spec| spec.operation == operation).unwrap()
    }

    fn check_header(name: &'static str, value: &'static str) -> Result<(), Code> {
        let headers = HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_static(value))]);
        check_headers_supported(spec_of(Operation::PutObject), &headers).map_err(|error| error.code)
    }

    #[test]
    fn an_operation_rejects_headers_that_it_would_ignore() {
        use cairn_gateway_protocol::operation::Operation as O;
        let by_etag = &[
            O::PutObject,
            O::CopyObject,
            O::DeleteObject,
            O::CreateMultipartUpload,
            O::CompleteMultipartUpload,
            O::RenameObject,
        ];
        let copies = &[O::CopyObject, O::UploadPartCopy];
        let supporters: &[(&str, bool, &[O])] = &[
            ("if-match", true, by_etag),
            ("if-none-match", true, by_etag),
            ("if-unmodified-since", true, &[O::RenameObject]),
            ("x-amz-rename-source-if-match", false, &[O::RenameObject]),
            ("x-minio-extract", false, &[]),
            ("x-cairn-replica-of", false, &[O::PutObject, O::CreateMultipartUpload, O::DeleteObject]),
            ("x-cairn-replica-other", false, &[]),
            ("x-amz-object-if-match", false, &[O::PutObjectAnnotation, O::DeleteObjectAnnotation]),
            ("x-amz-client-token", false, &[O::RenameObject]),
            ("x-amz-write-offset-bytes", false, &[O::PutObject]),
            ("x-amz-copy-source-range", false, &[O::UploadPartCopy]),
            ("x-amz-object-lock-mode", false, &[O::PutObject, O::CopyObject, O::CreateMultipartUpload]),
            ("x-amz-copy-source-if-match", false, copies),
            ("x-amz-copy-source-if-unmodified-since", false, copies),
            ("x-amz-mp-object-size", false, &[O::CompleteMultipartUpload]),
            ("x-amz-if-match-size", false, &[O::DeleteObject]),
            ("x-amz-if-match-last-modified-time", false, &[O::DeleteObject]),
        ];
        let check_with = |spec: &OperationSpec, name: http::HeaderName| {
            check_headers_supported(spec, &HeaderMap::from_iter([(name, HeaderValue::from_static("x"))]))
                .map_err(|error| error.code)
        };
        for spec in OPERATION_TABLE.iter().filter(|spec| spec.is_implemented()) {
            for (name, by_reads, supporters) in supporters {
                let is_read =
                    *by_reads && matches!(spec.method, "GET" | "HEAD") || supporters.contains(&spec.operation);
                let expected = if is_read { Ok(()) } else { Err(Code::NotImplemented) };
                assert_eq!(check_with(spec, name.parse().unwrap()), expected, "{name} of {:?}", spec.operation);
            }
        }
        for header in checksum::ALGORITHMS.map(checksum::header_name) {
            for operation in [O::CopyObject, O::UploadPartCopy, O::CreateMultipartUpload] {
                assert_eq!(check_with(spec_of(operation), header.clone()), Err(Code::NotImplemented), "{header}");
            }
            for operation in [O::PutObject, O::UploadPart, O::CompleteMultipartUpload, O::DeleteObjects] {
                assert_eq!(check_with(spec_of(operation), header.clone()), Ok(()), "{header}");
            }
        }
    }

    #[test]
    fn unimplemented_headers_are_rejected() {
        for (name, value) in [
            ("x-amz-copy-source-server-side-encryption-customer-algorithm", "AES256"),
            ("x-amz-storage-class", "GLACIER"),
            ("x-amz-mfa", "x"),
            ("x-amz-if-match-initiated-time", "x"),
            ("x-amz-bucket-namespace", "account-regional"),
            ("x-amz-checksum-md17", "x"),
            ("x-amz-if-some-day", "x"),
            ("x-amz-expected-region", "x"),
        ] {
            assert_eq!(check_header(name, value), Err(Code::NotImplemented), "{name}");
        }
        let headers = HeaderMap::from_iter([("x-amz-acl".parse().unwrap(), HeaderValue::from_static("private"))]);
        let result = |operation| check_headers_supported(spec_of(operation), &headers).map_err(|error| error.code);
        assert_eq!(result(Operation::PutObjectTagging), Err(Code::NotImplemented), "this write would not set the ACL");
        assert_eq!(result(Operation::GetObject), Ok(()), "nobody expects a read to set an ACL");
        let headers = HeaderMap::from_iter([("x-amz-tagging".parse().unwrap(), HeaderValue::from_static("a=b"))]);
        let result = |operation| check_headers_supported(spec_of(operation), &headers).map_err(|error| error.code);
        assert_eq!(result(Operation::UploadPart), Err(Code::NotImplemented), "tags are set when the upload is created");
        assert_eq!(result(Operation::CreateMultipartUpload), Ok(()));
        assert_eq!(check_header("x-amz-storage-class", "BAD"), Err(Code::InvalidStorageClass));
    }

    #[test]
    fn supported_and_harmless_headers_are_accepted() {
        for (name, value) in [
            ("x-amz-acl", "private"),
            ("x-amz-acl", "bucket-owner-full-control"),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
            ("x-amz-website-redirect-location", "/x"),
            ("x-amz-bypass-governance-retention", "true"),
            ("x-amz-tagging-directive", "COPY"),
            ("x-amz-tagging", ""),
            ("x-amz-tagging", "a=b"),
            ("x-amz-meta-server-side-encryption", "x"),
            ("x-amz-date", "x"),
            ("x-other", "x"),
        ] {
            assert_eq!(check_header(name, value), Ok(()), "{name}");
        }
    }

    /// Headers that are safe to ignore, because they make no difference to any implemented feature.
    const HARMLESS_HEADERS: &[&str] = &[
        // Cairn never asks for this confirmation.
        "x-amz-confirm-remove-self-bucket-access",
        // No object is ever being restored.
        "x-amz-optional-object-attributes",
        // There is no billing.
        "x-amz-request-payer",
        // Destinations are not probed.
        "x-amz-skip-destination-validation",
    ];

    /// The names of all S3 request headers, from botocore's API model (see the top of that file).
    const ALL_S3_HEADERS: &str = include_str!("request_headers.txt");

    #[test]
    fn every_s3_header_is_supported_refused_or_harmless() {
        let names: Vec<&str> =
            ALL_S3_HEADERS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        assert!(names.len() > 100);
        for name in names.iter().filter(|name| name.starts_with("x-amz-")) {
            let name = *name;
            let refused = UNIMPLEMENTED_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            // Unimplemented checksum algorithms are rejected too.
            let refused = refused || name.starts_with("x-amz-checksum-") && !is_supported_header(name);
            let read = is_supported_header(name) || SUPPORTED_HEADERS.contains(&name);
            let classes = [read, refused, HARMLESS_HEADERS.contains(&name)].into_iter().filter(|is| *is).count();
            assert_eq!(classes, 1, "{name} is in {classes} categories");
            let header: http::HeaderName = name.parse().unwrap();
            let headers = HeaderMap::from_iter([(header, HeaderValue::from_static("x"))]);
            let result = check_headers_supported(spec_of(Operation::PutObject), &headers).map_err(|e| e.code);
            assert!(!refused || result == Err(Code::NotImplemented), "{name}: {result:?}");
        }
        for name in SUPPORTED_HEADERS.iter().chain(HARMLESS_HEADERS) {
            assert!(names.contains(name), "{name} is not an S3 header");
        }
    }
}
