//! Fuzz target for POST forms: parsing must not depend on how the body is split, and policy checks must not panic.

use axum::body::Body;
use base64::Engine;
use bytes::Bytes;
use cairn_storage_base::runtime;
use futures::TryStreamExt;

use super::multipart::{FormFileReader, FormParser, MAX_FIELDS_LEN};
use super::{FormFields, conditions};

const DELIMITER: &[u8] = b"\r\n--xx";

pub const WORDS: &[&str] = &[
    "\r\n--xx",
    "--xx",
    "--",
    "\r\n",
    "\r\n\r\n",
    "\r",
    "\n",
    "Content-Disposition: form-data; name=\"",
    "; filename=\"",
    "\"",
    "\\",
    "%22",
    "key",
    "file",
    "policy",
    "{\"expiration\": \"2099-01-01T00:00:00Z\", \"conditions\": [",
    "{\"bucket\": \"b\"}",
    "[\"starts-with\", \"$key\", \"\"]",
    "[\"content-length-range\", 0, 9]",
    ", ",
    "]}",
    "${filename}",
];

pub fn seeds() -> Vec<Vec<u8>> {
    let policy = r#"{"expiration": "2099-01-01T00:00:00Z", "conditions": [{"bucket": "b"}, ["eq", "$key", "k"]]}"#;
    let field =
        |name: &str, value: &str| format!("--xx\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
    let file = "--xx\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\nbytes\r\n--xx--\r\n";
    let form = format!("{}{}{file}", field("key", "k"), field("policy", policy));
    vec![form.into_bytes(), file.as_bytes().to_vec()]
}

type ParsedForm = (Vec<(String, String)>, String, Option<Vec<u8>>);

/// Parses a body that arrives in pieces of `piece` bytes.
fn parse_form(data: &[u8], piece: usize) -> Option<ParsedForm> {
    let mut parser = FormParser::new(DELIMITER.to_vec());
    let mut pieces = data.chunks(piece);
    let file_start = loop {
        if let Some(file_start) = parser.feed_until_file(pieces.next()?).ok()? {
            break file_start;
        }
    };
    let rest: Vec<_> = pieces.map(|piece| Ok::<_, std::io::Error>(Bytes::copy_from_slice(piece))).collect();
    let file = FormFileReader::new(DELIMITER, file_start.rest, Body::from_stream(futures::stream::iter(rest)));
    let pieces = runtime::block_on(file.into_stream(0..=u64::MAX).try_collect::<Vec<Bytes>>());
    Some((file_start.fields, file_start.file_name, pieces.ok().map(|pieces| pieces.concat())))
}

/// Checks that a form parses the same way for any piece size.
pub fn post_form(data: &[u8]) -> bool {
    let whole = parse_form(data, data.len().max(1));
    assert_eq!(whole, parse_form(data, 1));
    assert_eq!(whole, parse_form(data, 5));
    let Some((form_fields, file_name, file)) = whole else { return false };
    assert!(form_fields.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() <= MAX_FIELDS_LEN);
    if let Some(file) = &file {
        assert!(memchr::memmem::find(file, DELIMITER).is_none());
    }
    let Ok(fields) = FormFields::new(form_fields, "b", &file_name) else { return false };
    let policy = fields.get("policy").map(|policy| base64::engine::general_purpose::STANDARD.encode(policy));
    let meets_policy = policy.is_some_and(|policy| conditions::check_post_policy(&policy, &fields, 0).is_ok());
    file.is_some() && (meets_policy || fields.object_key().is_ok())
}
