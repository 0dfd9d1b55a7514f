//! The identity of a request's caller. It holds no secret key; secrets stay with signature verification.

mod arn;
pub mod names;
pub mod new_user;
pub(crate) mod rights;
mod signer;

use std::sync::{Arc, LazyLock};

use cairn_gateway_policy::{self as policy, Principal};
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::{EntityDetails, IamEntityKind, UserRecord};
use cairn_storage_base::types::UserId;

pub use self::arn::{built_in_policy_arn, entity_arn, user_name_in_arn};
pub use self::rights::{CachedRole, IdentityPolicies, PolicyLibrary};
pub use self::signer::{SignerCredentials, is_usable_access_key};

/// The id of the cluster's single account, which all users belong to. It appears in ARNs. Every cluster uses the same
/// id, so that policies are portable between clusters.
pub const ACCOUNT_ID: &str = "000000000000";

/// The canonical id that S3 shows for anonymous callers.
const ANONYMOUS_ID: UserId =
    UserId([0x65, 0xa0, 0x11, 0xa2, 0x9c, 0xdf, 0x8e, 0xc5, 0x33, 0xec, 0x3d, 0x1c, 0xca, 0xae, 0x92, 0x1c]);

/// Prefix of the placeholder access key (followed by the user id) in the record of a user created through IAM, and
/// of the names under which callers without a key are rate-limited. No request can use such an access key. The
/// placeholder's secret is random and never disclosed.
pub const PLACEHOLDER_KEY_PREFIX: &str = "no key: ";

/// Prefix of the placeholder access key of a user who, as in AWS, needs a policy to create and list buckets. Starts
/// with [`PLACEHOLDER_KEY_PREFIX`].
pub const NO_OWN_BUCKETS_KEY_PREFIX: &str = "no key: by policy: ";

/// The last 8 bytes of a user id that mark the user as having only the rights that policies give, as in MinIO.
///
/// The mark is in the id because the user record's format is frozen and its access key field, which marks users created
/// through IAM, holds a real access key for such a user. No API can change an id. A random id has the mark with a
/// probability of 2^-64.
const POLICY_ONLY_ID_SUFFIX: [u8; 8] = *b"byPolicy";

/// Generates the id of a new user who needs a policy to create and list buckets, and even to use its own buckets.
pub fn new_policy_only_id() -> UserId {
    let mut id = UserId::random();
    id.0[8..].copy_from_slice(&POLICY_ONLY_ID_SUFFIX);
    id
}

/// Returns whether the user needs a policy to create and list buckets.
pub fn own_buckets_need_policy(user: &UserRecord) -> bool {
    user.access_key.starts_with(NO_OWN_BUCKETS_KEY_PREFIX) || is_policy_only_id(user.id)
}

/// Returns whether a user's id is one of [`new_policy_only_id`].
pub fn is_policy_only_id(id: UserId) -> bool {
    id.0.ends_with(&POLICY_ONLY_ID_SUFFIX)
}

/// How users get the right to create buckets: the cluster setting `own-buckets`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnBucketsSetting {
    /// Users have it unless it is denied, except those for whom [`own_buckets_need_policy`] holds.
    ByDefault,
    /// Every user but root needs a policy that allows it.
    ByPolicy,
}

/// The kind of caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CallerKind {
    Anonymous,
    User,
    Root,
    /// A role session, or a user authenticated by the identity provider.
    Guest,
    /// A federated user, who received some of a user's permissions through GetFederationToken.
    Federated,
}

/// An authenticated user, a non-user with temporary credentials (a guest), or the anonymous caller.
#[derive(Debug, Clone)]
pub struct CallerIdentity {
    pub id: UserId,
    /// The owner of the buckets that this caller creates: the caller itself, or root for a guest (a role session, or a
    /// user of an identity provider).
    pub owner: UserId,
    pub name: String,
    /// The display name of `owner`.
    pub display_name: String,
    kind: CallerKind,
    arn: String,
    /// The caller's id as text. For a guest, who owns nothing, this is the value of `aws:userid`.
    canonical_id: String,
    /// The policies that apply to the caller. For root, user and IAM group policies are not evaluated.
    rights: IdentityPolicies,
    session: Option<Arc<CallerSession>>,
    /// Session tags, then user or role tags. If a tag key occurs twice, the first wins.
    tags: Arc<[(String, String)]>,
    own_buckets_need_policy: bool,
    /// The credentials that the caller presented. Set only for requests to the admin API.
    credentials: Option<Arc<SignerCredentials>>,
}

/// The attributes of temporary credentials.
#[derive(Debug, Default)]
pub struct CallerSession {
    /// The access key with which the temporary credentials were requested, or a placeholder if no key was used.
    pub by: String,
    /// The ARN of a guest's role, or of the user who created a federated user. Otherwise empty.
    pub parent: String,
    /// The value of `aws:userid` for a federated user. Otherwise empty.
    pub federated_id: String,
    /// Condition keys, in lower case, with their values.
    pub facts: Vec<(String, String)>,
}

pub type Caller = Arc<CallerIdentity>;

impl CallerIdentity {
    /// Returns the caller of unsigned requests.
    pub fn anonymous() -> Caller {
        static ANONYMOUS: LazyLock<Caller> = LazyLock::new(|| {
            Arc::new(CallerIdentity {
                id: ANONYMOUS_ID,
                owner: ANONYMOUS_ID,
                name: String::new(),
                display_name: String::new(),
                kind: CallerKind::Anonymous,
                arn: String::new(),
                canonical_id: String::new(),
                rights: IdentityPolicies::default(),
                session: None,
                tags: Arc::default(),
                own_buckets_need_policy: false,
                credentials: None,
            })
        });
        ANONYMOUS.clone()
    }

    /// Builds a user from only an ARN, for simulating a policy with `gate::PolicySimulation`. The user owns nothing and
    /// has no policies.
    pub fn for_simulation(arn: &str) -> Self {
        let id = UserId(rand::random());
        let name = user_name_in_arn(arn).into_owned();
        let arn = arn.to_owned();
        let canonical_id = id.to_string();
        Self { id, owner: id, name, kind: CallerKind::User, arn, canonical_id, ..Self::clone(&Self::anonymous()) }
    }

    /// Returns this user as authenticated by temporary credentials.
    #[inline]
    pub fn with_session(&self, session: CallerSession) -> Self {
        Self { session: Some(session.into()), ..self.clone() }
    }

    /// Builds a guest: a caller that is not a user, and whose buckets belong to root. `id` identifies the guest in ACLs
    /// and limits.
    pub fn new_guest(
        root: &Self,
        id: UserId,
        arn: String,
        user_id: String,
        rights: IdentityPolicies,
        session: CallerSession,
    ) -> Self {
        Self {
            id,
            owner: root.id,
            name: String::new(),
            display_name: root.display_name.clone(),
            kind: CallerKind::Guest,
            arn,
            canonical_id: user_id,
            rights,
            session: Some(session.into()),
            tags: Arc::default(),
            own_buckets_need_policy: true,
            credentials: None,
        }
    }

    /// Returns a federated user with all of this user's permissions, which the session policies then narrow.
    pub fn to_federated_user(&self, arn: String, federated_id: String, session: CallerSession) -> Self {
        let session = CallerSession { parent: self.arn.clone(), federated_id, ..session };
        let rights = if self.is_root() { self.rights.with_explicit_root_policy() } else { self.rights.clone() };
        Self { kind: CallerKind::Federated, arn, rights, ..self.with_session(session) }
    }

    /// Adds tags that take precedence over the existing ones.
    pub fn with_tags(mut self, tags: &[(String, String)]) -> Self {
        if !tags.is_empty() {
            self.tags = tags.iter().chain(&*self.tags).cloned().collect();
        }
        self
    }

    /// Whether the caller needs a policy to create and list buckets.
    #[inline]
    pub fn own_buckets_need_policy(&self) -> bool {
        self.own_buckets_need_policy
    }

    /// Whether the caller has rights in the buckets that it owns, even if no policy allows them.
    #[inline]
    pub fn has_owner_rights(&self) -> bool {
        !is_policy_only_id(self.id)
    }

    #[inline]
    pub fn is_federated(&self) -> bool {
        self.kind == CallerKind::Federated
    }

    /// Returns a copy of the identity with the credentials that the caller presented, so that the caller's permissions
    /// can be looked up again.
    #[inline]
    pub fn with_credentials(&self, credentials: Option<SignerCredentials>) -> Caller {
        Arc::new(Self { credentials: credentials.map(Arc::new), ..self.clone() })
    }

    #[inline]
    pub fn credentials(&self) -> Option<&SignerCredentials> {
        self.credentials.as_deref()
    }

    /// Returns a copy of the identity with these policies.
    #[inline]
    pub fn with_rights(&self, rights: IdentityPolicies) -> Self {
        Self { rights, ..self.clone() }
    }

    #[inline]
    pub fn rights(&self) -> &IdentityPolicies {
        &self.rights
    }

    #[inline]
    pub fn is_root(&self) -> bool {
        self.kind == CallerKind::Root
    }

    #[inline]
    pub fn is_anonymous(&self) -> bool {
        self.kind == CallerKind::Anonymous
    }

    /// Returns the session if the caller uses temporary credentials.
    #[inline]
    pub fn session(&self) -> Option<&Arc<CallerSession>> {
        self.session.as_ref()
    }

    /// Whether the caller is a non-user whose permissions come from a role or from an identity provider's claims.
    #[inline]
    pub fn is_guest(&self) -> bool {
        self.kind == CallerKind::Guest
    }

    /// Returns the value of the condition key `aws:userid`.
    pub fn aws_userid(&self) -> &str {
        match (self.kind, &self.session) {
            (CallerKind::Root, _) => ACCOUNT_ID,
            (CallerKind::Federated, Some(session)) => &session.federated_id,
            _ => &self.canonical_id,
        }
    }

    /// The caller's ARN. Empty for the anonymous caller.
    #[inline]
    pub fn arn(&self) -> &str {
        &self.arn
    }

    /// Returns the caller as a principal for policy evaluation.
    pub fn principal(&self) -> Principal<'_> {
        let identity = policy::PrincipalIdentity {
            arn: &self.arn,
            account: ACCOUNT_ID,
            canonical_id: &self.canonical_id,
            name: &self.name,
            id: &self.canonical_id,
            in_session: self.session.is_some(),
            tags: &self.tags,
        };
        match self.kind {
            CallerKind::Anonymous => Principal::Anonymous,
            CallerKind::User => Principal::User(identity),
            CallerKind::Root => Principal::Root(identity),
            CallerKind::Guest | CallerKind::Federated => {
                let arn = self.session.as_ref().map_or("", |session| &session.parent);
                let canonical_id = if self.is_guest() { "" } else { identity.canonical_id };
                let of = policy::PrincipalIdentity { arn, canonical_id, ..identity };
                Principal::Session(policy::PrincipalSession { arn: &self.arn, id: self.aws_userid(), of })
            }
        }
    }
}

impl From<&UserRecord> for CallerIdentity {
    fn from(user: &UserRecord) -> Self {
        Self::from_user(user, &EntityDetails::NONE)
    }
}

impl CallerIdentity {
    /// Builds the identity of a user, without policies.
    pub fn from_user(user: &UserRecord, details: &EntityDetails) -> Self {
        let (kind, arn) = match user.root {
            true => (CallerKind::Root, format!("arn:aws:iam::{ACCOUNT_ID}:root")),
            false => (CallerKind::User, entity_arn(IamEntityKind::User, &details.path, &user.name)),
        };
        Self {
            id: user.id,
            owner: user.id,
            name: user.name.clone(),
            display_name: user.display_name.clone(),
            kind,
            arn,
            canonical_id: user.id.to_string(),
            rights: IdentityPolicies::default(),
            session: None,
            tags: details.tags.as_slice().into(),
            own_buckets_need_policy: own_buckets_need_policy(user),
            credentials: None,
        }
    }
}

/// Returns the user who owns an access key, whether it is the first key or an additional one.
pub fn find_key_owner<'a>(table: &'a UserTable, access_key: &str) -> Option<&'a UserRecord> {
    let added_key_user = table.keys.iter().find(|key| key.access_key == access_key).map(|key| key.user);
    table.users.iter().find(|user| Some(user.id) == added_key_user || user.access_key == access_key)
}
