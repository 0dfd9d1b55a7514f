//! Semantic checks of a bucket policy: its resources must be in the bucket, and its actions must apply to them. S3
//! rejects anything else with `MalformedPolicy`.

use super::actions::{BUCKET_ACTIONS, HISTORY_ACTIONS, OBJECT_ACTIONS};
use super::arn::ArnPattern;
use super::principal::NamedPrincipal;
use super::statement::PolicyStatement;
use super::{Policy, PolicyError};

impl Policy {
    /// Checks the policy against the bucket that it will be attached to. A resource with wildcards or variables belongs
    /// to the bucket if the resource can match the bucket or one of its objects.
    ///
    /// # Errors
    /// The first statement with a resource of another bucket, an action that S3 does not have, or an action that
    /// applies to none of the statement's resources. The message is S3's own text.
    pub fn validate_for_bucket(&self, bucket: &str) -> Result<(), PolicyError> {
        self.statements.iter().try_for_each(|statement| validate_statement(statement, bucket))
    }

    /// Returns the zero-based position of the first statement that has an action on objects, but names only buckets.
    /// IAM accepts such a statement, although that action never applies.
    pub fn find_object_action_without_objects(&self) -> Option<usize> {
        let names_bucket = |arn: &ArnPattern| {
            let resource = arn.s3_resource_pattern().flatten();
            resource.is_some_and(|resource| resource.is_literal() && !resource.literal_prefix().contains('/'))
        };
        self.statements.iter().position(|PolicyStatement { actions, resources, .. }| {
            let has_object_action = actions.any_of.iter().any(|action| {
                let matches_any = |actions: &[&str]| actions.iter().any(|listed| action.matches(listed));
                matches_any(OBJECT_ACTIONS) && !matches_any(BUCKET_ACTIONS) && !matches_any(HISTORY_ACTIONS)
            });
            has_object_action
                && !actions.is_negated
                && !resources.is_negated
                && resources.any_of.iter().all(names_bucket)
        })
    }

    /// Checks that every principal could exist: this account, or one of its users, roles or sessions. Any service or
    /// identity provider is accepted.
    ///
    /// # Errors
    /// The first invalid principal. The message is S3's own text, followed by the name.
    pub fn validate_principals(&self, account: &str) -> Result<(), PolicyError> {
        let iam_prefix = format!("arn:aws:iam::{account}:");
        let session_prefix = format!("arn:aws:sts::{account}:");
        let is_in_account = |arn: &str| {
            let is_user_or_role = arn
                .strip_prefix(&iam_prefix)
                .is_some_and(|rest| rest.starts_with("user/") || rest.starts_with("role/"));
            is_user_or_role || arn.starts_with(&session_prefix)
        };
        let can_exist = |principal: &NamedPrincipal| match principal {
            NamedPrincipal::Account(principal) => **principal == *account,
            NamedPrincipal::Arn(arn) => is_in_account(arn),
            NamedPrincipal::Canonical(id) => id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()),
            NamedPrincipal::Everyone | NamedPrincipal::Service(_) | NamedPrincipal::Federated(_) => true,
        };
        for statement in &self.statements {
            let Some(principals) = &statement.principals else { continue };
            if let Some(principal) = principals.entries.iter().find(|principal| !can_exist(principal)) {
                let element = if principals.is_negated { "NotPrincipal" } else { "Principal" };
                let problem = format!("Invalid principal in policy: {}", principal.name());
                return Err(PolicyError { path: format!("{}.{element}", statement.path), problem });
            }
        }
        Ok(())
    }

    /// Checks that all condition keys, including those in variables, are supported. `is_known` is called with each full
    /// lowercase name (`s3:existingobjecttag/color`). Statements for other services may use those services' keys.
    ///
    /// # Errors
    /// The first unknown condition key. The message is S3's own text, followed by the key.
    pub fn validate_condition_keys(&self, is_known: impl Fn(&str) -> bool) -> Result<(), PolicyError> {
        let error_at =
            |path: String, key| PolicyError { path, problem: format!("Policy has an invalid condition key: {key}") };
        for statement in &self.statements {
            let is_known = |key: &str| is_known(key) || statement.is_key_of_other_service(key);
            let mut resource_keys = statement.resources.any_of.iter().flat_map(ArnPattern::variable_keys);
            if let Some(key) = resource_keys.find(|key| !is_known(key)) {
                let element = if statement.resources.is_negated { "NotResource" } else { "Resource" };
                return Err(error_at(format!("{}.{element}", statement.path), key));
            }
            for condition in &statement.conditions {
                if let Some(key) = condition.condition_keys().find(|key| !is_known(key)) {
                    return Err(error_at(condition.path.to_string(), key));
                }
            }
        }
        Ok(())
    }
}

fn validate_statement(statement: &PolicyStatement, bucket: &str) -> Result<(), PolicyError> {
    let error_at = |element: &str, problem: &str| {
        Err(PolicyError { path: format!("{}.{element}", statement.path), problem: problem.to_owned() })
    };
    let matches_bucket = |arn: &ArnPattern| arn.may_match_bucket(bucket);
    let matches_objects = |arn: &ArnPattern| arn.may_match_object_in(bucket);
    let resources = &statement.resources;
    // NotResource applies to everything that it does not name, which includes the bucket and its keys.
    if !resources.is_negated && !resources.any_of.iter().all(|arn| matches_bucket(arn) || matches_objects(arn)) {
        return error_at("Resource", "Policy has invalid resource");
    }
    let covers_bucket = resources.is_negated || resources.any_of.iter().any(matches_bucket);
    let covers_objects = resources.is_negated || resources.any_of.iter().any(matches_objects);
    if statement.actions.is_negated {
        return Ok(());
    }
    for action in &statement.actions.any_of {
        let matches_any = |actions: &[&str]| actions.iter().any(|listed| action.matches(listed));
        let is_bucket_action = matches_any(BUCKET_ACTIONS) || matches_any(HISTORY_ACTIONS);
        let is_object_action = matches_any(OBJECT_ACTIONS);
        if !is_bucket_action && !is_object_action {
            return error_at("Action", "Policy has invalid action");
        }
        if !(is_bucket_action && covers_bucket || is_object_action && covers_objects) {
            return error_at("Action", "Action does not apply to any resource(s) in statement");
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "bucket_test.rs"]
mod tests;
