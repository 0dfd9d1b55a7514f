//! Checks that a role's trust policy restricts an identity provider where anyone can register an account.
//!
//! Source: IAM User Guide, "Configuring a role for GitHub OIDC identity provider".

use super::Policy;
use super::condition::{ConditionTest, PolicyCondition};
use super::pattern::PolicyPattern;
use super::principal::NamedPrincipal;
use super::statement::PolicyStatement;
use crate::effect::Effect;

impl Policy {
    /// Whether every Allow for the identity provider at `host` (in lower case) has a condition on the token's subject
    /// (`sub`), and every subject pattern in that condition names a repository owner without wildcards.
    pub fn restricts_subject_to_owners(&self, host: &str) -> bool {
        let provider = format!(":oidc-provider/{host}");
        let key = format!("{host}:sub");
        let is_provider = |principal: &NamedPrincipal| matches!(principal, NamedPrincipal::Federated(arn) if arn.to_ascii_lowercase().ends_with(&provider));
        let trusts_provider = |statement: &&PolicyStatement| {
            statement.effect == Effect::Allow
                && statement.principals.iter().any(|element| element.entries.iter().any(is_provider))
        };
        // Every token has a subject, so `IfExists` and `ForAllValues` do not weaken the condition.
        let restricts_subject = |condition: &PolicyCondition| match &condition.test {
            ConditionTest::Text(patterns) if *condition.key == key && !condition.is_negated => {
                patterns.iter().all(names_repository_owner)
            }
            _ => false,
        };
        self.statements
            .iter()
            .filter(trusts_provider)
            .all(|statement| statement.conditions.iter().any(restricts_subject))
    }
}

/// Whether a subject pattern names its repository owner without wildcards. A subject starts with a claim name and the
/// owner: `repo:OWNER/`, `repo:OWNER@ID/`, `repository_owner:OWNER:`. A wildcard before the character that ends the
/// owner would also match names that anyone can register.
fn names_repository_owner(subject: &PolicyPattern) -> bool {
    subject.is_literal()
        || subject.literal_prefix().split_once(':').is_some_and(|(_, rest)| rest.contains(['/', '@', ':']))
}
