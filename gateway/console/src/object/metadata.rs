//! Form for editing an object's metadata. S3 changes metadata by copying the object onto itself.

use base64::prelude::{BASE64_STANDARD, Engine};
use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::xml::XmlElement;
use http::{HeaderMap, HeaderName, HeaderValue, Method};

use super::copy::{self, ObjectAddress};
use crate::ConsoleRequest;
use crate::editor::FieldInput::{ReadOnly, Rows, Text};
use crate::editor::{self, FormField, insert_at_path, to_indented_xml};
use crate::language::msg;
use crate::settings::table::KEY_VALUE_FIELDS;

const USER_METADATA_PREFIX: &str = "x-amz-meta-";

pub(super) const METADATA_FIELDS: &[FormField] = &[
    FormField("content-type", "Content-Type", Text("")),
    FormField("cache-control", "Cache-Control", Text("")),
    FormField("content-disposition", "Content-Disposition", Text("")),
    FormField("content-encoding", "Content-Encoding", Text("")),
    FormField("content-language", "Content-Language", Text("")),
    FormField("expires", "Expires", Text("")),
    // Included so that the form is rejected if the object has been replaced.
    FormField("etag", "ETag", ReadOnly),
    FormField("Entry", msg("Custom field"), Rows(KEY_VALUE_FIELDS)),
];

/// Converts an object's metadata headers into the XML document that [`METADATA_FIELDS`] describes.
pub(super) fn metadata_to_document(head: &HeaderMap) -> XmlElement {
    let mut document = XmlElement { name: "Metadata".to_owned(), ..XmlElement::default() };
    let leaf = |text: String| XmlElement { text, ..XmlElement::default() };
    for (name, value) in head {
        if let Some(name) = name.as_str().strip_prefix(USER_METADATA_PREFIX) {
            let mut entry = XmlElement::default();
            insert_at_path(&mut entry, "Key", leaf(name.to_owned()));
            insert_at_path(&mut entry, "Value", leaf(decode_header_value(value)));
            insert_at_path(&mut document, "Entry", entry);
        } else if METADATA_FIELDS.iter().any(|field| field.0 == name.as_str()) {
            insert_at_path(&mut document, name.as_str(), leaf(decode_header_value(value)));
        }
    }
    document
}

/// Converts a [`metadata_to_document`] back into header names and values.
pub(super) fn document_to_headers(document: &XmlElement) -> Vec<(String, &str)> {
    let standard = METADATA_FIELDS.iter().filter(|field| matches!(field.2, Text(_)));
    let standard = standard.filter_map(|field| Some((field.1.to_owned(), document.child(field.0)?.text.as_str())));
    standard
        .chain(
            document
                .children_named("Entry")
                .map(|entry| (format!("{USER_METADATA_PREFIX}{}", entry.child_text("Key")), entry.child_text("Value"))),
        )
        .collect()
}

/// Decodes a header value. S3 sends UTF-8 as RFC 2047 encoded words.
fn decode_header_value(value: &HeaderValue) -> String {
    let text = String::from_utf8_lossy(value.as_bytes());
    let word = |word: &str| {
        String::from_utf8(BASE64_STANDARD.decode(word.strip_prefix("=?UTF-8?B?")?.strip_suffix("?=")?).ok()?).ok()
    };
    text.split(' ').map(word).collect::<Option<String>>().unwrap_or_else(|| text.to_string())
}

pub(super) async fn replace_metadata_by_self_copy(
    request: &ConsoleRequest,
    bucket: &str,
    key: &str,
) -> Result<(), S3Error> {
    let head = request.call_s3(S3Call::new(Method::HEAD, bucket, key)).await?.into_parts().0.headers;
    editor::check_stored_unchanged(request, &to_indented_xml(&metadata_to_document(&head)))?;
    let put = S3Call::new(Method::PUT, bucket, key).try_with_header("x-amz-metadata-directive", "REPLACE")?;
    let mut put = copy::build_copy_call(put, ObjectAddress { bucket, key }, "", &head)?;
    for (name, text) in
        document_to_headers(&editor::parse_posted_document(METADATA_FIELDS, "Metadata", &request.form)?.document)
    {
        // A value that is not UTF-8 keeps its bytes unless it was edited.
        let unchanged = head.get(&name).filter(|old| decode_header_value(old) == text);
        put = match unchanged.zip(HeaderName::try_from(&name).ok()) {
            Some((old, name)) => put.with_header(name, old.clone()),
            None => put.try_with_header(&name, text)?,
        };
    }
    request.call_s3_xml(put).await.map(drop)
}
