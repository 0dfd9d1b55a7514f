//! One policy statement: its principals, actions, resources and conditions.

use super::arn::ArnPattern;
use super::condition::Condition;
use super::context::Asked;
use super::kms;
use super::pattern::Glob;
use super::principal::{Grantee, Principal, Principals};
use super::results::StatementId;
use crate::effect::Effect;

#[derive(Debug, Clone)]
pub(crate) struct Statement {
    pub id: StatementId,
    /// The statement's path in the policy, for error messages.
    pub path: Box<str>,
    pub sid: Option<Box<str>>,
    pub effect: Effect,
    /// The statement's `Principal` or `NotPrincipal`. `None` in an identity policy.
    pub principals: Option<Principals>,
    pub actions: Patterns<Glob>,
    pub resources: Patterns<ArnPattern>,
    pub conditions: Box<[Condition]>,
}

/// The patterns of an element such as `Action`, or of its negation such as `NotAction`.
#[derive(Debug, Clone)]
pub(crate) struct Patterns<P> {
    pub not: bool,
    pub any_of: Box<[P]>,
}

impl<P> Patterns<P> {
    pub(super) fn cover(&self, matches: impl FnMut(&P) -> bool) -> bool {
        self.any_of.iter().any(matches) != self.not
    }
}

impl Statement {
    /// Returns a statement that denies everything to everybody.
    pub(super) fn deny_all() -> Self {
        Self {
            id: StatementId::next(),
            path: Box::default(),
            sid: None,
            effect: Effect::Deny,
            principals: None,
            actions: Patterns { not: true, any_of: Box::default() },
            resources: Patterns { not: true, any_of: Box::default() },
            conditions: Box::default(),
        }
    }

    /// Returns how the statement matches the principal, if it applies to the request.
    pub(super) fn applies(&self, asked: &Asked) -> Option<Grantee> {
        let grantee = self.names(asked.principal, asked.action)?;
        if asked.context.is_for_every_resource {
            return self.applies_to_every_resource(asked).then_some(grantee);
        }
        // If a value is not known yet, an Allow provisionally applies and a Deny does not.
        let may_be = self.effect == Effect::Allow;
        let resources = &self.resources;
        let matches = |pattern: &ArnPattern| match asked.resource.strip_prefix(kms::RESOURCE) {
            // A pattern with an unknown variable adds nothing to an Allow, and exempts nothing from a Deny.
            _ if asked.is_unknown(pattern.keys()) => may_be == resources.not,
            Some(name) => pattern.matches_kms_key(name, asked),
            None => pattern.matches(asked.resource, asked),
        };
        let variables = || resources.any_of.iter().flat_map(ArnPattern::keys);
        // A variable that resolves to several tags satisfies no Allow, and does not avoid a Deny.
        let about = match () {
            () if asked.is_open(variables()) => may_be,
            () if asked.is_ambiguous(variables()) => !may_be,
            () => resources.cover(matches),
        };
        let holds = |condition: &Condition| match () {
            () if asked.is_unknown(condition.keys()) => !may_be,
            () if asked.is_open(condition.keys()) => may_be,
            () if asked.is_ambiguous(condition.keys().skip(1)) => !may_be,
            () => condition.holds(asked, self.effect),
        };
        let all_hold = |per_resource: bool| {
            self.conditions.iter().filter(|condition| condition.per_resource == per_resource).all(holds)
        };
        let conditions_hold = || asked.cached(self.id, || all_hold(false)) && all_hold(true);
        (about && (self.conditions.is_empty() || conditions_hold())).then_some(grantee)
    }

    /// Returns how the statement matches the principal if it covers the action, ignoring resources and conditions.
    pub(super) fn names(&self, principal: &Principal, action: &str) -> Option<Grantee> {
        if !self.actions.cover(|pattern| pattern.matches(action)) {
            return None;
        }
        self.principals.as_ref().map_or(Some(Grantee::Caller), |principals| principals.grantee(principal))
    }

    /// Whether a lowercase condition key belongs to a service whose requests Cairn never evaluates, so that the key is
    /// always absent. The statement must name an action of that service, or only actions of such services. Otherwise
    /// the key is more likely a misspelling.
    pub(super) fn is_key_of_other_service(&self, key: &str) -> bool {
        let is_other = |service: &str| match service.to_ascii_lowercase().as_str() {
            "admin" | "aws" | "iam" | "jwt" | "ldap" | "s3" | "sts" => false,
            // Using a key needs no Allow.
            "kms" => self.effect == Effect::Allow,
            _ => true,
        };
        let Some((prefix, _)) = key.split_once(':').filter(|(prefix, _)| is_other(prefix)) else { return false };
        let services = || self.actions.any_of.iter().map(Glob::service);
        services().flatten().any(|service| service.eq_ignore_ascii_case(prefix))
            || !self.actions.not && services().all(|service| service.is_some_and(is_other))
    }

    /// The condition keys that the statement uses, including those in variables.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        let resources = self.resources.any_of.iter().flat_map(ArnPattern::keys);
        resources.chain(self.conditions.iter().flat_map(Condition::keys))
    }
}
