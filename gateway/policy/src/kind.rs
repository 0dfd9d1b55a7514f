//! The kinds of policy, and the size limit that they share.

/// Maximum size of any policy, in bytes: S3's limit for bucket policies. IAM's limits for other policies are smaller,
/// and do not count white space.
pub const MAX_POLICY_LEN: usize = 20 << 10;

/// The kind of entity that a policy is attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PolicyKind {
    /// A user or an IAM group. The policy has no Principal.
    Identity,
    /// A bucket. Each statement has a Principal or a NotPrincipal.
    Bucket,
    /// A session or an access key, whose rights the policy restricts. The policy has no Principal.
    Session,
    /// A role, whose trust policy says who may assume it. Each statement has a Principal and no Resource.
    Trust,
}
