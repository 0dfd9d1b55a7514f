//! The input to policy evaluation: principal, action, resource and request context.

use std::borrow::Cow;

use super::principal::Principal;
use super::results::{ConditionResults, StatementId};
use crate::value::Value;

/// One request to evaluate. `action` is like `s3:GetObject`, and `resource` like `arn:aws:s3:::bucket/key`.
#[derive(Debug, Clone, Copy)]
pub struct Asked<'a> {
    pub principal: &'a Principal<'a>,
    pub action: &'a str,
    pub resource: &'a str,
    pub context: &'a Context<'a>,
}

/// Lazily supplies values, such as tags, that are worth computing only if a condition uses their key. It is called with
/// the lowercase condition key, and returns no values for an absent key.
pub type Lookup<'a> = &'a (dyn Fn(&str) -> Vec<Value<'static>> + Sync);

/// The values of the condition keys. A key that is added twice has two values, and one that is never added is absent.
/// The keys that describe the principal (`aws:username`, `aws:userid`, `aws:PrincipalArn`, `aws:PrincipalAccount`,
/// `aws:PrincipalType`, `aws:PrincipalIsAWSService`, `aws:PrincipalServiceName`) come from the [`Principal`] unless
/// they were added.
#[derive(Clone, Default)]
pub struct Context<'a> {
    facts: Vec<(Cow<'a, str>, Value<'a>)>,
    lookup: Option<Lookup<'a>>,
    open: Vec<&'static str>,
    /// See [`Self::mark_unknown`].
    unknown: Vec<String>,
    has_key: Option<fn(&str, &str) -> bool>,
    /// The number of entries in `facts` that are tags of an object.
    object_tags: usize,
    results: Option<ConditionResults>,
    /// See [`Self::for_every_resource`].
    pub(crate) is_for_every_resource: bool,
}

impl<'a> Context<'a> {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a context with capacity for this many values.
    pub fn with_capacity(values: usize) -> Self {
        Self { facts: Vec::with_capacity(values), ..Self::default() }
    }

    /// Adds a value for a condition key. Key names are case-insensitive.
    pub fn push(&mut self, key: impl Into<Cow<'a, str>>, value: impl Into<Value<'a>>) {
        let key = key.into();
        self.object_tags += usize::from(is_object_tag(&key));
        self.facts.push((key, value.into()));
    }

    /// Builder form of [`Self::push`].
    #[must_use]
    pub fn with(mut self, key: impl Into<Cow<'a, str>>, value: impl Into<Value<'a>>) -> Self {
        self.push(key, value);
        self
    }

    /// Marks the values of the condition keys with this lowercase prefix as not known yet. A request that their values
    /// could allow is provisionally allowed, and must be evaluated again once they are known.
    pub fn leave_open(&mut self, start: &'static str) {
        self.open.push(start);
    }

    /// Marks a lowercase condition key as having values that will never be known, which differs from being absent. An
    /// Allow that depends on the key does not apply, and a Deny does.
    pub fn mark_unknown(&mut self, key: &str) {
        self.unknown.push(key.to_owned());
    }

    /// Makes the request stand for many: a final `*` in its resource means any text, and an object may have any version
    /// id and further tags. An Allow then applies only if it applies to all of them, and a Deny if it may apply to one.
    pub fn for_every_resource(&mut self) {
        self.is_for_every_resource = true;
    }

    /// Makes a condition key absent for an action unless `has_key(action, key)`, so that one context serves all actions
    /// of a request.
    pub fn restrict(&mut self, has_key: fn(&str, &str) -> bool) {
        self.has_key = Some(has_key);
    }

    /// Caches the results of conditions in `results`. All contexts that share one cache, clones included, must be used
    /// with one principal, and may differ only in the condition keys that describe the resource.
    pub fn cache_in(&mut self, results: ConditionResults) {
        self.results = Some(results);
    }

    /// Sets the function that supplies values for condition keys that were not added to the context.
    pub fn look_up(&mut self, lookup: Lookup<'a>) {
        self.lookup = Some(lookup);
    }
}

impl std::fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.facts.iter().map(|(key, value)| (key, value))).finish()
    }
}

/// The values of one condition key.
pub(super) enum Found<'a> {
    One(Value<'a>),
    Many(Vec<Value<'a>>),
}

impl<'a> Found<'a> {
    pub(super) fn values(&self) -> &[Value<'a>] {
        match self {
            Self::One(value) => std::slice::from_ref(value),
            Self::Many(values) => values,
        }
    }
}

/// Whether a condition key stands for one tag of an object. Tag keys are case-sensitive and condition keys are not, so
/// `class=a&CLASS=b` gives such a key two values.
pub(crate) fn is_object_tag(key: &str) -> bool {
    let starts = |prefix: &&str| key.get(..prefix.len()).is_some_and(|head| head.eq_ignore_ascii_case(prefix));
    ["s3:requestobjecttag/", "s3:existingobjecttag/"].iter().any(starts)
}

impl Asked<'_> {
    pub(super) fn has_key(&self, key: &str) -> bool {
        self.context.has_key.is_none_or(|has_key| has_key(self.action, key))
    }

    /// Returns whether a statement's request-wide conditions (those that do not depend on the object or bucket) hold.
    /// Uses the cached result if there is one, and calls `evaluate` otherwise.
    pub(super) fn cached(&self, statement: StatementId, evaluate: impl FnOnce() -> bool) -> bool {
        match &self.context.results {
            Some(results) => results.get_or_evaluate(self.action, statement, evaluate),
            None => evaluate(),
        }
    }

    /// Whether the value of one of these condition keys is not known yet.
    pub(super) fn is_open<'k>(&self, mut keys: impl Iterator<Item = &'k str>) -> bool {
        let open = &self.context.open;
        !open.is_empty() && keys.any(|key| open.iter().any(|start| key.starts_with(start)) && self.has_key(key))
    }

    /// Whether one of these condition keys was marked as unknown.
    pub(super) fn is_unknown<'k>(&self, mut keys: impl Iterator<Item = &'k str>) -> bool {
        let unknown = &self.context.unknown;
        !unknown.is_empty() && keys.any(|key| unknown.iter().any(|unknown| unknown == key))
    }

    /// Whether one of these condition keys matches several tags of an object, because the tag keys differ only in case.
    pub(super) fn is_ambiguous<'k>(&self, mut keys: impl Iterator<Item = &'k str>) -> bool {
        // Most contexts have no tags, and a statement may have thousands of patterns.
        self.context.object_tags > 1 && keys.any(|key| is_object_tag(key) && self.values(key).values().len() > 1)
    }

    /// Returns the values of a lowercase condition key. Empty if the key is absent.
    pub(super) fn values(&self, key: &str) -> Found<'_> {
        if !self.has_key(key) {
            return Found::Many(Vec::new());
        }
        let mut facts = self
            .context
            .facts
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case(key))
            .map(|(_, value)| value.borrowed());
        if let Some(first) = facts.next() {
            return match facts.next() {
                None => Found::One(first),
                Some(second) => Found::Many([first, second].into_iter().chain(facts).collect()),
            };
        }
        let looked_up = self.context.lookup.map(|lookup| lookup(key)).unwrap_or_default();
        if !looked_up.is_empty() {
            return Found::Many(looked_up);
        }
        self.principal.value(key).map_or(Found::Many(Vec::new()), Found::One)
    }

    /// Resolves a policy variable. Returns `None` if its condition key is absent, and `Some(None)` if the key has
    /// several values or an empty one, which AWS treats as no value.
    pub(super) fn variable(&self, key: &str) -> Option<Option<String>> {
        let found = self.values(key);
        match found.values() {
            [] => None,
            [value] => Some(value.with_text(|text| (!text.is_empty()).then(|| text.to_owned()))),
            _ => Some(None),
        }
    }
}
