//! The results that pages return, and the URLs that lead to pages.

use cairn_gateway_protocol::bucket_name::parse_view;
use cairn_gateway_protocol::params::Params;
use maud::Markup;

/// The URL prefix of all pages.
pub(crate) const HOME: &str = "/_cairn/console";

/// Whether `bucket` names a read-only view of a bucket's past.
pub(crate) fn is_past(bucket: &str) -> bool {
    parse_view(bucket).is_some()
}

/// The maximum size of a posted form, in bytes. It is enough for a full page of selected, percent-encoded object keys.
pub const MAX_FORM_LEN: usize = 1 << 20;

/// A page's title and content, without the layout.
pub(crate) struct Page {
    pub(crate) title: String,
    pub(crate) content: Markup,
}

/// The outcome of a posted form.
pub(crate) enum Done {
    /// Redirects to a console page.
    Next(String),
    Show(Page),
}

/// Builds the URL of a page.
pub(crate) fn link(page: &str, params: &[(&str, &str)]) -> String {
    let mut link = format!("{HOME}/{page}");
    for (number, (name, value)) in params.iter().enumerate() {
        link.push(if number == 0 { '?' } else { '&' });
        link.push_str(name);
        link.push('=');
        link.push_str(&cairn_gateway_protocol::auth::sign::uri_encode(value));
    }
    link
}

/// Returns whether `next` is a console URL, and so safe to redirect to after a login. It cannot lead to another host.
pub fn is_page(next: &str) -> bool {
    let rest = next.strip_prefix(HOME);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        && next.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Returns all values of a form field or query parameter.
pub(crate) fn values<'a>(params: &'a Params, name: &'a str) -> impl Iterator<Item = &'a str> {
    params.0.iter().filter(move |(found, _)| found == name).map(|(_, value)| value.as_str())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn after_a_login_nobody_is_sent_to_another_host() {
        for next in ["/_cairn/console", "/_cairn/console/objects?bucket=a&folder=b%2F", "/_cairn/console?done=made"] {
            assert!(is_page(next), "{next}");
        }
        for next in [
            "",
            "/",
            "//evil.example",
            "https://evil.example/_cairn/console",
            "/_cairn/console.evil",
            "/_cairn/console/\r\nx",
            "/_cairn/consoles",
        ] {
            assert!(!is_page(next), "{next}");
        }
    }

    #[test]
    fn link_parameters_are_percent_encoded() {
        assert_eq!(
            link("object", &[("bucket", "b"), ("key", "a/ü &\"<")]),
            "/_cairn/console/object?bucket=b&key=a%2F%C3%BC%20%26%22%3C"
        );
        assert_eq!(link("users", &[]), "/_cairn/console/users");
    }
}
