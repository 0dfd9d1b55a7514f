//! A bucket's CORS rules, and the response headers that they produce. Does no I/O.
//!
//! Source: S3 User Guide, "Using cross-origin resource sharing (CORS)"; API Reference, PutBucketCors.

use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};

use crate::error::{Code, S3Error};

/// Maximum number of rules per bucket.
pub const MAX_CORS_RULES: usize = 100;

const SUPPORTED_METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];

/// One CORS rule: the requests allowed from a set of origins. Stored as JSON with the bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsRule {
    pub id: Option<String>,
    pub origins: Vec<String>,
    pub methods: Vec<String>,
    pub headers: Vec<String>,
    pub exposed: Vec<String>,
    pub max_age_seconds: Option<u32>,
}

/// A bucket's CORS rules. The first matching rule applies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorsConfiguration(pub Vec<CorsRule>);

/// A browser's cross-origin request.
#[derive(Debug, Clone, Copy)]
pub struct CorsRequest<'a> {
    pub origin: &'a str,
    pub method: &'a str,
    /// The `Access-Control-Request-Headers` of a preflight request.
    pub headers: &'a str,
}

impl CorsRequest<'_> {
    fn header_names(&self) -> impl Iterator<Item = &str> {
        self.headers.split(',').map(str::trim).filter(|name| !name.is_empty())
    }
}

impl CorsRule {
    /// Validates the rule's methods, wildcards and exposed headers.
    ///
    /// # Errors
    /// `InvalidRequest` for an unsupported method, an invalid wildcard or an invalid header name.
    pub fn validate(&self) -> Result<(), S3Error> {
        let invalid = |problem: String| Err(S3Error::with_message(Code::InvalidRequest, problem));
        if let Some(method) = self.methods.iter().find(|method| !SUPPORTED_METHODS.contains(&method.as_str())) {
            return invalid(format!("Found unsupported HTTP method in CORS config. Unsupported method is {method}"));
        }
        for (element, values) in [("AllowedOrigin", &self.origins), ("AllowedHeader", &self.headers)] {
            if let Some(value) = values.iter().find(|value| value.matches('*').count() > 1) {
                return invalid(format!("{element} \"{value}\" can not have more than one wildcard."));
            }
        }
        if let Some(name) = self.exposed.iter().find(|name| name.contains('*')) {
            return invalid(format!(
                "ExposeHeader \"{name}\" contains wildcard. We currently do not support wildcard for ExposeHeader."
            ));
        }
        match self.exposed.iter().find(|name| HeaderName::from_bytes(name.as_bytes()).is_err()) {
            Some(name) => invalid(format!("ExposeHeader \"{name}\" is not a valid header name.")),
            None => Ok(()),
        }
    }

    /// Returns the matching origin pattern if the rule also allows the method and all requested headers.
    fn matching_origin(&self, request: &CorsRequest<'_>) -> Option<&str> {
        let is_header_allowed = |name: &str| {
            let name = name.to_ascii_lowercase();
            self.headers.iter().any(|pattern| matches_wildcard(&pattern.to_ascii_lowercase(), &name))
        };
        let origin = self.origins.iter().find(|pattern| matches_wildcard(pattern, request.origin))?;
        (self.methods.iter().any(|method| method == request.method) && request.header_names().all(is_header_allowed))
            .then_some(origin)
    }
}

/// Maximum number of headers that one preflight may request.
const MAX_REQUESTED_HEADERS: usize = 100;

impl CorsConfiguration {
    /// Decodes stored rules. Unreadable rules allow nothing.
    pub fn decode(bytes: &Bytes) -> Self {
        serde_json::from_slice(bytes).unwrap_or_else(|error| {
            tracing::error!(%error, "failed to decode a bucket's CORS rules; allowing no cross-origin requests");
            Self(Vec::new())
        })
    }

    /// Approximate memory use, in bytes.
    pub fn memory_size(&self) -> usize {
        let texts_size = |texts: &[String]| texts.iter().map(|text| text.len() + size_of::<String>()).sum::<usize>();
        let rules = self.0.iter();
        rules
            .map(|rule| {
                128 + texts_size(&rule.origins)
                    + texts_size(&rule.methods)
                    + texts_size(&rule.headers)
                    + texts_size(&rule.exposed)
            })
            .sum()
    }

    /// Adds the CORS headers to a response. Returns false if no rule allows the request.
    pub fn add_headers_if_allowed(&self, request: &CorsRequest<'_>, response_headers: &mut HeaderMap) -> bool {
        const VARY_VALUE: HeaderValue =
            HeaderValue::from_static("Origin, Access-Control-Request-Headers, Access-Control-Request-Method");
        response_headers.append(VARY, VARY_VALUE);
        // Limit the work: each name is matched against every pattern.
        if request.header_names().nth(MAX_REQUESTED_HEADERS).is_some() {
            return false;
        }
        let Some((rule, origin)) = self.0.iter().find_map(|rule| Some((rule, rule.matching_origin(request)?))) else {
            return false;
        };
        let mut set_header = |name: HeaderName, text: &str| {
            if let Some(value) = HeaderValue::from_str(text).ok().filter(|value| !value.is_empty()) {
                response_headers.insert(name, value);
            }
        };
        if origin == "*" {
            set_header(ACCESS_CONTROL_ALLOW_ORIGIN, "*");
        } else {
            set_header(ACCESS_CONTROL_ALLOW_ORIGIN, request.origin);
            set_header(ACCESS_CONTROL_ALLOW_CREDENTIALS, "true");
        }
        set_header(ACCESS_CONTROL_ALLOW_METHODS, &rule.methods.join(", "));
        set_header(
            ACCESS_CONTROL_ALLOW_HEADERS,
            &request.header_names().collect::<Vec<_>>().join(", ").to_ascii_lowercase(),
        );
        set_header(ACCESS_CONTROL_EXPOSE_HEADERS, &rule.exposed.join(", "));
        set_header(ACCESS_CONTROL_MAX_AGE, &rule.max_age_seconds.map(|age| age.to_string()).unwrap_or_default());
        true
    }
}

/// Whether `text` matches a pattern with at most one `*`.
fn matches_wildcard(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((start, end)) => text.len() >= start.len() + end.len() && text.starts_with(start) && text.ends_with(end),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn rule(origin: &str, method: &str, header: &str) -> CorsRule {
        let one = |text: &str| if text.is_empty() { Vec::new() } else { vec![text.to_owned()] };
        CorsRule { origins: one(origin), methods: one(method), headers: one(header), ..CorsRule::default() }
    }

    /// Returns the allowed origin from the response.
    fn allowed_origin(rules: &[CorsRule], origin: &str, method: &str, headers: &str) -> Option<String> {
        let mut response_headers = HeaderMap::new();
        let is_allowed = CorsConfiguration(rules.to_vec())
            .add_headers_if_allowed(&CorsRequest { origin, method, headers }, &mut response_headers);
        assert!(response_headers.contains_key(VARY), "Vary is set whether or not the request is allowed");
        let origin = response_headers.get(ACCESS_CONTROL_ALLOW_ORIGIN).map(|value| value.to_str().unwrap().to_owned());
        assert_eq!(origin.is_some(), is_allowed);
        origin
    }

    #[test]
    fn a_pattern_has_one_wildcard_for_any_text() {
        for (pattern, text, expected) in [
            ("http://a", "http://a", true),
            ("http://a", "http://A", false),
            ("*", "", true),
            ("start*end", "startend", true),
            ("start*end", "start12end", true),
            ("start*end", "0startend", false),
            ("aba*aba", "aba", false),
            ("*.get", "foo.get.", false),
        ] {
            assert_eq!(matches_wildcard(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn the_first_fully_matching_rule_applies() {
        let rules = [rule("http://a", "GET", ""), rule("http://*", "PUT", "x-amz-*"), rule("*", "GET", "*")];
        assert_eq!(allowed_origin(&rules, "http://a", "GET", "").as_deref(), Some("http://a"));
        assert_eq!(allowed_origin(&rules, "http://a", "GET", "Range").as_deref(), Some("*"));
        assert_eq!(allowed_origin(&rules, "http://b", "PUT", "X-Amz-Date, x-amz-acl").as_deref(), Some("http://b"));
        assert_eq!(allowed_origin(&rules, "http://b", "PUT", "x-amz-date,range"), None);
        assert_eq!(allowed_origin(&rules, "http://b", "DELETE", ""), None);
        assert_eq!(allowed_origin(&[], "http://b", "GET", ""), None);
    }

    #[test]
    fn response_headers_reflect_the_matching_rule() {
        let mut exposing = rule("http://a", "PUT", "*");
        (exposing.exposed, exposing.max_age_seconds) = (vec!["ETag".to_owned(), "x-a".to_owned()], Some(60));
        let request = CorsRequest { origin: "http://a", method: "PUT", headers: "Content-Type" };
        let mut response_headers = HeaderMap::new();
        assert!(CorsConfiguration(vec![exposing]).add_headers_if_allowed(&request, &mut response_headers));
        assert_eq!(response_headers[ACCESS_CONTROL_ALLOW_HEADERS], "content-type");
        assert_eq!(response_headers[ACCESS_CONTROL_EXPOSE_HEADERS], "ETag, x-a");
        assert_eq!(response_headers[ACCESS_CONTROL_MAX_AGE], "60");
        assert_eq!(response_headers[ACCESS_CONTROL_ALLOW_CREDENTIALS], "true");
    }

    #[test]
    fn invalid_cors_rules_are_rejected() {
        assert!(rule("http://*.a", "HEAD", "x-*").validate().is_ok());
        for bad in [rule("*.*", "GET", ""), rule("*", "PATCH", ""), rule("*", "get", ""), rule("*", "GET", "**")] {
            assert_eq!(bad.validate().unwrap_err().code, Code::InvalidRequest, "{bad:?}");
        }
        for name in ["*", "x-*", "a b", ""] {
            let bad = CorsRule { exposed: vec![name.to_owned()], ..rule("*", "GET", "") };
            assert_eq!(bad.validate().unwrap_err().code, Code::InvalidRequest, "{name}");
        }
    }
}
