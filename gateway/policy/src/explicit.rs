//! Evaluation that distinguishes statements which name an action's service (`admin:*`, `admin:CreateUser`) from those
//! which cover it by `"Action": "*"` or by `NotAction`.

use super::statement::PolicyStatement;
use super::{Policy, PolicyRequest, StatementRef};
use crate::effect::Effect;

impl PolicyStatement {
    /// Whether `Action` has a pattern that matches `action` and spells out its service.
    fn names_service_explicitly(&self, action: &str) -> bool {
        // Every pattern but `*` begins with a literal service, so only `*` matches the empty string.
        !self.actions.is_negated
            && self.actions.any_of.iter().any(|pattern| pattern.matches(action) && !pattern.matches(""))
    }

    fn covers_action(&self, action: &str) -> bool {
        self.actions.matches_honoring_negation(|pattern| pattern.matches(action))
    }
}

impl Policy {
    /// Whether a statement that names the action's service allows the request. Deny statements are not considered.
    pub fn allows_explicitly(&self, request: &PolicyRequest) -> bool {
        self.statements.iter().any(|statement| {
            statement.effect == Effect::Allow
                && statement.names_service_explicitly(request.action)
                && statement.match_request(request).is_some()
        })
    }

    /// Whether [`Self::allows_explicitly`] can be true for this action, whatever the resource and the conditions.
    pub fn could_allow_explicitly(&self, action: &str) -> bool {
        self.statements
            .iter()
            .any(|statement| statement.effect == Effect::Allow && statement.names_service_explicitly(action))
    }

    /// Whether some Deny statement covers this action, whatever the resource and the conditions.
    pub fn could_deny(&self, action: &str) -> bool {
        self.statements.iter().any(|statement| statement.effect == Effect::Deny && statement.covers_action(action))
    }

    /// Returns the first statement that denies `request`, where `request.action` is another API's name for
    /// `called_action`, the action that the client called.
    ///
    /// A statement counts if it names the service of `request.action`, or if it also covers `called_action`. So
    /// `"NotAction": "admin:*"` exempts `admin:CreateUser` although it covers `iam:CreateUser`.
    pub fn find_equivalent_deny(
        &self,
        request: &PolicyRequest,
        called_action: Option<&str>,
    ) -> Option<StatementRef<'_>> {
        self.statements.iter().enumerate().find_map(|(index, statement)| {
            let is_relevant = statement.effect == Effect::Deny
                && (statement.names_service_explicitly(request.action)
                    || called_action.is_some_and(|called_action| statement.covers_action(called_action)));
            let grantee = is_relevant.then(|| statement.match_request(request))??;
            Some(StatementRef { index, sid: statement.sid.as_deref(), grantee })
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::{ConditionContext, PolicyKind, Principal};

    fn one_statement_policy(effect: &str, actions: &str) -> Policy {
        let text = format!(r#"{{"Statement": {{"Effect": "{effect}", {actions}, "Resource": "*"}}}}"#);
        Policy::parse(text.as_bytes(), PolicyKind::Identity).unwrap()
    }

    fn anonymous_request<'a>(action: &'a str, context: &'a ConditionContext<'a>) -> PolicyRequest<'a> {
        PolicyRequest { principal: &Principal::Anonymous, action, resource: "*", context }
    }

    #[test]
    fn only_a_pattern_with_the_service_allows_explicitly() {
        let context = ConditionContext::new();
        for (actions, expected) in [
            (r#""Action": "admin:*""#, true),
            (r#""Action": ["*", "ADMIN:Server*"]"#, true),
            (r#""Action": "*""#, false),
            (r#""Action": ["*", "admin:ListUsers"]"#, false),
            (r#""Action": "s3:*""#, false),
            (r#""NotAction": "s3:*""#, false),
            (r#""NotAction": "admin:ListUsers""#, false),
        ] {
            let policy = one_statement_policy("Allow", actions);
            assert_eq!(
                policy.allows_explicitly(&anonymous_request("admin:ServerInfo", &context)),
                expected,
                "{actions}"
            );
            assert_eq!(policy.could_allow_explicitly("admin:ServerInfo"), expected, "{actions}");
        }
    }

    #[test]
    fn a_deny_that_exempts_the_called_action_does_not_deny_its_equivalent() {
        let context = ConditionContext::new();
        for (actions, expected) in [
            (r#""Action": "iam:*""#, true),
            (r#""Action": "*""#, true),
            (r#""NotAction": "s3:*""#, true),
            (r#""NotAction": "admin:*""#, false),
            (r#""Action": "iam:DeleteUser""#, false),
        ] {
            let policy = one_statement_policy("Deny", actions);
            let denial =
                policy.find_equivalent_deny(&anonymous_request("iam:CreateUser", &context), Some("admin:CreateUser"));
            assert_eq!(denial.is_some(), expected, "{actions}");
        }
    }
}
