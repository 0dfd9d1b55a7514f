//! Validates the parts listed in a CompleteMultipartUpload and computes the object's size, ETag and checksum. No I/O.
//!
//! Source: Amazon S3 API Reference, CompleteMultipartUpload.

use cairn_gateway_core::stored_parts::multipart_etag;
use cairn_gateway_protocol::checksum;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{CompletedPart, trim_xml_whitespace};
use cairn_storage_api::meta::command::CompletedPartRef;
use cairn_storage_api::meta::record::{Checksum, ChecksumAlgorithm, ChecksumKind, ETag, PartRecord};
use http::HeaderMap;

use super::checksum::{UploadChecksum, checksum_mismatch_error, lowercase_name, parse_checksum_type};
use crate::object::conditions::parse_etag;
use crate::object::response::checksum_type_name;

/// Minimum size of every part except the last: 5 MiB.
pub const MIN_PART_LEN: u64 = 5 << 20;

/// The parts, size, ETag and checksum of the object that a completed upload creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssembledObject {
    /// The parts, in the order in which they appear in the object.
    pub parts: Vec<CompletedPartRef>,
    pub size: u64,
    pub etag: ETag,
    pub checksum: Option<Checksum>,
}

/// The checksum, checksum type and size that the CompleteMultipartUpload headers declare for the object.
#[derive(Debug, Default)]
pub struct DeclaredObject {
    /// The declared checksum's algorithm and its base64 value, as sent.
    checksum: Option<(ChecksumAlgorithm, String)>,
    kind: Option<ChecksumKind>,
    size: Option<u64>,
}

impl DeclaredObject {
    /// Parses the headers and removes the checksum header, which describes the object and must not be mistaken for a
    /// checksum of the request body.
    ///
    /// # Errors
    /// `InvalidRequest` for a malformed checksum, multiple checksums or an invalid size.
    pub fn take_from_headers(headers: &mut HeaderMap) -> Result<Self, S3Error> {
        let mut declared = Self { kind: parse_checksum_type(headers)?, ..Self::default() };
        for algorithm in checksum::ALGORITHMS {
            let Some(value) = headers.remove(checksum::header_name(algorithm)) else { continue };
            let text = String::from_utf8_lossy(value.as_bytes()).trim().to_owned();
            // A composite checksum is accepted with or without its part count; base64 has no `-`.
            if checksum::decode_checksum(algorithm, text.split('-').next().unwrap_or_default()).is_none() {
                let message = format!("Value for {} header is invalid.", checksum::header_name(algorithm));
                return Err(S3Error::with_message(Code::InvalidRequest, message));
            }
            if declared.checksum.replace((algorithm, text)).is_some() {
                return Err(S3Error::with_message(
                    Code::InvalidRequest,
                    "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.",
                ));
            }
        }
        if let Some(value) = headers.get("x-amz-mp-object-size") {
            let size = value.to_str().ok().and_then(|text| text.trim().parse().ok());
            declared.size = Some(size.ok_or_else(|| {
                S3Error::with_message(Code::InvalidRequest, "Value for x-amz-mp-object-size header is invalid.")
            })?);
        }
        Ok(declared)
    }

    /// Returns the algorithm of the declared checksum.
    pub(super) fn checksum_algorithm(&self) -> Option<ChecksumAlgorithm> {
        self.checksum.as_ref().map(|(algorithm, _)| *algorithm)
    }

    /// Returns a copy that keeps only the declared checksum type and size.
    pub(super) fn without_checksum(&self) -> Self {
        Self { checksum: None, kind: self.kind, size: self.size }
    }
}

/// Checks that part numbers are strictly ascending.
///
/// # Errors
/// `InvalidPartOrder`.
pub fn check_part_order(requested_parts: &[CompletedPart]) -> Result<(), S3Error> {
    if requested_parts.iter().zip(requested_parts.iter().skip(1)).all(|(one, next)| one.number < next.number) {
        return Ok(());
    }
    Err(Code::InvalidPartOrder.into())
}

/// Returns a digest that identifies retries of a request: requests with the same parts and the same declared checksum
/// and size have the same digest. Checksums are hashed only if `with_checksums` is set.
pub fn request_digest(requested_parts: &[CompletedPart], declared: &DeclaredObject, with_checksums: bool) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for part in requested_parts {
        hasher.update(&part.number.to_be_bytes());
        hasher.update(part.etag.as_bytes());
        for (algorithm, value) in part.checksums.iter().filter(|_| with_checksums) {
            hasher.update(format!("\t{}={value}", checksum::algorithm_name(*algorithm)).as_bytes());
        }
        hasher.update(b"\n");
    }
    let DeclaredObject { checksum, kind, size } = declared;
    if let Some((algorithm, value)) = checksum.as_ref().filter(|_| with_checksums) {
        hasher.update(format!("checksum={}={value}\n", checksum::algorithm_name(*algorithm)).as_bytes());
    }
    if let Some(kind) = kind {
        hasher.update(format!("type={}\n", checksum_type_name(*kind)).as_bytes());
    }
    if let Some(size) = size {
        hasher.update(format!("size={size}\n").as_bytes());
    }
    *hasher.finalize().as_bytes()
}

/// Checks the requested parts against the uploaded ones, and assembles the object. Both slices must be sorted by part
/// number.
///
/// # Errors
/// `InvalidPart`, `EntityTooSmall`, `BadDigest`, `InvalidRequest`.
pub fn validate_and_combine_parts(
    requested_parts: &[CompletedPart],
    uploaded: &[PartRecord],
    upload_checksum: UploadChecksum,
    declared: &DeclaredObject,
    min_part_len: u64,
) -> Result<AssembledObject, S3Error> {
    let parts = match_uploaded_parts(requested_parts, uploaded)?;
    check_part_sizes(&parts, min_part_len)?;
    let size = parts.iter().map(|part| part.size).sum();
    let checksum = combine_part_checksums(&parts, upload_checksum)?;
    check_declared_values(declared, size, checksum.as_ref(), requested_parts.len(), upload_checksum)?;
    if let Some((algorithm, ChecksumKind::Composite)) = upload_checksum {
        require_part_checksums(requested_parts, algorithm)?;
    }
    Ok(AssembledObject {
        parts: parts.iter().map(|part| CompletedPartRef { number: part.number, id: part.id }).collect(),
        size,
        etag: multipart_etag(&parts.iter().map(|part| part.md5).collect::<Vec<_>>()),
        checksum,
    })
}

/// Returns the stored metadata of each requested part, after checking its ETag and checksums.
fn match_uploaded_parts<'a>(
    requested_parts: &[CompletedPart],
    uploaded: &'a [PartRecord],
) -> Result<Vec<&'a PartRecord>, S3Error> {
    requested_parts
        .iter()
        .map(|part| {
            let at = uploaded.binary_search_by_key(&part.number, |record| record.number).ok();
            at.and_then(|at| uploaded.get(at)).filter(|record| matches_record(part, record)).ok_or_else(|| {
                S3Error::from(Code::InvalidPart)
                    .with_detail("PartNumber", part.number.to_string())
                    .with_detail("ETag", part.etag.as_str())
            })
        })
        .collect()
}

fn matches_record(requested_part: &CompletedPart, record: &PartRecord) -> bool {
    let same_checksum = |(algorithm, text): &(ChecksumAlgorithm, String)| {
        record.checksum.as_ref().is_some_and(|stored| {
            stored.algorithm == *algorithm
                && checksum::decode_checksum(*algorithm, trim_xml_whitespace(text)).as_ref() == Some(&stored.value)
        })
    };
    parse_etag(&requested_part.etag) == Some(ETag { md5: record.md5, parts: None })
        && requested_part.checksums.iter().all(same_checksum)
}

fn check_part_sizes(parts: &[&PartRecord], min_part_len: u64) -> Result<(), S3Error> {
    let Some((_, all_but_last)) = parts.split_last() else { return Err(Code::MalformedXML.into()) };
    match all_but_last.iter().find(|part| part.size < min_part_len) {
        None => Ok(()),
        Some(small) => Err(S3Error::from(Code::EntityTooSmall)
            .with_detail("ProposedSize", small.size.to_string())
            .with_detail("MinSizeAllowed", min_part_len.to_string())
            .with_detail("PartNumber", small.number.to_string())
            .with_detail("ETag", hex::encode(small.md5))),
    }
}

fn combine_part_checksums(parts: &[&PartRecord], upload_checksum: UploadChecksum) -> Result<Option<Checksum>, S3Error> {
    let Some((algorithm, kind)) = upload_checksum else { return combine_checksums_if_same_crc(parts) };
    let computed = part_checksums(parts, algorithm).and_then(|values| match kind {
        ChecksumKind::FullObject => checksum::combine_full_object(algorithm, values),
        ChecksumKind::Composite => {
            Some(checksum::combine_composite(algorithm, values.into_iter().map(|(value, _)| value)))
        }
    });
    match computed {
        Some(checksum) => Ok(Some(checksum)),
        None => {
            let algorithm = checksum::algorithm_name(algorithm);
            let kind = checksum_type_name(kind);
            tracing::error!(algorithm, kind, "stored part lacks the checksum that its multipart upload requires");
            Err(Code::InternalError.into())
        }
    }
}

/// Returns the full-object checksum of an upload created without an algorithm. The default is CRC64NVME, as in S3. S3
/// rejects parts with another algorithm in this case. Cairn accepts any CRC and uses it for the object, because some
/// clients add a CRC to each part automatically. Returns `None` if a part has no checksum or a non-CRC one (from
/// earlier releases), or if some parts have the default and others a different algorithm.
///
/// # Errors
/// `InvalidRequest` if the client used several algorithms, which cannot be combined.
fn combine_checksums_if_same_crc(parts: &[&PartRecord]) -> Result<Option<Checksum>, S3Error> {
    let algorithms = parts.iter().map(|part| Some((part.number, part.checksum.as_ref()?.algorithm)));
    let Some(algorithms) = algorithms.collect::<Option<Vec<_>>>() else { return Ok(None) };
    let Some(&(_, first)) = algorithms.first() else { return Ok(None) };
    let is_default = |algorithm| algorithm == checksum::DEFAULT_ALGORITHM;
    match algorithms.iter().find(|(_, algorithm)| *algorithm != first) {
        // The client sent no checksum for a part and it got the default, so the mismatch is not the client's fault.
        Some((_, other)) if is_default(first) || is_default(*other) => Ok(None),
        None => Ok(part_checksums(parts, first).and_then(|values| checksum::combine_full_object(first, values))),
        Some((number, other)) => Err(checksum_mismatch_error(&lowercase_name(first), &lowercase_name(*other))
            .with_detail("PartNumber", number.to_string())),
    }
}

/// Returns each part's raw checksum and size, or `None` if any part lacks a checksum in `algorithm`.
fn part_checksums<'a>(parts: &[&'a PartRecord], algorithm: ChecksumAlgorithm) -> Option<Vec<(&'a [u8], u64)>> {
    let value = |part: &&'a PartRecord| {
        let stored = part.checksum.as_ref().filter(|stored| stored.algorithm == algorithm)?;
        Some((&stored.value[..], part.size))
    };
    parts.iter().map(value).collect()
}

/// Checks the size, checksum type and checksum that the request declares for an object of `count` parts.
pub(super) fn check_declared_values(
    declared: &DeclaredObject,
    size: u64,
    checksum: Option<&Checksum>,
    count: usize,
    upload_checksum: UploadChecksum,
) -> Result<(), S3Error> {
    if let Some(declared) = declared.size.filter(|declared| *declared != size) {
        return Err(S3Error::with_message(
            Code::InvalidRequest,
            format!(
                "The provided 'x-amz-mp-object-size' header value {declared} does not match what was computed: {size}"
            ),
        ));
    }
    let upload_kind = upload_checksum.map_or(ChecksumKind::FullObject, |(_, kind)| kind);
    if declared.kind.is_some_and(|kind| kind != upload_kind) {
        return Err(S3Error::with_message(
            Code::InvalidRequest,
            format!(
                "The upload was created using the {} checksum mode. The complete request must use the same checksum \
                 mode.",
                checksum_type_name(upload_kind)
            ),
        ));
    }
    let Some((algorithm, text)) = &declared.checksum else { return Ok(()) };
    let name = checksum::algorithm_name(*algorithm);
    let Some(computed) = checksum.filter(|computed| computed.algorithm == *algorithm) else {
        return Err(S3Error::with_message(
            Code::InvalidRequest,
            format!("The {name} checksum cannot be verified: the upload was not created with that algorithm."),
        ));
    };
    if *text == checksum::format_checksum_base64(computed, None)
        || *text == checksum::format_checksum_base64(computed, u16::try_from(count).ok())
    {
        return Ok(());
    }
    Err(S3Error::with_message(
        Code::BadDigest,
        format!("The {name} you specified did not match the calculated checksum."),
    ))
}

/// Checks that the request lists a checksum for every part, as a composite checksum requires.
fn require_part_checksums(requested_parts: &[CompletedPart], algorithm: ChecksumAlgorithm) -> Result<(), S3Error> {
    let lacks_checksum =
        |part: &&CompletedPart| !part.checksums.iter().any(|(listed_algorithm, _)| *listed_algorithm == algorithm);
    match requested_parts.iter().find(lacks_checksum) {
        None => Ok(()),
        Some(part) => Err(S3Error::with_message(
            Code::InvalidRequest,
            format!(
                "The upload was created using a {} checksum. The complete request must include the checksum for each \
                 part. It was missing for part {} in the request.",
                checksum::algorithm_name(algorithm).to_ascii_lowercase(),
                part.number
            ),
        )),
    }
}

#[cfg(test)]
#[path = "assemble_test.rs"]
mod tests;
