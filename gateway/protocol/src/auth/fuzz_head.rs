//! A text format for request heads, for fuzz targets that need whole requests. It accepts only what an HTTP parser
//! would.

use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri, Version, request};
use percent_encoding::percent_decode_str;

use crate::auth::RequestHead;

/// A request's head: `METHOD TARGET`, then a line `name: value` for each header.
#[derive(Debug, Clone)]
pub struct FuzzHead {
    pub method: Method,
    pub uri: Uri,
    pub http_1_0: bool,
    pub headers: HeaderMap,
}

/// Splits `data` at the first zero byte, which cannot occur in a head.
pub fn split_at_nul(data: &[u8]) -> (&[u8], &[u8]) {
    match data.iter().position(|byte| *byte == 0) {
        Some(at) => (&data[..at], &data[at + 1..]),
        None => (data, &[]),
    }
}

impl FuzzHead {
    /// Parses a head. Returns `None` for input that an HTTP parser would reject.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let mut lines = text.split(|byte| *byte == b'\n');
        let mut first = lines.next()?.splitn(3, |byte| *byte == b' ');
        let method = Method::from_bytes(first.next()?).ok()?;
        let uri = Uri::try_from(first.next()?).ok()?;
        let http_1_0 = match first.next() {
            None => false,
            Some(b"HTTP/1.0") => true,
            Some(_) => return None,
        };
        let mut headers = HeaderMap::new();
        for line in lines.filter(|line| !line.is_empty()) {
            let colon = line.iter().position(|byte| *byte == b':')?;
            let value = line[colon + 1..].trim_ascii();
            headers.append(HeaderName::from_bytes(&line[..colon]).ok()?, HeaderValue::from_bytes(value).ok()?);
        }
        Some(Self { method, uri, http_1_0, headers })
    }

    /// The inverse of [`FuzzHead::parse`].
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut out = format!("{} {}", self.method, self.uri).into_bytes();
        if self.http_1_0 {
            out.extend_from_slice(b" HTTP/1.0");
        }
        for (name, value) in &self.headers {
            out.extend([b"\n", name.as_str().as_bytes(), b": ", value.as_bytes()].concat());
        }
        out
    }

    pub fn path(&self) -> &str {
        self.uri.path()
    }

    pub fn query(&self) -> &str {
        self.uri.query().unwrap_or_default()
    }

    /// Returns a copy of the head with its query replaced, or `None` if the new URI is invalid.
    pub fn with_query(&self, query: &str) -> Option<Self> {
        let target = [self.path(), query].join("?");
        Some(Self { uri: Uri::try_from(target).ok()?, ..self.clone() })
    }

    /// Returns the head in the form that `auth` takes.
    pub fn as_request_head<'a>(&'a self, bucket_of_host: &'a str) -> RequestHead<'a> {
        let method = &self.method;
        let headers = &self.headers;
        RequestHead { method, raw_path: self.path(), raw_query: self.query(), headers, bucket_of_host }
    }

    /// Returns the head in the form that the middleware takes.
    pub fn to_parts(&self) -> request::Parts {
        let version = if self.http_1_0 { Version::HTTP_10 } else { Version::HTTP_11 };
        let mut request = http::Request::new(());
        *request.method_mut() = self.method.clone();
        *request.uri_mut() = self.uri.clone();
        *request.version_mut() = version;
        *request.headers_mut() = self.headers.clone();
        request.into_parts().0
    }
}

/// Returns the percent-decoded bytes of a path.
pub fn percent_decode(raw_path: &str) -> Vec<u8> {
    percent_decode_str(raw_path).collect()
}

/// Returns the decoded parameters of a query, in order.
pub fn decode_parameters(raw_query: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    let decode = |text: &str| percent_decode(&text.replace('+', "%20"));
    let pieces = raw_query.split('&').filter(|piece| !piece.is_empty());
    pieces.map(|piece| piece.split_once('=').unwrap_or((piece, ""))).map(|(n, v)| (decode(n), decode(v))).collect()
}

/// Returns a header's canonical value: its lines trimmed and joined, with each run of white space as one space.
pub fn canonical_header_value(headers: &HeaderMap, name: &str) -> Vec<u8> {
    let words = |value: &HeaderValue| {
        let words = value.as_bytes().split(|byte| matches!(byte, b' ' | b'\t')).filter(|word| !word.is_empty());
        words.collect::<Vec<_>>().join(&b' ')
    };
    headers.get_all(name).iter().map(words).collect::<Vec<_>>().join(&b',')
}
