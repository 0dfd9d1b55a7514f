//! Object metadata: parsed from the headers of a write and returned in the headers of a read. No I/O.
//!
//! Values are stored byte for byte: each header byte becomes one character, U+0000 to U+00FF. They are returned
//! unchanged, except for UTF-8 user metadata, which is returned as RFC 2047 encoded words. Source: Amazon S3 User
//! Guide, "Working with object metadata". In its encoded words, S3 treats each UTF-8 byte as a character, so its
//! clients must decode twice; Cairn's encoded words hold the original text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use cairn_storage_api::meta::record::ObjectAttributes;
use http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE, EXPIRES, HeaderName,
};
use http::{HeaderMap, HeaderValue};

use crate::error::{Code, S3Error};
use crate::params::RequestParams;

/// Maximum total size of user metadata names (without their prefix) and values, in bytes.
pub const MAX_USER_METADATA_LEN: usize = 2048;

/// The content type that S3 reports for an object uploaded without one.
pub const DEFAULT_CONTENT_TYPE: &str = "binary/octet-stream";

/// The query parameter of a GET or HEAD that overrides `Content-Disposition`.
pub const DISPOSITION_OVERRIDE: &str = "response-content-disposition";

/// The query parameters of a GET or HEAD that override a response header, and their headers.
pub static RESPONSE_OVERRIDES: [(&str, HeaderName); 6] = [
    ("response-content-type", CONTENT_TYPE),
    ("response-cache-control", CACHE_CONTROL),
    (DISPOSITION_OVERRIDE, CONTENT_DISPOSITION),
    ("response-content-encoding", CONTENT_ENCODING),
    ("response-content-language", CONTENT_LANGUAGE),
    ("response-expires", EXPIRES),
];

/// Maximum bytes of text per RFC 2047 encoded word. They take 60 Base64 characters, plus 12 of framing.
const MAX_ENCODED_WORD_LEN: usize = 45;

const USER_METADATA_PREFIX: &str = "x-amz-meta-";
const WEBSITE_REDIRECT: HeaderName = HeaderName::from_static("x-amz-website-redirect-location");
const MAX_WEBSITE_REDIRECT_LEN: usize = 2048;

/// Parses the attributes in the headers of a PutObject, CopyObject or CreateMultipartUpload.
///
/// # Errors
/// `MetadataTooLarge`; `InvalidRedirectLocation` for an invalid website redirect.
pub fn parse_attribute_headers(headers: &HeaderMap) -> Result<ObjectAttributes, S3Error> {
    Ok(ObjectAttributes {
        content_type: joined_header_text(headers, CONTENT_TYPE),
        cache_control: joined_header_text(headers, CACHE_CONTROL),
        content_disposition: joined_header_text(headers, CONTENT_DISPOSITION),
        content_encoding: joined_header_text(headers, CONTENT_ENCODING).and_then(without_aws_chunked),
        content_language: joined_header_text(headers, CONTENT_LANGUAGE),
        expires: joined_header_text(headers, EXPIRES),
        website_redirect: parse_website_redirect(headers)?,
        user: parse_user_metadata(headers)?,
        labels: Vec::new(),
    })
}

/// Parses only the website redirect, which a copy takes from its headers regardless of the metadata directive.
///
/// # Errors
/// `InvalidRedirectLocation` if the value is too long, or is neither a path nor an HTTP URL.
pub fn parse_website_redirect(headers: &HeaderMap) -> Result<Option<String>, S3Error> {
    let Some(redirect) = joined_header_text(headers, WEBSITE_REDIRECT) else { return Ok(None) };
    if redirect.len() <= MAX_WEBSITE_REDIRECT_LEN
        && ["/", "http://", "https://"].iter().any(|prefix| redirect.starts_with(prefix))
    {
        return Ok(Some(redirect));
    }
    if redirect.len() > MAX_WEBSITE_REDIRECT_LEN {
        let problem = format!("The website redirect location cannot be longer than {MAX_WEBSITE_REDIRECT_LEN} bytes.");
        return Err(S3Error::with_message(Code::InvalidRedirectLocation, problem));
    }
    Err(Code::InvalidRedirectLocation.into())
}

/// Adds the attributes to the response headers.
pub fn insert_attribute_headers(attributes: &ObjectAttributes, headers: &mut HeaderMap) {
    let content_type = attributes.content_type.as_deref().and_then(to_header_value);
    headers.insert(CONTENT_TYPE, content_type.unwrap_or(HeaderValue::from_static(DEFAULT_CONTENT_TYPE)));
    let others = [
        (CACHE_CONTROL, &attributes.cache_control),
        (CONTENT_DISPOSITION, &attributes.content_disposition),
        (CONTENT_ENCODING, &attributes.content_encoding),
        (CONTENT_LANGUAGE, &attributes.content_language),
        (EXPIRES, &attributes.expires),
        (WEBSITE_REDIRECT, &attributes.website_redirect),
    ];
    for (name, stored) in others {
        if let Some(value) = stored.as_deref().and_then(to_header_value) {
            headers.insert(name, value);
        }
    }
    for (name, stored) in &attributes.user {
        let name = HeaderName::try_from(format!("{USER_METADATA_PREFIX}{name}"));
        if let (Ok(name), Some(value)) = (name, user_metadata_header_value(stored)) {
            headers.insert(name, value);
        }
    }
}

/// Applies the `response-*` parameters of a GET or HEAD to the response headers.
///
/// # Errors
/// `InvalidArgument` unless each value is ISO-8859-1 without control characters.
pub fn override_headers(query: &RequestParams, headers: &mut HeaderMap) -> Result<(), S3Error> {
    override_headers_with(query, headers, |_, text| encode_latin_1(text))
}

/// Like [`override_headers`], but a disposition that ISO-8859-1 cannot represent is sent in UTF-8, as MinIO does.
///
/// # Errors
/// `InvalidArgument` for control characters, and for any other value that is not ISO-8859-1.
pub fn override_headers_as_minio(query: &RequestParams, headers: &mut HeaderMap) -> Result<(), S3Error> {
    override_headers_with(query, headers, |parameter, text| {
        encode_latin_1(text).or_else(|| (parameter == DISPOSITION_OVERRIDE).then(|| text.into()))
    })
}

/// Applies the overrides. `encode` turns a parameter's name and text into the bytes of its header, if it can.
fn override_headers_with(
    query: &RequestParams,
    headers: &mut HeaderMap,
    encode: fn(&str, &str) -> Option<Vec<u8>>,
) -> Result<(), S3Error> {
    for (parameter, name) in &RESPONSE_OVERRIDES {
        let Some(text) = query.get(parameter) else { continue };
        let invalid = |problem: &str| {
            S3Error::with_message(Code::InvalidArgument, problem)
                .with_detail("ArgumentName", *parameter)
                .with_detail("ArgumentValue", text)
        };
        let bytes = encode(parameter, text);
        let bytes = bytes.ok_or_else(|| invalid("Header value cannot be represented using ISO-8859-1."))?;
        let value = HeaderValue::from_bytes(&bytes);
        headers.insert(name, value.map_err(|_| invalid("Header value cannot contain control characters."))?);
    }
    Ok(())
}

/// Converts stored text back to the original header bytes. Returns `None` if the bytes are not a valid header value,
/// which happens only for text that did not come from a header.
pub fn to_header_value(text: &str) -> Option<HeaderValue> {
    if text.is_ascii() {
        return HeaderValue::from_str(text).ok();
    }
    HeaderValue::from_bytes(&encode_latin_1(text)?).ok()
}

/// Converts stored user metadata to a header value. Unlike in `to_header_value`, UTF-8 is returned as encoded words
/// (User Guide, "Working with object metadata").
fn user_metadata_header_value(text: &str) -> Option<HeaderValue> {
    match String::from_utf8(encode_latin_1(text)?) {
        Ok(text) if !text.is_ascii() => HeaderValue::try_from(encode_rfc2047_words(&text)).ok(),
        _ => to_header_value(text),
    }
}

/// Encodes `text` in ISO-8859-1. Returns `None` if a character is outside that set.
fn encode_latin_1(text: &str) -> Option<Vec<u8>> {
    text.chars().map(|character| u8::try_from(u32::from(character)).ok()).collect()
}

/// Encodes text as RFC 2047 (section 2) encoded words. No word exceeds 75 characters or splits a character. Decoders
/// drop the spaces between words.
fn encode_rfc2047_words(text: &str) -> String {
    let mut words: Vec<String> = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let end = (0..=MAX_ENCODED_WORD_LEN.min(rest.len()))
            .rev()
            .find(|end| rest.is_char_boundary(*end))
            .unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        words.push(format!("=?UTF-8?B?{}?=", BASE64.encode(word)));
        rest = after;
    }
    words.join(" ")
}

/// Converts a header value to its stored form, one character per byte.
fn to_stored_text(value: &HeaderValue) -> String {
    value.as_bytes().iter().map(|byte| char::from(*byte)).collect()
}

/// Joins all values of a header, as HTTP allows. Returns `None` if the header is absent or empty.
fn joined_header_text(headers: &HeaderMap, name: HeaderName) -> Option<String> {
    let mut joined = String::new();
    for value in headers.get_all(name) {
        if !joined.is_empty() {
            joined.push_str(", ");
        }
        joined.push_str(to_stored_text(value).trim());
    }
    (!joined.is_empty()).then_some(joined)
}

/// Removes `aws-chunked` from a `Content-Encoding` value, because it describes the request and not the object.
fn without_aws_chunked(encodings: String) -> Option<String> {
    let is_aws_chunked = |encoding: &str| encoding.trim().eq_ignore_ascii_case("aws-chunked");
    if !encodings.split(',').any(is_aws_chunked) {
        return Some(encodings);
    }
    let others: Vec<_> = encodings.split(',').filter(|encoding| !is_aws_chunked(encoding)).map(str::trim).collect();
    (!others.is_empty()).then(|| others.join(", "))
}

fn parse_user_metadata(headers: &HeaderMap) -> Result<Vec<(String, String)>, S3Error> {
    let mut user = Vec::new();
    let mut size = 0;
    for name in headers.keys() {
        let Some(bare_name) =
            name.as_str().strip_prefix(USER_METADATA_PREFIX).filter(|bare_name| !bare_name.is_empty())
        else {
            continue;
        };
        let values: Vec<_> = headers.get_all(name).iter().map(to_stored_text).collect();
        let value = values.join(",");
        // Each character is one byte of the header.
        size += bare_name.len() + value.chars().count();
        user.push((bare_name.to_owned(), value));
    }
    if size > MAX_USER_METADATA_LEN {
        return Err(S3Error::from(Code::MetadataTooLarge)
            .with_detail("Size", size.to_string())
            .with_detail("MaxSizeAllowed", MAX_USER_METADATA_LEN.to_string()));
    }
    // Header order is unspecified, but a stored record must be deterministic.
    user.sort();
    Ok(user)
}

/// Capitalizes an `x-amz-*` header name as MinIO does, because MinIO's clients compare names case-sensitively:
/// `X-Amz-Meta-Owner`. Other names, such as `content-type`, are unchanged.
pub fn minio_header_case(name: &str) -> String {
    let mut begins_word = true;
    let capitalize = |letter: char| match std::mem::replace(&mut begins_word, letter == '-') {
        true => letter.to_ascii_uppercase(),
        false => letter,
    };
    if name.starts_with("x-amz-") { name.chars().map(capitalize).collect() } else { name.to_owned() }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    fn headers(pairs: &[(&'static str, &[u8])]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(HeaderName::from_static(name), HeaderValue::from_bytes(value).unwrap());
        }
        headers
    }

    #[test]
    fn attributes_round_trip() {
        let request_headers = headers(&[
            ("content-type", b"audio/ogg"),
            ("cache-control", b"public, max-age=14400"),
            ("content-disposition", b"attachment; filename=\"a\""),
            ("content-encoding", b"gzip"),
            ("content-language", b"eo"),
            ("expires", b"Thu, 01 Dec 2094 16:00:00 GMT"),
            ("x-amz-website-redirect-location", b"/elsewhere"),
            ("x-amz-meta-mtime", b"1500000000.5"),
            ("x-amz-meta-empty", b""),
        ]);
        let mut response_headers = HeaderMap::new();
        insert_attribute_headers(&parse_attribute_headers(&request_headers).unwrap(), &mut response_headers);
        assert_eq!(response_headers, request_headers);
    }

    #[test]
    fn the_default_content_type_is_octet_stream() {
        let attributes = parse_attribute_headers(&headers(&[("content-type", b""), ("cache-control", b"")])).unwrap();
        assert_eq!(attributes, ObjectAttributes::default());
        let mut response_headers = HeaderMap::new();
        insert_attribute_headers(&attributes, &mut response_headers);
        assert_eq!(response_headers.len(), 1);
        assert_eq!(response_headers[CONTENT_TYPE], DEFAULT_CONTENT_TYPE);
    }

    #[test]
    fn aws_chunked_is_taken_out_of_the_encodings() {
        let encoding = |values: &[u8]| {
            parse_attribute_headers(&headers(&[("content-encoding", values)])).unwrap().content_encoding
        };
        assert_eq!(encoding(b"gzip").as_deref(), Some("gzip"));
        assert_eq!(encoding(b"deflate, gzip").as_deref(), Some("deflate, gzip"));
        assert_eq!(encoding(b"deflate,gzip").as_deref(), Some("deflate,gzip"));
        assert_eq!(encoding(b"gzip, aws-chunked").as_deref(), Some("gzip"));
        assert_eq!(encoding(b"aws-chunked, gzip").as_deref(), Some("gzip"));
        assert_eq!(encoding(b"aws-chunked,deflate,gzip").as_deref(), Some("deflate, gzip"));
        assert_eq!(encoding(b"aws-chunked"), None);
        assert_eq!(encoding(b"aws-chunked, aws-chunked"), None);
    }

    #[test]
    fn values_of_the_same_name_are_joined() {
        let request_headers = headers(&[("x-amz-meta-a", b"1"), ("x-amz-meta-a", b"2")]);
        assert_eq!(parse_attribute_headers(&request_headers).unwrap().user, [("a".to_owned(), "1,2".to_owned())]);
    }

    #[test]
    fn two_kilobytes_of_metadata_are_the_limit() {
        let fits = vec![b'x'; MAX_USER_METADATA_LEN - 3];
        assert!(parse_attribute_headers(&headers(&[("x-amz-meta-abc", &fits)])).is_ok());
        let over = vec![b'x'; MAX_USER_METADATA_LEN - 2];
        let error = parse_attribute_headers(&headers(&[("x-amz-meta-abc", &over)])).unwrap_err();
        assert_eq!(error.code, Code::MetadataTooLarge);
        let half = vec![0xe9; MAX_USER_METADATA_LEN / 2 - 1];
        assert!(parse_attribute_headers(&headers(&[("x-amz-meta-a", &half), ("x-amz-meta-b", &half)])).is_ok());
        assert!(parse_attribute_headers(&headers(&[("x-amz-meta-a", &half), ("x-amz-meta-bc", &half)])).is_err());
    }

    #[test]
    fn a_redirect_must_be_a_path_or_a_url() {
        let redirect = |value: &[u8]| parse_website_redirect(&headers(&[("x-amz-website-redirect-location", value)]));
        assert_eq!(redirect(b"https://example.org/x").unwrap().as_deref(), Some("https://example.org/x"));
        assert!(redirect(b"elsewhere").is_err());
        assert_eq!(redirect(b"").unwrap(), None);
    }

    #[test]
    fn overrides_replace_and_add() {
        let query = RequestParams(vec![
            ("response-content-type".into(), "foo/bar".into()),
            ("response-expires".into(), "123".into()),
        ]);
        let mut response_headers = HeaderMap::new();
        insert_attribute_headers(&ObjectAttributes::default(), &mut response_headers);
        override_headers(&query, &mut response_headers).unwrap();
        assert_eq!(response_headers[CONTENT_TYPE], "foo/bar");
        assert_eq!(response_headers[EXPIRES], "123");
        let mut apply_override = |value: &str| {
            let query = RequestParams(vec![("response-content-disposition".into(), value.into())]);
            override_headers(&query, &mut response_headers).map_err(|error| error.code)?;
            Ok(response_headers[CONTENT_DISPOSITION].as_bytes().to_vec())
        };
        assert_eq!(apply_override("filename=caf\u{e9}"), Ok(b"filename=caf\xe9".to_vec()));
        for bad in ["a\r\nX-Evil: 1", "filename=\u{65e5}\u{672c}", "\u{20ac}", "\u{100}", "\u{1f600}"] {
            assert_eq!(apply_override(bad), Err(Code::InvalidArgument), "{bad}");
        }
    }

    #[test]
    fn utf_8_is_returned_in_encoded_words() {
        let request_headers = headers(&[
            ("x-amz-meta-a", "ÄMÄZÕÑ S3".as_bytes()),
            ("x-amz-meta-b", b"AMAZONS3"),
            ("x-amz-meta-c", b"caf\xe9"),
            ("content-disposition", "attachment; filename=\"\u{65e5}\"".as_bytes()),
        ]);
        let mut response_headers = HeaderMap::new();
        insert_attribute_headers(&parse_attribute_headers(&request_headers).unwrap(), &mut response_headers);
        assert_eq!(response_headers["x-amz-meta-a"], "=?UTF-8?B?w4RNw4Raw5XDkSBTMw==?=");
        assert_eq!(response_headers["x-amz-meta-b"], "AMAZONS3");
        assert_eq!(response_headers["x-amz-meta-c"].as_bytes(), b"caf\xe9");
        // Headers that browsers interpret are returned unchanged.
        assert_eq!(response_headers[CONTENT_DISPOSITION].as_bytes(), "attachment; filename=\"\u{65e5}\"".as_bytes());
    }

    /// Decodes encoded words, asserting that each is within the length limit.
    fn decode_rfc2047_words(words: &str) -> String {
        let words = words.split(' ').map(|word| {
            assert!(word.len() <= 75, "{word}");
            let inner = word.strip_prefix("=?UTF-8?B?").and_then(|rest| rest.strip_suffix("?=")).unwrap();
            String::from_utf8(BASE64.decode(inner).unwrap()).unwrap()
        });
        words.collect()
    }

    proptest! {
        #[test]
        fn any_utf_8_value_round_trips_in_short_encoded_words(value in "\\PC{0,99}é\\PC{0,99}") {
            let mut response_headers = HeaderMap::new();
            insert_attribute_headers(&parse_attribute_headers(&headers(&[("x-amz-meta-a", value.as_bytes())])).unwrap(), &mut response_headers);
            prop_assert_eq!(decode_rfc2047_words(response_headers["x-amz-meta-a"].to_str().unwrap()), value);
        }

        #[test]
        fn every_other_value_that_a_header_can_have_comes_back_byte_for_byte(
            value in proptest::collection::vec(prop_oneof![0x20u8..0x7f, 0x80u8..=0xff], 0..100)
        ) {
            prop_assume!(value.is_ascii() || std::str::from_utf8(&value).is_err());
            let request_headers = headers(&[("x-amz-meta-a", &value)]);
            let mut response_headers = HeaderMap::new();
            insert_attribute_headers(&parse_attribute_headers(&request_headers).unwrap(), &mut response_headers);
            prop_assert_eq!(response_headers["x-amz-meta-a"].as_bytes(), &value[..]);
        }
    }
}
