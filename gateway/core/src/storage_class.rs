//! Storage classes: STANDARD, REDUCED_REDUNDANCY, and those of [`COLDER_CLASSES`] that the operator has enabled. The
//! class is recorded and reported, but all classes are stored the same way. Does no I/O.
//!
//! S3's other classes imply behaviour that Cairn lacks, such as having to restore an object before reading it.

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::lifecycle::COLDER_CLASSES;
use cairn_storage_api::meta::record::{Attributes, Label};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::settings::Settings;

const HEADER: HeaderName = HeaderName::from_static("x-amz-storage-class");

const STANDARD: &str = "STANDARD";
const REDUCED: &str = "REDUCED_REDUNDANCY";

/// The S3 storage classes that Cairn does not implement.
const NOT_BUILT: &[&str] = &[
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
pub fn check(value: &HeaderValue) -> Result<(), S3Error> {
    match value.to_str().unwrap_or_default() {
        STANDARD | REDUCED | "" => Ok(()),
        other if COLDER_CLASSES.contains(&other) => Ok(()),
        other if NOT_BUILT.contains(&other) => {
            Err(S3Error::new(Code::NotImplemented).detail("Header", HEADER.as_str()))
        }
        other => Err(S3Error::new(Code::InvalidStorageClass).detail("StorageClassRequested", other)),
    }
}

/// Returns the storage class to record with an object, or `None` for STANDARD. The headers must have passed [`check`].
pub fn label(headers: &HeaderMap) -> Option<Bytes> {
    labelled(headers.get(HEADER)?.as_bytes()).map(|class| Bytes::from_static(class.as_bytes()))
}

/// Returns the storage class to record with a new object, as [`label`] does, after checking that the class is enabled.
///
/// # Errors
/// As [`check_set_up`].
pub fn wanted(headers: &HeaderMap, settings: &Settings) -> Result<Option<Bytes>, S3Error> {
    match headers.get(HEADER).and_then(|value| labelled(value.as_bytes())) {
        None | Some(REDUCED) => {}
        Some(class) => check_set_up(class, settings)?,
    }
    Ok(label(headers))
}

/// Checks that the operator has enabled a storage class.
///
/// # Errors
/// `NotImplemented` for a class that the operator has not enabled.
pub fn check_set_up(class: &str, settings: &Settings) -> Result<(), S3Error> {
    if settings.storage_classes.iter().any(|known| known == class) {
        return Ok(());
    }
    Err(S3Error::with(
        Code::NotImplemented,
        format!("The storage class {class} is not enabled. The operator can enable it with --storage-class."),
    ))
}

/// Returns the storage class with this name, or `None` for an unknown name and for STANDARD, which is not recorded.
fn labelled(name: &[u8]) -> Option<&'static str> {
    COLDER_CLASSES.into_iter().chain([REDUCED]).find(|class| class.as_bytes() == name)
}

/// Whether a request specifies a storage class, even the default one.
pub fn is_named(headers: &HeaderMap) -> bool {
    headers.get(HEADER).is_some_and(|value| !value.is_empty())
}

/// Returns the S3 name of an object's storage class.
pub fn name(attributes: &Attributes) -> &'static str {
    attributes.label(Label::StorageClass).and_then(|label| labelled(label)).unwrap_or(STANDARD)
}

/// Adds the storage class header to a response. Like S3, omits it for the default class.
pub fn insert(headers: &mut HeaderMap, attributes: &Attributes) {
    let class = name(attributes);
    if class != STANDARD {
        headers.insert(HEADER, HeaderValue::from_static(class));
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_class_is_kept_where_it_is_not_the_default() {
        for (named, shown) in [("STANDARD", "STANDARD"), ("", "STANDARD"), ("REDUCED_REDUNDANCY", "REDUCED_REDUNDANCY")]
        {
            let value = HeaderValue::from_static(named);
            assert!(check(&value).is_ok(), "{named}");
            let asked = HeaderMap::from_iter([(HEADER, value)]);
            let mut attributes = Attributes::default();
            attributes.set_label(Label::StorageClass, label(&asked));
            assert_eq!((name(&attributes), is_named(&asked)), (shown, !named.is_empty()));
            let mut answer = HeaderMap::new();
            insert(&mut answer, &attributes);
            assert_eq!(answer.contains_key(HEADER), shown != "STANDARD");
        }
    }

    #[test]
    fn unsupported_and_unknown_classes_are_rejected() {
        let code = |class: &'static str| check(&HeaderValue::from_static(class)).map_err(|error| error.code);
        assert_eq!(code("GLACIER"), Err(Code::NotImplemented));
        assert_eq!(code("standard"), Err(Code::InvalidStorageClass));
    }
}
