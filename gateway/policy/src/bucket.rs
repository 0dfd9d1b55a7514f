//! Semantic checks of a bucket policy: its resources must be in the bucket, and its actions must apply to them. S3
//! rejects anything else with `MalformedPolicy`.

use super::actions::{BUCKET_ACTIONS, HISTORY_ACTIONS, OBJECT_ACTIONS};
use super::arn::ArnPattern;
use super::principal::Named;
use super::statement::Statement;
use super::{Fault, Policy};

impl Policy {
    /// Checks the policy against the bucket that it will be attached to. A resource with wildcards or variables belongs
    /// to the bucket if the resource can match the bucket or one of its objects.
    ///
    /// # Errors
    /// The first statement with a resource of another bucket, an action that S3 does not have, or an action that
    /// applies to none of the statement's resources. The message is S3's own text.
    pub fn check_bucket(&self, bucket: &str) -> Result<(), Fault> {
        self.statements.iter().try_for_each(|statement| check(statement, bucket))
    }

    /// Checks that every principal could exist: this account, or one of its users, roles or sessions. Any service or
    /// identity provider is accepted.
    ///
    /// # Errors
    /// The first invalid principal. The message is S3's own text, followed by the name.
    pub fn check_principals(&self, account: &str) -> Result<(), Fault> {
        let iam = format!("arn:aws:iam::{account}:");
        let sessions = format!("arn:aws:sts::{account}:");
        let of_account = |arn: &str| {
            let of_iam =
                arn.strip_prefix(&iam).is_some_and(|rest| rest.starts_with("user/") || rest.starts_with("role/"));
            of_iam || arn.starts_with(&sessions)
        };
        let can_be = |named: &Named| match named {
            Named::Account(named) => **named == *account,
            Named::Arn(arn) => of_account(arn),
            Named::Canonical(id) => id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit()),
            Named::Everyone | Named::Service(_) | Named::Federated(_) => true,
        };
        for statement in &self.statements {
            let Some(principals) = &statement.principals else { continue };
            if let Some(named) = principals.named.iter().find(|named| !can_be(named)) {
                let element = if principals.not { "NotPrincipal" } else { "Principal" };
                let problem = format!("Invalid principal in policy: {}", named.name());
                return Err(Fault { path: format!("{}.{element}", statement.path), problem });
            }
        }
        Ok(())
    }

    /// Checks that all condition keys, including those in variables, are supported. `known` is called with each full
    /// lowercase name (`s3:existingobjecttag/color`). Statements for other services may use those services' keys.
    ///
    /// # Errors
    /// The first unknown condition key. The message is S3's own text, followed by the key.
    pub fn check_keys(&self, known: impl Fn(&str) -> bool) -> Result<(), Fault> {
        let fault = |path: String, key| Fault { path, problem: format!("Policy has an invalid condition key: {key}") };
        for statement in &self.statements {
            let known = |key: &str| known(key) || statement.is_key_of_other_service(key);
            let mut of_resources = statement.resources.any_of.iter().flat_map(ArnPattern::keys);
            if let Some(key) = of_resources.find(|key| !known(key)) {
                let element = if statement.resources.not { "NotResource" } else { "Resource" };
                return Err(fault(format!("{}.{element}", statement.path), key));
            }
            for condition in &statement.conditions {
                if let Some(key) = condition.keys().find(|key| !known(key)) {
                    return Err(fault(condition.path.to_string(), key));
                }
            }
        }
        Ok(())
    }
}

fn check(statement: &Statement, bucket: &str) -> Result<(), Fault> {
    let fault = |element: &str, problem: &str| {
        Err(Fault { path: format!("{}.{element}", statement.path), problem: problem.to_owned() })
    };
    let of_bucket = |arn: &ArnPattern| arn.may_match_bucket(bucket);
    let of_keys = |arn: &ArnPattern| arn.may_match_key_of(bucket);
    let resources = &statement.resources;
    // NotResource applies to everything that it does not name, which includes the bucket and its keys.
    if !resources.not && !resources.any_of.iter().all(|arn| of_bucket(arn) || of_keys(arn)) {
        return fault("Resource", "Policy has invalid resource");
    }
    let for_bucket = resources.not || resources.any_of.iter().any(of_bucket);
    let for_keys = resources.not || resources.any_of.iter().any(of_keys);
    if statement.actions.not {
        return Ok(());
    }
    for action in &statement.actions.any_of {
        let among = |actions: &[&str]| actions.iter().any(|known| action.matches(known));
        let (bucket_action, key_action) = (among(BUCKET_ACTIONS) || among(HISTORY_ACTIONS), among(OBJECT_ACTIONS));
        if !bucket_action && !key_action {
            return fault("Action", "Policy has invalid action");
        }
        if !(bucket_action && for_bucket || key_action && for_keys) {
            return fault("Action", "Action does not apply to any resource(s) in statement");
        }
    }
    Ok(())
}

#[cfg(test)]
#[path = "bucket_test.rs"]
mod tests;
