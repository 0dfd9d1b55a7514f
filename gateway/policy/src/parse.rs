//! Parses JSON into a policy. Parsing is strict: anything outside the policy grammar is rejected with its path, because
//! a misread statement could grant unintended access.

use std::collections::{BTreeSet, HashSet};

use super::arn::ArnPattern;
use super::condition::{ConditionOperator, PolicyCondition};
use super::condition_cache::StatementId;
use super::json::{JsonPath, LocatedJson, PolicyJson};
use super::pattern::Glob;
use super::principal::{NamedPrincipal, PrincipalElement};
use super::statement::{ElementPatterns, PolicyStatement};
use super::{MAX_POLICY_LEN, Policy, PolicyError, PolicyKind};
use crate::effect::Effect;

/// Parsing rules that apply to the whole policy.
#[derive(Debug, Clone, Copy)]
struct ParseRules {
    kind: PolicyKind,
    /// Whether policy variables are enabled, as they are since version 2012-10-17.
    allow_variables: bool,
}

impl Policy {
    /// Parses a policy.
    ///
    /// # Errors
    /// The first error, with its path.
    pub fn parse(json: &[u8], kind: PolicyKind) -> Result<Self, PolicyError> {
        parse_policy(json, kind)
    }
}

pub(crate) fn parse_policy(json: &[u8], kind: PolicyKind) -> Result<Policy, PolicyError> {
    let root_path = JsonPath::default();
    if json.len() > MAX_POLICY_LEN {
        return Err(root_path.error(format!("is longer than {MAX_POLICY_LEN} bytes")));
    }
    let text = std::str::from_utf8(json).map_err(|_| root_path.error("is not UTF-8"))?;
    let value: PolicyJson =
        serde_json::from_str(text).map_err(|error| root_path.error(format!("is not JSON: {error}")))?;
    let mut fields =
        ElementFields::from_object(LocatedJson { path: root_path.clone(), value }, &["Version", "Id", "Statement"])?;
    let version = fields.take("Version").map(LocatedJson::into_string).transpose()?;
    let allow_variables =
        version.map(|version| version.parse_with(|text| version_allows_variables(&text))).transpose()?.unwrap_or(false);
    fields.take("Id").map(LocatedJson::into_string).transpose()?;
    let rules = ParseRules { kind, allow_variables };
    let statements = fields.require("Statement")?.into_one_or_more()?;
    let statements =
        statements.into_iter().map(|element| parse_statement(element, rules)).collect::<Result<Box<[_]>, _>>()?;
    if kind != PolicyKind::Bucket {
        check_unique_sids(&statements)?;
    }
    let keys: BTreeSet<&str> = statements.iter().flat_map(PolicyStatement::condition_keys).collect();
    let keys = keys.into_iter().map(Box::from).collect();
    Ok(Policy { text: text.into(), kind, statements, condition_keys: keys })
}

fn version_allows_variables(version: &str) -> Result<bool, String> {
    match version {
        "2012-10-17" => Ok(true),
        "2008-10-17" => Ok(false),
        _ => Err(format!("{version:?} is neither \"2012-10-17\" nor \"2008-10-17\"")),
    }
}

/// Checks that no two statements have the same Sid. IAM requires that; S3 does not.
fn check_unique_sids(statements: &[PolicyStatement]) -> Result<(), PolicyError> {
    let mut seen = HashSet::new();
    let mut with_sids = statements.iter().filter_map(|statement| Some((statement, statement.sid.as_deref()?)));
    match with_sids.find(|(_, sid)| !sid.is_empty() && !seen.insert(*sid)) {
        Some((statement, sid)) => Err(PolicyError {
            path: format!("{}.Sid", statement.path),
            problem: format!("{sid:?} is used more than once"),
        }),
        None => Ok(()),
    }
}

fn parse_statement(element: LocatedJson, rules: ParseRules) -> Result<PolicyStatement, PolicyError> {
    const ELEMENTS: &[&str] =
        &["Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource", "NotResource", "Condition"];
    let path = element.path.as_str().into();
    let mut fields = ElementFields::from_object(element, ELEMENTS)?;
    let sid = fields
        .take("Sid")
        .map(|element| element.into_string()?.parse_with(|sid| parse_sid(sid, rules.kind)))
        .transpose()?;
    let effect = fields.require("Effect")?.into_string()?.parse_with(|text| match text.as_str() {
        "Allow" => Ok(Effect::Allow),
        "Deny" => Ok(Effect::Deny),
        _ => Err(format!("{text:?} is neither \"Allow\" nor \"Deny\"")),
    })?;
    let principals = parse_principals(&mut fields, effect, rules.kind)?;
    let NegatableElement { is_negated, element } = fields.require_negatable("Action", "NotAction")?;
    let ParsedActions { patterns: any_of, may_omit_resource } = parse_actions(element)?;
    let actions = ElementPatterns { is_negated, any_of };
    let resources = match fields.take_negatable("Resource", "NotResource")? {
        Some(_) if rules.kind == PolicyKind::Trust => {
            return Err(fields.path.error("has a Resource, which is not allowed in a trust policy"));
        }
        None if rules.kind == PolicyKind::Trust => {
            ElementPatterns { is_negated: false, any_of: [ArnPattern::Any].into() }
        }
        Some(NegatableElement { is_negated, element }) => {
            let parse = |text: String| ArnPattern::parse_resource(&text, rules.allow_variables);
            ElementPatterns { is_negated, any_of: parse_strings(element, parse)? }
        }
        None if may_omit_resource && !is_negated && rules.kind != PolicyKind::Bucket => {
            ElementPatterns { is_negated: false, any_of: [ArnPattern::Any].into() }
        }
        None => return Err(fields.path.error("has neither Resource nor NotResource")),
    };
    let conditions = match fields.take("Condition") {
        Some(element) => parse_conditions(element, rules.allow_variables)?,
        None => [].into(),
    };
    Ok(PolicyStatement { id: StatementId::new_unique(), path, sid, effect, principals, actions, resources, conditions })
}

/// Validates a Sid. IAM allows only letters and digits, while S3 allows any text in a bucket policy.
fn parse_sid(sid: String, kind: PolicyKind) -> Result<Box<str>, String> {
    if kind != PolicyKind::Bucket && !sid.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(format!("{sid:?} must contain only ASCII letters and digits"));
    }
    Ok(sid.into())
}

fn parse_principals(
    fields: &mut ElementFields,
    effect: Effect,
    kind: PolicyKind,
) -> Result<Option<PrincipalElement>, PolicyError> {
    let Some(NegatableElement { is_negated, element }) = fields.take_negatable("Principal", "NotPrincipal")? else {
        return match kind {
            PolicyKind::Bucket | PolicyKind::Trust => Err(fields.path.error("has neither Principal nor NotPrincipal")),
            PolicyKind::Identity | PolicyKind::Session => Ok(None),
        };
    };
    if !matches!(kind, PolicyKind::Bucket | PolicyKind::Trust) {
        return Err(element.path.error("is allowed only in bucket policies and trust policies"));
    }
    if is_negated && effect == Effect::Allow {
        return Err(element.path.error("is allowed only with \"Effect\": \"Deny\""));
    }
    let entries = match element.value {
        PolicyJson::Text(text) if text == "*" => [NamedPrincipal::Everyone].into(),
        PolicyJson::Map(_) => {
            let json_path = element.path.clone();
            let entries: Vec<NamedPrincipal> =
                element.into_fields()?.into_iter().map(parse_principal_entry).collect::<Result<Vec<_>, _>>()?.concat();
            if entries.is_empty() {
                return Err(json_path.error("must name at least one principal"));
            }
            entries.into()
        }
        _ => return Err(element.path.error("must be \"*\" or a JSON object")),
    };
    Ok(Some(PrincipalElement { is_negated, entries }))
}

/// Parses one entry of a `Principal` object, such as `"AWS": [..]`.
fn parse_principal_entry((kind, element): (String, LocatedJson)) -> Result<Vec<NamedPrincipal>, PolicyError> {
    if !["AWS", "CanonicalUser", "Federated", "Service"].contains(&kind.as_str()) {
        return Err(element.path.error("is not a valid principal type"));
    }
    element
        .into_one_or_more()?
        .into_iter()
        .map(|element| element.into_string()?.parse_with(|name| NamedPrincipal::parse(&kind, &name)))
        .collect()
}

struct ParsedActions {
    patterns: Box<[Glob]>,
    /// Whether all are `admin:` or `kms:` actions. Cairn's admin actions have no resources, and policies migrated from
    /// MinIO name none.
    may_omit_resource: bool,
}

fn parse_actions(element: LocatedJson) -> Result<ParsedActions, PolicyError> {
    let mut may_omit_resource = true;
    let mut patterns = Vec::new();
    for element in element.into_one_or_more()? {
        patterns.push(element.into_string()?.parse_with(|text| {
            may_omit_resource &= text.starts_with("admin:") || text.starts_with("kms:");
            parse_action(&text)
        })?);
    }
    Ok(ParsedActions { patterns: patterns.into(), may_omit_resource })
}

/// Parses an action pattern: `*`, or `service:name`, where the name may have wildcards.
fn parse_action(text: &str) -> Result<Glob, String> {
    let is_valid_action = |(service, name): (&str, &str)| {
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let mut name_bytes = name.bytes();
        !service.is_empty()
            && !name.is_empty()
            && service.bytes().all(is_name_byte)
            && name_bytes.all(|byte| is_name_byte(byte) || b"*?".contains(&byte))
    };
    if text != "*" && !text.split_once(':').is_some_and(is_valid_action) {
        return Err(format!("{text:?} is not a valid action (examples: \"s3:GetObject\", \"s3:Get*\", \"*\")"));
    }
    Ok(Glob::parse(text, true))
}

fn parse_conditions(element: LocatedJson, allow_variables: bool) -> Result<Box<[PolicyCondition]>, PolicyError> {
    let mut conditions = Vec::new();
    for (name, keys) in element.into_fields()? {
        let operator =
            ConditionOperator::parse(&name).ok_or_else(|| keys.path.error("is not a valid condition operator"))?;
        let json_path = keys.path.clone();
        let keys = keys.into_fields()?;
        if keys.is_empty() {
            return Err(json_path.error("has no condition key"));
        }
        let mut seen = HashSet::new();
        for (key, values) in keys {
            if key.is_empty() || key.chars().any(char::is_control) {
                return Err(values.path.error("is not a valid condition key"));
            }
            if !seen.insert(key.to_ascii_lowercase()) {
                return Err(values.path.error("differs from another condition key only in case"));
            }
            let values =
                values.into_one_or_more()?.into_iter().map(LocatedJson::into_scalar_text).collect::<Result<_, _>>()?;
            conditions.push(operator.build_condition(&json_path, &key, values, allow_variables)?);
        }
    }
    Ok(conditions.into())
}

/// Parses a string or a list of strings.
fn parse_strings<T>(
    element: LocatedJson,
    parse: impl Fn(String) -> Result<T, String>,
) -> Result<Box<[T]>, PolicyError> {
    element.into_one_or_more()?.into_iter().map(|element| element.into_string()?.parse_with(&parse)).collect()
}

/// An element such as `Action`, or its negation such as `NotAction`.
struct NegatableElement {
    is_negated: bool,
    element: LocatedJson,
}

/// The fields of a JSON object, checked to have only known names.
struct ElementFields {
    path: JsonPath,
    fields: Vec<(String, LocatedJson)>,
}

impl ElementFields {
    fn from_object(element: LocatedJson, known_names: &[&str]) -> Result<Self, PolicyError> {
        let json_path = element.path.clone();
        let fields = element.into_fields()?;
        match fields.iter().find(|(name, _)| !known_names.contains(&name.as_str())) {
            Some((_, element)) => Err(element.path.error("is not a valid policy element here")),
            None => Ok(Self { path: json_path, fields }),
        }
    }

    fn take(&mut self, name: &str) -> Option<LocatedJson> {
        let index = self.fields.iter().position(|(field, _)| field == name)?;
        Some(self.fields.swap_remove(index).1)
    }

    fn require(&mut self, name: &str) -> Result<LocatedJson, PolicyError> {
        self.take(name).ok_or_else(|| self.path.error(format!("has no {name}")))
    }

    /// Takes an element or its negation. Having both is an error.
    fn take_negatable(&mut self, name: &str, negated_name: &str) -> Result<Option<NegatableElement>, PolicyError> {
        match (self.take(name), self.take(negated_name)) {
            (Some(_), Some(_)) => Err(self.path.error(format!("has both {name} and {negated_name}"))),
            (Some(element), None) => Ok(Some(NegatableElement { is_negated: false, element })),
            (None, negation) => Ok(negation.map(|element| NegatableElement { is_negated: true, element })),
        }
    }

    fn require_negatable(&mut self, name: &str, negated_name: &str) -> Result<NegatableElement, PolicyError> {
        self.take_negatable(name, negated_name)?
            .ok_or_else(|| self.path.error(format!("has neither {name} nor {negated_name}")))
    }
}

#[cfg(test)]
#[path = "parse_test.rs"]
mod tests;
