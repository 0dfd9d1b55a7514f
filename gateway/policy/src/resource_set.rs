//! Evaluates a statement for a set of resources at once: all objects under a prefix, whatever their versions and further
//! tags, or all KMS keys. In doubt, an Allow does not apply and a Deny does.

use crate::arn::ArnPattern;
use crate::condition::PolicyCondition;
use crate::context::PolicyRequest;
use crate::effect::Effect;
use crate::kms;
use crate::statement::PolicyStatement;

const S3_ARN_PREFIX: &str = "arn:aws:s3:::";

/// The length of the longest `BUCKET/KEY`, in bytes.
const MAX_RESOURCE_LEN: usize = 63 + 1 + 1_024;

impl PolicyStatement {
    /// Whether an Allow applies to every resource that `request` stands for, or a Deny may apply to one.
    pub(super) fn allows_all_or_may_deny_some(&self, request: &PolicyRequest) -> bool {
        let is_deny = self.effect == Effect::Deny;
        let is_undecided =
            |key: &str| varies_between_resources(key, request) || request.is_any_unknown(std::iter::once(key));
        // `NotResource` covers all resources if no pattern matches some, and some if no pattern matches all.
        let needs_all = is_deny == self.resources.is_negated;
        let matches = |pattern: &ArnPattern| match pattern.variable_keys().any(is_undecided) {
            true => !needs_all,
            false => matches_resource_set(pattern, needs_all, request),
        };
        let is_satisfied = |condition: &PolicyCondition| match condition.condition_keys().any(is_undecided) {
            true => is_deny,
            false => condition.is_satisfied(request, self.effect),
        };
        self.resources.matches_honoring_negation(matches) && self.conditions.iter().all(is_satisfied)
    }
}

/// Whether the value of a lowercase condition key can differ between the resources.
fn varies_between_resources(key: &str, request: &PolicyRequest) -> bool {
    (key == "s3:versionid" || key.starts_with("s3:existingobjecttag/"))
        && request.key_applies_to_action(key)
        && request.condition_values(key).as_slice().len() != 1
}

/// Whether a pattern matches all of the resources or, without `needs_all`, some of them.
fn matches_resource_set(pattern: &ArnPattern, needs_all: bool, request: &PolicyRequest) -> bool {
    if request.resource.starts_with(kms::KEY_RESOURCE_PREFIX) {
        return if needs_all { matches!(pattern, ArnPattern::Any) } else { pattern.matches_kms_service(request) };
    }
    let Some(prefix) = request.resource.strip_prefix(S3_ARN_PREFIX).and_then(|rest| rest.strip_suffix('*')) else {
        return pattern.matches(request.resource, request);
    };
    match pattern.s3_resource_pattern() {
        None => false,
        Some(None) => true,
        Some(Some(resource)) if needs_all => resource.matches_all_with_prefix(prefix, request),
        Some(Some(resource)) => resource.matches_some_with_prefix(prefix, MAX_RESOURCE_LEN, request),
    }
}

#[cfg(test)]
mod tests {

    use crate::testing::{context_with, parse_valid_policy, test_principal, verdict_name};
    use crate::{PolicyKind, PolicyRequest};

    /// Whether a statement with these elements applies to Anna's objects under `b/logs/` that have the tag `k=v`.
    fn applies_to_logs_prefix(effect: &str, elements: &str) -> bool {
        applies_to_resource_set("arn:aws:s3:::b/logs/*", effect, elements)
    }

    fn applies_to_resource_set(resource: &str, effect: &str, elements: &str) -> bool {
        let statement = format!(r#"{{"Effect": "{effect}", "Action": "*", {elements}}}"#);
        let policy = parse_valid_policy(
            &format!(r#"{{"Version": "2012-10-17", "Statement": {statement}}}"#),
            PolicyKind::Identity,
        );
        let principal = test_principal("anna");
        let mut context = context_with(&[("s3:existingobjecttag/k", "v")]);
        context.extend_to_every_resource();
        let request = PolicyRequest { principal: &principal, action: "s3:GetObject", resource, context: &context };
        verdict_name(policy.evaluate(&request)) == effect
    }

    #[test]
    fn an_unknown_key_satisfies_no_allow_and_avoids_no_deny() {
        let in_group = r#""Condition": {"ForAnyValue:StringEquals": {"jwt:groups": "a"}}"#;
        let not_in_group = r#""Condition": {"ForAllValues:StringNotEquals": {"jwt:groups": "a"}}"#;
        for (effect, elements, expected) in [
            ("Deny", format!(r#""Resource": "*", {in_group}"#), true),
            ("Deny", format!(r#""Resource": "arn:aws:s3:::other/*", {in_group}"#), false),
            ("Deny", r#""Resource": "arn:aws:s3:::b/${jwt:groups}""#.to_owned(), true),
            ("Allow", format!(r#""Resource": "*", {not_in_group}"#), false),
            ("Allow", r#""NotResource": "arn:aws:s3:::b/${jwt:groups}""#.to_owned(), false),
            ("Deny", r#""NotResource": "arn:aws:s3:::b/${jwt:groups}""#.to_owned(), true),
            ("Allow", r#""Resource": "arn:aws:s3:::b/${jwt:groups}""#.to_owned(), false),
            ("Allow", r#""Resource": ["arn:aws:s3:::b/*", "arn:aws:s3:::c/${jwt:groups}"]"#.to_owned(), true),
        ] {
            let statement = format!(r#"{{"Effect": "{effect}", "Action": "*", {elements}}}"#);
            let policy = parse_valid_policy(
                &format!(r#"{{"Version": "2012-10-17", "Statement": {statement}}}"#),
                PolicyKind::Identity,
            );
            for is_for_every_resource in [false, true] {
                let principal = test_principal("anna");
                let mut context = context_with(&[]);
                context.mark_unknown("jwt:groups");
                context.is_for_every_resource = is_for_every_resource;
                let resource = "arn:aws:s3:::b/*";
                let request =
                    PolicyRequest { principal: &principal, action: "s3:GetObject", resource, context: &context };
                assert_eq!(verdict_name(policy.evaluate(&request)) == effect, expected, "{statement}");
            }
        }
    }

    #[test]
    fn an_allow_must_cover_the_whole_prefix_and_a_deny_any_key_under_it() {
        for (resource, all, some) in [
            ("*", true, true),
            ("arn:aws:s3:::b/*", true, true),
            ("arn:*:s3:*:*:b/l?gs/*", true, true),
            ("arn:aws:s3:::*/logs/*", true, true),
            ("arn:aws:s3:::b/logs/", false, true),
            ("arn:aws:s3:::b/logs/*/*", false, true),
            ("arn:aws:s3:::b/*.key", false, true),
            ("arn:aws:s3:*:*:b/logs/secret/*", false, true),
            ("arn:aws:s3:::b/logs/${aws:username}/*", false, true),
            ("arn:aws:s3:::b/${s3:ExistingObjectTag/other}/*", false, true),
            ("arn:aws:s3:::b/${aws:username}/*", false, false),
            ("arn:aws:s3:::b/other/*", false, false),
            ("arn:aws:s3:::b/logs", false, false),
            ("arn:aws:iam:::b/logs/*", false, false),
        ] {
            let [plain, negated] = ["Resource", "NotResource"].map(|name| format!(r#""{name}": "{resource}""#));
            assert_eq!(
                (applies_to_logs_prefix("Allow", &plain), applies_to_logs_prefix("Deny", &plain)),
                (all, some),
                "{plain}"
            );
            assert_eq!(
                (applies_to_logs_prefix("Allow", &negated), applies_to_logs_prefix("Deny", &negated)),
                (!some, !all),
                "{negated}"
            );
        }
    }

    #[test]
    fn a_condition_on_an_unknown_tag_or_version_fails_an_allow_and_triggers_a_deny() {
        for (condition, allows, denies) in [
            (r#""StringEquals": {"s3:ExistingObjectTag/k": "v"}"#, true, true),
            (r#""StringEquals": {"s3:ExistingObjectTag/k": "secret"}"#, false, false),
            (r#""StringNotEquals": {"s3:ExistingObjectTag/class": "secret"}"#, false, true),
            (r#""StringEquals": {"s3:ExistingObjectTag/a": "1", "s3:ExistingObjectTag/b": "2"}"#, false, true),
            (r#""StringEquals": {"s3:VersionId": "1"}"#, false, true),
            (r#""StringEquals": {"s3:VersionId": "1", "aws:username": "ben"}"#, false, false),
        ] {
            let elements = format!(r#""Resource": "*", "Condition": {{{condition}}}"#);
            assert_eq!(
                (applies_to_logs_prefix("Allow", &elements), applies_to_logs_prefix("Deny", &elements)),
                (allows, denies),
                "{condition}"
            );
        }
    }

    #[test]
    fn a_deny_of_one_kms_key_applies_to_the_set_of_all() {
        let denies = |elements| applies_to_resource_set(&crate::kms_key_arn("*"), "Deny", elements);
        assert!(denies(r#""Resource": "arn:aws:kms:*:*:key/hr""#));
        assert!(denies(r#""NotResource": "arn:aws:kms:*:*:key/hr""#));
        assert!(!denies(r#""Resource": "arn:aws:s3:::*""#));
    }
}
