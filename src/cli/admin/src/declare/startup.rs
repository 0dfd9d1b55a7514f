//! Checks that a starting process makes before it creates or changes anything. Does no I/O.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, anyhow, bail};
use cairn_gateway_admin_types::identities;
use cairn_gateway_core::identity::ACCOUNT_ID;
use cairn_gateway_policy::{ConditionContext, PolicyRequest, PolicyVerdict, Principal, PrincipalIdentity, builtin};

use super::model::{
    BucketSubresource, CurrentAccessKey, CurrentState, CurrentUserOrGroup, DeclaredBucket, DeclaredState,
};
use super::section::{dotted_key, ensure_no_problems};
use super::{bucket_policy, plan};

/// The source address of the requests that a starting process sends to itself. They also count as secure.
pub const STARTUP_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const ROOT_USER: &str = "root";

/// Prefixes of the condition keys whose values are known only when a request is sent. The gateway evaluates those.
const REQUEST_TIME_CONDITION_KEYS: [&str; 6] = [
    "aws:currenttime",
    "aws:epochtime",
    "aws:requestedregion",
    "s3:authtype",
    "s3:signature",
    "s3:x-amz-content-sha256",
];

impl DeclaredState {
    /// Checks that the state can be applied to a new cluster. `root_access_key` is `None` if it will be generated.
    ///
    /// # Errors
    /// Lists the settings that a new cluster would reject, such as a reference to a policy that is not declared.
    pub fn check_applies_to_new_cluster(&self, root_access_key: Option<&str>) -> Result<()> {
        let mut new_cluster = CurrentState::default();
        new_cluster
            .users
            .insert(ROOT_USER.to_owned(), CurrentUserOrGroup { is_root: true, ..CurrentUserOrGroup::default() });
        let root_key = CurrentAccessKey { user: ROOT_USER.to_owned(), secret_matches: false };
        new_cluster.keys.extend(root_access_key.map(|name| (name.to_owned(), root_key)));
        for &(name, text) in builtin::BUILTIN_POLICIES {
            let policy = identities::PolicyDetails {
                name: name.to_owned(),
                builtin: true,
                policy: text.to_owned(),
                created: None,
                updated: None,
            };
            new_cluster.policies.insert(name.to_owned(), policy);
        }
        plan::plan_changes(self, &new_cluster).map(drop)
    }

    /// Checks that each declared bucket policy lets a starting process read the bucket's other declared settings, as
    /// every start must.
    ///
    /// # Errors
    /// Lists the policies that do not.
    pub fn check_policies_allow_startup(&self) -> Result<()> {
        let problems =
            self.buckets.iter().filter_map(|(name, bucket)| check_root_can_read_settings(name, bucket).err());
        ensure_no_problems(&problems.collect::<Vec<_>>())
    }
}

fn check_root_can_read_settings(name: &str, bucket: &DeclaredBucket) -> Result<()> {
    let Some(text) = &bucket.policy else { return Ok(()) };
    let path = dotted_key("buckets", name);
    let policy = bucket_policy::validate(text, name).map_err(|fault| anyhow!("{path}.policy: {fault}"))?;
    let arn = format!("arn:aws:iam::{ACCOUNT_ID}:root");
    let resource = format!("arn:aws:s3:::{name}");
    let principal =
        Principal::Root(PrincipalIdentity { arn: &arn, account: ACCOUNT_ID, ..PrincipalIdentity::default() });
    let mut context = ConditionContext::new()
        .with_value("aws:sourceip", STARTUP_ADDRESS)
        .with_value("aws:securetransport", true)
        .with_value("aws:viaawsservice", false)
        .with_value("aws:resourceaccount", ACCOUNT_ID)
        .with_value("s3:resourceaccount", ACCOUNT_ID);
    for prefix in REQUEST_TIME_CONDITION_KEYS {
        context.defer_key_prefix(prefix);
    }
    for action in BucketSubresource::ALL
        .into_iter()
        .filter(|setting| bucket.depends_on(*setting))
        .map(BucketSubresource::required_read_action)
    {
        let request = PolicyRequest { principal: &principal, action, resource: &resource, context: &context };
        if let PolicyVerdict::Deny(statement) = policy.evaluate(&request) {
            bail!(
                "{path}.policy: {statement} denies {action} to root's secure requests from {STARTUP_ADDRESS}, which \
                 every start sends to check the bucket's declared settings; exempt that address or root from the \
                 statement, or declare only the policy for this bucket"
            );
        }
    }
    Ok(())
}
