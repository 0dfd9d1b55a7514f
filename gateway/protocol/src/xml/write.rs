//! Writes one XML document into one buffer: no tree, no allocation for each element.
//!
//! Methods that listings call for each entry are always inlined, so that a name of known length is copied without
//! calling `memcpy`.

use std::fmt::{self, Write};

use axum::body::Body;
use cairn_storage_api::meta::record::ETag;
use http::{HeaderValue, Response, header};
use percent_encoding::utf8_percent_encode;

use crate::error::S3Error;
use crate::url_encoding::URL_ENCODED;

/// The XML declaration that starts every document.
pub const XML_PROLOG: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// The XML namespace of S3 responses.
pub const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// The media type of S3 responses.
pub const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/xml");

/// An XML document that is being written. Element names are trusted, texts are escaped.
#[derive(Debug)]
pub struct XmlDocument {
    /// The output so far, which is always UTF-8. It is kept as bytes so that digits can be appended without validation.
    out: Vec<u8>,
    open_elements: Vec<&'static str>,
}

impl XmlDocument {
    /// Starts an S3 response, with its root element in S3's namespace.
    #[inline]
    pub fn new(root: &'static str) -> Self {
        Self::with_capacity(root, 512)
    }

    /// Starts an S3 response, as [`Self::new`] does, in a buffer of `capacity` bytes.
    pub fn with_capacity(root: &'static str, capacity: usize) -> Self {
        let mut document = Self { out: Vec::with_capacity(capacity), open_elements: Vec::with_capacity(8) };
        document.out.extend_from_slice(XML_PROLOG.as_bytes());
        document.open_with_attributes(root, &[("xmlns", NAMESPACE)]);
        document
    }

    /// Starts a document whose root element is in `namespace` instead of S3's.
    pub fn with_namespace(root: &'static str, namespace: &str) -> Self {
        let mut document = Self { out: Vec::with_capacity(512), open_elements: Vec::with_capacity(8) };
        document.out.extend_from_slice(XML_PROLOG.as_bytes());
        document.open_with_attributes(root, &[("xmlns", namespace)]);
        document
    }

    /// Starts a document whose root element has no namespace.
    pub fn without_namespace(root: &'static str) -> Self {
        let mut document = Self { out: Vec::with_capacity(512), open_elements: Vec::with_capacity(8) };
        document.out.extend_from_slice(XML_PROLOG.as_bytes());
        document.open(root);
        document
    }

    /// Writes `<name>`. [`XmlDocument::close`] ends the element.
    #[inline(always)]
    pub fn open(&mut self, name: &'static str) -> &mut Self {
        self.write_start_tag(name);
        self.open_elements.push(name);
        self
    }

    /// Writes `<name attribute="value">`. [`XmlDocument::close`] ends the element.
    pub fn open_with_attributes(&mut self, name: &'static str, attributes: &[(&'static str, &str)]) -> &mut Self {
        self.out.push(b'<');
        self.out.extend_from_slice(name.as_bytes());
        for (attribute, value) in attributes {
            self.out.push(b' ');
            self.out.extend_from_slice(attribute.as_bytes());
            self.out.extend_from_slice(b"=\"");
            write_escaped(&mut self.out, value);
            self.out.push(b'"');
        }
        self.out.push(b'>');
        self.open_elements.push(name);
        self
    }

    /// Ends the element that was opened last.
    pub fn close(&mut self) -> &mut Self {
        if let Some(name) = self.open_elements.pop() {
            self.write_end_tag(name);
        }
        self
    }

    /// Writes `<name>value</name>`, escaping `value`.
    pub fn text_element(&mut self, name: &'static str, value: &str) -> &mut Self {
        self.write_start_tag(name);
        write_escaped(&mut self.out, value);
        self.write_end_tag(name);
        self
    }

    /// Writes `<name>value</name>` for an untrusted name. Writes nothing if XML cannot represent the name or the value.
    pub fn text_with_untrusted_name(&mut self, name: &str, value: &str) -> &mut Self {
        let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if is_name && super::is_xml_representable(value) {
            self.write_start_tag(name);
            write_escaped(&mut self.out, value);
            self.write_end_tag(name);
        }
        self
    }

    /// Writes text directly into the current element.
    pub fn write_text(&mut self, value: &str) -> &mut Self {
        write_escaped(&mut self.out, value);
        self
    }

    /// Writes `<name>value</name>` if there is a value, and otherwise nothing.
    pub fn optional_element(&mut self, name: &'static str, value: Option<&str>) -> &mut Self {
        if let Some(value) = value {
            self.text_element(name, value);
        }
        self
    }

    /// Writes `<name>value</name>` for any `Display` value.
    pub fn display_element(&mut self, name: &'static str, value: impl fmt::Display) -> &mut Self {
        self.write_start_tag(name);
        // Writing into memory does not fail.
        let _ = write!(EscapingWriter(&mut self.out), "{value}");
        self.write_end_tag(name);
        self
    }

    /// Writes `<name>word</name>` without escaping. `word` must be a trusted constant, such as a storage class.
    #[inline(always)]
    pub fn unescaped_element(&mut self, name: &'static str, word: &'static str) -> &mut Self {
        debug_assert!(is_plain(word));
        self.raw_element(name, word.as_bytes())
    }

    /// Writes `<name>number</name>`, in decimal.
    #[inline(always)]
    pub fn number_element(&mut self, name: &'static str, number: u64) -> &mut Self {
        self.raw_element(name, itoa::Buffer::new().format(number).as_bytes())
    }

    /// Writes `<name>id</name>`, in 32 lower-case hexadecimal digits.
    #[inline(always)]
    pub fn hex_id_element(&mut self, name: &'static str, id: [u8; 16]) -> &mut Self {
        self.raw_element(name, hex_digits(id).as_flattened())
    }

    /// Writes `<name>"etag"</name>`. The quotes are part of the text.
    #[inline(always)]
    pub fn etag_element(&mut self, name: &'static str, etag: ETag) -> &mut Self {
        self.write_start_tag(name);
        self.out.extend_from_slice(b"&quot;");
        self.out.extend_from_slice(hex_digits(etag.md5).as_flattened());
        if let Some(count) = etag.parts {
            self.out.push(b'-');
            self.out.extend_from_slice(itoa::Buffer::new().format(count).as_bytes());
        }
        self.out.extend_from_slice(b"&quot;");
        self.write_end_tag(name);
        self
    }

    /// Writes `<name>value</name>`, percent-encoding `value` as `encoding` specifies.
    #[inline(always)]
    pub fn encoded_element(&mut self, name: &'static str, value: &str, encoding: KeyEncoding) -> &mut Self {
        self.write_start_tag(name);
        write_encoded(&mut self.out, value, encoding);
        self.write_end_tag(name);
        self
    }

    /// Writes an element with a time such as `2006-02-03T16:45:09.000Z`.
    #[inline(always)]
    pub fn time_element(&mut self, name: &'static str, at_ms: u64) -> &mut Self {
        self.raw_element(name, &super::time::iso_8601_ascii(at_ms))
    }

    /// Closes all open elements and returns the whole document.
    pub fn finish(self) -> String {
        // Nothing but whole strings and ASCII is ever appended.
        String::from_utf8(self.into_bytes()).unwrap_or_default()
    }

    /// Returns the document without its prolog, for a response whose prolog has already been sent.
    pub fn finish_without_prolog(self) -> String {
        let mut out = self.finish();
        out.drain(..XML_PROLOG.len());
        out
    }

    /// Returns a 200 response with the document as its body.
    pub fn into_response(self) -> Response<Body> {
        let mut response = Response::new(Body::from(self.into_bytes()));
        response.headers_mut().insert(header::CONTENT_TYPE, CONTENT_TYPE);
        response
    }

    fn into_bytes(mut self) -> Vec<u8> {
        while !self.open_elements.is_empty() {
            self.close();
        }
        self.out
    }

    #[inline(always)]
    fn raw_element(&mut self, name: &str, text: &[u8]) -> &mut Self {
        self.write_start_tag(name);
        self.out.extend_from_slice(text);
        self.write_end_tag(name);
        self
    }

    #[inline(always)]
    fn write_start_tag(&mut self, name: &str) {
        self.out.push(b'<');
        self.out.extend_from_slice(name.as_bytes());
        self.out.push(b'>');
    }

    #[inline(always)]
    fn write_end_tag(&mut self, name: &str) {
        self.out.extend_from_slice(b"</");
        self.out.extend_from_slice(name.as_bytes());
        self.out.push(b'>');
    }
}

/// Builds S3's XML error document for `error`.
pub fn error_document(error: &S3Error, resource: &str, request_id: &str, host_id: &str) -> XmlDocument {
    let mut document = XmlDocument::without_namespace("Error");
    document.text_element("Code", error.code.as_str()).text_element("Message", error.message());
    for (name, value) in &error.details {
        document.text_element(name, value);
    }
    document.text_element("Resource", resource).text_element("RequestId", request_id).text_element("HostId", host_id);
    document
}

fn write_encoded(out: &mut Vec<u8>, value: &str, encoding: KeyEncoding) {
    match encoding {
        KeyEncoding::Plain => write_escaped(out, value),
        // Percent-encoded output never needs XML escaping.
        KeyEncoding::Url => {
            utf8_percent_encode(value, URL_ENCODED).for_each(|run| out.extend_from_slice(run.as_bytes()))
        }
        KeyEncoding::Least => {
            for piece in value.split_inclusive(is_ambiguous) {
                let unambiguous = piece.trim_end_matches(is_ambiguous);
                write_escaped(out, unambiguous);
                write_encoded(out, &piece[unambiguous.len()..], KeyEncoding::Url);
            }
        }
    }
}

fn hex_digits(bytes: [u8; 16]) -> [[u8; 2]; 16] {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    bytes.map(|byte| [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]])
}

/// How keys and prefixes are encoded in a listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyEncoding {
    /// Not percent-encoded.
    Plain,
    /// Percent-encoded, as `encoding-type=url` asks for.
    Url,
    /// Minimal percent-encoding, for a listing that XML cannot represent although no encoding was requested. Clients
    /// that decode the listing get every name exactly; for other clients, ordinary names are unchanged.
    Least,
}

/// Returns whether [`KeyEncoding::Least`] encodes a character: XML forbids it, or a URL decoder would alter it.
fn is_ambiguous(character: char) -> bool {
    matches!(character, '%' | '+') || !is_xml_char(character)
}

struct EscapingWriter<'a>(&'a mut Vec<u8>);

impl Write for EscapingWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        write_escaped(self.0, text);
        Ok(())
    }
}

/// Returns whether XML 1.0 (section 2.2) allows all of these characters, directly or as references.
pub fn is_xml_representable(text: &str) -> bool {
    is_plain(text) || text.chars().all(is_xml_char)
}

fn is_xml_char(character: char) -> bool {
    matches!(character, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}

/// Appends `text`, escaped so that it parses back unchanged. Characters that XML 1.0 forbids become U+FFFD. S3 writes a
/// reference such as `&#x1;` instead, which makes parsers reject the whole document (API Reference, ListObjectsV2,
/// `encoding-type`). Listings with such keys are percent-encoded, so no character of a key is replaced there.
fn write_escaped(out: &mut Vec<u8>, text: &str) {
    if is_plain(text) { out.extend_from_slice(text.as_bytes()) } else { escape_by_character(out, text) }
}

/// Returns true if the bytes alone show that no character [`needs_escape`]. May return false for text that needs none.
fn is_plain(text: &str) -> bool {
    static MAY_NEED_ESCAPE: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0;
        while byte < table.len() {
            // U+FFFE and U+FFFF begin with 0xEF.
            table[byte] = byte == 0xef || needs_escape(byte as u8 as char);
            byte += 1;
        }
        table
    };
    // Nearly all texts are plain: stopping early would only cost a branch for each byte.
    !text.bytes().fold(false, |is_suspect, byte| is_suspect | MAY_NEED_ESCAPE[usize::from(byte)])
}

fn escape_by_character(out: &mut Vec<u8>, text: &str) {
    let mut rest = text;
    while let Some(at) = rest.find(needs_escape) {
        let (plain, special) = rest.split_at(at);
        out.extend_from_slice(plain.as_bytes());
        let mut chars = special.chars();
        match chars.next() {
            Some('&') => out.extend_from_slice(b"&amp;"),
            Some('<') => out.extend_from_slice(b"&lt;"),
            Some('>') => out.extend_from_slice(b"&gt;"),
            Some('"') => out.extend_from_slice(b"&quot;"),
            Some(control) if is_xml_char(control) => {
                out.extend_from_slice(format!("&#x{:x};", u32::from(control)).as_bytes());
            }
            Some(_) => out.extend_from_slice("\u{fffd}".as_bytes()),
            None => {}
        }
        rest = chars.as_str();
    }
    out.extend_from_slice(rest.as_bytes());
}

const fn needs_escape(character: char) -> bool {
    matches!(character, '&' | '<' | '>' | '"' | '\0'..='\u{1f}' | '\u{7f}' | '\u{fffe}' | '\u{ffff}')
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;
    use crate::error::Code;

    fn reference_encoding(character: char, encoding: KeyEncoding) -> String {
        let is_encoded = match encoding {
            KeyEncoding::Plain => false,
            KeyEncoding::Url => !character.is_ascii_alphanumeric() && !"-_.*/".contains(character),
            KeyEncoding::Least => is_ambiguous(character),
        };
        match character {
            _ if is_encoded => character.to_string().bytes().map(|byte| format!("%{byte:02X}")).collect(),
            '&' => "&amp;".to_owned(),
            '<' => "&lt;".to_owned(),
            '>' => "&gt;".to_owned(),
            '"' => "&quot;".to_owned(),
            '\t' | '\n' | '\r' | '\u{7f}' => format!("&#x{:x};", u32::from(character)),
            _ if is_xml_char(character) => character.to_string(),
            _ => char::REPLACEMENT_CHARACTER.to_string(),
        }
    }

    proptest! {
        #[test]
        fn a_text_is_written_as_each_of_its_characters_is(text in "([a-z]{0,20}([\\x00-\\x7f]|.|\u{ffff})){0,4}") {
            prop_assert_eq!(is_xml_representable(&text), text.chars().all(is_xml_char));
            for encoding in [KeyEncoding::Plain, KeyEncoding::Url, KeyEncoding::Least] {
                let simple: String = text.chars().map(|character| reference_encoding(character, encoding)).collect();
                let mut out = Vec::new();
                write_encoded(&mut out, &text, encoding);
                prop_assert_eq!(String::from_utf8(out).unwrap(), simple);
            }
        }

        #[test]
        fn numbers_ids_and_etags_are_written_as_they_are_displayed(number: u64, md5: [u8; 16], parts: Option<u16>) {
            let etag = ETag { md5, parts };
            let id = cairn_storage_base::types::UserId(md5);
            let mut fast = XmlDocument::without_namespace("R");
            let mut simple = XmlDocument::without_namespace("R");
            fast.number_element("N", number).hex_id_element("I", id.0).etag_element("E", etag).unescaped_element("W", "A_1");
            simple.display_element("N", number).display_element("I", id).text_element("E", &format!("\"{etag}\"")).text_element("W", "A_1");
            prop_assert_eq!(fast.finish(), simple.finish());
        }
    }

    #[test]
    fn no_character_to_escape_is_taken_for_plain() {
        for special in ('\0'..=char::MAX).filter(|character| needs_escape(*character) || !is_xml_char(*character)) {
            assert!(!is_plain(&format!("a{special}b")), "{special:?}");
        }
        assert!(is_plain("a b/é"));
    }

    #[test]
    fn minimal_encoding_leaves_unambiguous_characters_unchanged() {
        let mut document = XmlDocument::without_namespace("R");
        document.encoded_element("K", "a b/é&%41+\u{1}\u{ffff}c", KeyEncoding::Least);
        assert_eq!(document.finish(), format!("{XML_PROLOG}<R><K>a b/é&amp;%2541%2B%01%EF%BF%BFc</K></R>"));
    }

    #[test]
    fn texts_are_escaped_and_elements_end_in_order() {
        let mut document = XmlDocument::without_namespace("Root");
        document.open("Inner").text_element("Key", "a<b>&\"c\"\r\u{1}\u{ffff}é").close().display_element("Size", 7);
        assert_eq!(
            document.finish(),
            format!(
                "{XML_PROLOG}<Root><Inner><Key>a&lt;b&gt;&amp;&quot;c&quot;&#xd;\u{fffd}\u{fffd}é</Key></Inner>\
                 <Size>7</Size></Root>"
            )
        );
    }

    #[test]
    fn open_elements_are_closed_at_the_end() {
        let mut document = XmlDocument::new("A");
        document.open("B").open("C");
        assert_eq!(document.finish_without_prolog(), format!("<A xmlns=\"{NAMESPACE}\"><B><C></C></B></A>"));
    }

    #[test]
    fn keys_are_percent_encoded_on_request_only() {
        let mut document = XmlDocument::without_namespace("R");
        document.encoded_element("K", "a b+c/é<&\n*~", KeyEncoding::Url).encoded_element(
            "K",
            "a b",
            KeyEncoding::Plain,
        );
        assert_eq!(document.finish(), format!("{XML_PROLOG}<R><K>a%20b%2Bc/%C3%A9%3C%26%0A*%7E</K><K>a b</K></R>"));
    }

    #[test]
    fn an_error_shows_code_message_details_and_request() {
        let xml = error_document(&S3Error::new(Code::NoSuchKey).with_detail("Key", "a&b"), "/bucket/a&b", "ID", "HOST")
            .finish();
        assert_eq!(
            xml,
            format!(
                "{XML_PROLOG}<Error><Code>NoSuchKey</Code><Message>The specified key does not exist.</Message>\
                 <Key>a&amp;b</Key><Resource>/bucket/a&amp;b</Resource><RequestId>ID</RequestId>\
                 <HostId>HOST</HostId></Error>"
            )
        );
    }
}
