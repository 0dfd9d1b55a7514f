//! Grants on a bucket's objects: which user may read or write which object keys or prefixes, and until when. No I/O.
//!
//! A grant covers only the bucket owner's objects, for the named user, until it expires. Of two concurrent changes to
//! grants, both are kept.

use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};

use bytes::Bytes;
use cairn_storage_base::types::{UnixMillis, UserId};
use serde::{Deserialize, Serialize};

/// Maximum number of grants per bucket. The size limit of a bucket setting also applies to their total.
const MAX_GRANTS: usize = 10_000;

/// Version of the stored format.
const FORMAT_VERSION: u8 = 1;

const READ_ACTIONS: [&str; 4] =
    ["s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectAttributes", "s3:GetObjectVersionAttributes"];

const WRITE_ACTIONS: [&str; 4] =
    ["s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"];

/// The access that a grant gives. Stored by variant index, so add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ObjectGrantRight {
    Read,
    /// Allows putting and deleting objects, as well as reading them.
    Write,
}

impl ObjectGrantRight {
    fn allows(self, action: &str) -> bool {
        READ_ACTIONS.contains(&action) || self == Self::Write && WRITE_ACTIONS.contains(&action)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectGrant {
    pub right: ObjectGrantRight,
    /// When the grant expires. `None` if it never does.
    pub until_ms: Option<UnixMillis>,
}

impl ObjectGrant {
    fn is_unexpired(&self, now_ms: UnixMillis) -> bool {
        self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }
}

/// One user's grants. This layout is the stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct UserGrants {
    keys: BTreeMap<String, ObjectGrant>,
    /// Grants on key prefixes.
    starts: BTreeMap<String, ObjectGrant>,
}

/// All grants of a bucket, by user id, so that a new user with a deleted user's name inherits nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectGrants(BTreeMap<UserId, UserGrants>);

/// The objects that a grant applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantScope<'a> {
    Key(&'a str),
    /// All object keys with this prefix.
    Start(&'a str),
}

impl<'a> GrantScope<'a> {
    /// Parses the object key or prefix that a grant applies to. A trailing `*` denotes a prefix.
    pub fn parse(name: &'a str) -> Self {
        name.strip_suffix('*').map_or(Self::Key(name), Self::Start)
    }

    /// Returns the object key or the prefix.
    pub fn key_or_prefix(self) -> &'a str {
        match self {
            Self::Key(text) | Self::Start(text) => text,
        }
    }

    /// Whether some object key is covered by both `self` and `other`.
    fn overlaps(self, other: Self) -> bool {
        match (self, other) {
            (Self::Key(one), Self::Key(other)) => one == other,
            (Self::Key(key), Self::Start(prefix)) | (Self::Start(prefix), Self::Key(key)) => key.starts_with(prefix),
            (Self::Start(one), Self::Start(other)) => one.starts_with(other) || other.starts_with(one),
        }
    }
}

impl std::fmt::Display for GrantScope<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Key(key) => f.write_str(key),
            Self::Start(prefix) => write!(f, "{prefix}*"),
        }
    }
}

impl ObjectGrants {
    /// Decodes a bucket's stored grants. Returns `None` if they are unreadable, in which case the caller must not
    /// overwrite them.
    pub fn decode(bytes: Option<&Bytes>) -> Option<Self> {
        match bytes.map(|bytes| bytes.split_first()) {
            None => Some(Self::default()),
            Some(Some((&FORMAT_VERSION, rest))) => {
                postcard::take_from_bytes(rest).ok().filter(|(_, rest)| rest.is_empty()).map(|(grants, _)| grants)
            }
            Some(_) => None,
        }
    }

    /// Encodes the grants for storage. Returns `None` if there are none.
    pub fn encode(&self) -> Option<Bytes> {
        let encoded = (!self.0.is_empty()).then(|| postcard::to_extend(self, vec![FORMAT_VERSION]));
        // Encoding fails only for types that postcard cannot represent, and this is not one.
        encoded.and_then(Result::ok).map(Bytes::from)
    }

    pub fn is_within_limit(&self) -> bool {
        self.count() <= MAX_GRANTS
    }

    /// Describes the limits on a bucket's grants, for error messages.
    pub fn describe_limits() -> String {
        let len = cairn_storage_api::meta::record::MAX_SETTING_LEN;
        format!("A bucket can have at most {MAX_GRANTS} grants, with a total size of {len} bytes.")
    }

    pub fn count(&self) -> usize {
        self.0.values().map(|user_grants| user_grants.keys.len() + user_grants.starts.len()).sum()
    }

    pub fn users(&self) -> impl Iterator<Item = UserId> {
        self.0.keys().copied()
    }

    /// Replaces a user's grant on an object key or prefix, or removes it if `grant` is `None`. Returns whether the user
    /// already had a grant on it.
    pub fn set_or_remove(&mut self, user: UserId, scope: GrantScope<'_>, grant: Option<ObjectGrant>) -> bool {
        let user_grants = self.0.entry(user).or_default();
        let (grants, name) = match scope {
            GrantScope::Key(key) => (&mut user_grants.keys, key),
            GrantScope::Start(prefix) => (&mut user_grants.starts, prefix),
        };
        let old = match grant {
            Some(grant) => grants.insert(name.to_owned(), grant),
            None => grants.remove(name),
        };
        self.retain(|_, _| true);
        old.is_some()
    }

    /// Removes expired grants and the grants of the users in `deleted_users`.
    pub fn prune(&mut self, now_ms: UnixMillis, deleted_users: &[UserId]) {
        self.retain(|user, grant| grant.is_unexpired(now_ms) && !deleted_users.contains(&user));
    }

    fn retain(&mut self, keep: impl Fn(UserId, &ObjectGrant) -> bool) {
        self.0.retain(|user, user_grants| {
            user_grants.keys.retain(|_, grant| keep(*user, grant));
            user_grants.starts.retain(|_, grant| keep(*user, grant));
            !user_grants.keys.is_empty() || !user_grants.starts.is_empty()
        });
    }

    /// Lists unexpired grants by user, optionally only those of `user` and only those that overlap `scope`.
    pub fn list_unexpired(
        &self,
        now_ms: UnixMillis,
        user: Option<UserId>,
        scope: Option<GrantScope<'_>>,
    ) -> Vec<(UserId, GrantScope<'_>, ObjectGrant)> {
        let all_grants =
            self.0.iter().filter(|(own, _)| user.is_none_or(|user| user == **own)).flat_map(|(user, user_grants)| {
                let keys = user_grants.keys.iter().map(|(key, grant)| (*user, GrantScope::Key(key), *grant));
                keys.chain(user_grants.starts.iter().map(|(prefix, grant)| (*user, GrantScope::Start(prefix), *grant)))
            });
        all_grants
            .filter(|(_, own, grant)| grant.is_unexpired(now_ms) && scope.is_none_or(|scope| own.overlaps(scope)))
            .collect()
    }

    /// Finds a grant that allows `user` an action on an object key. The cost grows with the logarithm of the number of
    /// grants, and with the number of granted prefixes that match the key.
    pub fn find_allowing(&self, user: UserId, action: &str, key: &str, now_ms: UnixMillis) -> Option<GrantScope<'_>> {
        let user_grants = self.0.get(&user)?;
        let allows = |grant: &ObjectGrant| grant.right.allows(action) && grant.is_unexpired(now_ms);
        if let Some((key, _)) = user_grants.keys.get_key_value(key).filter(|(_, grant)| allows(grant)) {
            return Some(GrantScope::Key(key));
        }
        // Every prefix of the key sorts before the key, and anything that sorts between the two has that prefix too.
        let mut upper_bound = Included(key);
        while let Some((prefix, grant)) =
            user_grants.starts.range::<str, (Bound<&str>, _)>((Unbounded, upper_bound)).next_back()
        {
            match key.strip_prefix(prefix.as_str()) {
                Some(_) if allows(grant) => return Some(GrantScope::Start(prefix)),
                Some(rest) => upper_bound = Excluded(&key[..key.len() - rest.len()]),
                None => upper_bound = Included(common_prefix(key, prefix)),
            }
        }
        None
    }

    /// Whether a grant allows the user `action` on at least one object key.
    pub fn allows_on_any_key(&self, user: UserId, action: &str, now_ms: UnixMillis) -> bool {
        let user_grants = self.0.get(&user);
        let mut grants = user_grants
            .into_iter()
            .flat_map(|user_grants| user_grants.keys.values().chain(user_grants.starts.values()));
        grants.any(|grant| grant.right.allows(action) && grant.is_unexpired(now_ms))
    }
}

fn common_prefix<'a>(one: &'a str, other: &str) -> &'a str {
    let mut len = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    while !one.is_char_boundary(len) {
        len -= 1;
    }
    &one[..len]
}

#[cfg(test)]
#[path = "grants_test.rs"]
mod tests;
