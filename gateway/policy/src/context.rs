//! The input to policy evaluation: principal, action, resource and request context.

use std::borrow::Cow;

use super::condition_cache::{ConditionCache, StatementId};
use super::principal::Principal;
use crate::value::ConditionValue;

/// One request to evaluate. `action` is like `s3:GetObject`, and `resource` like `arn:aws:s3:::bucket/key`.
#[derive(Debug, Clone, Copy)]
pub struct PolicyRequest<'a> {
    pub principal: &'a Principal<'a>,
    pub action: &'a str,
    pub resource: &'a str,
    pub context: &'a ConditionContext<'a>,
}

/// Lazily supplies values, such as tags, that are worth computing only if a condition uses their key. It is called with
/// the lowercase condition key, and returns no values for an absent key.
pub type ConditionLookup<'a> = &'a (dyn Fn(&str) -> Vec<ConditionValue<'static>> + Sync);

/// The values of the condition keys. A key that is added twice has two values, and one that is never added is absent.
/// The keys that describe the principal (`aws:username`, `aws:userid`, `aws:PrincipalArn`, `aws:PrincipalAccount`,
/// `aws:PrincipalType`, `aws:PrincipalIsAWSService`, `aws:PrincipalServiceName`) come from the [`Principal`] unless
/// they were added.
#[derive(Clone, Default)]
pub struct ConditionContext<'a> {
    facts: Vec<(Cow<'a, str>, ConditionValue<'a>)>,
    lookup: Option<ConditionLookup<'a>>,
    deferred_prefixes: Vec<&'static str>,
    /// See [`Self::mark_unknown`].
    unknown_keys: Vec<String>,
    has_key: Option<fn(&str, &str) -> bool>,
    /// The number of entries in `facts` that are tags of an object.
    object_tag_count: usize,
    cache: Option<ConditionCache>,
    /// See [`Self::extend_to_every_resource`].
    pub(crate) is_for_every_resource: bool,
}

impl<'a> ConditionContext<'a> {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a context with capacity for this many values.
    pub fn with_capacity(values: usize) -> Self {
        Self { facts: Vec::with_capacity(values), ..Self::default() }
    }

    /// Adds a value for a condition key. Key names are case-insensitive.
    pub fn push(&mut self, key: impl Into<Cow<'a, str>>, value: impl Into<ConditionValue<'a>>) {
        let key = key.into();
        self.object_tag_count += usize::from(is_object_tag_key(&key));
        self.facts.push((key, value.into()));
    }

    /// Builder form of [`Self::push`].
    #[must_use]
    pub fn with_value(mut self, key: impl Into<Cow<'a, str>>, value: impl Into<ConditionValue<'a>>) -> Self {
        self.push(key, value);
        self
    }

    /// Marks the values of the condition keys with this lowercase prefix as not known yet. A request that their values
    /// could allow is provisionally allowed, and must be evaluated again once they are known.
    pub fn defer_key_prefix(&mut self, prefix: &'static str) {
        self.deferred_prefixes.push(prefix);
    }

    /// Marks a lowercase condition key as having values that will never be known, which differs from being absent. An
    /// Allow that depends on the key does not apply, and a Deny does.
    pub fn mark_unknown(&mut self, key: &str) {
        self.unknown_keys.push(key.to_owned());
    }

    /// Makes the request stand for many: a final `*` in its resource means any text, and an object may have any version
    /// id and further tags. An Allow then applies only if it applies to all of them, and a Deny if it may apply to one.
    pub fn extend_to_every_resource(&mut self) {
        self.is_for_every_resource = true;
    }

    /// Makes a condition key absent for an action unless `has_key(action, key)`, so that one context serves all actions
    /// of a request.
    pub fn restrict_keys_by_action(&mut self, has_key: fn(&str, &str) -> bool) {
        self.has_key = Some(has_key);
    }

    /// Caches the results of conditions in `cache`. All contexts that share one cache, clones included, must be used
    /// with one principal, and may differ only in the condition keys that describe the resource.
    pub fn set_result_cache(&mut self, cache: ConditionCache) {
        self.cache = Some(cache);
    }

    /// Sets the function that supplies values for condition keys that were not added to the context.
    pub fn set_lookup(&mut self, lookup: ConditionLookup<'a>) {
        self.lookup = Some(lookup);
    }
}

impl std::fmt::Debug for ConditionContext<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_map().entries(self.facts.iter().map(|(key, value)| (key, value))).finish()
    }
}

/// The values of one condition key.
pub(super) enum KeyValues<'a> {
    One(ConditionValue<'a>),
    Many(Vec<ConditionValue<'a>>),
}

impl<'a> KeyValues<'a> {
    pub(super) fn as_slice(&self) -> &[ConditionValue<'a>] {
        match self {
            Self::One(value) => std::slice::from_ref(value),
            Self::Many(values) => values,
        }
    }
}

/// Whether a condition key stands for one tag of an object. Tag keys are case-sensitive and condition keys are not, so
/// `class=a&CLASS=b` gives such a key two values.
pub(crate) fn is_object_tag_key(key: &str) -> bool {
    let has_prefix = |prefix: &&str| key.get(..prefix.len()).is_some_and(|head| head.eq_ignore_ascii_case(prefix));
    ["s3:requestobjecttag/", "s3:existingobjecttag/"].iter().any(has_prefix)
}

impl PolicyRequest<'_> {
    pub(super) fn key_applies_to_action(&self, key: &str) -> bool {
        self.context.has_key.is_none_or(|has_key| has_key(self.action, key))
    }

    /// Returns whether a statement's request-wide conditions (those that do not depend on the object or bucket) hold.
    /// Uses the cached result if there is one, and calls `evaluate` otherwise.
    pub(super) fn evaluate_with_cache(&self, statement: StatementId, evaluate: impl FnOnce() -> bool) -> bool {
        match &self.context.cache {
            Some(cache) => cache.get_or_evaluate(self.action, statement, evaluate),
            None => evaluate(),
        }
    }

    /// Whether the value of one of these condition keys is not known yet.
    pub(super) fn is_any_deferred<'k>(&self, mut keys: impl Iterator<Item = &'k str>) -> bool {
        let deferred = &self.context.deferred_prefixes;
        !deferred.is_empty()
            && keys.any(|key| deferred.iter().any(|prefix| key.starts_with(prefix)) && self.key_applies_to_action(key))
    }

    /// Whether one of these condition keys was marked as unknown.
    pub(super) fn is_any_unknown<'k>(&self, mut keys: impl Iterator<Item = &'k str>) -> bool {
        let unknown = &self.context.unknown_keys;
        !unknown.is_empty() && keys.any(|key| unknown.iter().any(|unknown| unknown == key))
    }

    /// Whether one of these condition keys matches several tags of an object, because the tag keys differ only in case.
    pub(super) fn is_any_ambiguous<'k>(&self, mut keys: impl Iterator<Item = &'k str>) -> bool {
        // Most contexts have no tags, and a statement may have thousands of patterns.
        self.context.object_tag_count > 1
            && keys.any(|key| is_object_tag_key(key) && self.condition_values(key).as_slice().len() > 1)
    }

    /// Returns the values of a lowercase condition key. Empty if the key is absent.
    pub(super) fn condition_values(&self, key: &str) -> KeyValues<'_> {
        if !self.key_applies_to_action(key) {
            return KeyValues::Many(Vec::new());
        }
        let mut facts = self
            .context
            .facts
            .iter()
            .filter(|(name, _)| name.eq_ignore_ascii_case(key))
            .map(|(_, value)| value.as_borrowed());
        if let Some(first) = facts.next() {
            return match facts.next() {
                None => KeyValues::One(first),
                Some(second) => KeyValues::Many([first, second].into_iter().chain(facts).collect()),
            };
        }
        let lazy_values = self.context.lookup.map(|lookup| lookup(key)).unwrap_or_default();
        if !lazy_values.is_empty() {
            return KeyValues::Many(lazy_values);
        }
        self.principal.condition_value(key).map_or(KeyValues::Many(Vec::new()), KeyValues::One)
    }

    /// Resolves a policy variable. Returns `None` if its condition key is absent, and `Some(None)` if the key has
    /// several values or an empty one, which AWS treats as no value.
    pub(super) fn resolve_variable(&self, key: &str) -> Option<Option<String>> {
        let key_values = self.condition_values(key);
        match key_values.as_slice() {
            [] => None,
            [value] => Some(value.with_text(|text| (!text.is_empty()).then(|| text.to_owned()))),
            _ => Some(None),
        }
    }
}
