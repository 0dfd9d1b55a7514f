//! One policy statement: its principals, actions, resources and conditions.

use super::arn::ArnPattern;
use super::condition::PolicyCondition;
use super::condition_cache::StatementId;
use super::context::PolicyRequest;
use super::kms;
use super::pattern::Glob;
use super::principal::{Principal, PrincipalElement, PrincipalMatch};
use crate::effect::Effect;

#[derive(Debug, Clone)]
pub(crate) struct PolicyStatement {
    pub id: StatementId,
    /// The statement's path in the policy, for error messages.
    pub path: Box<str>,
    pub sid: Option<Box<str>>,
    pub effect: Effect,
    /// The statement's `Principal` or `NotPrincipal`. `None` in an identity policy.
    pub principals: Option<PrincipalElement>,
    pub actions: ElementPatterns<Glob>,
    pub resources: ElementPatterns<ArnPattern>,
    pub conditions: Box<[PolicyCondition]>,
}

/// The patterns of an element such as `Action`, or of its negation such as `NotAction`.
#[derive(Debug, Clone)]
pub(crate) struct ElementPatterns<P> {
    pub is_negated: bool,
    pub any_of: Box<[P]>,
}

impl<P> ElementPatterns<P> {
    pub(super) fn matches_honoring_negation(&self, matches: impl FnMut(&P) -> bool) -> bool {
        self.any_of.iter().any(matches) != self.is_negated
    }
}

impl PolicyStatement {
    /// Returns a statement that denies everything to everybody.
    pub(super) fn deny_all() -> Self {
        Self {
            id: StatementId::new_unique(),
            path: Box::default(),
            sid: None,
            effect: Effect::Deny,
            principals: None,
            actions: ElementPatterns { is_negated: true, any_of: Box::default() },
            resources: ElementPatterns { is_negated: true, any_of: Box::default() },
            conditions: Box::default(),
        }
    }

    /// Returns how the statement matches the principal, if it applies to the request.
    pub(super) fn match_request(&self, request: &PolicyRequest) -> Option<PrincipalMatch> {
        let grantee = self.match_principal_and_action(request.principal, request.action)?;
        if request.context.is_for_every_resource {
            return self.allows_all_or_may_deny_some(request).then_some(grantee);
        }
        // If a value is not known yet, an Allow provisionally applies and a Deny does not.
        let is_allow = self.effect == Effect::Allow;
        let resources = &self.resources;
        let matches = |pattern: &ArnPattern| match request.resource.strip_prefix(kms::KEY_RESOURCE_PREFIX) {
            // A pattern with an unknown variable adds nothing to an Allow, and exempts nothing from a Deny.
            _ if request.is_any_unknown(pattern.variable_keys()) => is_allow == resources.is_negated,
            Some(name) => pattern.matches_kms_key(name, request),
            None => pattern.matches(request.resource, request),
        };
        let variable_keys = || resources.any_of.iter().flat_map(ArnPattern::variable_keys);
        // A variable that resolves to several tags satisfies no Allow, and does not avoid a Deny.
        let covers_resource = match () {
            () if request.is_any_deferred(variable_keys()) => is_allow,
            () if request.is_any_ambiguous(variable_keys()) => !is_allow,
            () => resources.matches_honoring_negation(matches),
        };
        let is_satisfied = |condition: &PolicyCondition| match () {
            () if request.is_any_unknown(condition.condition_keys()) => !is_allow,
            () if request.is_any_deferred(condition.condition_keys()) => is_allow,
            () if request.is_any_ambiguous(condition.condition_keys().skip(1)) => !is_allow,
            () => condition.is_satisfied(request, self.effect),
        };
        let all_hold = |per_resource: bool| {
            self.conditions.iter().filter(|condition| condition.is_per_resource == per_resource).all(is_satisfied)
        };
        let conditions_hold = || request.evaluate_with_cache(self.id, || all_hold(false)) && all_hold(true);
        (covers_resource && (self.conditions.is_empty() || conditions_hold())).then_some(grantee)
    }

    /// Returns how the statement matches the principal if it covers the action, ignoring resources and conditions.
    pub(super) fn match_principal_and_action(&self, principal: &Principal, action: &str) -> Option<PrincipalMatch> {
        if !self.actions.matches_honoring_negation(|pattern| pattern.matches(action)) {
            return None;
        }
        self.principals
            .as_ref()
            .map_or(Some(PrincipalMatch::Caller), |principals| principals.match_principal(principal))
    }

    /// Whether a lowercase condition key belongs to a service whose requests Cairn never evaluates, so that the key is
    /// always absent. The statement must name an action of that service, or only actions of such services. Otherwise
    /// the key is more likely a misspelling.
    pub(super) fn is_key_of_other_service(&self, key: &str) -> bool {
        let is_other_service = |service: &str| match service.to_ascii_lowercase().as_str() {
            "admin" | "aws" | "iam" | "jwt" | "ldap" | "s3" | "sts" => false,
            // Using a key needs no Allow.
            "kms" => self.effect == Effect::Allow,
            _ => true,
        };
        let Some((prefix, _)) = key.split_once(':').filter(|(prefix, _)| is_other_service(prefix)) else {
            return false;
        };
        let services = || self.actions.any_of.iter().map(Glob::service);
        services().flatten().any(|service| service.eq_ignore_ascii_case(prefix))
            || !self.actions.is_negated && services().all(|service| service.is_some_and(is_other_service))
    }

    /// The condition keys that the statement uses, including those in variables.
    pub(super) fn condition_keys(&self) -> impl Iterator<Item = &str> {
        let resources = self.resources.any_of.iter().flat_map(ArnPattern::variable_keys);
        resources.chain(self.conditions.iter().flat_map(PolicyCondition::condition_keys))
    }
}
