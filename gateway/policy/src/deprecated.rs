//! The released names of renamed methods and constants. No other code in the workspace uses them.

use std::borrow::Cow;

use crate::{
    ConditionCache, ConditionContext, ConditionLookup, ConditionValue, Policy, PolicyError, PolicyKind, PolicyRequest,
    StatementRef,
};

impl Policy {
    #[deprecated(note = "renamed to `validate_for_bucket`")]
    pub fn check_bucket(&self, bucket: &str) -> Result<(), PolicyError> {
        self.validate_for_bucket(bucket)
    }

    #[deprecated(note = "renamed to `validate_principals`")]
    pub fn check_principals(&self, account: &str) -> Result<(), PolicyError> {
        self.validate_principals(account)
    }

    #[deprecated(note = "renamed to `validate_condition_keys`")]
    pub fn check_keys(&self, is_known: impl Fn(&str) -> bool) -> Result<(), PolicyError> {
        self.validate_condition_keys(is_known)
    }

    #[deprecated(note = "renamed to `find_equivalent_deny`")]
    pub fn denies_equivalent(&self, request: &PolicyRequest, called_action: Option<&str>) -> Option<StatementRef<'_>> {
        self.find_equivalent_deny(request, called_action)
    }

    #[deprecated(note = "renamed to `deny_all`")]
    pub fn nothing(kind: PolicyKind) -> Self {
        Self::deny_all(kind)
    }

    #[deprecated(note = "renamed to `statement_json`")]
    pub fn statement(&self, index: usize) -> Option<String> {
        self.statement_json(index)
    }

    #[deprecated(note = "renamed to `uses_key_prefix`")]
    pub fn mentions(&self, prefix: &str) -> bool {
        self.uses_key_prefix(prefix)
    }

    #[deprecated(note = "renamed to `restricts_subject_to_owners`")]
    pub fn names_owners(&self, host: &str) -> bool {
        self.restricts_subject_to_owners(host)
    }
}

impl<'a> ConditionContext<'a> {
    #[deprecated(note = "renamed to `with_value`")]
    pub fn with(self, key: impl Into<Cow<'a, str>>, value: impl Into<ConditionValue<'a>>) -> Self {
        self.with_value(key, value)
    }

    #[deprecated(note = "renamed to `defer_key_prefix`")]
    pub fn leave_open(&mut self, prefix: &'static str) {
        self.defer_key_prefix(prefix);
    }

    #[deprecated(note = "renamed to `extend_to_every_resource`")]
    pub fn for_every_resource(&mut self) {
        self.extend_to_every_resource();
    }

    #[deprecated(note = "renamed to `restrict_keys_by_action`")]
    pub fn restrict(&mut self, has_key: fn(&str, &str) -> bool) {
        self.restrict_keys_by_action(has_key);
    }

    #[deprecated(note = "renamed to `set_result_cache`")]
    pub fn cache_in(&mut self, cache: ConditionCache) {
        self.set_result_cache(cache);
    }

    #[deprecated(note = "renamed to `set_lookup`")]
    pub fn look_up(&mut self, lookup: ConditionLookup<'a>) {
        self.set_lookup(lookup);
    }
}
