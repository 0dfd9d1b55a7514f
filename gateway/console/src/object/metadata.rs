//! Form for editing an object's metadata. S3 changes metadata by copying the object onto itself.

use base64::prelude::{BASE64_STANDARD, Engine};
use cairn_gateway_console_calls::call::Call;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::Element;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::copy;
use crate::ConsoleRequest;
use crate::editor::Input::{Rows, Shown, Text};
use crate::editor::{self, Field, insert, xml};
use crate::language::msg;
use crate::settings::table::PAIR;

const USER: &str = "x-amz-meta-";

pub(super) const FIELDS: &[Field] = &[
    Field("content-type", "Content-Type", Text("")),
    Field("cache-control", "Cache-Control", Text("")),
    Field("content-disposition", "Content-Disposition", Text("")),
    Field("content-encoding", "Content-Encoding", Text("")),
    Field("content-language", "Content-Language", Text("")),
    Field("expires", "Expires", Text("")),
    // Included so that the form is rejected if the object has been replaced.
    Field("etag", "ETag", Shown),
    Field("Entry", msg("Custom field"), Rows(PAIR)),
];

/// Converts an object's metadata headers into the XML document that [`FIELDS`] describes.
pub(super) fn document(head: &HeaderMap) -> Element {
    let mut document = Element { name: "Metadata".to_owned(), ..Element::default() };
    let leaf = |text: String| Element { text, ..Element::default() };
    for (name, value) in head {
        if let Some(name) = name.as_str().strip_prefix(USER) {
            let mut entry = Element::default();
            insert(&mut entry, "Key", leaf(name.to_owned()));
            insert(&mut entry, "Value", leaf(readable(value)));
            insert(&mut document, "Entry", entry);
        } else if FIELDS.iter().any(|field| field.0 == name.as_str()) {
            insert(&mut document, name.as_str(), leaf(readable(value)));
        }
    }
    document
}

/// Converts a [`document`] back into header names and values.
pub(super) fn pairs(document: &Element) -> Vec<(String, &str)> {
    let known = FIELDS.iter().filter(|field| matches!(field.2, Text(_)));
    let known = known.filter_map(|field| Some((field.1.to_owned(), document.find(field.0)?.text.as_str())));
    known
        .chain(document.all("Entry").map(|entry| (format!("{USER}{}", entry.get("Key")), entry.get("Value"))))
        .collect()
}

/// Decodes a header value. S3 sends UTF-8 as RFC 2047 encoded words.
fn readable(value: &HeaderValue) -> String {
    let text = String::from_utf8_lossy(value.as_bytes());
    let word = |word: &str| {
        String::from_utf8(BASE64_STANDARD.decode(word.strip_prefix("=?UTF-8?B?")?.strip_suffix("?=")?).ok()?).ok()
    };
    text.split(' ').map(word).collect::<Option<String>>().unwrap_or_else(|| text.to_string())
}

pub(super) async fn save(visit: &ConsoleRequest, bucket: &str, key: &str) -> Result<(), S3Error> {
    let head = visit.call(Call::new(Method::HEAD, bucket, key)).await?.into_parts().0.headers;
    editor::check_unchanged(visit, &xml(&document(&head)))?;
    let put = Call::new(Method::PUT, bucket, key).text("x-amz-metadata-directive", "REPLACE")?;
    let mut put = copy::from(put, (bucket, key, ""), &head)?;
    for (name, text) in pairs(&editor::posted(FIELDS, "Metadata", &visit.form)?.0) {
        // A value that is not UTF-8 keeps its bytes unless it was edited.
        let kept = head.get(&name).filter(|old| readable(old) == text);
        put = match kept.zip(HeaderName::try_from(&name).ok()) {
            Some((old, name)) => put.header(name, old.clone()),
            None => put.text(&name, text)?,
        };
    }
    visit.read(put).await.map(drop)
}
