//! Parses JSON into a policy. Parsing is strict: anything outside the policy grammar is rejected with its path, because
//! a misread statement could grant unintended access.

use std::collections::{BTreeSet, HashSet};

use super::arn::ArnPattern;
use super::condition::{Condition, Operator};
use super::json::{Json, JsonPath, Located};
use super::pattern::Glob;
use super::principal::{Named, Principals};
use super::results::StatementId;
use super::statement::{Patterns, Statement};
use super::{Fault, Kind, MAX_LEN, Policy};
use crate::effect::Effect;

/// Parsing rules that apply to the whole policy.
#[derive(Debug, Clone, Copy)]
struct Rules {
    kind: Kind,
    /// Whether policy variables are enabled, as they are since version 2012-10-17.
    variables: bool,
}

impl Policy {
    /// Parses a policy.
    ///
    /// # Errors
    /// The first error, with its path.
    pub fn parse(json: &[u8], kind: Kind) -> Result<Self, Fault> {
        policy(json, kind)
    }
}

pub(crate) fn policy(json: &[u8], kind: Kind) -> Result<Policy, Fault> {
    let whole = JsonPath::default();
    if json.len() > MAX_LEN {
        return Err(whole.fault(format!("is longer than {MAX_LEN} bytes")));
    }
    let text = std::str::from_utf8(json).map_err(|_| whole.fault("is not UTF-8"))?;
    let value: Json = serde_json::from_str(text).map_err(|error| whole.fault(format!("is not JSON: {error}")))?;
    let mut fields = Fields::of(Located { place: whole.clone(), value }, &["Version", "Id", "Statement"])?;
    let version = fields.take("Version").map(Located::text).transpose()?;
    let variables = version.map(|version| version.read(|text| variables(&text))).transpose()?.unwrap_or(false);
    fields.take("Id").map(Located::text).transpose()?;
    let rules = Rules { kind, variables };
    let statements = fields.require("Statement")?.items()?;
    let statements = statements.into_iter().map(|at| statement(at, rules)).collect::<Result<Box<[_]>, _>>()?;
    if kind != Kind::Bucket {
        check_unique_sids(&statements)?;
    }
    let keys: BTreeSet<&str> = statements.iter().flat_map(Statement::keys).collect();
    let keys = keys.into_iter().map(Box::from).collect();
    Ok(Policy { text: text.into(), kind, statements, keys })
}

fn variables(version: &str) -> Result<bool, String> {
    match version {
        "2012-10-17" => Ok(true),
        "2008-10-17" => Ok(false),
        _ => Err(format!("{version:?} is neither \"2012-10-17\" nor \"2008-10-17\"")),
    }
}

/// Checks that no two statements have the same Sid. IAM requires that; S3 does not.
fn check_unique_sids(statements: &[Statement]) -> Result<(), Fault> {
    let mut seen = HashSet::new();
    let mut named = statements.iter().filter_map(|statement| Some((statement, statement.sid.as_deref()?)));
    match named.find(|(_, sid)| !sid.is_empty() && !seen.insert(*sid)) {
        Some((statement, sid)) => {
            Err(Fault { path: format!("{}.Sid", statement.path), problem: format!("{sid:?} is used more than once") })
        }
        None => Ok(()),
    }
}

fn statement(at: Located, rules: Rules) -> Result<Statement, Fault> {
    const ELEMENTS: &[&str] =
        &["Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource", "NotResource", "Condition"];
    let path = at.place.as_str().into();
    let mut fields = Fields::of(at, ELEMENTS)?;
    let sid = fields.take("Sid").map(|at| at.text()?.read(|sid| read_sid(sid, rules.kind))).transpose()?;
    let effect = fields.require("Effect")?.text()?.read(|text| match text.as_str() {
        "Allow" => Ok(Effect::Allow),
        "Deny" => Ok(Effect::Deny),
        _ => Err(format!("{text:?} is neither \"Allow\" nor \"Deny\"")),
    })?;
    let principals = principals(&mut fields, effect, rules.kind)?;
    let NegatableElement { not, at } = fields.require_one("Action", "NotAction")?;
    let ParsedActions { patterns: any_of, may_omit_resource } = actions(at)?;
    let actions = Patterns { not, any_of };
    let resources = match fields.take_one("Resource", "NotResource")? {
        Some(_) if rules.kind == Kind::Trust => {
            return Err(fields.place.fault("has a Resource, which is not allowed in a trust policy"));
        }
        None if rules.kind == Kind::Trust => Patterns { not: false, any_of: [ArnPattern::Any].into() },
        Some(NegatableElement { not, at }) => {
            let read = |text: String| ArnPattern::parse_resource(&text, rules.variables);
            Patterns { not, any_of: texts(at, read)? }
        }
        None if may_omit_resource && !not && rules.kind != Kind::Bucket => {
            Patterns { not: false, any_of: [ArnPattern::Any].into() }
        }
        None => return Err(fields.place.fault("has neither Resource nor NotResource")),
    };
    let conditions = match fields.take("Condition") {
        Some(at) => conditions(at, rules.variables)?,
        None => [].into(),
    };
    Ok(Statement { id: StatementId::next(), path, sid, effect, principals, actions, resources, conditions })
}

/// Validates a Sid. IAM allows only letters and digits, while S3 allows any text in a bucket policy.
fn read_sid(sid: String, kind: Kind) -> Result<Box<str>, String> {
    if kind != Kind::Bucket && !sid.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(format!("{sid:?} must contain only ASCII letters and digits"));
    }
    Ok(sid.into())
}

fn principals(fields: &mut Fields, effect: Effect, kind: Kind) -> Result<Option<Principals>, Fault> {
    let Some(NegatableElement { not, at }) = fields.take_one("Principal", "NotPrincipal")? else {
        return match kind {
            Kind::Bucket | Kind::Trust => Err(fields.place.fault("has neither Principal nor NotPrincipal")),
            Kind::Identity | Kind::Session => Ok(None),
        };
    };
    if !matches!(kind, Kind::Bucket | Kind::Trust) {
        return Err(at.place.fault("is allowed only in bucket policies and trust policies"));
    }
    if not && effect == Effect::Allow {
        return Err(at.place.fault("is allowed only with \"Effect\": \"Deny\""));
    }
    let named = match at.value {
        Json::Text(text) if text == "*" => [Named::Everyone].into(),
        Json::Map(_) => {
            let place = at.place.clone();
            let named: Vec<Named> = at.map()?.into_iter().map(named).collect::<Result<Vec<_>, _>>()?.concat();
            if named.is_empty() {
                return Err(place.fault("must name at least one principal"));
            }
            named.into()
        }
        _ => return Err(at.place.fault("must be \"*\" or a JSON object")),
    };
    Ok(Some(Principals { not, named }))
}

/// Parses one entry of a `Principal` object, such as `"AWS": [..]`.
fn named((kind, at): (String, Located)) -> Result<Vec<Named>, Fault> {
    if !["AWS", "CanonicalUser", "Federated", "Service"].contains(&kind.as_str()) {
        return Err(at.place.fault("is not a valid principal type"));
    }
    at.items()?.into_iter().map(|at| at.text()?.read(|name| Named::parse(&kind, &name))).collect()
}

struct ParsedActions {
    patterns: Box<[Glob]>,
    /// Whether all are `admin:` or `kms:` actions. Cairn's admin actions have no resources, and policies migrated from
    /// MinIO name none.
    may_omit_resource: bool,
}

fn actions(at: Located) -> Result<ParsedActions, Fault> {
    let mut may_omit_resource = true;
    let mut patterns = Vec::new();
    for at in at.items()? {
        patterns.push(at.text()?.read(|text| {
            may_omit_resource &= text.starts_with("admin:") || text.starts_with("kms:");
            action(&text)
        })?);
    }
    Ok(ParsedActions { patterns: patterns.into(), may_omit_resource })
}

/// Parses an action pattern: `*`, or `service:name`, where the name may have wildcards.
fn action(text: &str) -> Result<Glob, String> {
    let of_service = |(service, name): (&str, &str)| {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        let mut name_bytes = name.bytes();
        !service.is_empty()
            && !name.is_empty()
            && service.bytes().all(plain)
            && name_bytes.all(|byte| plain(byte) || b"*?".contains(&byte))
    };
    if text != "*" && !text.split_once(':').is_some_and(of_service) {
        return Err(format!("{text:?} is not a valid action (examples: \"s3:GetObject\", \"s3:Get*\", \"*\")"));
    }
    Ok(Glob::parse(text, true))
}

fn conditions(at: Located, variables: bool) -> Result<Box<[Condition]>, Fault> {
    let mut conditions = Vec::new();
    for (name, keys) in at.map()? {
        let operator = Operator::parse(&name).ok_or_else(|| keys.place.fault("is not a valid condition operator"))?;
        let place = keys.place.clone();
        let keys = keys.map()?;
        if keys.is_empty() {
            return Err(place.fault("has no condition key"));
        }
        let mut seen = HashSet::new();
        for (key, values) in keys {
            if key.is_empty() || key.chars().any(char::is_control) {
                return Err(values.place.fault("is not a valid condition key"));
            }
            if !seen.insert(key.to_ascii_lowercase()) {
                return Err(values.place.fault("differs from another condition key only in case"));
            }
            let values = values.items()?.into_iter().map(Located::scalar).collect::<Result<_, _>>()?;
            conditions.push(operator.condition(&place, &key, values, variables)?);
        }
    }
    Ok(conditions.into())
}

/// Parses a string or a list of strings.
fn texts<T>(at: Located, read: impl Fn(String) -> Result<T, String>) -> Result<Box<[T]>, Fault> {
    at.items()?.into_iter().map(|at| at.text()?.read(&read)).collect()
}

/// An element such as `Action`, or its negation such as `NotAction`.
struct NegatableElement {
    not: bool,
    at: Located,
}

/// The fields of a JSON object, checked to have only known names.
struct Fields {
    place: JsonPath,
    fields: Vec<(String, Located)>,
}

impl Fields {
    fn of(at: Located, known: &[&str]) -> Result<Self, Fault> {
        let place = at.place.clone();
        let fields = at.map()?;
        match fields.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            Some((_, at)) => Err(at.place.fault("is not a valid policy element here")),
            None => Ok(Self { place, fields }),
        }
    }

    fn take(&mut self, name: &str) -> Option<Located> {
        let at = self.fields.iter().position(|(field, _)| field == name)?;
        Some(self.fields.swap_remove(at).1)
    }

    fn require(&mut self, name: &str) -> Result<Located, Fault> {
        self.take(name).ok_or_else(|| self.place.fault(format!("has no {name}")))
    }

    /// Takes an element or its negation. Having both is an error.
    fn take_one(&mut self, name: &str, not_name: &str) -> Result<Option<NegatableElement>, Fault> {
        match (self.take(name), self.take(not_name)) {
            (Some(_), Some(_)) => Err(self.place.fault(format!("has both {name} and {not_name}"))),
            (Some(at), None) => Ok(Some(NegatableElement { not: false, at })),
            (None, not) => Ok(not.map(|at| NegatableElement { not: true, at })),
        }
    }

    fn require_one(&mut self, name: &str, not_name: &str) -> Result<NegatableElement, Fault> {
        self.take_one(name, not_name)?.ok_or_else(|| self.place.fault(format!("has neither {name} nor {not_name}")))
    }
}

#[cfg(test)]
#[path = "parse_test.rs"]
mod tests;
