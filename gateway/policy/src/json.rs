//! The JSON representation that policies are parsed from. It keeps duplicate names, and tracks each value's path for
//! error messages.

use std::collections::HashSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

use super::PolicyError;

/// A JSON value. The parser limits nesting to 128 levels.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum PolicyJson {
    Null,
    Bool(bool),
    /// A number, formatted as a string.
    Number(String),
    Text(String),
    List(Vec<PolicyJson>),
    Map(Vec<(String, PolicyJson)>),
}

impl<'de> Deserialize<'de> for PolicyJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PolicyJsonVisitor)
    }
}

struct PolicyJsonVisitor;

impl<'de> Visitor<'de> for PolicyJsonVisitor {
    type Value = PolicyJson;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<PolicyJson, E> {
        Ok(PolicyJson::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<PolicyJson, E> {
        Ok(PolicyJson::Bool(flag))
    }

    fn visit_i64<E>(self, number: i64) -> Result<PolicyJson, E> {
        Ok(PolicyJson::Number(number.to_string()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<PolicyJson, E> {
        Ok(PolicyJson::Number(number.to_string()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<PolicyJson, E> {
        Ok(PolicyJson::Number(number.to_string()))
    }

    fn visit_str<E>(self, text: &str) -> Result<PolicyJson, E> {
        Ok(PolicyJson::Text(text.to_owned()))
    }

    fn visit_string<E>(self, text: String) -> Result<PolicyJson, E> {
        Ok(PolicyJson::Text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<PolicyJson, A::Error> {
        let mut values = Vec::new();
        while let Some(value) = list.next_element()? {
            values.push(value);
        }
        Ok(PolicyJson::List(values))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<PolicyJson, A::Error> {
        let mut fields = Vec::new();
        while let Some(field) = map.next_entry()? {
            fields.push(field);
        }
        Ok(PolicyJson::Map(fields))
    }
}

/// The path of a value, such as `Statement[1].Condition.StringLike`. Empty for the root. Every value stores its own
/// path, so long names are truncated. Control characters are replaced.
#[derive(Debug, Clone, Default)]
pub(crate) struct JsonPath(String);

impl JsonPath {
    fn join_field(&self, name: &str) -> Self {
        const MAX_NAME_CHARS: usize = 100;
        let sanitize = |char: char| if char.is_control() { char::REPLACEMENT_CHARACTER } else { char };
        let mut display_name: String = name.chars().take(MAX_NAME_CHARS).map(sanitize).collect();
        if name.chars().nth(MAX_NAME_CHARS).is_some() {
            display_name.push('…');
        }
        if self.0.is_empty() { Self(display_name) } else { Self(format!("{}.{display_name}", self.0)) }
    }

    fn join_index(&self, index: usize) -> Self {
        Self(format!("{}[{index}]", self.0))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn error(&self, problem: impl Into<String>) -> PolicyError {
        PolicyError { path: self.0.clone(), problem: problem.into() }
    }
}

/// A value and its path.
#[derive(Debug, Clone)]
pub(crate) struct LocatedJson<T = PolicyJson> {
    pub path: JsonPath,
    pub value: T,
}

impl LocatedJson {
    /// Returns the fields of an object, rejecting duplicates.
    pub(super) fn into_fields(self) -> Result<Vec<(String, LocatedJson)>, PolicyError> {
        let PolicyJson::Map(fields) = self.value else { return Err(self.path.error("must be a JSON object")) };
        let mut seen = HashSet::new();
        if let Some((duplicate, _)) = fields.iter().find(|(name, _)| !seen.insert(name.as_str())) {
            return Err(self.path.join_field(duplicate).error("is specified more than once"));
        }
        let path = self.path;
        let locate = |(name, value): (String, PolicyJson)| {
            let path = path.join_field(&name);
            (name, LocatedJson { path, value })
        };
        Ok(fields.into_iter().map(locate).collect())
    }

    /// Returns the items of a non-empty list, or a single value as one item.
    pub(super) fn into_one_or_more(self) -> Result<Vec<LocatedJson>, PolicyError> {
        match self.value {
            PolicyJson::List(values) if values.is_empty() => Err(self.path.error("is an empty list")),
            PolicyJson::List(values) => {
                let locate = |(index, value)| LocatedJson { path: self.path.join_index(index), value };
                Ok(values.into_iter().enumerate().map(locate).collect())
            }
            _ => Ok(vec![self]),
        }
    }

    pub(super) fn into_string(self) -> Result<LocatedJson<String>, PolicyError> {
        match self.value {
            PolicyJson::Text(value) => Ok(LocatedJson { path: self.path, value }),
            _ => Err(self.path.error("must be a string")),
        }
    }

    /// Returns a string, number or boolean as a string.
    pub(super) fn into_scalar_text(self) -> Result<LocatedJson<String>, PolicyError> {
        let value = match self.value {
            PolicyJson::Text(text) | PolicyJson::Number(text) => text,
            PolicyJson::Bool(flag) => flag.to_string(),
            PolicyJson::Null | PolicyJson::List(_) | PolicyJson::Map(_) => {
                return Err(self.path.error("must be a string, a number or a boolean"));
            }
        };
        Ok(LocatedJson { path: self.path, value })
    }
}

impl<T> LocatedJson<T> {
    /// Converts the value with `parse`, and attaches this path to any error.
    pub(super) fn parse_with<U>(self, parse: impl FnOnce(T) -> Result<U, String>) -> Result<U, PolicyError> {
        parse(self.value).map_err(|problem| self.path.error(problem))
    }
}
