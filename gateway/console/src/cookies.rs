//! Parses the `Cookie` header.

use http::HeaderMap;
use http::header::COOKIE;

/// Returns the name and value of each cookie in a request.
///
/// Browsers send the cookies of all applications on a host in one header, whatever bytes they contain. Each cookie is
/// therefore decoded by itself, and skipped if it is not UTF-8.
pub fn request_cookies(headers: &HeaderMap) -> impl Iterator<Item = (&str, &str)> {
    let cookies = headers.get_all(COOKIE).into_iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    // Trimming Unicode spaces too would let a cookie pose as one with the `__Host-` prefix, which browsers protect.
    cookies.filter_map(|cookie| std::str::from_utf8(cookie.trim_ascii()).ok()?.split_once('='))
}

#[test]
fn a_foreign_cookie_neither_hides_nor_imitates_another() {
    let line = [&b"a=1; latin=\xfc; "[..], "city=Zürich; \u{2000}__Host-b=3;b=2=; flag".as_bytes()].concat();
    let headers = HeaderMap::from_iter([(COOKIE, http::HeaderValue::from_bytes(&line).unwrap())]);
    let expected = [("a", "1"), ("city", "Zürich"), ("\u{2000}__Host-b", "3"), ("b", "2=")];
    assert_eq!(request_cookies(&headers).collect::<Vec<_>>(), expected);
}
