//! Callers and contexts for the tests, by short names.

use super::{
    ConditionContext, Policy, PolicyKind, PolicyRequest, PolicyVerdict, Principal, PrincipalIdentity, PrincipalSession,
};

pub(crate) const ACCOUNT: &str = "111122223333";
pub(crate) const OTHER_ACCOUNT: &str = "444455556666";

/// Parses `anonymous`, `root`, `service:NAME`, `anna`, `role:ROLE/SESSION` or `federated:NAME`. A trailing `@ACCOUNT`
/// selects another account. The canonical id of `anna` is `canonical-anna`, and her unique id is `ID-anna`.
pub(crate) fn test_principal(description: &str) -> Principal<'static> {
    let (name, account) = description.split_once('@').unwrap_or((description, ACCOUNT));
    let leak = |leak: String| -> &'static str { leak.leak() };
    let name = leak(name.to_owned());
    let account = leak(account.to_owned());
    let identity = |arn: &str, name: &'static str| PrincipalIdentity {
        arn: leak(format!("arn:aws:iam::{account}:{arn}")),
        account,
        canonical_id: leak(format!("canonical-{name}")),
        name,
        id: leak(format!("ID-{name}")),
        in_session: false,
        tags: &[],
    };
    match name.split_once(':') {
        None if name == "anonymous" => Principal::Anonymous,
        None if name == "root" => Principal::Root(identity("root", name)),
        None => Principal::User(identity(&format!("user/{name}"), name)),
        Some(("role", role)) => {
            let (role, _) = role.split_once('/').unwrap();
            Principal::Session(PrincipalSession {
                arn: leak(format!("arn:aws:sts::{account}:assumed-{}", name.replace(':', "/"))),
                id: leak(format!("ID-{}", name.replace("role:", "").replace('/', ":"))),
                of: identity(&format!("role/{role}"), role),
            })
        }
        Some(("federated", user)) => Principal::Session(PrincipalSession {
            arn: leak(format!("arn:aws:sts::{account}:federated-user/{user}")),
            id: leak(format!("{account}:{user}")),
            of: identity(&format!("user/{user}"), user),
        }),
        Some((_, service)) => Principal::Service(service),
    }
}

/// Builds a context of string values, as a request would supply them.
pub(crate) fn context_with(values: &[(&'static str, &'static str)]) -> ConditionContext<'static> {
    let mut context = ConditionContext::new();
    for (key, value) in values {
        context.push(*key, *value);
    }
    context
}

/// Parses a policy that must be valid.
pub(crate) fn parse_valid_policy(json: &str, kind: PolicyKind) -> Policy {
    Policy::parse(json.as_bytes(), kind).unwrap_or_else(|fault| panic!("{fault}\n{json}"))
}

/// `Allow`, `Deny` or `Silent`.
pub(crate) fn verdict_name(verdict: PolicyVerdict) -> &'static str {
    match verdict {
        PolicyVerdict::Allow(_) => "Allow",
        PolicyVerdict::Deny(_) => "Deny",
        PolicyVerdict::Silent => "Silent",
    }
}

/// Returns the ARN of a bucket or key. An ARN is returned unchanged.
pub(crate) fn resource_arn(resource: &str) -> String {
    if resource.starts_with("arn:") { resource.to_owned() } else { format!("arn:aws:s3:::{resource}") }
}

/// Returns the name of the policy's verdict for a request by `caller_name`.
pub(crate) fn verdict_for(
    policy: &Policy,
    caller_name: &str,
    action: &str,
    resource: &str,
    values: &[(&'static str, &'static str)],
) -> &'static str {
    let principal = test_principal(caller_name);
    let context = context_with(values);
    let resource = resource_arn(resource);
    verdict_name(policy.evaluate(&PolicyRequest {
        principal: &principal,
        action,
        resource: &resource,
        context: &context,
    }))
}
