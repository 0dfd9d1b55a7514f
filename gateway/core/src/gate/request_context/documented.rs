//! Condition keys that AWS or MinIO documents, beyond those that gateways of cluster level 1 know. All names are in
//! lower case.
//!
//! Source: IAM User Guide, "AWS global condition context keys" and "IAM and AWS STS condition context keys"; Service
//! Authorization Reference, "Condition keys for Amazon S3".

use cairn_gateway_policy::{Policy, PolicyKind};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_base::types::ClusterLevel;

/// Condition keys for which Cairn supplies values. A gateway of cluster level 1 treats them as absent, and so could
/// miss a Deny.
const LEVEL_2_KEYS: &[&str] = &[
    "aws:federatedprovider",
    "aws:multifactorauthpresent",
    "aws:requestedregion",
    "ldap:user",
    "ldap:username",
    "s3:locationconstraint",
    "s3:tlsversion",
];

/// The condition key for the lifetime of requested temporary credentials. Gateways supply it from cluster level 5.
pub const SESSION_DURATION_KEY: &str = "sts:durationseconds";

/// Condition keys of features that Cairn does not have, such as VPCs, organizations and access points. They are always
/// absent, as they are in AWS for a request that does not use the feature. A name that ends with `/` is followed by a
/// tag key.
const ALWAYS_ABSENT_KEYS: &[&str] = &[
    "aws:assumedroot",
    "aws:calledvia",
    "aws:calledviaawsmcp",
    "aws:calledviafirst",
    "aws:calledvialast",
    "aws:chatbotsourcearn",
    "aws:ec2instancesourceprivateipv4",
    "aws:ec2instancesourcevpc",
    "aws:ismcpserviceaction",
    "aws:multifactorauthage",
    "aws:principalorgid",
    "aws:principalorgpaths",
    "aws:principalservicenameslist",
    "aws:resourceorgid",
    "aws:resourceorgpaths",
    "aws:sourceidentity",
    "aws:sourceorgid",
    "aws:sourceorgpaths",
    "aws:sourceowner",
    "aws:sourcevpc",
    "aws:sourcevpcarn",
    "aws:sourcevpce",
    "aws:viaawsmcpservice",
    "aws:vpceaccount",
    "aws:vpceorgid",
    "aws:vpceorgpaths",
    "aws:vpcsourceip",
    "codebuild:buildarn",
    "codebuild:projectarn",
    "ec2:roledelivery",
    "ec2:sourceinstancearn",
    "glue:credentialissuingservice",
    "glue:roleassumedby",
    "iam:associatedresourcearn",
    "iam:awsservicename",
    "iam:organizationspolicyid",
    "iam:passedtoservice",
    "iam:permissionsboundary",
    "identitystore:userid",
    "lambda:sourcefunctionarn",
    "s3:accessgrantscope",
    "s3:accessgrantsinstancearn",
    "s3:accessgrantslocationscope",
    "s3:accesspointnetworkorigin",
    "s3:accesspointtag/",
    "s3:dataaccesspointaccount",
    "s3:dataaccesspointarn",
    "s3:destinationregion",
    "s3:existingjoboperation",
    "s3:existingjobpriority",
    "s3:isreplicationpauserequest",
    "s3:jobsuspendedcause",
    "s3:requestjoboperation",
    "s3:requestjobpriority",
    "ssm:sourceinstancearn",
    "sts:awsservicename",
    "sts:sourceidentity",
];

pub(super) fn is_documented_key(key: &str) -> bool {
    let matches_key = |name: &&str| match name.ends_with('/') {
        true => key.strip_prefix(*name).is_some_and(|tag| !tag.is_empty()),
        false => key == *name,
    };
    key == SESSION_DURATION_KEY || LEVEL_2_KEYS.contains(&key) || ALWAYS_ABSENT_KEYS.iter().any(matches_key)
}

/// Checks that every gateway of a cluster at `level` evaluates the policy in the same way.
///
/// # Errors
/// `InvalidRequest`, which names the condition key that needs a higher cluster level.
pub fn check_policy_level(policy: &Policy, level: ClusterLevel) -> Result<(), S3Error> {
    let mut keys =
        LEVEL_2_KEYS.iter().map(|key| (*key, ClusterLevel::V2)).chain([(SESSION_DURATION_KEY, ClusterLevel::V5)]);
    let Some((key, required_level)) = keys.rfind(|(key, _)| policy.uses_key_prefix(key)) else { return Ok(()) };
    let level_check = level.require(required_level, &format!("the condition key {key}"));
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, error.to_string()))
}

/// Applies [`check_policy_level`] to a validated policy document.
pub fn check_policy_text_level(text: &str, kind: PolicyKind, level: ClusterLevel) -> Result<(), S3Error> {
    if level >= ClusterLevel::V5 {
        return Ok(());
    }
    Policy::parse(text.as_bytes(), kind).map_or(Ok(()), |policy| check_policy_level(&policy, level))
}

/// Applies [`check_policy_level`] to the policy that a command stores, if any.
pub fn check_command_policy_level(command: &RootCommand, level: ClusterLevel) -> Result<(), S3Error> {
    use RootCommand as C;
    let (text, kind) = match command {
        C::PutPolicy { text, .. }
        | C::CreatePolicy { text, .. }
        | C::AddPolicyVersion { text, .. }
        | C::Create { new: NewEntity::Policy { text, .. }, .. } => (Some(text), PolicyKind::Identity),
        C::SetInline { text, .. } => (text.as_ref(), PolicyKind::Identity),
        C::AddKey { key } | C::CreateKey { key } => (key.policy.as_ref(), PolicyKind::Session),
        C::SetKey { policy, .. } => (policy.as_ref(), PolicyKind::Session),
        C::ChangeKey { change, .. } => (change.policy.as_ref().and_then(Option::as_ref), PolicyKind::Session),
        C::AddRole { role } | C::Create { new: NewEntity::Role(role), .. } => (Some(&role.trust), PolicyKind::Trust),
        C::SetRole { change, .. } => (change.trust.as_ref(), PolicyKind::Trust),
        _ => return Ok(()),
    };
    text.map_or(Ok(()), |text| check_policy_text_level(text, kind, level))
}
