//! What a role's trust policy must ask of an identity provider with which anybody can have an account.
//!
//! Source: IAM User Guide, "Configuring a role for GitHub OIDC identity provider".

use super::Policy;
use super::condition::{Condition, Test};
use super::pattern::Pattern;
use super::principal::Named;
use super::statement::{Effect, Statement};

impl Policy {
    /// Whether each statement that allows something to the provider at `host` (in lower case) lists the subjects that it is
    /// for, and each of them spells its owner out.
    pub fn names_owners(&self, host: &str) -> bool {
        let (provider, key) = (format!(":oidc-provider/{host}"), format!("{host}:sub"));
        let is_provider =
            |named: &Named| matches!(named, Named::Federated(arn) if arn.to_ascii_lowercase().ends_with(&provider));
        let trusts = |statement: &&Statement| {
            statement.effect == Effect::Allow
                && statement.principals.iter().any(|all| all.named.iter().any(is_provider))
        };
        // Every token has a subject, so `IfExists` and `ForAllValues` open nothing.
        let narrows = |condition: &Condition| match &condition.test {
            Test::Text(patterns) if *condition.key == key && !condition.not => patterns.iter().all(names_owner),
            _ => false,
        };
        self.statements.iter().filter(trusts).all(|statement| statement.conditions.iter().any(narrows))
    }
}

/// A subject starts with a claim's name and the owner: `repo:OWNER/`, `repo:OWNER@ID/`, `repository_owner:OWNER:`. A wildcard
/// before the character that ends the owner also matches names that anybody can register.
fn names_owner(subject: &Pattern) -> bool {
    subject.is_fixed()
        || subject.literal_prefix().split_once(':').is_some_and(|(_, rest)| rest.contains(['/', '@', ':']))
}
