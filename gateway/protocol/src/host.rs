//! Extracts a request's host. The host can name the bucket and is signed, so a second, conflicting host is rejected.

use http::{HeaderValue, Version, header, request};

use crate::error::{Code, S3Error};

/// Returns the request's host as sent, and leaves exactly that value in the `Host` header, which signatures cover. The
/// returned host is empty only for an HTTP/1.0 request without one.
///
/// # Errors
/// `BadRequest` if the `Host` header is repeated, missing in HTTP/1.1, malformed, or different from the authority of an
/// absolute URI (RFC 9112, 3.2). In HTTP/2 the authority is `:authority`, and one of the two must be present (RFC 9113,
/// 8.3.1).
pub fn resolve_and_set_host_header(head: &mut request::Parts) -> Result<String, S3Error> {
    let mut host_headers = head.headers.get_all(header::HOST).iter();
    let first = host_headers.next();
    let second = host_headers.next();
    if second.is_some() {
        return Err(bad_request("The request has more than one Host header."));
    }
    let first =
        first.map(|host| host.to_str().map_err(|_| bad_request("The Host header is not valid."))).transpose()?;
    let authority = head.uri.authority().map(|authority| authority.as_str());
    let host = match (authority, first) {
        (Some(authority), Some(host)) if !authority.eq_ignore_ascii_case(host) => {
            return Err(bad_request("The Host header and the host of the request's URI differ."));
        }
        (_, Some(host)) => host,
        (_, None) if head.version == Version::HTTP_11 => return Err(bad_request("The request has no Host header.")),
        (Some(authority), None) => authority,
        (None, None) if head.version == Version::HTTP_2 => return Err(bad_request("The request has no :authority.")),
        (None, None) => return Ok(String::new()),
    };
    if host.is_empty() || !host.bytes().all(is_host_byte) {
        return Err(bad_request("The Host header is not valid."));
    }
    let host = host.to_owned();
    if first.is_none() {
        head.headers
            .insert(header::HOST, HeaderValue::from_str(&host).map_err(|_| bad_request("The host is not valid."))?);
    }
    Ok(host)
}

/// Whether `byte` can occur in a host name, an IP address or a port. Excludes URI userinfo, and white space, which
/// signatures ignore.
fn is_host_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b':' | b'[' | b']')
}

fn bad_request(problem: &str) -> S3Error {
    S3Error::with_message(Code::BadRequest, problem)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn extract_from(version: Version, uri: &str, hosts: &[&str]) -> Result<(String, usize), Code> {
        let mut request = http::Request::builder().version(version).uri(uri);
        for host in hosts {
            request = request.header("host", *host);
        }
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        let host = resolve_and_set_host_header(&mut head).map_err(|error| error.code)?;
        Ok((host, head.headers.get_all("host").iter().count()))
    }

    #[test]
    fn a_request_needs_exactly_one_valid_host() {
        let http_1_1 = |uri, hosts: &[&str]| extract_from(Version::HTTP_11, uri, hosts);
        assert_eq!(http_1_1("/b/k", &["localhost:9000"]), Ok(("localhost:9000".to_owned(), 1)));
        assert_eq!(http_1_1("http://b.localhost/k", &["B.localhost"]), Ok(("B.localhost".to_owned(), 1)));
        for (uri, hosts) in [
            ("/b/k", &[][..]),
            ("http://b.localhost/k", &[]),
            ("/b/k", &["localhost", "localhost"]),
            ("/b/k", &["a.localhost", "b.localhost"]),
            ("http://b.localhost/k", &["a.localhost"]),
            ("http://b.localhost/k", &["b.localhost:80"]),
            ("http://u@b.localhost/k", &["b.localhost"]),
            ("http://u@b.localhost/k", &["u@b.localhost"]),
            ("/b/k", &[""]),
            ("/b/k", &["b.localhost/x"]),
            ("/b/k", &["b  .localhost"]),
            ("/b/k", &["a.localhost,b.localhost"]),
        ] {
            assert_eq!(http_1_1(uri, hosts), Err(Code::BadRequest), "{uri} {hosts:?}");
        }
    }

    #[test]
    fn http_1_0_may_omit_the_host_header_and_the_uri_authority_replaces_it() {
        let http_1_0 = |uri, hosts: &[&str]| extract_from(Version::HTTP_10, uri, hosts);
        assert_eq!(http_1_0("/b/k", &[]), Ok((String::new(), 0)));
        assert_eq!(http_1_0("http://b.localhost/k", &[]), Ok(("b.localhost".to_owned(), 1)));
        assert_eq!(http_1_0("http://b.localhost/k", &["a.localhost"]), Err(Code::BadRequest));
    }
}
