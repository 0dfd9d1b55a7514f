//! A parsed policy, and its evaluation for one request.

use std::fmt;

use crate::actions::is_history_action;
use crate::context::PolicyRequest;
use crate::effect::Effect;
use crate::kind::PolicyKind;
use crate::principal::{Principal, PrincipalMatch};
use crate::statement::PolicyStatement;

/// A parsed policy.
#[derive(Debug, Clone)]
pub struct Policy {
    pub(crate) text: Box<str>,
    pub(crate) kind: PolicyKind,
    pub(crate) statements: Box<[PolicyStatement]>,
    /// The condition keys that the policy uses, sorted and in lower case.
    pub(crate) condition_keys: Box<[Box<str>]>,
}

/// The result of evaluating one policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyVerdict<'p> {
    Allow(StatementRef<'p>),
    Deny(StatementRef<'p>),
    /// No statement applies.
    Silent,
}

/// The statement that determined a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatementRef<'p> {
    /// The statement's zero-based position in its policy.
    pub index: usize,
    pub sid: Option<&'p str>,
    /// How the statement matched the principal.
    pub grantee: PrincipalMatch,
}

impl fmt::Display for StatementRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "statement {}", self.index + 1)?;
        self.sid.filter(|sid| !sid.is_empty()).map_or(Ok(()), |sid| write!(f, " ({sid:?})"))
    }
}

impl Policy {
    /// Returns a policy that denies everything, to use in place of an unreadable one.
    pub fn deny_all(kind: PolicyKind) -> Self {
        Self {
            text: Box::default(),
            kind,
            statements: Box::new([PolicyStatement::deny_all()]),
            condition_keys: Box::default(),
        }
    }

    /// Returns the JSON of the statement at a zero-based index.
    pub fn statement_json(&self, index: usize) -> Option<String> {
        let policy: serde_json::Value = serde_json::from_str(&self.text).ok()?;
        match policy.get("Statement")? {
            serde_json::Value::Array(statements) => statements.get(index).map(ToString::to_string),
            single => (index == 0).then(|| single.to_string()),
        }
    }

    /// The policy's original text.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn kind(&self) -> PolicyKind {
        self.kind
    }

    /// Whether a condition or variable uses a condition key with this prefix, such as `s3:ExistingObjectTag/`.
    pub fn uses_key_prefix(&self, prefix: &str) -> bool {
        let has_prefix = |key: &str| {
            key.as_bytes().get(..prefix.len()).is_some_and(|head| head.eq_ignore_ascii_case(prefix.as_bytes()))
        };
        self.condition_keys.iter().any(|key| has_prefix(key))
    }

    /// Whether an Allow statement covers this principal and action, ignoring resources and conditions. If not,
    /// [`Self::evaluate`] never allows the action. This is a cheap check before reading an untrusted request body.
    pub fn could_allow(&self, principal: &Principal, action: &str) -> bool {
        self.statements.iter().any(|statement| {
            statement.effect == Effect::Allow && statement.match_principal_and_action(principal, action).is_some()
        })
    }

    /// Evaluates this policy alone. Returns the first applicable Deny, or else the Allow that matches the principal
    /// most specifically. An Allow for everyone does not cover the actions on a bucket's history.
    pub fn evaluate(&self, request: &PolicyRequest) -> PolicyVerdict<'_> {
        let mut best_allow: Option<StatementRef> = None;
        for (index, statement) in self.statements.iter().enumerate() {
            let Some(grantee) = statement.match_request(request) else { continue };
            let statement_ref = StatementRef { index, sid: statement.sid.as_deref(), grantee };
            match statement.effect {
                Effect::Deny => return PolicyVerdict::Deny(statement_ref),
                Effect::Allow if grantee == PrincipalMatch::Everyone && is_history_action(request.action) => {}
                Effect::Allow if best_allow.is_none_or(|best| grantee < best.grantee) => {
                    best_allow = Some(statement_ref)
                }
                Effect::Allow => {}
            }
        }
        best_allow.map_or(PolicyVerdict::Silent, PolicyVerdict::Allow)
    }
}
