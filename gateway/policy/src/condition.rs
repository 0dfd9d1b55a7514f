//! One entry of a statement's `Condition` element: an operator, a condition key, and the values to compare with.
//!
//! All entries of a statement must hold. Within an entry, one matching value is enough; for a negated operator, none
//! may match. Source: IAM User Guide, "IAM JSON policy elements: Condition operators" and "Multivalued context keys".

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::arn::ArnPattern;
use super::context::{Asked, is_object_tag};
use super::json::{JsonPath, Located};
use super::network::Network;
use super::pattern::{Pattern, Syntax};
use super::results::is_per_resource;
use super::{Fault, date, kms};
use crate::effect::Effect;
use crate::value::Value;

#[derive(Debug, Clone)]
pub(crate) struct Condition {
    /// The path of the operator in the policy, for error messages.
    pub path: Box<str>,
    /// The condition key, in lower case.
    pub key: Box<str>,
    pub set: Set,
    /// Whether the condition holds if its condition key is absent (`IfExists`).
    pub if_exists: bool,
    /// Whether the operator is negated.
    pub not: bool,
    pub test: Test,
    /// Whether the condition key or a variable describes the resource, so that the condition can hold for one object or
    /// bucket of a request and not for another.
    pub per_resource: bool,
    /// If the condition tests the id of a KMS key, the policy's values converted to patterns for the KMS key's name.
    /// Otherwise empty.
    kms_names: Box<[Pattern]>,
}

/// How a condition key with several values is evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Set {
    /// No set operator: one matching value is enough, and with a negated operator none may match.
    Plain,
    /// `ForAllValues:` every value must pass. True if there are no values.
    All,
    /// `ForAnyValue:` at least one value must pass. False if there are no values.
    Any,
}

/// The policy's values, and how they are compared.
#[derive(Debug, Clone)]
pub(crate) enum Test {
    Text(Box<[Pattern]>),
    Arn(Box<[ArnPattern]>),
    Number(Order, Box<[f64]>),
    /// Dates, in milliseconds since 1970.
    Date(Order, Box<[i64]>),
    Flag(Box<[bool]>),
    Binary(Box<[Box<[u8]>]>),
    Address(Box<[Network]>),
    /// The `Null` operator, which tests whether the condition key is absent.
    Null(Box<[bool]>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Order {
    fn holds<T: PartialOrd>(self, left: &T, right: &T) -> bool {
        match self {
            Self::Equal => left == right,
            Self::Less => left < right,
            Self::LessOrEqual => left <= right,
            Self::Greater => left > right,
            Self::GreaterOrEqual => left >= right,
        }
    }
}

/// A parsed operator name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operator {
    set: Set,
    if_exists: bool,
    not: bool,
    base: Base,
}

#[derive(Debug, Clone, Copy)]
enum Base {
    Text { ignore_case: bool, wildcards: bool },
    Arn,
    Number(Order),
    Date(Order),
    Flag,
    Binary,
    Address,
    Null,
}

impl Operator {
    /// Parses a name such as `ForAnyValue:StringLikeIfExists`. Returns `None` for an unknown operator.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (set, name) = match name.split_once(':') {
            None => (Set::Plain, name),
            Some(("ForAllValues", name)) => (Set::All, name),
            Some(("ForAnyValue", name)) => (Set::Any, name),
            Some(_) => return None,
        };
        let (if_exists, name) = name.strip_suffix("IfExists").map_or((false, name), |name| (true, name));
        let text = |ignore_case, wildcards| Base::Text { ignore_case, wildcards };
        let (not, base) = match name {
            "StringEquals" => (false, text(false, false)),
            "StringNotEquals" => (true, text(false, false)),
            "StringEqualsIgnoreCase" => (false, text(true, false)),
            "StringNotEqualsIgnoreCase" => (true, text(true, false)),
            "StringLike" => (false, text(false, true)),
            "StringNotLike" => (true, text(false, true)),
            "NumericEquals" => (false, Base::Number(Order::Equal)),
            "NumericNotEquals" => (true, Base::Number(Order::Equal)),
            "NumericLessThan" => (false, Base::Number(Order::Less)),
            "NumericLessThanEquals" => (false, Base::Number(Order::LessOrEqual)),
            "NumericGreaterThan" => (false, Base::Number(Order::Greater)),
            "NumericGreaterThanEquals" => (false, Base::Number(Order::GreaterOrEqual)),
            "DateEquals" => (false, Base::Date(Order::Equal)),
            "DateNotEquals" => (true, Base::Date(Order::Equal)),
            "DateLessThan" => (false, Base::Date(Order::Less)),
            "DateLessThanEquals" => (false, Base::Date(Order::LessOrEqual)),
            "DateGreaterThan" => (false, Base::Date(Order::Greater)),
            "DateGreaterThanEquals" => (false, Base::Date(Order::GreaterOrEqual)),
            "Bool" => (false, Base::Flag),
            "BinaryEquals" => (false, Base::Binary),
            "IpAddress" => (false, Base::Address),
            "NotIpAddress" => (true, Base::Address),
            "ArnEquals" | "ArnLike" => (false, Base::Arn),
            "ArnNotEquals" | "ArnNotLike" => (true, Base::Arn),
            "Null" if set == Set::Plain && !if_exists => (false, Base::Null),
            _ => return None,
        };
        Some(Self { set, if_exists, not, base })
    }

    /// Builds the condition for one condition key under this operator. Only string and ARN values can have variables.
    pub(super) fn condition(
        self,
        place: &JsonPath,
        key: &str,
        values: Vec<Located<String>>,
        variables: bool,
    ) -> Result<Condition, Fault> {
        let kms_names = self.kms_names(key, &values, variables);
        let test = match self.base {
            Base::Text { ignore_case, wildcards } => {
                let syntax = Syntax { wildcards, variables };
                Test::Text(each(values, |text| Pattern::parse(&text, syntax, ignore_case))?)
            }
            Base::Arn => Test::Arn(each(values, |text| ArnPattern::parse(&text, variables))?),
            Base::Number(order) => {
                Test::Number(order, each(values, |text| number(&text).ok_or_else(|| invalid_value(&text, "number")))?)
            }
            Base::Date(order) => Test::Date(
                order,
                each(values, |text| date::parse_ms(&text).ok_or_else(|| invalid_value(&text, "date")))?,
            ),
            Base::Flag => Test::Flag(each(values, |text| flag(&text).ok_or_else(|| invalid_value(&text, "boolean")))?),
            Base::Null => Test::Null(each(values, |text| flag(&text).ok_or_else(|| invalid_value(&text, "boolean")))?),
            Base::Binary => Test::Binary(each(values, |text| {
                STANDARD.decode(&text).map(Into::into).map_err(|_| invalid_value(&text, "base64 value"))
            })?),
            Base::Address => {
                let network = |text: String| {
                    Network::parse(&text).ok_or_else(|| invalid_value(&text, "IP address or CIDR range"))
                };
                Test::Address(each(values, network)?)
            }
        };
        let Self { set, if_exists, not, base: _ } = self;
        let path = place.as_str().into();
        let key = key.to_ascii_lowercase().into();
        let condition = Condition { path, key, set, if_exists, not, test, per_resource: false, kms_names };
        let per_resource = condition.keys().any(is_per_resource);
        Ok(Condition { per_resource, ..condition })
    }

    fn kms_names(self, key: &str, ids: &[Located<String>], variables: bool) -> Box<[Pattern]> {
        let (ignore_case, wildcards) = match self.base {
            _ if !key.eq_ignore_ascii_case(kms::KEY_ID) => return Box::default(),
            Base::Text { ignore_case, wildcards } => (ignore_case, wildcards),
            Base::Arn => (false, true),
            _ => return Box::default(),
        };
        let syntax = Syntax { wildcards, variables };
        ids.iter().filter_map(|id| Pattern::parse(&kms::name_pattern(&id.value), syntax, ignore_case).ok()).collect()
    }
}

fn each<T>(values: Vec<Located<String>>, read: impl Fn(String) -> Result<T, String>) -> Result<Box<[T]>, Fault> {
    values.into_iter().map(|value| value.read(&read)).collect()
}

fn invalid_value(text: &str, what: &str) -> String {
    format!("{text:?} is not a valid {what}")
}

fn number(text: &str) -> Option<f64> {
    // Rust would also parse `inf`, `nan` and similar words.
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    plain.then(|| text.parse().ok())?.filter(|number: &f64| number.is_finite())
}

fn flag(text: &str) -> Option<bool> {
    match text {
        _ if text.eq_ignore_ascii_case("true") => Some(true),
        _ if text.eq_ignore_ascii_case("false") => Some(false),
        _ => None,
    }
}

impl Condition {
    pub(super) fn holds(&self, asked: &Asked, effect: Effect) -> bool {
        let found = asked.values(&self.key);
        let values = found.values();
        if let Test::Null(wanted) = &self.test {
            return wanted.contains(&values.is_empty());
        }
        let passes = |value: &Value| self.matches(value, asked) != self.not;
        if values.len() > 1 && is_object_tag(&self.key) {
            // Tags whose keys differ only in case: each must satisfy an Allow, and any one triggers a Deny.
            return if effect == Effect::Allow { values.iter().all(passes) } else { values.iter().any(passes) };
        }
        // The set operators ignore empty strings.
        let mut some = values.iter().filter(|value| **value != Value::from("")).peekable();
        match self.set {
            Set::Plain if values.is_empty() => self.if_exists || self.not,
            Set::Plain => values.iter().any(|value| self.matches(value, asked)) != self.not,
            Set::All => some.all(passes),
            Set::Any if some.peek().is_none() => self.if_exists,
            Set::Any => some.any(passes),
        }
    }

    /// Whether a value of the request matches one of the policy's values. A value that is not of the operator's type
    /// matches none.
    fn matches(&self, value: &Value, asked: &Asked) -> bool {
        if self.kms_names.iter().any(|name| value.with_text(|id| name.matches(kms::key_name(id), asked))) {
            return true;
        }
        match &self.test {
            Test::Text(patterns) => value.with_text(|text| patterns.iter().any(|pattern| pattern.matches(text, asked))),
            Test::Arn(patterns) => value.with_text(|text| patterns.iter().any(|pattern| pattern.matches(text, asked))),
            Test::Number(order, wanted) => {
                as_number(value).is_some_and(|number| wanted.iter().any(|wanted| order.holds(&number, wanted)))
            }
            Test::Date(order, wanted) => {
                as_date_ms(value).is_some_and(|date| wanted.iter().any(|wanted| order.holds(&date, wanted)))
            }
            Test::Flag(wanted) => value.with_text(flag).is_some_and(|flag| wanted.contains(&flag)),
            Test::Binary(wanted) => value.with_text(|text| wanted.iter().any(|wanted| **wanted == *text.as_bytes())),
            Test::Address(networks) => {
                as_address(value).is_some_and(|address| networks.iter().any(|network| network.contains(address)))
            }
            Test::Null(_) => false,
        }
    }

    /// Returns the condition keys that this condition uses, including those in variables.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        let (texts, arns): (&[Pattern], &[ArnPattern]) = match &self.test {
            Test::Text(patterns) => (patterns, &[]),
            Test::Arn(patterns) => (&[], patterns),
            _ => (&[], &[]),
        };
        let variables = texts.iter().flat_map(Pattern::keys).chain(arns.iter().flat_map(ArnPattern::keys));
        std::iter::once(&*self.key).chain(variables)
    }
}

/// Converts a value for the numeric operators. Numbers above 2^53 lose precision.
fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Number(number) => Some(*number as f64),
        Value::Time(at_ms) => Some((at_ms / 1_000) as f64),
        Value::Text(text) => number(text),
        Value::Flag(_) | Value::Address(_) | Value::Hash(_) => None,
    }
}

fn as_date_ms(value: &Value) -> Option<i64> {
    match value {
        Value::Time(at_ms) => i64::try_from(*at_ms).ok(),
        Value::Number(seconds) => seconds.checked_mul(1_000),
        Value::Text(text) => date::parse_ms(text),
        Value::Flag(_) | Value::Address(_) | Value::Hash(_) => None,
    }
}

fn as_address(value: &Value) -> Option<IpAddr> {
    match value {
        Value::Address(address) => Some(*address),
        Value::Text(text) => text.parse().ok(),
        Value::Flag(_) | Value::Number(_) | Value::Time(_) | Value::Hash(_) => None,
    }
}

#[cfg(test)]
#[path = "condition_test.rs"]
mod tests;
