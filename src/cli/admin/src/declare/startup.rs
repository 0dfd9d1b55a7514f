//! Checks that a starting process makes before it creates or changes anything. Does no I/O.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, anyhow, bail};
use cairn_gateway_admin_types::identities;
use cairn_gateway_core::identity::ACCOUNT;
use cairn_gateway_policy::{Asked, Context, Identity, Principal, Verdict, builtin};

use super::model::{Bucket, Current, Declared, HolderState, KeyState, Subresource};
use super::section::{ensure_none, join};
use super::{bucket_policy, plan};

/// The source address of the requests that a starting process sends to itself. They also count as secure.
pub const STARTUP_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const ROOT_USER: &str = "root";

/// Prefixes of the condition keys whose values are known only when a request is sent. The gateway evaluates those.
const UNKNOWN_KEYS: [&str; 6] = [
    "aws:currenttime",
    "aws:epochtime",
    "aws:requestedregion",
    "s3:authtype",
    "s3:signature",
    "s3:x-amz-content-sha256",
];

impl Declared {
    /// Checks that the state can be applied to a new cluster. `root_access_key` is `None` if it will be generated.
    ///
    /// # Errors
    /// Lists the settings that a new cluster would reject, such as a reference to a policy that is not declared.
    pub fn check_new_cluster(&self, root_access_key: Option<&str>) -> Result<()> {
        let mut new = Current::default();
        new.users.insert(ROOT_USER.to_owned(), HolderState { root: true, ..HolderState::default() });
        let root_key = KeyState { user: ROOT_USER.to_owned(), matches: false };
        new.keys.extend(root_access_key.map(|name| (name.to_owned(), root_key)));
        for &(name, text) in builtin::ALL {
            let policy = identities::Policy {
                name: name.to_owned(),
                builtin: true,
                policy: text.to_owned(),
                created: None,
                updated: None,
            };
            new.policies.insert(name.to_owned(), policy);
        }
        plan::plan(self, &new).map(drop)
    }

    /// Checks that each declared bucket policy lets a starting process read the bucket's other declared settings, as
    /// every start must.
    ///
    /// # Errors
    /// Lists the policies that do not.
    pub fn check_startup_access(&self) -> Result<()> {
        let problems = self.buckets.iter().filter_map(|(name, bucket)| check_access(name, bucket).err());
        ensure_none(&problems.collect::<Vec<_>>())
    }
}

fn check_access(name: &str, bucket: &Bucket) -> Result<()> {
    let Some(text) = &bucket.policy else { return Ok(()) };
    let path = join("buckets", name);
    let policy = bucket_policy::validate(text, name).map_err(|fault| anyhow!("{path}.policy: {fault}"))?;
    let (arn, resource) = (format!("arn:aws:iam::{ACCOUNT}:root"), format!("arn:aws:s3:::{name}"));
    let principal = Principal::Root(Identity { arn: &arn, account: ACCOUNT, ..Identity::default() });
    let mut context = Context::new()
        .with("aws:sourceip", STARTUP_ADDRESS)
        .with("aws:securetransport", true)
        .with("aws:viaawsservice", false)
        .with("aws:resourceaccount", ACCOUNT)
        .with("s3:resourceaccount", ACCOUNT);
    for prefix in UNKNOWN_KEYS {
        context.leave_open(prefix);
    }
    for action in Subresource::ALL.into_iter().filter(|setting| bucket.needs(*setting)).map(Subresource::read_action) {
        let request = Asked { principal: &principal, action, resource: &resource, context: &context };
        if let Verdict::Deny(statement) = policy.evaluate(&request) {
            bail!(
                "{path}.policy: {statement} denies {action} to root's secure requests from {STARTUP_ADDRESS}, which \
                 every start sends to check the bucket's declared settings; exempt that address or root from the \
                 statement, or declare only the policy for this bucket"
            );
        }
    }
    Ok(())
}
