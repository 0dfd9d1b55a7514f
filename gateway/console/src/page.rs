//! The results that pages return, and the URLs that lead to pages.

use cairn_gateway_protocol::bucket_name::parse_history_view_name;
use cairn_gateway_protocol::params::RequestParams;
use maud::Markup;

/// The URL prefix of all pages.
pub(crate) const CONSOLE_ROOT: &str = "/_cairn/console";

/// Whether `bucket` names a read-only view of a bucket's past.
pub(crate) fn is_history_view(bucket: &str) -> bool {
    parse_history_view_name(bucket).is_some()
}

/// The maximum size of a posted form, in bytes. It is enough for a full page of selected, percent-encoded object keys.
pub const MAX_FORM_LEN: usize = 1 << 20;

/// A page's title and content, without the layout.
pub(crate) struct ConsolePage {
    pub(crate) title: String,
    pub(crate) content: Markup,
}

/// The outcome of a posted form.
pub(crate) enum FormOutcome {
    /// Redirects to a console page.
    Redirect(String),
    ShowPage(ConsolePage),
}

/// Builds the URL of a page.
pub(crate) fn console_url(page: &str, params: &[(&str, &str)]) -> String {
    let mut url = format!("{CONSOLE_ROOT}/{page}");
    for (number, (name, value)) in params.iter().enumerate() {
        url.push(if number == 0 { '?' } else { '&' });
        url.push_str(name);
        url.push('=');
        url.push_str(&cairn_gateway_protocol::auth::sign::uri_encode(value));
    }
    url
}

/// Returns whether `next` is a console URL, and so safe to redirect to after a login. It cannot lead to another host.
pub fn is_console_url(next: &str) -> bool {
    let rest = next.strip_prefix(CONSOLE_ROOT);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        && next.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Returns all values of a form field or query parameter.
pub(crate) fn param_values<'a>(params: &'a RequestParams, name: &'a str) -> impl Iterator<Item = &'a str> {
    params.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_login_never_redirects_to_another_host() {
        for next in ["/_cairn/console", "/_cairn/console/objects?bucket=a&folder=b%2F", "/_cairn/console?done=made"] {
            assert!(is_console_url(next), "{next}");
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
            assert!(!is_console_url(next), "{next}");
        }
    }

    #[test]
    fn link_parameters_are_percent_encoded() {
        assert_eq!(
            console_url("object", &[("bucket", "b"), ("key", "a/ü &\"<")]),
            "/_cairn/console/object?bucket=b&key=a%2F%C3%BC%20%26%22%3C"
        );
        assert_eq!(console_url("users", &[]), "/_cairn/console/users");
    }
}
