//! The attributes of a version that its copy may lack without failing the import: storage class, checksum and KMS key.
//! No I/O.
//!
//! If the source does not return the checksum type or the part checksums of a multipart object, the copy gets a
//! CRC64NVME checksum.

use cairn_gateway_protocol::checksum;
use cairn_storage_api::meta::record::ChecksumAlgorithm;
use http::{HeaderMap, HeaderName, HeaderValue};

pub const STORAGE_CLASS_HEADER: &str = "x-amz-storage-class";
const KMS_KEY_HEADER: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const CHECKSUM_TYPE_HEADER: HeaderName = HeaderName::from_static("x-amz-checksum-type");

/// The request headers that make a GET or HEAD response include the checksum.
pub fn checksum_mode_headers() -> HeaderMap {
    HeaderMap::from_iter([(HeaderName::from_static("x-amz-checksum-mode"), HeaderValue::from_static("ENABLED"))])
}

/// An S3 checksum (`x-amz-checksum-*`) of a version or of one part.
#[derive(Debug, Clone)]
pub struct ImportedChecksum {
    pub algorithm: ChecksumAlgorithm,
    /// The checksum in base64, without the `-N` suffix that gives the number of parts.
    value: String,
    /// For a composite checksum, the number of parts whose checksums it covers.
    pub parts: Option<usize>,
    /// Whether this is known to be a full-object checksum. `parts` does not settle that, because some stores show a
    /// composite checksum without the number of parts.
    is_full_object: bool,
}

impl ImportedChecksum {
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        checksum::ALGORITHMS.into_iter().find_map(|algorithm| {
            let text = headers.get(checksum::header_name(algorithm))?.to_str().ok()?;
            let (value, parts) = match text.split_once('-') {
                Some((value, parts)) => (value, Some(parts.parse().ok()?)),
                None => (text, None),
            };
            checksum::decode_checksum(algorithm, value)?;
            let is_full_object = algorithm == ChecksumAlgorithm::Crc64Nvme
                || headers.get(CHECKSUM_TYPE_HEADER).is_some_and(|kind| kind == "FULL_OBJECT");
            Some(Self { algorithm, value: value.to_owned(), parts, is_full_object })
        })
    }

    /// Returns whether a multipart upload yields this checksum regardless of how the object is cut into parts.
    pub fn is_independent_of_parts(&self) -> bool {
        self.parts.is_none() && self.is_full_object && checksum::is_combinable(self.algorithm)
    }

    /// Returns the request header that makes the target verify and store this checksum.
    pub fn header(&self) -> Option<(HeaderName, HeaderValue)> {
        Some((checksum::header_name(self.algorithm), self.value.as_str().try_into().ok()?))
    }

    /// Returns the CreateMultipartUpload headers that select this checksum's algorithm and type.
    pub fn upload_headers(&self) -> [(HeaderName, HeaderValue); 2] {
        let algorithm = HeaderValue::from_static(checksum::algorithm_name(self.algorithm));
        let kind = HeaderValue::from_static(if self.parts.is_some() { "COMPOSITE" } else { "FULL_OBJECT" });
        [(HeaderName::from_static("x-amz-checksum-algorithm"), algorithm), (CHECKSUM_TYPE_HEADER, kind)]
    }

    /// Returns the XML element that gives this checksum for a part in CompleteMultipartUpload.
    pub fn to_xml_element(&self) -> String {
        format!("<{0}>{1}</{0}>", checksum::xml_element_name(self.algorithm), self.value)
    }
}

#[derive(Debug, Clone, Default)]
pub struct OptionalAttributes {
    /// The storage class; `None` for `STANDARD`.
    pub storage_class: Option<String>,
    pub checksum: Option<ImportedChecksum>,
    /// The name of the KMS key, without the rest of its ARN.
    pub kms_key: Option<String>,
    /// Whether the store left out metadata that is not valid in a header, as `x-amz-missing-meta` reports.
    has_omitted_metadata: bool,
}

impl OptionalAttributes {
    pub fn from_headers(headers: &HeaderMap) -> Self {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).filter(|text| !text.is_empty());
        Self {
            storage_class: text(STORAGE_CLASS_HEADER).filter(|class| *class != "STANDARD").map(str::to_owned),
            checksum: ImportedChecksum::from_headers(headers),
            kms_key: text(KMS_KEY_HEADER).and_then(|arn| arn.rsplit(['/', ':']).next()).map(str::to_owned),
            has_omitted_metadata: text("x-amz-missing-meta").is_some_and(|count| count != "0"),
        }
    }

    /// Returns a description of each of these attributes that `copy` lacks.
    pub fn describe_missing_from(&self, copy: &Self) -> Vec<String> {
        let is_copied = |original: &ImportedChecksum| {
            copy.checksum
                .as_ref()
                .is_some_and(|other| original.algorithm == other.algorithm && original.value == other.value)
        };
        let class = self.storage_class.as_ref().filter(|_| self.storage_class != copy.storage_class);
        let checksum = self.checksum.as_ref().filter(|original| !is_copied(original));
        let kms_key = self.kms_key.as_ref().filter(|_| self.kms_key != copy.kms_key);
        let missing = [
            class.map(|class| format!("the storage class {class}")),
            checksum.map(|original| format!("the {} checksum", checksum::algorithm_name(original.algorithm))),
            kms_key.map(|name| format!("the KMS key {name}")),
            self.has_omitted_metadata.then(|| "the metadata that the source cannot send as headers".to_owned()),
        ];
        missing.into_iter().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_header_pairs(pairs: &[(&'static str, &'static str)]) -> OptionalAttributes {
        OptionalAttributes::from_headers(
            &pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect(),
        )
    }

    #[test]
    fn each_attribute_that_a_copy_lacks_is_named() {
        let source = [
            (STORAGE_CLASS_HEADER, "GLACIER"),
            ("x-amz-checksum-crc32", "eTt1uA==-2"),
            (KMS_KEY_HEADER, "arn:aws:kms:k"),
        ];
        let missing = from_header_pairs(&source)
            .describe_missing_from(&from_header_pairs(&[("x-amz-checksum-crc32", "HJvqCg==")]));
        assert_eq!(missing, ["the storage class GLACIER", "the CRC32 checksum", "the KMS key k"]);
        let copy = [source[0], source[1], (KMS_KEY_HEADER, "arn:aws:kms:us-east-1:000000000000:key/k")];
        assert!(from_header_pairs(&source).describe_missing_from(&from_header_pairs(&copy)).is_empty());
        assert!(
            from_header_pairs(&[(STORAGE_CLASS_HEADER, "STANDARD")])
                .describe_missing_from(&from_header_pairs(&source))
                .is_empty()
        );
    }

    #[test]
    fn a_checksum_of_unknown_type_is_not_taken_for_a_full_object_one() {
        let suits = |pairs: &[_]| from_header_pairs(pairs).checksum.unwrap().is_independent_of_parts();
        assert!(suits(&[("x-amz-checksum-crc32", "eTt1uA=="), ("x-amz-checksum-type", "FULL_OBJECT")]));
        assert!(!suits(&[("x-amz-checksum-crc32", "eTt1uA==")]));
        assert!(!suits(&[("x-amz-checksum-crc32", "eTt1uA==-2")]));
    }
}
