//! Builds the canonical request: the bytes that both signer and verifier hash. Signing keys are not handled here.
//!
//! Source: Amazon S3 API Reference, "Signature Calculations for the Authorization Header", Task 1.

use http::HeaderMap;

use super::query;

/// Everything that goes into a canonical request.
pub(super) struct CanonicalRequest<'a> {
    pub method: &'a str,
    pub raw_path: &'a str,
    pub normalise_path: bool,
    pub raw_query: &'a str,
    /// A parameter that is not signed: the signature itself, in a presigned request.
    pub skip_parameter: Option<&'a str>,
    pub headers: &'a HeaderMap,
    /// The names of the signed headers: lower case, separated by `;`, in order.
    pub signed_headers: &'a str,
    /// The value of `x-amz-content-sha256`, or the value assumed when that header is absent.
    pub body_hash: &'a str,
}

/// A canonical request, and the variant that simple clients sign instead.
pub(super) struct CanonicalVariants {
    pub canonical: Vec<u8>,
    /// The form with path and query exactly as sent, if it differs from the canonical form. Some clients sign this form
    /// (curl before 8.3, and clients that escape slashes in object keys). Accepting it is safe: it covers every byte
    /// sent, and it cannot be another request's canonical form, because canonicalization leaves a canonical text
    /// unchanged.
    pub raw_variant: Option<Vec<u8>>,
}

impl CanonicalRequest<'_> {
    /// Returns the canonical request and its as-sent variant, for verification.
    pub(super) fn variants(&self) -> CanonicalVariants {
        let mut path = Vec::with_capacity(self.raw_path.len() + 16);
        let mut query = Vec::new();
        self.write_target(&mut path, &mut query);
        let canonical = self.assemble(&path, &query);
        // A presigned query cannot be signed as sent, because it contains the signature.
        let raw_query = if self.skip_parameter.is_none() { self.raw_query.as_bytes() } else { &query };
        let differs = !self.normalise_path && (path != self.raw_path.as_bytes() || query != raw_query);
        CanonicalVariants {
            canonical,
            raw_variant: differs.then(|| self.assemble(self.raw_path.as_bytes(), raw_query)),
        }
    }

    /// Returns only the canonical form, for signing.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut path = Vec::new();
        let mut query = Vec::new();
        self.write_target(&mut path, &mut query);
        self.assemble(&path, &query)
    }

    fn write_target(&self, path: &mut Vec<u8>, query: &mut Vec<u8>) {
        if self.normalise_path {
            write_path(path, &normalise_path(self.raw_path));
        } else {
            write_path(path, self.raw_path);
        }
        query::write_canonical_query(query, self.raw_query, self.skip_parameter);
    }

    fn assemble(&self, path: &[u8], query: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(512 + path.len() + query.len());
        for part in [self.method.as_bytes(), path, query] {
            out.extend_from_slice(part);
            out.push(b'\n');
        }
        for name in self.signed_headers.split(';') {
            out.extend_from_slice(name.as_bytes());
            out.push(b':');
            // A listed header that is absent counts as empty, so the signatures will differ.
            for (index, value) in self.headers.get_all(name).iter().enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                write_header_value(&mut out, value.as_bytes());
            }
            out.push(b'\n');
        }
        out.push(b'\n');
        out.extend_from_slice(self.signed_headers.as_bytes());
        out.push(b'\n');
        out.extend_from_slice(self.body_hash.as_bytes());
        out
    }
}

/// Writes the canonical path: decoded, then encoded once, as S3 does. Clients differ in what they escape, but all sign
/// this form.
fn write_path(out: &mut Vec<u8>, raw_path: &str) {
    if raw_path.is_empty() {
        out.push(b'/');
    }
    for byte in query::percent_decode(raw_path.as_bytes()) {
        if byte == b'/' { out.push(byte) } else { query::write_uri_encoded(out, byte) }
    }
}

/// Writes a header value trimmed, with each inner run of white space collapsed to one space.
fn write_header_value(out: &mut Vec<u8>, value: &[u8]) {
    let mut words = value.split(|byte| matches!(byte, b' ' | b'\t')).filter(|word| !word.is_empty());
    if let Some(first) = words.next() {
        out.extend_from_slice(first);
    }
    for word in words {
        out.push(b' ');
        out.extend_from_slice(word);
    }
}

/// Removes empty, `.` and `..` segments (RFC 3986, 5.2.4).
fn normalise_path(raw_path: &str) -> String {
    let mut segments: Vec<&str> = Vec::new();
    for segment in raw_path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            other => segments.push(other),
        }
    }
    let end = if raw_path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    format!("/{}{end}", segments.join("/"))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn canonical_path(raw: &str) -> String {
        let mut out = Vec::new();
        write_path(&mut out, raw);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_path_is_encoded_once_and_never_normalised() {
        assert_eq!(canonical_path(""), "/");
        assert_eq!(canonical_path("/b//a/../c/./d"), "/b//a/../c/./d");
        assert_eq!(canonical_path("/b/a%20b+c"), "/b/a%20b%2Bc");
        assert_eq!(canonical_path("/b/a%2Fb%2fc"), "/b/a/b/c");
        assert_eq!(canonical_path("/b/~%7E*'()!"), "/b/~~%2A%27%28%29%21");
        assert_eq!(canonical_path("/b/100%"), "/b/100%25");
        assert_eq!(canonical_path("/b/%zz%4"), "/b/%25zz%254");
        assert_eq!(canonical_path("/b/ü%C3%BC"), "/b/%C3%BC%C3%BC");
    }

    #[test]
    fn a_value_is_trimmed_and_its_spaces_collapsed() {
        for (raw, canonical) in [("", ""), ("  ", ""), ("a", "a"), ("  a \t b   c ", "a b c"), ("\"a   b\"", "\"a b\"")]
        {
            let mut out = Vec::new();
            write_header_value(&mut out, raw.as_bytes());
            assert_eq!(String::from_utf8(out).unwrap(), canonical);
        }
    }
}
