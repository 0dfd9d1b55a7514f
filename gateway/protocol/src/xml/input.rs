//! Parses request documents into typed values.

use cairn_storage_api::meta::record::ChecksumAlgorithm;

use super::read::malformed_xml;
use super::tagging::read_tags;
use super::well_formed::{is_xml_whitespace, trim_xml_whitespace};
use super::{XmlReader, too_many_elements_error};
use crate::checksum::algorithm_from_element;
use crate::error::{Code, S3Error};
use crate::operation::MAX_KEY_LEN;
use crate::public_access::PublicAccessBlock;

/// Maximum size of a request document, in bytes. It allows for 10,000 parts with a checksum each, or 1,000 object keys.
pub const MAX_DOCUMENT_LEN: usize = 4 << 20;

/// Maximum keys in one DeleteObjects.
pub const MAX_DELETE_KEYS: usize = 1_000;

/// Maximum parts per object, which is also the highest part number.
pub const MAX_PARTS: usize = 10_000;

/// The body of DeleteObjects: 1 to 1,000 objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteRequest {
    pub objects: Vec<ObjectToDelete>,
    /// Whether the response lists only errors.
    pub quiet: bool,
}

/// One entry of a DeleteObjects. The ETag, modification time and size are preconditions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObjectToDelete {
    pub key: String,
    pub version_id: Option<String>,
    /// The expected ETag as sent, with or without quotes.
    pub etag: Option<String>,
    /// The expected modification time as sent: an HTTP date or ISO 8601.
    pub last_modified: Option<String>,
    pub size: Option<u64>,
}

impl DeleteRequest {
    pub fn parse(document: &[u8]) -> Result<Self, S3Error> {
        XmlReader::new(document, "Delete")?.parse_with(|reader| {
            let mut request = Self { objects: Vec::new(), quiet: false };
            let mut quiet = None;
            while let Some(name) = reader.enter_next_child()? {
                match name.as_str() {
                    "Object" if request.objects.len() == MAX_DELETE_KEYS => {
                        return Err(too_many_elements_error("Object", MAX_DELETE_KEYS));
                    }
                    "Object" => request.objects.push(ObjectToDelete::read(reader)?),
                    "Quiet" => set_once(&mut quiet, reader.read_text_and_leave()?)?,
                    _ => reader.skip_element()?,
                }
            }
            reader.expect_end()?;
            request.quiet = quiet.filter(|text| !text.is_empty()).map_or(Ok(false), |text| parse_bool(&text))?;
            if request.objects.is_empty() { Err(malformed_xml()) } else { Ok(request) }
        })
    }
}

impl ObjectToDelete {
    fn read(reader: &mut XmlReader<'_>) -> Result<Self, S3Error> {
        let mut object = Self::default();
        let mut key = None;
        let mut size = None;
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "Key" => set_once(&mut key, reader.read_text_and_leave()?)?,
                "VersionId" => set_once(&mut object.version_id, reader.read_text_and_leave()?)?,
                "ETag" => set_once(&mut object.etag, reader.read_text_and_leave()?)?,
                "LastModifiedTime" => set_once(&mut object.last_modified, reader.read_text_and_leave()?)?,
                "Size" => set_once(&mut size, reader.read_text_and_leave()?)?,
                _ => reader.skip_element()?,
            }
        }
        object.size = size.map(|size| trim_xml_whitespace(&size).parse().map_err(|_| malformed_xml())).transpose()?;
        object.key = key.filter(|key| !key.is_empty()).ok_or_else(malformed_xml)?;
        Ok(object)
    }
}

/// The body of CompleteMultipartUpload: 1 to 10,000 parts, in the order of the document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteMultipartUpload {
    pub parts: Vec<CompletedPart>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedPart {
    /// The part number, from 1 to 10,000.
    pub number: u16,
    /// The part's ETag without quotes, otherwise as sent.
    pub etag: String,
    /// The part's checksums, in base64 as sent.
    pub checksums: Vec<(ChecksumAlgorithm, String)>,
}

impl CompleteMultipartUpload {
    pub fn parse(document: &[u8]) -> Result<Self, S3Error> {
        XmlReader::new(document, "CompleteMultipartUpload")?.parse_with(|reader| {
            let mut parts = Vec::new();
            while let Some(name) = reader.enter_next_child()? {
                match name.as_str() {
                    "Part" if parts.len() == MAX_PARTS => return Err(too_many_elements_error("Part", MAX_PARTS)),
                    "Part" => parts.push(CompletedPart::read(reader)?),
                    _ => reader.skip_element()?,
                }
            }
            reader.expect_end()?;
            if parts.is_empty() { Err(malformed_xml()) } else { Ok(Self { parts }) }
        })
    }
}

impl CompletedPart {
    fn read(reader: &mut XmlReader<'_>) -> Result<Self, S3Error> {
        let mut number = None;
        let mut etag = None;
        let mut checksums = Vec::new();
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "PartNumber" => set_once(&mut number, parse_part_number(&reader.read_text_and_leave()?)?)?,
                "ETag" => set_once(&mut etag, unquote_etag(reader.read_text_and_leave()?))?,
                other => match algorithm_from_element(other) {
                    Some(algorithm) if checksums.iter().any(|(known, _)| *known == algorithm) => {
                        return Err(malformed_xml());
                    }
                    Some(algorithm) => checksums.push((algorithm, reader.read_text_and_leave()?)),
                    None => reader.skip_element()?,
                },
            }
        }
        // Some clients write an element for every algorithm, and leave the unused ones empty.
        checksums.retain(|(_, value)| !value.is_empty());
        match (number, etag) {
            (Some(number), Some(etag)) => Ok(Self { number, etag, checksums }),
            _ => Err(malformed_xml()),
        }
    }
}

/// The body of CreateBucket.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CreateBucketConfiguration {
    pub location_constraint: Option<String>,
    pub tags: Option<Vec<(String, String)>>,
}

impl CreateBucketConfiguration {
    /// Parses the body. An empty body gives the default configuration.
    pub fn parse(document: &[u8]) -> Result<Self, S3Error> {
        let mut configuration = Self::default();
        if document.iter().all(|byte| is_xml_whitespace(char::from(*byte))) {
            return Ok(configuration);
        }
        XmlReader::new(document, "CreateBucketConfiguration")?.parse_with(|reader| {
            while let Some(name) = reader.enter_next_child()? {
                match name.as_str() {
                    "LocationConstraint" => {
                        set_once(&mut configuration.location_constraint, reader.read_text_and_leave()?)?
                    }
                    "Tags" => set_once(&mut configuration.tags, read_tags(reader)?)?,
                    // Directory buckets are unsupported, and ignoring these elements would mislead the client.
                    "Location" | "Bucket" => return Err(Code::NotImplemented.into()),
                    _ => reader.skip_element()?,
                }
            }
            reader.expect_end()?;
            Ok(configuration)
        })
    }
}

/// Parses the body of PutPublicAccessBlock.
pub fn read_public_access_block(document: &[u8]) -> Result<PublicAccessBlock, S3Error> {
    XmlReader::new(document, "PublicAccessBlockConfiguration")?.parse_with(|reader| {
        let mut flags = [None; 4];
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "BlockPublicAcls" => set_once(&mut flags[0], parse_bool(&reader.read_text_and_leave()?)?)?,
                "IgnorePublicAcls" => set_once(&mut flags[1], parse_bool(&reader.read_text_and_leave()?)?)?,
                "BlockPublicPolicy" => set_once(&mut flags[2], parse_bool(&reader.read_text_and_leave()?)?)?,
                "RestrictPublicBuckets" => set_once(&mut flags[3], parse_bool(&reader.read_text_and_leave()?)?)?,
                // Reject unknown elements: the client would assume that they block something.
                _ => return Err(malformed_xml()),
            }
        }
        reader.expect_end()?;
        let [block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets] =
            flags.map(|blocks| blocks.unwrap_or(false));
        Ok(PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets })
    })
}

/// Parses the body of PutBucketOwnershipControls and returns the ownership value, unvalidated.
pub fn read_object_ownership(document: &[u8]) -> Result<String, S3Error> {
    XmlReader::new(document, "OwnershipControls")?.parse_with(|reader| {
        let mut ownership = None;
        while let Some(name) = reader.enter_next_child()? {
            if name != "Rule" {
                return Err(malformed_xml());
            }
            while let Some(name) = reader.enter_next_child()? {
                match name.as_str() {
                    "ObjectOwnership" => set_once(&mut ownership, reader.read_text_and_leave()?)?,
                    _ => return Err(malformed_xml()),
                }
            }
        }
        reader.expect_end()?;
        ownership.ok_or_else(malformed_xml)
    })
}

/// Parses the body of PutBucketVersioning and returns `Status` and `MfaDelete`, unvalidated.
pub fn parse_versioning_xml(document: &[u8]) -> Result<(Option<String>, Option<String>), S3Error> {
    XmlReader::new(document, "VersioningConfiguration")?.parse_with(|reader| {
        let mut status = None;
        let mut mfa_delete = None;
        while let Some(name) = reader.enter_next_child()? {
            match name.as_str() {
                "Status" => set_once(&mut status, reader.read_text_and_leave()?)?,
                "MfaDelete" | "MFADelete" => set_once(&mut mfa_delete, reader.read_text_and_leave()?)?,
                _ => return Err(malformed_xml()),
            }
        }
        reader.expect_end()?;
        Ok((status, mfa_delete))
    })
}

/// Stores the value of an element that may occur only once. A duplicate is ambiguous, so it is `MalformedXML`.
pub fn set_once<T>(slot: &mut Option<T>, value: T) -> Result<(), S3Error> {
    if slot.replace(value).is_some() { Err(malformed_xml()) } else { Ok(()) }
}

fn parse_bool(text: &str) -> Result<bool, S3Error> {
    match trim_xml_whitespace(text) {
        "1" => Ok(true),
        "0" => Ok(false),
        text if text.eq_ignore_ascii_case("true") => Ok(true),
        text if text.eq_ignore_ascii_case("false") => Ok(false),
        _ => Err(malformed_xml()),
    }
}

fn parse_part_number(text: &str) -> Result<u16, S3Error> {
    let number: i64 = trim_xml_whitespace(text).parse().map_err(|_| malformed_xml())?;
    u16::try_from(number).ok().filter(|number| (1..=MAX_PARTS).contains(&usize::from(*number))).ok_or_else(|| {
        S3Error::with_message(Code::InvalidArgument, "PartNumber must be an integer between 1 and 10000, inclusive.")
            .with_detail("ArgumentName", "PartNumber")
            .with_detail("ArgumentValue", text)
    })
}

fn unquote_etag(etag: String) -> String {
    let trimmed = trim_xml_whitespace(&etag);
    match trimmed.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inner) => inner.to_owned(),
        None if trimmed.len() == etag.len() => etag,
        None => trimmed.to_owned(),
    }
}

/// Maximum size of a DeleteObjects body, in bytes. Allows the maximum number of object keys, each of maximum length and
/// fully escaped (`&quot;`, `&#x26;`), plus 2 KiB per key for its version id (up to 1,024 bytes in S3), conditions and
/// markup.
pub const MAX_DELETE_BODY_LEN: usize = MAX_DELETE_KEYS * (6 * MAX_KEY_LEN + (2 << 10));

#[cfg(test)]
mod tests {

    use super::*;

    fn error_code<T: std::fmt::Debug>(result: Result<T, S3Error>) -> Code {
        result.unwrap_err().code
    }

    #[test]
    fn a_delete_names_keys_and_conditions() {
        let document = b"<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Quiet>true</Quiet>\
            <Object><Key>a&amp;b </Key></Object>\
            <Object><Key>c</Key><VersionId>null</VersionId><ETag>\"e\"</ETag><Size>7</Size>\
            <LastModifiedTime>Fri, 03 Feb 2006 16:45:09 GMT</LastModifiedTime></Object></Delete>";
        let request = DeleteRequest::parse(document).unwrap();
        assert!(request.quiet);
        assert_eq!(request.objects[0], ObjectToDelete { key: "a&b ".into(), ..Default::default() });
        assert_eq!(request.objects[1].version_id.as_deref(), Some("null"));
        assert_eq!(request.objects[1].etag.as_deref(), Some("\"e\""));
        assert_eq!(request.objects[1].size, Some(7));
        assert_eq!(request.objects[1].last_modified.as_deref(), Some("Fri, 03 Feb 2006 16:45:09 GMT"));
    }

    #[test]
    fn a_delete_with_no_keys_or_too_many_is_rejected() {
        assert_eq!(error_code(DeleteRequest::parse(b"<Delete></Delete>")), Code::MalformedXML);
        assert_eq!(error_code(DeleteRequest::parse(b"<Delete><Object/></Delete>")), Code::MalformedXML);
        let objects = |count| format!("<Delete>{}</Delete>", "<Object><Key>k</Key></Object>".repeat(count));
        assert_eq!(DeleteRequest::parse(objects(1_000).as_bytes()).unwrap().objects.len(), 1_000);
        assert_eq!(error_code(DeleteRequest::parse(objects(1_001).as_bytes())), Code::MalformedXML);
    }

    #[test]
    fn a_completion_keeps_the_order_of_its_parts() {
        let document = b"<CompleteMultipartUpload><Part><ETag>&quot;e2&quot;</ETag><PartNumber>2</PartNumber>\
            <ChecksumCRC32C>AAAAAA==</ChecksumCRC32C></Part>\
            <Part><PartNumber>1</PartNumber><ETag>e1</ETag></Part></CompleteMultipartUpload>";
        let parts = CompleteMultipartUpload::parse(document).unwrap().parts;
        assert_eq!((parts[0].number, parts[0].etag.as_str()), (2, "e2"));
        assert_eq!(parts[0].checksums, [(ChecksumAlgorithm::Crc32c, "AAAAAA==".to_owned())]);
        assert_eq!((parts[1].number, parts[1].etag.as_str()), (1, "e1"));
    }

    #[test]
    fn a_completion_with_invalid_parts_is_rejected() {
        let parse = |inner: &str| {
            let document = format!("<CompleteMultipartUpload>{inner}</CompleteMultipartUpload>");
            error_code(CompleteMultipartUpload::parse(document.as_bytes()))
        };
        assert_eq!(parse(""), Code::MalformedXML);
        assert_eq!(parse("<Part><PartNumber>1</PartNumber></Part>"), Code::MalformedXML);
        assert_eq!(parse("<Part><PartNumber>x</PartNumber><ETag>e</ETag></Part>"), Code::MalformedXML);
        assert_eq!(parse("<Part><PartNumber>0</PartNumber><ETag>e</ETag></Part>"), Code::InvalidArgument);
        assert_eq!(parse("<Part><PartNumber>10001</PartNumber><ETag>e</ETag></Part>"), Code::InvalidArgument);
        assert_eq!(parse(&"<Part><PartNumber>1</PartNumber><ETag>e</ETag></Part>".repeat(10_001)), Code::MalformedXML);
    }

    #[test]
    fn duplicate_elements_are_rejected() {
        for twice in ["<Key>a</Key>", "<VersionId>null</VersionId>", "<ETag>e</ETag>", "<Size>1</Size>"] {
            let document = format!("<Delete><Object><Key>k</Key>{twice}{twice}</Object></Delete>");
            assert_eq!(error_code(DeleteRequest::parse(document.as_bytes())), Code::MalformedXML, "{twice}");
        }
        for twice in ["<PartNumber>2</PartNumber>", "<ETag>f</ETag>", "<ChecksumCRC32>AAAAAA==</ChecksumCRC32>"] {
            let inner = format!("<PartNumber>1</PartNumber><ETag>e</ETag>{twice}{twice}");
            let document = format!("<CompleteMultipartUpload><Part>{inner}</Part></CompleteMultipartUpload>");
            assert_eq!(error_code(CompleteMultipartUpload::parse(document.as_bytes())), Code::MalformedXML, "{twice}");
        }
        let quiet = b"<Delete><Quiet>true</Quiet><Quiet>false</Quiet><Object><Key>k</Key></Object></Delete>";
        assert_eq!(error_code(DeleteRequest::parse(quiet)), Code::MalformedXML);
    }

    #[test]
    fn a_bucket_configuration_may_be_empty_and_may_name_a_region() {
        assert_eq!(CreateBucketConfiguration::parse(b" \n").unwrap().location_constraint, None);
        let document = b"<CreateBucketConfiguration><LocationConstraint>eu-west-1</LocationConstraint>\
            </CreateBucketConfiguration>";
        let configuration = CreateBucketConfiguration::parse(document).unwrap();
        assert_eq!(configuration.location_constraint.as_deref(), Some("eu-west-1"));
        let directory = b"<CreateBucketConfiguration><Bucket/></CreateBucketConfiguration>";
        assert_eq!(error_code(CreateBucketConfiguration::parse(directory)), Code::NotImplemented);
    }
}
