//! Localization to English and German, gettext style: the sources contain the English text, and `texts.tsv` has a line
//! for each, with the German after a tab. Scripts read their texts from data attributes.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::LazyLock;

use axum::body::Body;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_protocol::error::Code;
use http::header::{ACCEPT_LANGUAGE, LOCATION, REFERER, SET_COOKIE};
use http::{HeaderMap, Response, StatusCode, Uri};

use super::cookies::request_cookies;
use super::{CONSOLE_ROOT, is_console_url};

const TEXTS: &str = include_str!("texts.tsv");

/// The name of the cookie that stores the selected language.
const LANGUAGE_COOKIE: &str = "cairn-language";

static GERMAN_TEXTS: LazyLock<HashMap<&str, &str>> =
    LazyLock::new(|| TEXTS.lines().filter_map(|line| line.split_once('\t')).collect());

tokio::task_local! {
    static CURRENT: Language;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Language {
    #[default]
    English,
    German,
}

impl Language {
    /// All languages with their native names.
    pub const ALL: [(Self, &str); 2] = [(Self::English, "English"), (Self::German, "Deutsch")];

    /// Returns the language from the cookie, or else the best match for `Accept-Language` (RFC 9110, 12.5.4).
    pub fn from_headers(headers: &HeaderMap) -> Self {
        let chosen = request_cookies(headers)
            .filter(|(name, _)| *name == LANGUAGE_COOKIE)
            .find_map(|(_, tag)| Self::from_tag(tag));
        let lines = headers.get_all(ACCEPT_LANGUAGE).into_iter().filter_map(|line| line.to_str().ok());
        let accepted = lines.flat_map(|line| line.split(',')).filter_map(|item| {
            let (tag, weight) = item.split_once(';').unwrap_or((item, "q=1"));
            let weight: f32 = weight.trim().strip_prefix("q=")?.parse().ok()?;
            Some((Self::from_tag(tag.trim()).filter(|_| weight > 0.0)?, weight))
        });
        chosen.or(accepted.min_by(|one, other| other.1.total_cmp(&one.1)).map(|best| best.0)).unwrap_or_default()
    }

    fn from_tag(tag: &str) -> Option<Self> {
        let primary = tag.split('-').next()?;
        Self::ALL
            .into_iter()
            .map(|(candidate, _)| candidate)
            .find(|candidate| primary.eq_ignore_ascii_case(candidate.tag()))
    }

    /// Returns the language of the current request, or English outside a request.
    pub fn current() -> Self {
        CURRENT.try_with(|language| *language).unwrap_or_default()
    }

    /// Returns the BCP 47 tag.
    pub fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::German => "de",
        }
    }

    /// Runs a future with this as the current language.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }
}

/// Stores the selected language for a year, and redirects to the referring page.
///
/// # Errors
/// `InvalidArgument` for an unsupported language.
pub fn switch_language(tag: &str, headers: &HeaderMap) -> HandlerResult {
    let tag = Language::from_tag(tag).ok_or(Code::InvalidArgument)?.tag();
    let referer = headers.get(REFERER).and_then(|referer| Uri::try_from(referer.as_bytes()).ok());
    let return_path = referer.as_ref().and_then(Uri::path_and_query).map(|return_path| return_path.as_str());
    Response::builder()
        .status(StatusCode::SEE_OTHER)
        .header(LOCATION, return_path.filter(|return_path| is_console_url(return_path)).unwrap_or(CONSOLE_ROOT))
        .header(
            SET_COOKIE,
            format!("{LANGUAGE_COOKIE}={tag}; Path={CONSOLE_ROOT}; Max-Age=31536000; HttpOnly; SameSite=Lax"),
        )
        .body(Body::empty())
        .map_err(|_| Code::InternalError.into())
}

/// Translates a text into the current language.
pub fn t(english: &'static str) -> &'static str {
    match Language::current() {
        Language::English => english,
        Language::German => GERMAN_TEXTS.get(english).copied().unwrap_or(english),
    }
}

/// Marks a text in a constant for translation. Pass it to [`t`] when it is shown.
pub(crate) const fn msg(english: &'static str) -> &'static str {
    english
}

/// Translates a text and fills in each `{name}`. Braces in the values are not expanded.
pub(crate) fn tf(english: &'static str, values: &[(&str, &(dyn Display + Sync))]) -> String {
    let mut pieces = t(english).split('{');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let filled = piece.split_once('}').and_then(|(name, rest)| {
            values.iter().find(|(candidate, _)| *candidate == name).map(|(_, value)| format!("{value}{rest}"))
        });
        text.push_str(&filled.unwrap_or_else(|| format!("{{{piece}")));
    }
    text
}

/// Translates the singular or plural form and fills in `{count}`.
pub(crate) fn tn(one: &'static str, many: &'static str, count: u64) -> String {
    tf(if count == 1 { one } else { many }, &[("count", &format_number(count))])
}

/// Formats a number with the current language's thousands separator, such as `12,345`.
pub(crate) fn format_number(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(if Language::current() == Language::German { '.' } else { ',' });
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
#[path = "language_test.rs"]
mod tests;
