//! What a role's trust policy must ask of an identity provider with which anybody can have an account.
//!
//! Source: IAM User Guide, "Configuring a role for GitHub OIDC identity provider".

use super::Policy;
use super::condition::{Condition, Test};
use super::principal::Named;
use super::statement::{Effect, Statement};

impl Policy {
    /// Whether each statement that allows something to the provider at `host` (in lower case) lists the subjects that it is
    /// for, and none of them can start with `stranger`.
    pub fn keeps_out(&self, host: &str, stranger: &str) -> bool {
        let (provider, key) = (format!(":oidc-provider/{host}"), format!("{host}:sub"));
        let is_provider =
            |named: &Named| matches!(named, Named::Federated(arn) if arn.to_ascii_lowercase().ends_with(&provider));
        let trusts = |statement: &&Statement| {
            statement.effect == Effect::Allow
                && statement.principals.iter().any(|all| all.named.iter().any(is_provider))
        };
        // Every token has a subject, so `IfExists` and `ForAllValues` open nothing.
        let narrows = |condition: &Condition| match &condition.test {
            Test::Text(patterns) if *condition.key == key && !condition.not => {
                !patterns.iter().any(|pattern| pattern.may_match_from(stranger))
            }
            _ => false,
        };
        self.statements.iter().filter(trusts).all(|statement| statement.conditions.iter().any(narrows))
    }
}
