//! Parses `x-amz-copy-source`. No I/O.
//!
//! Source: Amazon S3 API Reference, CopyObject.

use http::HeaderMap;
use percent_encoding::percent_decode_str;

use crate::error::{Code, S3Error};
use crate::operation::RequestedVersion;

/// Maximum size of a CopyObject source or an UploadPartCopy range: 5 GiB.
pub const MAX_COPY_LEN: u64 = 5 << 30;

/// The bucket, key and version to copy from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySource {
    pub bucket: String,
    pub key: String,
    pub version: RequestedVersion,
}

impl CopySource {
    /// Parses the source from the headers of a copy request.
    ///
    /// # Errors
    /// `InvalidArgument` if the header names no object or has an invalid version id.
    pub fn from_headers(headers: &HeaderMap) -> Result<Self, S3Error> {
        let value = headers.get("x-amz-copy-source").map_or(&b""[..], |value| value.as_bytes());
        // Reject invalid UTF-8: a lossy conversion would name a different key from the one that was signed.
        let text = std::str::from_utf8(value).map_err(|_| invalid_source_error(&String::from_utf8_lossy(value)))?;
        Self::parse(text)
    }

    /// Returns the IAM action required to read the source's tags.
    pub fn tags_action(&self) -> &'static str {
        match self.version {
            RequestedVersion::Current => "s3:GetObjectTagging",
            RequestedVersion::Null | RequestedVersion::Id(_) => "s3:GetObjectVersionTagging",
        }
    }

    /// Parses a percent-encoded source such as `/bucket/key?versionId=null`. The first slash and the version are
    /// optional.
    fn parse(text: &str) -> Result<Self, S3Error> {
        let invalid = || invalid_source_error(text);
        // Not every client encodes question marks in the object key, so only `?versionId=` ends the key.
        let (path, version) = match text.rsplit_once("?versionId=") {
            Some((path, version)) => (path, Some(version)),
            None => (text, None),
        };
        // As in form encoding, `+` is a space and a literal plus is `%2B`.
        let path = path.replace('+', " ");
        let path = percent_decode_str(&path).decode_utf8().map_err(|_| invalid())?;
        let path = path.strip_prefix('/').unwrap_or(&path);
        let (bucket, key) = path.split_once('/').ok_or_else(invalid)?;
        if bucket.is_empty() || key.is_empty() {
            return Err(invalid());
        }
        let version = RequestedVersion::parse(version)?;
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned(), version })
    }
}

fn invalid_source_error(text: &str) -> S3Error {
    S3Error::with_message(
        Code::InvalidArgument,
        "Copy Source must mention the source bucket and key: sourcebucket/sourcekey",
    )
    .with_detail("ArgumentName", "x-amz-copy-source")
    .with_detail("ArgumentValue", text)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn parse(text: &str) -> Option<(String, String)> {
        CopySource::parse(text).ok().map(|source| (source.bucket, source.key))
    }

    fn bucket_and_key(bucket: &str, key: &str) -> Option<(String, String)> {
        Some((bucket.to_owned(), key.to_owned()))
    }

    #[test]
    fn bucket_and_key_are_taken_apart_at_the_first_slash() {
        assert_eq!(parse("bucket/key"), bucket_and_key("bucket", "key"));
        assert_eq!(parse("/bucket/key"), bucket_and_key("bucket", "key"));
        assert_eq!(parse("bucket/a/b//c"), bucket_and_key("bucket", "a/b//c"));
        assert_eq!(parse("bucket//key"), bucket_and_key("bucket", "/key"));
        assert_eq!(parse("%2Fbucket%2Fkey"), bucket_and_key("bucket", "key"));
    }

    #[test]
    fn the_source_is_decoded_once() {
        assert_eq!(parse("bucket/a%20b%2Bc"), bucket_and_key("bucket", "a b+c"));
        assert_eq!(parse("/bucket/a+b"), bucket_and_key("bucket", "a b"));
        assert_eq!(parse("/bucket/a%2Bb+c%2bd%252Be"), bucket_and_key("bucket", "a+b c+d%2Be"));
        assert_eq!(parse("bucket/anyfilename%25.txt"), bucket_and_key("bucket", "anyfilename%.txt"));
        assert_eq!(parse("bucket/anyfilename%2525.txt"), bucket_and_key("bucket", "anyfilename%25.txt"));
        assert_eq!(parse("bucket/%E2%82%AC"), bucket_and_key("bucket", "€"));
    }

    #[test]
    fn the_null_version_is_the_current_one() {
        assert_eq!(parse("bucket/key?versionId=null"), bucket_and_key("bucket", "key"));
        assert_eq!(parse("bucket/a%3FversionId=null"), bucket_and_key("bucket", "a?versionId=null"));
        assert_eq!(parse("bucket/?a?versionId=null"), bucket_and_key("bucket", "?a"));
        assert_eq!(parse("bucket/what?"), bucket_and_key("bucket", "what?"));
        assert_eq!(CopySource::parse("bucket/key?versionId=").unwrap_err().code, Code::InvalidArgument);
        let unknown = "bucket/key?versionId=3sL4kqtJlcpXroDTDmJ.rmSpXd3dIbrHY";
        let version = CopySource::parse(unknown).unwrap().version;
        assert_eq!(version.to_selector().unwrap_err().code, Code::InvalidArgument);
    }

    #[test]
    fn a_source_with_invalid_utf_8_is_rejected() {
        let value = http::HeaderValue::from_bytes(b"bucket/a\xffb").unwrap();
        let headers = HeaderMap::from_iter([(http::HeaderName::from_static("x-amz-copy-source"), value)]);
        assert_eq!(CopySource::from_headers(&headers).unwrap_err().code, Code::InvalidArgument);
    }

    #[test]
    fn a_source_without_bucket_and_key_is_rejected() {
        for text in ["", "/", "bucket", "/bucket", "bucket/", "//key", "bucket/%FF"] {
            assert_eq!(CopySource::parse(text).unwrap_err().code, Code::InvalidArgument, "{text}");
        }
    }
}
