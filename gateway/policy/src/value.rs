//! The value of a condition key in a request.

use std::borrow::Cow;
use std::net::IpAddr;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The value of a condition key. It is typed, so that it is formatted only if a condition needs a string.
#[derive(Debug, Clone, PartialEq)]
pub enum ConditionValue<'a> {
    Text(Cow<'a, str>),
    Flag(bool),
    Number(i64),
    Address(IpAddr),
    /// A time, in milliseconds since 1970.
    Time(u64),
    /// A SHA-256 hash, which conditions compare as hexadecimal text.
    Hash([u8; 32]),
}

impl ConditionValue<'_> {
    pub(crate) fn as_borrowed(&self) -> ConditionValue<'_> {
        match self {
            Self::Text(text) => ConditionValue::Text(Cow::Borrowed(text)),
            Self::Flag(flag) => ConditionValue::Flag(*flag),
            Self::Number(number) => ConditionValue::Number(*number),
            Self::Address(address) => ConditionValue::Address(*address),
            Self::Time(at_ms) => ConditionValue::Time(*at_ms),
            Self::Hash(hash) => ConditionValue::Hash(*hash),
        }
    }

    /// Calls `use_text` with the value as the string operators see it.
    pub(super) fn with_text<T>(&self, use_text: impl FnOnce(&str) -> T) -> T {
        match self {
            Self::Text(text) => use_text(text),
            Self::Hash(hash) => use_text(&hex::encode(hash)),
            Self::Flag(true) => use_text("true"),
            Self::Flag(false) => use_text("false"),
            Self::Number(number) => use_text(&number.to_string()),
            Self::Address(address) => use_text(&address.to_canonical().to_string()),
            Self::Time(at_ms) => {
                let date = i64::try_from(at_ms / 1000).ok().and_then(|at| OffsetDateTime::from_unix_timestamp(at).ok());
                use_text(&date.and_then(|date| date.format(&Rfc3339).ok()).unwrap_or_default())
            }
        }
    }
}

impl<'a> From<&'a str> for ConditionValue<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }
}

impl From<String> for ConditionValue<'_> {
    fn from(text: String) -> Self {
        Self::Text(Cow::Owned(text))
    }
}

impl From<bool> for ConditionValue<'_> {
    fn from(flag: bool) -> Self {
        Self::Flag(flag)
    }
}

impl From<i64> for ConditionValue<'_> {
    fn from(number: i64) -> Self {
        Self::Number(number)
    }
}

impl From<IpAddr> for ConditionValue<'_> {
    fn from(address: IpAddr) -> Self {
        Self::Address(address)
    }
}
