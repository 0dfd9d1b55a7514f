//! One entry of a statement's `PolicyCondition` element: an operator, a condition key, and the values to compare with.
//!
//! All entries of a statement must hold. Within an entry, one matching value is enough; for a negated operator, none
//! may match. Source: IAM User Guide, "IAM JSON policy elements: Condition operators" and "Multivalued context keys".

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::arn::ArnPattern;
use super::condition_cache::is_per_resource_key;
use super::context::{PolicyRequest, is_object_tag_key};
use super::json::{JsonPath, LocatedJson};
use super::network::IpNetwork;
use super::pattern::{PatternSyntax, PolicyPattern};
use super::{PolicyError, date, kms};
use crate::effect::Effect;
use crate::value::ConditionValue;

#[derive(Debug, Clone)]
pub(crate) struct PolicyCondition {
    /// The path of the operator in the policy, for error messages.
    pub path: Box<str>,
    /// The condition key, in lower case.
    pub key: Box<str>,
    pub set_operator: SetOperator,
    /// Whether the condition holds if its condition key is absent (`IfExists`).
    pub if_exists: bool,
    /// Whether the operator is negated.
    pub is_negated: bool,
    pub test: ConditionTest,
    /// Whether the condition key or a variable describes the resource, so that the condition can hold for one object or
    /// bucket of a request and not for another.
    pub is_per_resource: bool,
    /// If the condition tests the id of a KMS key, the policy's values converted to patterns for the KMS key's name.
    /// Otherwise empty.
    kms_names: Box<[PolicyPattern]>,
}

/// How a condition key with several values is evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetOperator {
    /// No set operator: one matching value is enough, and with a negated operator none may match.
    Plain,
    /// `ForAllValues:` every value must pass. True if there are no values.
    ForAllValues,
    /// `ForAnyValue:` at least one value must pass. False if there are no values.
    ForAnyValue,
}

/// The policy's values, and how they are compared.
#[derive(Debug, Clone)]
pub(crate) enum ConditionTest {
    Text(Box<[PolicyPattern]>),
    Arn(Box<[ArnPattern]>),
    Number(ComparisonOperator, Box<[f64]>),
    /// Dates, in milliseconds since 1970.
    Date(ComparisonOperator, Box<[i64]>),
    Bool(Box<[bool]>),
    Binary(Box<[Box<[u8]>]>),
    Address(Box<[IpNetwork]>),
    /// The `Null` operator, which tests whether the condition key is absent.
    Null(Box<[bool]>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ComparisonOperator {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl ComparisonOperator {
    fn compare<T: PartialOrd>(self, left: &T, right: &T) -> bool {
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
pub(crate) struct ConditionOperator {
    set_operator: SetOperator,
    if_exists: bool,
    is_negated: bool,
    base: BaseOperator,
}

#[derive(Debug, Clone, Copy)]
enum BaseOperator {
    Text { ignore_case: bool, wildcards: bool },
    Arn,
    Number(ComparisonOperator),
    Date(ComparisonOperator),
    Bool,
    Binary,
    Address,
    Null,
}

impl ConditionOperator {
    /// Parses a name such as `ForAnyValue:StringLikeIfExists`. Returns `None` for an unknown operator.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let (set_operator, name) = match name.split_once(':') {
            None => (SetOperator::Plain, name),
            Some(("ForAllValues", name)) => (SetOperator::ForAllValues, name),
            Some(("ForAnyValue", name)) => (SetOperator::ForAnyValue, name),
            Some(_) => return None,
        };
        let (if_exists, name) = name.strip_suffix("IfExists").map_or((false, name), |name| (true, name));
        let text = |ignore_case, wildcards| BaseOperator::Text { ignore_case, wildcards };
        let (is_negated, base) = match name {
            "StringEquals" => (false, text(false, false)),
            "StringNotEquals" => (true, text(false, false)),
            "StringEqualsIgnoreCase" => (false, text(true, false)),
            "StringNotEqualsIgnoreCase" => (true, text(true, false)),
            "StringLike" => (false, text(false, true)),
            "StringNotLike" => (true, text(false, true)),
            "NumericEquals" => (false, BaseOperator::Number(ComparisonOperator::Equal)),
            "NumericNotEquals" => (true, BaseOperator::Number(ComparisonOperator::Equal)),
            "NumericLessThan" => (false, BaseOperator::Number(ComparisonOperator::Less)),
            "NumericLessThanEquals" => (false, BaseOperator::Number(ComparisonOperator::LessOrEqual)),
            "NumericGreaterThan" => (false, BaseOperator::Number(ComparisonOperator::Greater)),
            "NumericGreaterThanEquals" => (false, BaseOperator::Number(ComparisonOperator::GreaterOrEqual)),
            "DateEquals" => (false, BaseOperator::Date(ComparisonOperator::Equal)),
            "DateNotEquals" => (true, BaseOperator::Date(ComparisonOperator::Equal)),
            "DateLessThan" => (false, BaseOperator::Date(ComparisonOperator::Less)),
            "DateLessThanEquals" => (false, BaseOperator::Date(ComparisonOperator::LessOrEqual)),
            "DateGreaterThan" => (false, BaseOperator::Date(ComparisonOperator::Greater)),
            "DateGreaterThanEquals" => (false, BaseOperator::Date(ComparisonOperator::GreaterOrEqual)),
            "Bool" => (false, BaseOperator::Bool),
            "BinaryEquals" => (false, BaseOperator::Binary),
            "IpAddress" => (false, BaseOperator::Address),
            "NotIpAddress" => (true, BaseOperator::Address),
            "ArnEquals" | "ArnLike" => (false, BaseOperator::Arn),
            "ArnNotEquals" | "ArnNotLike" => (true, BaseOperator::Arn),
            "Null" if set_operator == SetOperator::Plain && !if_exists => (false, BaseOperator::Null),
            _ => return None,
        };
        Some(Self { set_operator, if_exists, is_negated, base })
    }

    /// Builds the condition for one condition key under this operator. Only string and ARN values can have variables.
    pub(super) fn build_condition(
        self,
        json_path: &JsonPath,
        key: &str,
        values: Vec<LocatedJson<String>>,
        allow_variables: bool,
    ) -> Result<PolicyCondition, PolicyError> {
        let kms_names = self.kms_name_patterns(key, &values, allow_variables);
        let test = match self.base {
            BaseOperator::Text { ignore_case, wildcards } => {
                let syntax = PatternSyntax { wildcards, variables: allow_variables };
                ConditionTest::Text(parse_each(values, |text| PolicyPattern::parse(&text, syntax, ignore_case))?)
            }
            BaseOperator::Arn => {
                ConditionTest::Arn(parse_each(values, |text| ArnPattern::parse(&text, allow_variables))?)
            }
            BaseOperator::Number(comparison) => ConditionTest::Number(
                comparison,
                parse_each(values, |text| parse_number(&text).ok_or_else(|| invalid_value_message(&text, "number")))?,
            ),
            BaseOperator::Date(comparison) => ConditionTest::Date(
                comparison,
                parse_each(values, |text| {
                    date::parse_date_ms(&text).ok_or_else(|| invalid_value_message(&text, "date"))
                })?,
            ),
            BaseOperator::Bool => ConditionTest::Bool(parse_each(values, |text| {
                parse_bool(&text).ok_or_else(|| invalid_value_message(&text, "boolean"))
            })?),
            BaseOperator::Null => ConditionTest::Null(parse_each(values, |text| {
                parse_bool(&text).ok_or_else(|| invalid_value_message(&text, "boolean"))
            })?),
            BaseOperator::Binary => ConditionTest::Binary(parse_each(values, |text| {
                STANDARD.decode(&text).map(Into::into).map_err(|_| invalid_value_message(&text, "base64 value"))
            })?),
            BaseOperator::Address => {
                let network = |text: String| {
                    IpNetwork::parse(&text).ok_or_else(|| invalid_value_message(&text, "IP address or CIDR range"))
                };
                ConditionTest::Address(parse_each(values, network)?)
            }
        };
        let Self { set_operator, if_exists, is_negated, base: _ } = self;
        let path = json_path.as_str().into();
        let key = key.to_ascii_lowercase().into();
        let condition =
            PolicyCondition { path, key, set_operator, if_exists, is_negated, test, is_per_resource: false, kms_names };
        let per_resource = condition.condition_keys().any(is_per_resource_key);
        Ok(PolicyCondition { is_per_resource: per_resource, ..condition })
    }

    fn kms_name_patterns(self, key: &str, ids: &[LocatedJson<String>], allow_variables: bool) -> Box<[PolicyPattern]> {
        let (ignore_case, wildcards) = match self.base {
            _ if !key.eq_ignore_ascii_case(kms::KEY_ID_CONDITION) => return Box::default(),
            BaseOperator::Text { ignore_case, wildcards } => (ignore_case, wildcards),
            BaseOperator::Arn => (false, true),
            _ => return Box::default(),
        };
        let syntax = PatternSyntax { wildcards, variables: allow_variables };
        ids.iter()
            .filter_map(|id| PolicyPattern::parse(&kms::to_name_pattern(&id.value), syntax, ignore_case).ok())
            .collect()
    }
}

fn parse_each<T>(
    values: Vec<LocatedJson<String>>,
    parse: impl Fn(String) -> Result<T, String>,
) -> Result<Box<[T]>, PolicyError> {
    values.into_iter().map(|value| value.parse_with(&parse)).collect()
}

fn invalid_value_message(text: &str, type_name: &str) -> String {
    format!("{text:?} is not a valid {type_name}")
}

fn parse_number(text: &str) -> Option<f64> {
    // Rust would also parse `inf`, `nan` and similar words.
    let is_decimal = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    is_decimal.then(|| text.parse().ok())?.filter(|number: &f64| number.is_finite())
}

fn parse_bool(text: &str) -> Option<bool> {
    match text {
        _ if text.eq_ignore_ascii_case("true") => Some(true),
        _ if text.eq_ignore_ascii_case("false") => Some(false),
        _ => None,
    }
}

impl PolicyCondition {
    pub(super) fn is_satisfied(&self, request: &PolicyRequest, effect: Effect) -> bool {
        let key_values = request.condition_values(&self.key);
        let values = key_values.as_slice();
        if let ConditionTest::Null(expected) = &self.test {
            return expected.contains(&values.is_empty());
        }
        let passes = |value: &ConditionValue| self.value_matches_ignoring_negation(value, request) != self.is_negated;
        if values.len() > 1 && is_object_tag_key(&self.key) {
            // Tags whose keys differ only in case: each must satisfy an Allow, and any one triggers a Deny.
            return if effect == Effect::Allow { values.iter().all(passes) } else { values.iter().any(passes) };
        }
        // The set operators ignore empty strings.
        let mut non_empty = values.iter().filter(|value| **value != ConditionValue::from("")).peekable();
        match self.set_operator {
            SetOperator::Plain if values.is_empty() => self.if_exists || self.is_negated,
            SetOperator::Plain => {
                values.iter().any(|value| self.value_matches_ignoring_negation(value, request)) != self.is_negated
            }
            SetOperator::ForAllValues => non_empty.all(passes),
            SetOperator::ForAnyValue if non_empty.peek().is_none() => self.if_exists,
            SetOperator::ForAnyValue => non_empty.any(passes),
        }
    }

    /// Whether a value of the request matches one of the policy's values. A value that is not of the operator's type
    /// matches none.
    fn value_matches_ignoring_negation(&self, value: &ConditionValue, request: &PolicyRequest) -> bool {
        if self.kms_names.iter().any(|name| value.with_text(|id| name.matches(kms::kms_key_name(id), request))) {
            return true;
        }
        match &self.test {
            ConditionTest::Text(patterns) => {
                value.with_text(|text| patterns.iter().any(|pattern| pattern.matches(text, request)))
            }
            ConditionTest::Arn(patterns) => {
                value.with_text(|text| patterns.iter().any(|pattern| pattern.matches(text, request)))
            }
            ConditionTest::Number(comparison, expected) => as_number(value)
                .is_some_and(|number| expected.iter().any(|expected| comparison.compare(&number, expected))),
            ConditionTest::Date(comparison, expected) => as_date_ms(value)
                .is_some_and(|date| expected.iter().any(|expected| comparison.compare(&date, expected))),
            ConditionTest::Bool(expected) => value.with_text(parse_bool).is_some_and(|flag| expected.contains(&flag)),
            ConditionTest::Binary(expected) => {
                value.with_text(|text| expected.iter().any(|expected| **expected == *text.as_bytes()))
            }
            ConditionTest::Address(networks) => {
                as_address(value).is_some_and(|address| networks.iter().any(|network| network.contains(address)))
            }
            ConditionTest::Null(_) => false,
        }
    }

    /// Returns the condition keys that this condition uses, including those in variables.
    pub(super) fn condition_keys(&self) -> impl Iterator<Item = &str> {
        let (texts, arns): (&[PolicyPattern], &[ArnPattern]) = match &self.test {
            ConditionTest::Text(patterns) => (patterns, &[]),
            ConditionTest::Arn(patterns) => (&[], patterns),
            _ => (&[], &[]),
        };
        let variable_keys =
            texts.iter().flat_map(PolicyPattern::variable_keys).chain(arns.iter().flat_map(ArnPattern::variable_keys));
        std::iter::once(&*self.key).chain(variable_keys)
    }
}

/// Converts a value for the numeric operators. Numbers above 2^53 lose precision.
fn as_number(value: &ConditionValue) -> Option<f64> {
    match value {
        ConditionValue::Number(number) => Some(*number as f64),
        ConditionValue::Time(at_ms) => Some((at_ms / 1_000) as f64),
        ConditionValue::Text(text) => parse_number(text),
        ConditionValue::Flag(_) | ConditionValue::Address(_) | ConditionValue::Hash(_) => None,
    }
}

fn as_date_ms(value: &ConditionValue) -> Option<i64> {
    match value {
        ConditionValue::Time(at_ms) => i64::try_from(*at_ms).ok(),
        ConditionValue::Number(seconds) => seconds.checked_mul(1_000),
        ConditionValue::Text(text) => date::parse_date_ms(text),
        ConditionValue::Flag(_) | ConditionValue::Address(_) | ConditionValue::Hash(_) => None,
    }
}

fn as_address(value: &ConditionValue) -> Option<IpAddr> {
    match value {
        ConditionValue::Address(address) => Some(*address),
        ConditionValue::Text(text) => text.parse().ok(),
        ConditionValue::Flag(_) | ConditionValue::Number(_) | ConditionValue::Time(_) | ConditionValue::Hash(_) => None,
    }
}

#[cfg(test)]
#[path = "condition_test.rs"]
mod tests;
