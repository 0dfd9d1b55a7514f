//! Storage classes: STANDARD, REDUCED_REDUNDANCY, and those of [`TRANSITION_CLASSES`] that the operator has enabled. The
//! class is recorded and reported, but all classes are stored the same way. Does no I/O.
//!
//! S3's other classes imply behaviour that Cairn lacks, such as having to restore an object before reading it.

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::lifecycle::TRANSITION_CLASSES;
use cairn_storage_api::meta::record::{ObjectAttributes, VersionLabel};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::settings::GatewaySettings;

const STORAGE_CLASS_HEADER: HeaderName = HeaderName::from_static("x-amz-storage-class");

const STANDARD: &str = "STANDARD";
const REDUCED_REDUNDANCY: &str = "REDUCED_REDUNDANCY";

/// The S3 storage classes that Cairn does not implement.
const UNSUPPORTED_CLASSES: &[&str] = &[
    "GLACIER",
    "DEEP_ARCHIVE",
    "OUTPOSTS",
    "SNOW",
    "EXPRESS_ONEZONE",
    "FSX_OPENZFS",
    "FSX_ONTAP",
    "AWS_BACKUP_WARM",
    "AWS_BACKUP_LOW_COST_WARM",
];

/// Checks that the value of `x-amz-storage-class` names a class that Cairn implements.
///
/// # Errors
/// `NotImplemented` for an unsupported S3 class, or `InvalidStorageClass` for an unknown one.
pub fn validate_header(value: &HeaderValue) -> Result<(), S3Error> {
    match value.to_str().unwrap_or_default() {
        STANDARD | REDUCED_REDUNDANCY | "" => Ok(()),
        other if TRANSITION_CLASSES.contains(&other) => Ok(()),
        other if UNSUPPORTED_CLASSES.contains(&other) => {
            Err(S3Error::new(Code::NotImplemented).with_detail("Header", STORAGE_CLASS_HEADER.as_str()))
        }
        other => Err(S3Error::new(Code::InvalidStorageClass).with_detail("StorageClassRequested", other)),
    }
}

/// Returns the storage class to record with an object, or `None` for STANDARD. The headers must have passed [`validate_header`].
pub fn label_from_headers(headers: &HeaderMap) -> Option<Bytes> {
    find_non_default_class(headers.get(STORAGE_CLASS_HEADER)?.as_bytes())
        .map(|class| Bytes::from_static(class.as_bytes()))
}

/// Returns the storage class to record with a new object, as [`label`] does, after checking that the class is enabled.
///
/// # Errors
/// As [`check_enabled`].
pub fn parse_enabled_class(headers: &HeaderMap, settings: &GatewaySettings) -> Result<Option<Bytes>, S3Error> {
    match headers.get(STORAGE_CLASS_HEADER).and_then(|value| find_non_default_class(value.as_bytes())) {
        None | Some(REDUCED_REDUNDANCY) => {}
        Some(class) => check_enabled(class, settings)?,
    }
    Ok(label_from_headers(headers))
}

/// Checks that the operator has enabled a storage class.
///
/// # Errors
/// `NotImplemented` for a class that the operator has not enabled.
pub fn check_enabled(class: &str, settings: &GatewaySettings) -> Result<(), S3Error> {
    if settings.storage_classes.iter().any(|enabled| enabled == class) {
        return Ok(());
    }
    Err(S3Error::with_message(
        Code::NotImplemented,
        format!("The storage class {class} is not enabled. The operator can enable it with --storage-class."),
    ))
}

/// Returns the storage class with this name, or `None` for an unknown name and for STANDARD, which is not recorded.
fn find_non_default_class(name: &[u8]) -> Option<&'static str> {
    TRANSITION_CLASSES.into_iter().chain([REDUCED_REDUNDANCY]).find(|class| class.as_bytes() == name)
}

/// Whether a request specifies a storage class, even the default one.
pub fn is_specified(headers: &HeaderMap) -> bool {
    headers.get(STORAGE_CLASS_HEADER).is_some_and(|value| !value.is_empty())
}

/// Returns the S3 name of an object's storage class.
pub fn from_attributes(attributes: &ObjectAttributes) -> &'static str {
    attributes.label(VersionLabel::StorageClass).and_then(|label| find_non_default_class(label)).unwrap_or(STANDARD)
}

/// Adds the storage class header to a response. Like S3, omits it for the default class.
pub fn insert_header_unless_standard(headers: &mut HeaderMap, attributes: &ObjectAttributes) {
    let class = from_attributes(attributes);
    if class != STANDARD {
        headers.insert(STORAGE_CLASS_HEADER, HeaderValue::from_static(class));
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_a_non_default_class_is_stored() {
        for (requested, reported) in
            [("STANDARD", "STANDARD"), ("", "STANDARD"), ("REDUCED_REDUNDANCY", "REDUCED_REDUNDANCY")]
        {
            let value = HeaderValue::from_static(requested);
            assert!(validate_header(&value).is_ok(), "{requested}");
            let request_headers = HeaderMap::from_iter([(STORAGE_CLASS_HEADER, value)]);
            let mut attributes = ObjectAttributes::default();
            attributes.set_label(VersionLabel::StorageClass, label_from_headers(&request_headers));
            assert_eq!(
                (from_attributes(&attributes), is_specified(&request_headers)),
                (reported, !requested.is_empty())
            );
            let mut response_headers = HeaderMap::new();
            insert_header_unless_standard(&mut response_headers, &attributes);
            assert_eq!(response_headers.contains_key(STORAGE_CLASS_HEADER), reported != "STANDARD");
        }
    }

    #[test]
    fn unsupported_and_unknown_classes_are_rejected() {
        let code = |class: &'static str| validate_header(&HeaderValue::from_static(class)).map_err(|error| error.code);
        assert_eq!(code("GLACIER"), Err(Code::NotImplemented));
        assert_eq!(code("standard"), Err(Code::InvalidStorageClass));
    }
}
