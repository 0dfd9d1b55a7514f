//! English and German, in the manner of gettext: the sources have the English text, and `texts.tsv` has a line for each,
//! with the German after a tab. Scripts have no texts of their own; they find them in data attributes.

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::LazyLock;

use axum::body::Body;
use http::header::{ACCEPT_LANGUAGE, COOKIE, LOCATION, REFERER, SET_COOKIE};
use http::{HeaderMap, Response, StatusCode, Uri};

use super::{HOME, is_page, words};
use crate::error::Code;
use crate::request::Reply;

const TEXTS: &str = include_str!("texts.tsv");

/// The start of the cookie that holds somebody's choice.
const CHOICE: &str = "cairn-language=";

static GERMAN: LazyLock<HashMap<&str, &str>> =
    LazyLock::new(|| TEXTS.lines().filter_map(|line| line.split_once('\t')).collect());

tokio::task_local! {
    static CURRENT: Language;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Language {
    #[default]
    English,
    German,
}

impl Language {
    /// Each with the name that it has for itself.
    pub const ALL: [(Self, &str); 2] = [(Self::English, "English"), (Self::German, "Deutsch")];

    /// The one that was chosen with the switch, or else the best of `Accept-Language` (RFC 9110, 12.5.4).
    pub fn of(headers: &HeaderMap) -> Self {
        let items = |name, separator: char| {
            let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
            lines.flat_map(move |line| line.split(separator)).map(str::trim)
        };
        let chosen = items(COOKIE, ';').find_map(|cookie| Self::from_tag(cookie.strip_prefix(CHOICE)?));
        let accepted = items(ACCEPT_LANGUAGE, ',').filter_map(|item| {
            let (tag, weight) = item.split_once(';').unwrap_or((item, "q=1"));
            let weight: f32 = weight.trim().strip_prefix("q=")?.parse().ok()?;
            Some((Self::from_tag(tag.trim()).filter(|_| weight > 0.0)?, weight))
        });
        chosen.or(accepted.min_by(|one, other| other.1.total_cmp(&one.1)).map(|best| best.0)).unwrap_or_default()
    }

    fn from_tag(tag: &str) -> Option<Self> {
        let primary = tag.split('-').next()?;
        Self::ALL.into_iter().map(|(known, _)| known).find(|known| primary.eq_ignore_ascii_case(known.tag()))
    }

    /// That of the request which is being answered; English outside of one.
    pub fn current() -> Self {
        CURRENT.try_with(|language| *language).unwrap_or_default()
    }

    /// Its tag in BCP 47.
    pub fn tag(self) -> &'static str {
        match self {
            Self::English => "en",
            Self::German => "de",
        }
    }

    /// Makes it the current language of a future.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, work)
    }
}

/// Remembers a choice for a year, and sends the browser back to the page that it came from.
///
/// # Errors
/// `InvalidArgument` for a language that there is not.
pub(crate) fn switch(tag: &str, headers: &HeaderMap) -> Reply {
    let tag = Language::from_tag(tag).ok_or(Code::InvalidArgument)?.tag();
    let from = headers.get(REFERER).and_then(|from| Uri::try_from(from.as_bytes()).ok());
    let back = from.as_ref().and_then(Uri::path_and_query).map(|back| back.as_str());
    Response::builder()
        .status(StatusCode::SEE_OTHER)
        .header(LOCATION, back.filter(|back| is_page(back)).unwrap_or(HOME))
        .header(SET_COOKIE, format!("{CHOICE}{tag}; Path={HOME}; Max-Age=31536000; HttpOnly; SameSite=Lax"))
        .body(Body::empty())
        .map_err(|_| Code::InternalError.into())
}

/// A text in the current language.
pub(crate) fn t(english: &'static str) -> &'static str {
    match Language::current() {
        Language::English => english,
        Language::German => GERMAN.get(english).copied().unwrap_or(english),
    }
}

/// Marks a text in a constant, which is given to [`t`] when it is shown.
pub(crate) const fn msg(english: &'static str) -> &'static str {
    english
}

/// A text with each `{name}` filled in. Braces in the values mean nothing.
pub(crate) fn tf(english: &'static str, values: &[(&str, &(dyn Display + Sync))]) -> String {
    let mut pieces = t(english).split('{');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let filled = piece.split_once('}').and_then(|(name, rest)| {
            values.iter().find(|(known, _)| *known == name).map(|(_, value)| format!("{value}{rest}"))
        });
        text.push_str(&filled.unwrap_or_else(|| format!("{{{piece}")));
    }
    text
}

/// The singular or the plural, with `{count}` filled in.
pub(crate) fn tn(one: &'static str, many: &'static str, count: u64) -> String {
    tf(if count == 1 { one } else { many }, &[("count", &words::grouped(count))])
}

#[cfg(test)]
#[path = "language_test.rs"]
mod tests;
