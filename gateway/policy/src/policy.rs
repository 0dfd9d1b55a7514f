//! A parsed policy, and its evaluation for one request.

use std::fmt;

use crate::actions::is_history_action;
use crate::context::Asked;
use crate::effect::Effect;
use crate::kind::Kind;
use crate::principal::{Grantee, Principal};
use crate::statement::Statement;

/// A parsed policy.
#[derive(Debug, Clone)]
pub struct Policy {
    pub(crate) text: Box<str>,
    pub(crate) kind: Kind,
    pub(crate) statements: Box<[Statement]>,
    /// The condition keys that the policy uses, sorted and in lower case.
    pub(crate) keys: Box<[Box<str>]>,
}

/// The result of evaluating one policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict<'p> {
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
    pub grantee: Grantee,
}

impl fmt::Display for StatementRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "statement {}", self.index + 1)?;
        self.sid.filter(|sid| !sid.is_empty()).map_or(Ok(()), |sid| write!(f, " ({sid:?})"))
    }
}

impl Policy {
    /// Returns a policy that denies everything, to use in place of an unreadable one.
    pub fn nothing(kind: Kind) -> Self {
        Self { text: Box::default(), kind, statements: Box::new([Statement::deny_all()]), keys: Box::default() }
    }

    /// Returns the JSON of the statement at a zero-based index.
    pub fn statement(&self, index: usize) -> Option<String> {
        let policy: serde_json::Value = serde_json::from_str(&self.text).ok()?;
        match policy.get("Statement")? {
            serde_json::Value::Array(statements) => statements.get(index).map(ToString::to_string),
            one => (index == 0).then(|| one.to_string()),
        }
    }

    /// The policy's original text.
    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// Whether a condition or variable uses a condition key with this prefix, such as `s3:ExistingObjectTag/`.
    pub fn mentions(&self, start: &str) -> bool {
        let starts = |key: &str| {
            key.as_bytes().get(..start.len()).is_some_and(|head| head.eq_ignore_ascii_case(start.as_bytes()))
        };
        self.keys.iter().any(|key| starts(key))
    }

    /// Whether an Allow statement covers this principal and action, ignoring resources and conditions. If not,
    /// [`Self::evaluate`] never allows the action. This is a cheap check before reading an untrusted request body.
    pub fn could_allow(&self, principal: &Principal, action: &str) -> bool {
        self.statements
            .iter()
            .any(|statement| statement.effect == Effect::Allow && statement.names(principal, action).is_some())
    }

    /// Evaluates this policy alone. Returns the first applicable Deny, or else the Allow that matches the principal
    /// most specifically. An Allow for everyone does not cover the actions on a bucket's history.
    pub fn evaluate(&self, asked: &Asked) -> Verdict<'_> {
        let mut allow: Option<StatementRef> = None;
        for (index, statement) in self.statements.iter().enumerate() {
            let Some(grantee) = statement.applies(asked) else { continue };
            let found = StatementRef { index, sid: statement.sid.as_deref(), grantee };
            match statement.effect {
                Effect::Deny => return Verdict::Deny(found),
                Effect::Allow if grantee == Grantee::Everyone && is_history_action(asked.action) => {}
                Effect::Allow if allow.is_none_or(|best| grantee < best.grantee) => allow = Some(found),
                Effect::Allow => {}
            }
        }
        allow.map_or(Verdict::Silent, Verdict::Allow)
    }
}
