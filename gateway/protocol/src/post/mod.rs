//! Browser uploads with HTML forms: [`multipart`] parses the body, and [`conditions`] checks it against the signed
//! policy. Does no I/O except to read the file's stream.
//!
//! Source: API Reference, "POST Object" and "Browser-Based Uploads Using POST (AWS Signature Version 4)".

pub mod conditions;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
pub mod multipart;

use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_LENGTH, CONTENT_TYPE, EXPIRES,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use self::multipart::MAX_FIELDS_LEN;
use crate::auth::sign::uri_encode;
use crate::error::{Code, S3Error};
use crate::operation::MAX_KEY_LEN;
use crate::tags::TaggedResource;
use crate::xml::parse_tagging_xml;

/// The placeholder for the uploaded file's name.
const FILE_NAME_PLACEHOLDER: &str = "${filename}";

const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");

/// Fields that have the same meaning as the PutObject headers of the same name, in addition to the `x-amz-*` fields.
static OBJECT_HEADERS: [HeaderName; 7] =
    [CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_MD5, CONTENT_TYPE, EXPIRES];

/// The `x-amz-*` fields that belong to the signature.
const SIGNATURE_FIELDS: &[&str] =
    &["x-amz-algorithm", "x-amz-credential", "x-amz-date", "x-amz-security-token", "x-amz-signature"];

/// The fields of a form, with unique lowercase names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FormFields(Vec<(String, String)>);

impl FormFields {
    /// Builds the fields of a form sent to `bucket`, replacing `${filename}` in all values with the file's name.
    ///
    /// # Errors
    /// `InvalidArgument` for a duplicate field, or `MaxPostPreDataLengthExceeded`.
    pub fn new(raw_fields: Vec<(String, String)>, bucket: &str, file_name: &str) -> Result<Self, S3Error> {
        let file_name = file_name.rsplit(['/', '\\']).next().unwrap_or_default();
        // The bucket is the one that the form was sent to, regardless of any `bucket` field.
        let mut fields = Self(vec![("bucket".to_owned(), bucket.to_owned())]);
        let mut len = 0;
        for (name, value) in raw_fields.into_iter().filter(|(name, _)| !name.eq_ignore_ascii_case("bucket")) {
            let name = name.to_ascii_lowercase();
            if fields.get(&name).is_some() {
                let problem = "A form field is specified more than once.";
                return Err(S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", name));
            }
            // The placeholder may occur many times, so limit the expanded size.
            len += value.len() + value.matches(FILE_NAME_PLACEHOLDER).count() * file_name.len();
            if len > MAX_FIELDS_LEN {
                return Err(Code::MaxPostPreDataLengthExceeded.into());
            }
            fields.0.push((name, value.replace(FILE_NAME_PLACEHOLDER, file_name)));
        }
        Ok(fields)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(field_name, _)| field_name == name).map(|(_, value)| value.as_str())
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns the object key from the `key` field.
    ///
    /// # Errors
    /// `InvalidArgument` for a missing or empty key, or `KeyTooLongError`.
    pub fn object_key(&self) -> Result<&str, S3Error> {
        let key = self.get("key").ok_or_else(|| missing_field_error("key"))?;
        match key.len() {
            0 => Err(S3Error::with_message(Code::InvalidArgument, "User key must have a length greater than 0.")
                .with_detail("ArgumentName", "key")),
            1..=MAX_KEY_LEN => Ok(key),
            len => Err(S3Error::new(Code::KeyTooLongError)
                .with_detail("Size", len.to_string())
                .with_detail("MaxSizeAllowed", MAX_KEY_LEN.to_string())),
        }
    }

    /// Returns the headers of an equivalent PutObject: the request's headers that do not describe the object, plus the
    /// form fields that describe it.
    ///
    /// # Errors
    /// `InvalidArgument` for a field that is not a valid header, or a header that must be a field. Also any tag error.
    pub fn to_put_object_headers(&self, request: &HeaderMap, length: u64) -> Result<HeaderMap, S3Error> {
        let invalid = |name: &str, problem: &str| {
            Err(S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", name))
        };
        let mut headers = request.clone();
        if let Some(name) = request.keys().find(|name| name.as_str().starts_with("x-amz-") || **name == CONTENT_MD5) {
            return invalid(
                name.as_str(),
                &format!("In a POST upload, {name} must be sent as a form field, not as a header."),
            );
        }
        OBJECT_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
        headers.insert(CONTENT_LENGTH, HeaderValue::from(length));
        for (field, value) in self.iter() {
            let (name, value) = match field {
                "acl" => ("x-amz-acl", value.to_owned()),
                "tagging" => ("x-amz-tagging", tags_as_query(value)?),
                _ if SIGNATURE_FIELDS.contains(&field) => continue,
                "x-amz-content-sha256" | "x-amz-trailer" => {
                    return invalid(field, &format!("The header {field} is not allowed as a form field."));
                }
                // `If-*` fields become headers, so that they are rejected like those headers.
                _ if ["x-amz-", "if-"].iter().any(|start| field.starts_with(start))
                    || OBJECT_HEADERS.iter().any(|name| name == field) =>
                {
                    (field, value.to_owned())
                }
                _ => continue,
            };
            let (Ok(name), Ok(value)) =
                (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_bytes(value.as_bytes()))
            else {
                return invalid(field, "The form field is not a valid HTTP header name and value.");
            };
            if headers.insert(name, value).is_some() {
                return invalid(field, "Two form fields specify the same setting.");
            }
        }
        Ok(headers)
    }
}

/// Returns `InvalidArgument` for a missing required field.
pub fn missing_field_error(name: &str) -> S3Error {
    let problem = format!(
        "Bucket POST must contain a field named '{name}'.  If it is specified, please check the order of the fields."
    );
    S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", name)
}

/// Converts a `Tagging` document to the format of the `x-amz-tagging` header.
fn tags_as_query(document: &str) -> Result<String, S3Error> {
    let tags = parse_tagging_xml(document.as_bytes(), TaggedResource::Object)?;
    let pairs: Vec<_> = tags.iter().map(|(key, value)| format!("{}={}", uri_encode(key), uri_encode(value))).collect();
    Ok(pairs.join("&"))
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::tags::TagSet;

    fn fields(raw_fields: &[(&str, &str)]) -> FormFields {
        let raw_fields = raw_fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        FormFields::new(raw_fields, "b", "C:\\photos/a b.jpg").unwrap()
    }

    #[test]
    fn the_filename_placeholder_is_substituted() {
        let fields = fields(&[("KEY", "x/${filename}"), ("x-amz-meta-name", "${filename}"), ("bucket", "other")]);
        assert_eq!((fields.object_key().unwrap(), fields.get("x-amz-meta-name")), ("x/a b.jpg", Some("a b.jpg")));
        assert_eq!(fields.get("bucket"), Some("b"));
        let twice = vec![("key".to_owned(), "a".to_owned()), ("Key".to_owned(), "a".to_owned())];
        assert_eq!(FormFields::new(twice, "b", "").unwrap_err().code, Code::InvalidArgument);
        let repeated = vec![("key".to_owned(), "${filename}".repeat(100))];
        assert!(FormFields::new(repeated.clone(), "b", &"n".repeat(100)).is_ok());
        assert_eq!(
            FormFields::new(repeated, "b", &"n".repeat(1_000)).unwrap_err().code,
            Code::MaxPostPreDataLengthExceeded
        );
    }

    #[test]
    fn a_key_is_required() {
        let code =
            |raw_fields: &[(&str, &str)]| fields(raw_fields).object_key().map(str::len).map_err(|error| error.code);
        let long = "k".repeat(1_025);
        assert_eq!(code(&[]), Err(Code::InvalidArgument));
        assert_eq!(code(&[("key", "")]), Err(Code::InvalidArgument));
        assert_eq!(code(&[("key", &long)]), Err(Code::KeyTooLongError));
        assert_eq!(code(&[("key", &long[1..])]), Ok(1_024));
    }

    #[test]
    fn fields_are_converted_to_headers() {
        let fields = fields(&[
            ("key", "k"),
            ("acl", "private"),
            ("Content-Type", "text/plain"),
            ("x-amz-meta-a", "é"),
            ("x-amz-credential", "secret/20130524"),
            ("x-ignore-this", "x"),
            ("tagging", "<Tagging><TagSet><Tag><Key>a b</Key><Value>=</Value></Tag></TagSet></Tagging>"),
        ]);
        let pair = |name: &'static str, value| (HeaderName::from_static(name), HeaderValue::from_static(value));
        let request = HeaderMap::from_iter([
            pair("host", "h"),
            pair("content-type", "multipart/form-data"),
            pair("cache-control", "no-cache"),
        ]);
        let headers = fields.to_put_object_headers(&request, 7).unwrap();
        assert_eq!(headers.len(), 6, "{headers:?}");
        assert_eq!((&headers["content-type"], &headers["content-length"]), (&"text/plain".parse().unwrap(), &7.into()));
        assert_eq!(
            (&headers["x-amz-acl"], headers["x-amz-meta-a"].as_bytes()),
            (&"private".parse().unwrap(), "é".as_bytes())
        );
        assert_eq!(TagSet::from_headers(&headers).unwrap().iter().collect::<Vec<_>>(), [("a b", "=")]);
        let twice = FormFields::new(
            vec![("acl".to_owned(), "x".to_owned()), ("x-amz-acl".to_owned(), "x".to_owned())],
            "b",
            "",
        );
        assert_eq!(twice.unwrap().to_put_object_headers(&request, 7).unwrap_err().code, Code::InvalidArgument);
        let signed_elsewhere = HeaderMap::from_iter([pair("x-amz-acl", "public-read")]);
        assert_eq!(fields.to_put_object_headers(&signed_elsewhere, 7).unwrap_err().code, Code::InvalidArgument);
    }
}
