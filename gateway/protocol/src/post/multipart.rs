//! Parses the subset of `multipart/form-data` that uploads need: the fields, up to a size limit, and then the file as a
//! stream. Anything after the file is ignored.
//!
//! Source: RFC 7578; RFC 2046, section 5.1.1.

use std::collections::VecDeque;

use axum::body::Body;
use bytes::{Buf, Bytes, BytesMut};
use futures::Stream;
use http::{HeaderMap, HeaderValue, header};
use http_body_util::BodyExt;
use memchr::memmem::{Finder, find};

use crate::body::body_read_error;
use crate::error::{Code, S3Error};

/// Maximum number of bytes before the file's content.
pub const MAX_FIELDS_LEN: usize = 20 << 10;

/// Maximum boundary length, in bytes.
const MAX_BOUNDARY_LEN: usize = 70;

const END_OF_HEAD: &[u8] = b"\r\n\r\n";

/// Whether the request's `Content-Type` is `multipart/form-data`.
pub fn is_form(headers: &HeaderMap) -> bool {
    const TYPE: &[u8] = b"multipart/form-data";
    let content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
    content_type.get(..TYPE.len()).is_some_and(|start| start.eq_ignore_ascii_case(TYPE))
}

/// Returns the delimiter that ends each part: a line break, two hyphens and the boundary.
///
/// # Errors
/// `MalformedPOSTRequest` if `Content-Type` has no valid boundary.
pub fn parse_delimiter(headers: &HeaderMap) -> Result<Vec<u8>, S3Error> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let boundary = header_parameter(content_type, "boundary").unwrap_or_default();
    let is_valid = (1..=MAX_BOUNDARY_LEN).contains(&boundary.len());
    if is_valid { Ok([b"\r\n--", boundary.as_bytes()].concat()) } else { Err(malformed_post_error()) }
}

/// Incremental parser for the parts before the file. It does no I/O.
pub struct FormParser {
    delimiter: Vec<u8>,
    buffer: BytesMut,
    /// The number of buffered bytes that have already been searched without finding the end marker.
    searched: usize,
    /// The total number of bytes consumed.
    consumed: usize,
    state: FormParserState,
    fields: Vec<(String, String)>,
}

enum FormParserState {
    /// Before the first part.
    Preamble,
    /// After a delimiter, before the end of its line.
    Line,
    Head,
    /// In the value of the field of this name.
    Value(String),
}

/// The fields and file name that the parser has read when it reaches the file's content.
pub struct FormFileStart {
    pub fields: Vec<(String, String)>,
    pub file_name: String,
    /// The bytes already received after the file's part headers. They may extend past the end of the file.
    pub rest: Bytes,
}

impl FormParser {
    pub fn new(delimiter: Vec<u8>) -> Self {
        // Start with a line break, so that a delimiter at the very beginning matches.
        let buffer = BytesMut::from(&b"\r\n"[..]);
        Self { delimiter, buffer, searched: 0, consumed: 0, state: FormParserState::Preamble, fields: Vec::new() }
    }

    /// Consumes the next bytes. Returns the fields once the file begins.
    ///
    /// # Errors
    /// `MalformedPOSTRequest`, `MaxPostPreDataLengthExceeded`, or `InvalidArgument` if the form has no file.
    pub fn feed_until_file(&mut self, bytes: &[u8]) -> Result<Option<FormFileStart>, S3Error> {
        self.buffer.extend_from_slice(bytes);
        loop {
            let delimiter = self.delimiter.clone();
            match &mut self.state {
                FormParserState::Preamble => {
                    if self.take_until(&delimiter)?.is_none() {
                        return Ok(None);
                    }
                    self.state = FormParserState::Line;
                }
                FormParserState::Line => {
                    if self.buffer.starts_with(b"--") {
                        let problem = "POST requires exactly one file upload per request.";
                        return Err(
                            S3Error::with_message(Code::InvalidArgument, problem).with_detail("ArgumentName", "file")
                        );
                    }
                    let Some(blanks) = self.take_until(b"\r\n")? else { return Ok(None) };
                    if !blanks.iter().all(|byte| matches!(byte, b' ' | b'\t')) {
                        return Err(malformed_post_error());
                    }
                    self.state = FormParserState::Head;
                }
                FormParserState::Head => {
                    let Some(head) = self.take_until(END_OF_HEAD)? else { return Ok(None) };
                    let (name, file_name) = parse_disposition(&head).ok_or_else(malformed_post_error)?;
                    if name.eq_ignore_ascii_case("file") {
                        let fields = std::mem::take(&mut self.fields);
                        let rest = self.buffer.split().freeze();
                        return Ok(Some(FormFileStart { fields, file_name: file_name.unwrap_or_default(), rest }));
                    }
                    self.state = FormParserState::Value(name);
                }
                FormParserState::Value(name) => {
                    let name = std::mem::take(name);
                    let Some(value) = self.take_until(&delimiter)? else {
                        self.state = FormParserState::Value(name);
                        return Ok(None);
                    };
                    let value = String::from_utf8(value.to_vec()).map_err(|_| malformed_post_error())?;
                    self.fields.push((name, value));
                    self.state = FormParserState::Line;
                }
            }
        }
    }

    /// Consumes the buffer through `end`, and returns the bytes before `end`. Returns `None` if `end` has not arrived
    /// yet.
    fn take_until(&mut self, end: &[u8]) -> Result<Option<BytesMut>, S3Error> {
        let from = self.searched.saturating_sub(end.len() - 1);
        let end_offset = self.buffer.get(from..).and_then(|unread| find(unread, end)).map(|at| from + at);
        let len = end_offset.map_or(self.buffer.len(), |at| at + end.len());
        if self.consumed + len > MAX_FIELDS_LEN {
            return Err(Code::MaxPostPreDataLengthExceeded.into());
        }
        let Some(at) = end_offset else {
            self.searched = self.buffer.len();
            return Ok(None);
        };
        let before = self.buffer.split_to(at);
        self.buffer.advance(end.len());
        (self.searched, self.consumed) = (0, self.consumed + len);
        Ok(Some(before))
    }
}

/// Returns a part's field name and file name.
fn parse_disposition(head: &[u8]) -> Option<(String, Option<String>)> {
    let head = std::str::from_utf8(head).ok()?;
    let line = head.split("\r\n").find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.trim().eq_ignore_ascii_case("content-disposition").then_some(value)
    })?;
    let is_field = line.split(';').next()?.trim().eq_ignore_ascii_case("form-data");
    let name = header_parameter(line, "name").filter(|name| is_field && !name.is_empty())?;
    Some((name, header_parameter(line, "filename")))
}

/// Returns a parameter of a header value such as `form-data; name="key"`. Within quotes, `\` escapes a quote or itself,
/// and browsers percent-encode quotes and line breaks. Anything else, such as the backslashes of a path, is literal.
fn header_parameter(line: &str, parameter_name: &str) -> Option<String> {
    let mut rest = line.split_once(';')?.1;
    loop {
        let (name, value) = rest.split_once('=')?;
        let (text, after) = match value.trim_start().strip_prefix('"') {
            Some(quoted) => {
                let mut text = String::new();
                let mut characters = quoted.char_indices().peekable();
                let end = loop {
                    match characters.next()? {
                        (at, '"') => break at,
                        (_, '\\') => {
                            let escaped = characters.next_if(|(_, next)| matches!(next, '"' | '\\'));
                            text.push(escaped.map_or('\\', |(_, next)| next));
                        }
                        (_, character) => text.push(character),
                    }
                };
                let text = text.replace("%22", "\"").replace("%0D", "\r").replace("%0A", "\n");
                (text, quoted.get(end + 1..)?)
            }
            None => {
                let end = value.find(';').unwrap_or(value.len());
                (value[..end].trim().to_owned(), &value[end..])
            }
        };
        if name.trim().eq_ignore_ascii_case(parameter_name) {
            return Some(text);
        }
        rest = after.split_once(';')?.1;
    }
}

/// A reader for the file's content.
pub struct FormFileReader {
    body: Body,
    delimiter: Finder<'static>,
    /// Bytes that have not been scanned yet.
    unread: VecDeque<Bytes>,
    /// A scanned suffix that is held back because it could be the start of the delimiter.
    held_back: Bytes,
}

impl FormFileReader {
    /// Creates a reader for `first` followed by the rest of `body`.
    pub fn new(delimiter: &[u8], first: Bytes, body: Body) -> Self {
        let delimiter = Finder::new(delimiter).into_owned();
        Self { body, delimiter, unread: VecDeque::from([first]), held_back: Bytes::new() }
    }

    /// Streams the file's content. The stream ends with an error if the file is truncated or its size is outside
    /// `allowed_lengths`.
    ///
    /// Errors: `EntityTooLarge`, `EntityTooSmall`, `IncompleteBody`, `RequestTimeout`.
    pub fn into_stream(
        self,
        allowed_lengths: std::ops::RangeInclusive<u64>,
    ) -> impl Stream<Item = Result<Bytes, S3Error>> {
        futures::stream::try_unfold((Some(self), 0_u64), move |(file, mut len)| {
            let min = *allowed_lengths.start();
            let max = *allowed_lengths.end();
            async move {
                let Some(mut file) = file else { return Ok(None) };
                let (bytes, is_last) = file.next_bytes().await?;
                len += bytes.len() as u64;
                let size_error = |code| S3Error::new(code).with_detail("ProposedSize", len.to_string());
                if len > max {
                    return Err(size_error(Code::EntityTooLarge).with_detail("MaxSizeAllowed", max.to_string()));
                }
                if is_last && len < min {
                    return Err(size_error(Code::EntityTooSmall).with_detail("MinSizeAllowed", min.to_string()));
                }
                Ok(Some((bytes, (Some(file).filter(|_| !is_last), len))))
            }
        })
    }

    /// Returns the file's next bytes, and whether they are the last.
    async fn next_bytes(&mut self) -> Result<(Bytes, bool), S3Error> {
        loop {
            let bytes = match self.unread.pop_front() {
                Some(bytes) => bytes,
                None => {
                    let frame = self.body.frame().await.ok_or(Code::IncompleteBody)?;
                    let Ok(bytes) = frame.map_err(|error| body_read_error(&error))?.into_data() else { continue };
                    bytes
                }
            };
            let (bytes, is_last) = self.split_at_delimiter(bytes);
            if is_last || !bytes.is_empty() {
                return Ok((bytes, is_last));
            }
        }
    }

    /// Scans the held-back bytes plus `bytes` for the delimiter. Returns the part that belongs to the file, and whether
    /// the file ends there.
    fn split_at_delimiter(&mut self, bytes: Bytes) -> (Bytes, bool) {
        let mut bytes = match std::mem::take(&mut self.held_back) {
            held if held.is_empty() => bytes,
            held => [held, bytes].concat().into(),
        };
        if let Some(end) = self.delimiter.find(&bytes) {
            return (bytes.split_to(end), true);
        }
        let delimiter = self.delimiter.needle();
        let could_begin = |len: &usize| bytes.ends_with(&delimiter[..*len]);
        let len = (1..delimiter.len()).rev().find(could_begin).unwrap_or(0);
        self.held_back = bytes.split_off(bytes.len() - len);
        (bytes, false)
    }
}

fn malformed_post_error() -> S3Error {
    Code::MalformedPOSTRequest.into()
}

#[cfg(test)]
#[path = "multipart_test.rs"]
mod tests;
