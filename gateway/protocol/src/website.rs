//! Static website configuration: index and error documents, and redirect rules. Does no I/O.
//!
//! Source: S3 User Guide, "Hosting a static website using Amazon S3"; API Reference, PutBucketWebsite.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::{Code, S3Error};
use crate::url_encoding::push_url_encoded;

/// Maximum number of routing rules per bucket.
pub const MAX_ROUTING_RULES: usize = 50;

/// The target of a redirect. Unset fields keep the request's values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebsiteRedirect {
    pub protocol: Option<String>,
    pub host: Option<String>,
    /// Replaces the key prefix that the rule matched.
    pub key_start: Option<String>,
    pub key: Option<String>,
    /// The HTTP status of the redirect. Defaults to 301.
    pub status: Option<u16>,
}

/// A routing rule: a redirect and its conditions. All conditions that are set must hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutingRule {
    /// The prefix that the requested key must have.
    pub start: Option<String>,
    /// The HTTP error status that triggers the rule. Without one, the rule also applies to existing objects.
    pub error: Option<u16>,
    pub redirect: WebsiteRedirect,
}

/// A bucket's website configuration. Stored as JSON with the bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebsiteConfiguration {
    /// A redirect for all requests. If it is set, all other fields must be empty.
    pub redirect_all: Option<WebsiteRedirect>,
    /// The index document's name, appended to an empty key or one that ends with a slash.
    pub index: String,
    /// The key of the error document.
    pub error: Option<String>,
    pub rules: Vec<RoutingRule>,
}

/// A request to a website.
#[derive(Debug, Clone, Copy)]
pub struct WebsiteRequest<'a> {
    pub secure: bool,
    /// The host as sent, including the port.
    pub host: &'a str,
    pub key: &'a str,
    /// The raw query.
    pub query: Option<&'a str>,
}

impl WebsiteRedirect {
    /// Validates the redirect's fields.
    ///
    /// # Errors
    /// `InvalidRequest` for an invalid protocol, host or status, or for replacing both key and prefix.
    fn validate(&self) -> Result<(), S3Error> {
        let invalid = |problem: String| Err(S3Error::with_message(Code::InvalidRequest, problem));
        if let Some(protocol) = self.protocol.as_deref().filter(|protocol| !matches!(*protocol, "http" | "https")) {
            return invalid(format!("The redirect protocol must be http or https, not {protocol}."));
        }
        let is_host_byte =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_' | b':' | b'[' | b']');
        if let Some(host) = self.host.as_deref().filter(|host| host.is_empty() || !host.bytes().all(is_host_byte)) {
            return invalid(format!("The redirect host name {host:?} is not valid."));
        }
        if let Some(status) = self.status.filter(|status| !matches!(status, 301 | 302 | 303 | 307 | 308)) {
            return invalid(format!("The provided HTTP redirect code ({status}) is not valid."));
        }
        if self.key.is_some() && self.key_start.is_some() {
            return invalid("A redirect can have ReplaceKeyWith or ReplaceKeyPrefixWith, but not both.".to_owned());
        }
        Ok(())
    }

    /// Returns the redirect's HTTP status and `Location`. `matched_prefix` is the key prefix that the rule matched.
    fn status_and_location(&self, request: &WebsiteRequest<'_>, matched_prefix: &str) -> (u16, String) {
        let protocol = self.protocol.as_deref().unwrap_or(if request.secure { "https" } else { "http" });
        let mut location = format!("{protocol}://{}/", self.host.as_deref().unwrap_or(request.host));
        match (&self.key, &self.key_start) {
            (Some(key), _) => push_url_encoded(&mut location, key),
            (None, Some(new_prefix)) => {
                push_url_encoded(&mut location, new_prefix);
                push_url_encoded(&mut location, request.key.strip_prefix(matched_prefix).unwrap_or(request.key));
            }
            (None, None) => push_url_encoded(&mut location, request.key),
        }
        if let Some(query) = request.query {
            location.push('?');
            location.push_str(query);
        }
        (self.status.unwrap_or(301), location)
    }
}

impl WebsiteConfiguration {
    /// Validates the configuration, including its redirects.
    ///
    /// # Errors
    /// `InvalidRequest`, or `InvalidArgument` for an invalid index document name.
    pub fn validate(&self) -> Result<(), S3Error> {
        if let Some(redirect) = &self.redirect_all {
            let redirect_only = Self { redirect_all: self.redirect_all.clone(), ..Self::default() };
            if *self != redirect_only {
                let problem = "RedirectAllRequestsTo cannot be provided in conjunction with anything else.";
                return Err(S3Error::with_message(Code::InvalidRequest, problem));
            }
            return redirect.validate();
        }
        if self.index.is_empty() || self.index.contains('/') {
            return Err(S3Error::with_message(Code::InvalidArgument, "The IndexDocument Suffix is not well formed")
                .with_detail("ArgumentName", "IndexDocument")
                .with_detail("ArgumentValue", self.index.as_str()));
        }
        for rule in &self.rules {
            if let Some(error) = rule.error.filter(|error| !(400..600).contains(error)) {
                let problem =
                    format!("The provided HTTP error code ({error}) is not valid. Valid codes are 4XX or 5XX.");
                return Err(S3Error::with_message(Code::InvalidRequest, problem));
            }
            rule.redirect.validate()?;
        }
        Ok(())
    }

    /// Decodes a stored configuration. Returns `None` if it is unreadable.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        serde_json::from_slice(bytes)
            .inspect_err(
                |error| tracing::error!(%error, "failed to decode a bucket's website configuration; ignoring it"),
            )
            .ok()
    }

    /// The number of routing rules, as a measure of size for the bucket cache.
    pub fn rule_count(&self) -> usize {
        self.rules.len()
    }

    /// Returns the HTTP status and `Location` of the first matching redirect. `error` is `None` before the object is
    /// looked up, or the HTTP status with which the lookup failed.
    pub fn find_redirect(&self, request: &WebsiteRequest<'_>, error: Option<u16>) -> Option<(u16, String)> {
        if let Some(redirect) = &self.redirect_all {
            return Some(redirect.status_and_location(request, ""));
        }
        let key_prefix = |rule: &RoutingRule| rule.start.clone().unwrap_or_default();
        let applies = |rule: &&RoutingRule| rule.error == error && request.key.starts_with(&key_prefix(rule));
        self.rules.iter().find(applies).map(|rule| rule.redirect.status_and_location(request, &key_prefix(rule)))
    }

    /// Returns the object key to serve, with the index document appended if needed.
    pub fn resolve_index_key(&self, key: &str) -> String {
        if key.is_empty() || key.ends_with('/') { format!("{key}{}", self.index) } else { key.to_owned() }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn request_for(key: &str) -> WebsiteRequest<'_> {
        WebsiteRequest { secure: false, host: "b.web:90", key, query: None }
    }

    fn rule(start: Option<&str>, error: Option<u16>, redirect: WebsiteRedirect) -> RoutingRule {
        RoutingRule { start: start.map(str::to_owned), error, redirect }
    }

    #[test]
    fn the_first_matching_rule_selects_the_redirect() {
        let text = |text: &str| Some(text.to_owned());
        let rules = vec![
            rule(Some("docs/"), None, WebsiteRedirect { key_start: text("documents/"), ..WebsiteRedirect::default() }),
            rule(
                Some("old"),
                Some(404),
                WebsiteRedirect { key: text("new page"), status: Some(302), ..WebsiteRedirect::default() },
            ),
            rule(
                None,
                Some(404),
                WebsiteRedirect { host: text("a.org"), protocol: text("https"), ..WebsiteRedirect::default() },
            ),
        ];
        let website = WebsiteConfiguration { index: "i".to_owned(), rules, ..WebsiteConfiguration::default() };
        assert!(website.validate().is_ok());
        let redirect_for = |key, error| website.find_redirect(&request_for(key), error);
        assert_eq!(redirect_for("docs/a b", None), Some((301, "http://b.web:90/documents/a%20b".to_owned())));
        assert_eq!(redirect_for("old", None), None);
        assert_eq!(redirect_for("older", Some(404)), Some((302, "http://b.web:90/new%20page".to_owned())));
        assert_eq!(redirect_for("x\r\n", Some(404)), Some((301, "https://a.org/x%0D%0A".to_owned())));
        assert_eq!(redirect_for("x", Some(403)), None);
    }

    #[test]
    fn redirecting_all_requests_keeps_the_key_and_query() {
        let redirect = WebsiteRedirect { host: Some("a.org".to_owned()), ..WebsiteRedirect::default() };
        let website = WebsiteConfiguration { redirect_all: Some(redirect), ..WebsiteConfiguration::default() };
        assert!(website.validate().is_ok());
        let request = WebsiteRequest { secure: true, query: Some("a=b"), ..request_for("k/") };
        assert_eq!(website.find_redirect(&request, None), Some((301, "https://a.org/k/?a=b".to_owned())));
        assert!(WebsiteConfiguration { index: "i".to_owned(), ..website }.validate().is_err());
    }

    #[test]
    fn a_trailing_slash_selects_the_index_document() {
        let website = WebsiteConfiguration { index: "index.html".to_owned(), ..WebsiteConfiguration::default() };
        let pages = ["", "a/", "a", "/"].map(|key| website.resolve_index_key(key));
        assert_eq!(pages, ["index.html", "a/index.html", "a", "/index.html"]);
    }

    #[test]
    fn invalid_website_configurations_are_rejected() {
        let index = |index: &str| WebsiteConfiguration { index: index.to_owned(), ..WebsiteConfiguration::default() };
        let with = |error, redirect| WebsiteConfiguration { rules: vec![rule(None, error, redirect)], ..index("i") };
        let text = |text: &str| Some(text.to_owned());
        for bad in [
            index(""),
            index("a/b"),
            with(Some(200), WebsiteRedirect::default()),
            with(None, WebsiteRedirect { status: Some(200), ..WebsiteRedirect::default() }),
            with(None, WebsiteRedirect { protocol: text("javascript"), ..WebsiteRedirect::default() }),
            with(None, WebsiteRedirect { host: text("a/b"), ..WebsiteRedirect::default() }),
            with(None, WebsiteRedirect { key: text("a"), key_start: text("b"), ..WebsiteRedirect::default() }),
        ] {
            assert!(bad.validate().is_err(), "{bad:?}");
        }
    }
}
