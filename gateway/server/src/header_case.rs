//! The spelling of response header names over HTTP/1.
//!
//! Names are case-insensitive in HTTP, but shell scripts and older clients search for S3's own spelling, such as `ETag`.
//!
//! hyper writes names in lower case, unless the response has an extension that lists other spellings. That type is
//! private: hyper creates it when it parses a request with `preserve_header_case`, so that a proxy can pass it on. This
//! module obtains one by letting hyper parse a request that contains the wanted spellings. hyper still writes every
//! byte of the response, so a body cannot be mistaken for a head.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::convert::Infallible;
use std::future::pending;

use futures::FutureExt;
use http::header::{CONNECTION, CONTENT_LENGTH, DATE, TRANSFER_ENCODING};
use http::{Extensions, HeaderName, Request, Response};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

/// How response header names are spelled over HTTP/1. HTTP/2 allows only lower case.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum HeaderCase {
    /// As S3 spells them: `ETag`, `Content-Type` and `x-amz-request-id`.
    #[default]
    Aws,
    /// All in lower case.
    Lower,
}

/// Prefixes of the names that are in lower case either way. They cover all names that a client can choose.
const LOWER_CASE_PREFIXES: [&str; 2] = ["x-amz", "x-cairn-"];

/// The words of a name that are not simply capitalized.
const IRREGULAR_WORDS: [&str; 3] = ["ETag", "MD5", "WWW"];

/// The headers that hyper may add to a response, with values that are valid in a request. The order matters, because
/// hyper skips a `Content-Length` that follows `Transfer-Encoding`.
const ADDED_BY_HYPER: [(HeaderName, &str); 4] =
    [(DATE, "0"), (CONNECTION, "close"), (CONTENT_LENGTH, "0"), (TRANSFER_ENCODING, "chunked")];

/// The most lists of names that one thread caches. Responses have a few dozen.
const MAX_CACHED_LISTS: usize = 256;

thread_local! {
    /// hyper's extension for each list of names. Cloning one updates reference counts, so threads do not share them.
    static SPELLINGS: RefCell<HashMap<Vec<HeaderName>, Extensions>> = RefCell::default();
}

impl HeaderCase {
    /// Returns the spelling of `name`, which is in lower case.
    pub(crate) fn format_header_name(self, name: &str) -> String {
        if self == Self::Lower || stays_in_lower_case(name) {
            return name.to_owned();
        }
        name.split('-').map(capitalize).collect::<Vec<_>>().join("-")
    }

    /// Makes hyper write the names of `response` in this case. Call it once the response has all its headers.
    pub(crate) fn apply_to_response<B>(self, response: &mut Response<B>) {
        if self == Self::Lower {
            return;
        }
        // hyper needs one spelling for each value, so a repeated header is listed repeatedly.
        let names = response.headers().iter().map(|(name, _)| name);
        let names: Vec<HeaderName> = names.filter(|name| !stays_in_lower_case(name.as_str())).cloned().collect();
        response.extensions_mut().extend(cached_spellings(names));
    }
}

fn stays_in_lower_case(name: &str) -> bool {
    LOWER_CASE_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn capitalize(word: &str) -> String {
    if let Some(irregular) = IRREGULAR_WORDS.iter().find(|irregular| irregular.eq_ignore_ascii_case(word)) {
        return (*irregular).to_owned();
    }
    let mut word = word.to_owned();
    if let Some(initial) = word.get_mut(..1) {
        initial.make_ascii_uppercase();
    }
    word
}

fn cached_spellings(names: Vec<HeaderName>) -> Extensions {
    SPELLINGS.with_borrow_mut(|cache| {
        if let Some(spellings) = cache.get(&names) {
            return spellings.clone();
        }
        if cache.len() >= MAX_CACHED_LISTS {
            cache.clear();
        }
        let spellings = parse_extensions(&request_head(&names)).unwrap_or_else(|| {
            tracing::error!("failed to prepare the spelling of a response's header names; sending them in lower case");
            Extensions::new()
        });
        cache.insert(names, spellings.clone());
        spellings
    })
}

/// Builds the head of a request that has these names and those that hyper adds, spelled as S3 does.
fn request_head(names: &[HeaderName]) -> String {
    let others = names.iter().filter(|name| ADDED_BY_HYPER.iter().all(|(added, _)| added != *name));
    let mut head = "PUT / HTTP/1.1\r\n".to_owned();
    for (name, value) in others.map(|name| (name.clone(), "0")).chain(ADDED_BY_HYPER) {
        head += &format!("{}: {value}\r\n", HeaderCase::Aws.format_header_name(name.as_str()));
    }
    head + "\r\n"
}

/// Lets hyper parse a request head from memory, and returns the extensions that it attaches to the request.
fn parse_extensions(head: &str) -> Option<Extensions> {
    let extensions = Cell::new(None);
    let service = service_fn(|request: Request<_>| {
        extensions.set(Some(request.into_parts().0.extensions));
        pending::<Result<Response<String>, Infallible>>()
    });
    let io = TokioIo::new(tokio::io::join(head.as_bytes(), Vec::new()));
    // The first poll reaches the service, because reading from memory never waits.
    let connection = http1::Builder::new().preserve_header_case(true).serve_connection(io, service);
    let _ = tokio::task::coop::unconstrained(connection).now_or_never();
    extensions.take()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use http::HeaderValue;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Returns the header names and the body that hyper writes for a response with these names.
    async fn write_response(case: HeaderCase, names: &[&str], body: fn() -> Body) -> (Vec<String>, String) {
        let (mut client, server) = tokio::io::duplex(1 << 16);
        let service = service_fn(|_| {
            let mut response = Response::new(body());
            for name in names {
                response.headers_mut().append(HeaderName::try_from(*name).unwrap(), HeaderValue::from(1));
            }
            case.apply_to_response(&mut response);
            std::future::ready(Ok::<_, Infallible>(response))
        });
        client.write_all(b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n").await.unwrap();
        http1::Builder::new().serve_connection(TokioIo::new(server), service).await.unwrap();
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        (head.lines().skip(1).map(|line| line.split_once(':').unwrap().0.to_owned()).collect(), body.to_owned())
    }

    #[tokio::test]
    async fn every_name_is_spelled_as_in_s3_including_repeated_ones_and_those_of_hyper() {
        let names = ["ETag", "Content-MD5", "Vary", "Vary", "x-amz-meta-etag", "x-cairn-site", "X-Frame-Options"];
        let expected = [&names[..], &["Connection", "Content-Length", "Date"]].concat();
        // The second response finds the spellings in the cache.
        for _ in 0..2 {
            let (spelled, body) = write_response(HeaderCase::Aws, &names, || Body::from("etag: 1\r\n\r\n")).await;
            assert_eq!(spelled, expected);
            assert_eq!(body, "etag: 1\r\n\r\n");
        }
        let (lower, _) = write_response(HeaderCase::Lower, &names, Body::empty).await;
        assert_eq!(lower, expected.iter().map(|name| name.to_ascii_lowercase()).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn a_body_of_unknown_length_has_a_capitalized_transfer_encoding() {
        let stream = || Body::from_stream(futures::stream::iter([Ok::<_, Infallible>("piece")]));
        assert_eq!(write_response(HeaderCase::Aws, &[], stream).await.0, ["Connection", "Transfer-Encoding", "Date"]);
    }

    #[test]
    fn the_cache_is_bounded_and_user_metadata_does_not_fill_it() {
        let cached_after = |prefix: &str| {
            for number in 0..2 * MAX_CACHED_LISTS {
                HeaderCase::Aws.apply_to_response(
                    &mut Response::builder().header(format!("{prefix}{number}"), 1).body(()).unwrap(),
                );
            }
            SPELLINGS.with_borrow(HashMap::len)
        };
        assert_eq!(cached_after("x-amz-meta-"), 1);
        assert!(cached_after("other-") <= MAX_CACHED_LISTS);
    }
}
