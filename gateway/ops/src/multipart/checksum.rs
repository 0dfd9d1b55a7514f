//! Rules for the checksum algorithms and types of multipart uploads and their parts. No I/O.
//!
//! Source: Amazon S3 User Guide, "Checking object integrity for data uploads".

use cairn_gateway_protocol::checksum::{self, RequestedChecksum};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{ChecksumAlgorithm, ChecksumKind};
use http::HeaderMap;

use crate::object::response::checksum_type_name;

/// The checksum algorithm and type that an upload was created with.
pub type UploadChecksum = Option<(ChecksumAlgorithm, ChecksumKind)>;

/// Parses `x-amz-checksum-algorithm` and `x-amz-checksum-type` of a CreateMultipartUpload.
///
/// # Errors
/// `InvalidRequest` for unknown values and invalid combinations: only CRCs support `FULL_OBJECT`, and CRC64NVME
/// supports nothing else.
pub fn parse_upload_checksum(headers: &HeaderMap) -> Result<UploadChecksum, S3Error> {
    let kind = parse_checksum_type(headers)?;
    let Some(algorithm) = checksum::parse_algorithm_header(headers)? else {
        return match kind {
            None => Ok(None),
            Some(_) => Err(invalid_request(
                "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header.".to_owned(),
            )),
        };
    };
    let kind = kind.unwrap_or(match algorithm {
        ChecksumAlgorithm::Crc64Nvme => ChecksumKind::FullObject,
        _ => ChecksumKind::Composite,
    });
    let is_supported = match kind {
        ChecksumKind::FullObject => checksum::is_combinable(algorithm),
        ChecksumKind::Composite => algorithm != ChecksumAlgorithm::Crc64Nvme,
    };
    if is_supported {
        return Ok(Some((algorithm, kind)));
    }
    Err(invalid_request(format!(
        "The {} checksum type cannot be used with the {} checksum algorithm.",
        checksum_type_name(kind),
        lowercase_name(algorithm)
    )))
}

/// Parses `x-amz-checksum-type`.
///
/// # Errors
/// `InvalidRequest` for an unknown type.
pub fn parse_checksum_type(headers: &HeaderMap) -> Result<Option<ChecksumKind>, S3Error> {
    let Some(value) = headers.get("x-amz-checksum-type") else { return Ok(None) };
    let matches_kind = |kind| value.as_bytes().eq_ignore_ascii_case(checksum_type_name(kind).as_bytes());
    match [ChecksumKind::FullObject, ChecksumKind::Composite].into_iter().find(|kind| matches_kind(*kind)) {
        Some(kind) => Ok(Some(kind)),
        None => Err(invalid_request("Value for x-amz-checksum-type header is invalid.".to_owned())),
    }
}

/// Returns the checksum to compute for a part, given the upload's algorithm and the checksum sent with the part.
///
/// # Errors
/// `InvalidRequest` if the algorithm differs from the upload's, or if a part of a composite upload has no checksum.
pub fn resolve_part_checksum(
    upload: UploadChecksum,
    requested: RequestedChecksum,
) -> Result<RequestedChecksum, S3Error> {
    match (upload, requested.algorithm) {
        // S3 rejects every algorithm here. CRCs are accepted because they combine into a full-object checksum.
        (None, Some(actual)) if !checksum::is_combinable(actual) => {
            Err(checksum_mismatch_error("null", &lowercase_name(actual)))
        }
        (None, _) => Ok(requested.or_algorithm(checksum::DEFAULT_ALGORITHM)),
        (Some((expected, _)), Some(actual)) if expected != actual => {
            Err(checksum_mismatch_error(&lowercase_name(expected), &lowercase_name(actual)))
        }
        (Some((expected, ChecksumKind::Composite)), None) => {
            Err(checksum_mismatch_error(&lowercase_name(expected), "null"))
        }
        (Some((expected, _)), _) => Ok(requested.or_algorithm(expected)),
    }
}

/// Returns whether a response must omit a part's default checksum, which is the case for an SSE-C upload created
/// without an algorithm. Clients repeat a returned checksum when they complete the upload. Verifying that checksum
/// would need the SSE-C key, which S3 does not require to complete such an upload.
pub(super) fn hides_default_checksum(upload: UploadChecksum, request_headers: &HeaderMap) -> bool {
    upload.is_none() && cairn_gateway_sse::has_customer_key(request_headers)
}

/// Returns the error for an algorithm mismatch between a part and its upload, or between parts.
pub(super) fn checksum_mismatch_error(expected: &str, actual: &str) -> S3Error {
    invalid_request(format!(
        "Checksum Type mismatch occurred, expected checksum Type: {expected}, actual checksum Type: {actual}"
    ))
}

pub(super) fn lowercase_name(algorithm: ChecksumAlgorithm) -> String {
    checksum::algorithm_name(algorithm).to_ascii_lowercase()
}

fn invalid_request(message: String) -> S3Error {
    S3Error::with_message(Code::InvalidRequest, message)
}

#[cfg(test)]
mod tests {

    use http::{HeaderName, HeaderValue};

    use super::*;

    fn parse_upload(algorithm: Option<&'static str>, kind: Option<&'static str>) -> Result<UploadChecksum, Code> {
        let pairs = [("x-amz-checksum-algorithm", algorithm), ("x-amz-checksum-type", kind)];
        let headers = pairs
            .into_iter()
            .filter_map(|(name, value)| Some((HeaderName::from_static(name), HeaderValue::from_static(value?))))
            .collect();
        parse_upload_checksum(&headers).map_err(|error| error.code)
    }

    #[test]
    fn each_algorithm_has_its_default_type() {
        use ChecksumAlgorithm::*;
        assert_eq!(parse_upload(None, None), Ok(None));
        assert_eq!(parse_upload(Some("CRC32"), None), Ok(Some((Crc32, ChecksumKind::Composite))));
        assert_eq!(parse_upload(Some("CRC32C"), None), Ok(Some((Crc32c, ChecksumKind::Composite))));
        assert_eq!(parse_upload(Some("CRC64NVME"), None), Ok(Some((Crc64Nvme, ChecksumKind::FullObject))));
        assert_eq!(parse_upload(Some("SHA1"), None), Ok(Some((Sha1, ChecksumKind::Composite))));
        assert_eq!(parse_upload(Some("sha256"), None), Ok(Some((Sha256, ChecksumKind::Composite))));
        assert_eq!(parse_upload(Some("XXHASH3"), None), Ok(Some((XxHash3, ChecksumKind::Composite))));
    }

    #[test]
    fn types_and_algorithms_must_go_together() {
        for algorithm in ["CRC32", "CRC32C", "CRC64NVME"] {
            let full = parse_upload(Some(algorithm), Some("FULL_OBJECT")).unwrap().unwrap();
            assert_eq!(full.1, ChecksumKind::FullObject, "{algorithm}");
        }
        for algorithm in ["CRC32", "CRC32C", "SHA1", "SHA256", "SHA512", "MD5", "XXHASH64", "XXHASH3", "XXHASH128"] {
            let composite = parse_upload(Some(algorithm), Some("composite")).unwrap().unwrap();
            assert_eq!(composite.1, ChecksumKind::Composite, "{algorithm}");
        }
        for (algorithm, kind) in [
            (Some("SHA1"), Some("FULL_OBJECT")),
            (Some("SHA256"), Some("FULL_OBJECT")),
            (Some("SHA512"), Some("FULL_OBJECT")),
            (Some("MD5"), Some("FULL_OBJECT")),
            (Some("XXHASH64"), Some("FULL_OBJECT")),
            (Some("XXHASH3"), Some("FULL_OBJECT")),
            (Some("XXHASH128"), Some("FULL_OBJECT")),
            (Some("CRC64NVME"), Some("COMPOSITE")),
            (Some("MD4"), None),
            (Some("CRC32"), Some("HALF_OBJECT")),
            (None, Some("FULL_OBJECT")),
        ] {
            assert_eq!(parse_upload(algorithm, kind), Err(Code::InvalidRequest), "{algorithm:?} {kind:?}");
        }
    }

    #[test]
    fn a_part_comes_with_its_uploads_algorithm() {
        use ChecksumAlgorithm::*;
        let part = |upload, requested| {
            let requested = RequestedChecksum { algorithm: requested, ..RequestedChecksum::default() };
            resolve_part_checksum(upload, requested).map(|requested| requested.algorithm).map_err(|error| error.code)
        };
        let composite = Some((Sha256, ChecksumKind::Composite));
        let full = Some((Crc32, ChecksumKind::FullObject));
        assert_eq!(part(None, None), Ok(Some(Crc64Nvme)));
        assert_eq!(part(None, Some(Crc32)), Ok(Some(Crc32)));
        assert_eq!(part(None, Some(Sha256)), Err(Code::InvalidRequest), "no checksum of the object would come of it");
        assert_eq!(part(composite, Some(Sha256)), Ok(Some(Sha256)));
        assert_eq!(part(composite, Some(Crc32)), Err(Code::InvalidRequest));
        assert_eq!(part(composite, None), Err(Code::InvalidRequest));
        assert_eq!(part(full, None), Ok(Some(Crc32)));
        assert_eq!(part(full, Some(Crc32c)), Err(Code::InvalidRequest));
    }
}
