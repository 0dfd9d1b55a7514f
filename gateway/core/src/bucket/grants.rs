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
const VERSION: u8 = 1;

const READS: [&str; 4] =
    ["s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectAttributes", "s3:GetObjectVersionAttributes"];

const WRITES: [&str; 4] = ["s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"];

/// The access that a grant gives. Stored by variant index, so add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    Read,
    /// Allows putting and deleting objects, as well as reading them.
    Write,
}

impl Right {
    fn allows(self, action: &str) -> bool {
        READS.contains(&action) || self == Self::Write && WRITES.contains(&action)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub right: Right,
    /// When the grant expires. `None` if it never does.
    pub until_ms: Option<UnixMillis>,
}

impl Grant {
    fn is_unexpired(&self, now_ms: UnixMillis) -> bool {
        self.until_ms.is_none_or(|until_ms| now_ms < until_ms)
    }
}

/// One user's grants. This layout is the stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct UserGrants {
    keys: BTreeMap<String, Grant>,
    /// Grants on key prefixes.
    starts: BTreeMap<String, Grant>,
}

/// All grants of a bucket, by user id, so that a new user with a deleted user's name inherits nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grants(BTreeMap<UserId, UserGrants>);

/// The objects that a grant applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Of<'a> {
    Key(&'a str),
    /// All object keys with this prefix.
    Start(&'a str),
}

impl<'a> Of<'a> {
    /// Parses the object key or prefix that a grant applies to. A trailing `*` denotes a prefix.
    pub fn named(name: &'a str) -> Self {
        name.strip_suffix('*').map_or(Self::Key(name), Self::Start)
    }

    /// Returns the object key or the prefix.
    pub fn text(self) -> &'a str {
        match self {
            Self::Key(text) | Self::Start(text) => text,
        }
    }

    /// Whether some object key is covered by both `self` and `other`.
    fn overlaps(self, other: Self) -> bool {
        match (self, other) {
            (Self::Key(one), Self::Key(other)) => one == other,
            (Self::Key(key), Self::Start(start)) | (Self::Start(start), Self::Key(key)) => key.starts_with(start),
            (Self::Start(one), Self::Start(other)) => one.starts_with(other) || other.starts_with(one),
        }
    }
}

impl std::fmt::Display for Of<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Key(key) => f.write_str(key),
            Self::Start(start) => write!(f, "{start}*"),
        }
    }
}

impl Grants {
    /// Decodes a bucket's stored grants. Returns `None` if they are unreadable, in which case the caller must not
    /// overwrite them.
    pub fn decode(bytes: Option<&Bytes>) -> Option<Self> {
        match bytes.map(|bytes| bytes.split_first()) {
            None => Some(Self::default()),
            Some(Some((&VERSION, rest))) => {
                postcard::take_from_bytes(rest).ok().filter(|(_, rest)| rest.is_empty()).map(|(grants, _)| grants)
            }
            Some(_) => None,
        }
    }

    /// Encodes the grants for storage. Returns `None` if there are none.
    pub fn encode(&self) -> Option<Bytes> {
        let encoded = (!self.0.is_empty()).then(|| postcard::to_extend(self, vec![VERSION]));
        // Encoding fails only for types that postcard cannot represent, and this is not one.
        encoded.and_then(Result::ok).map(Bytes::from)
    }

    pub fn has_room(&self) -> bool {
        self.count() <= MAX_GRANTS
    }

    /// Describes the limits on a bucket's grants, for error messages.
    pub fn limits() -> String {
        let len = cairn_storage_api::meta::record::MAX_SETTING_LEN;
        format!("A bucket can have at most {MAX_GRANTS} grants, with a total size of {len} bytes.")
    }

    pub fn count(&self) -> usize {
        self.0.values().map(|held| held.keys.len() + held.starts.len()).sum()
    }

    pub fn users(&self) -> impl Iterator<Item = UserId> {
        self.0.keys().copied()
    }

    /// Replaces a user's grant on an object key or prefix, or removes it if `grant` is `None`. Returns whether the user
    /// already had a grant on it.
    pub fn set(&mut self, user: UserId, of: Of<'_>, grant: Option<Grant>) -> bool {
        let held = self.0.entry(user).or_default();
        let (grants, name) = match of {
            Of::Key(key) => (&mut held.keys, key),
            Of::Start(start) => (&mut held.starts, start),
        };
        let old = match grant {
            Some(grant) => grants.insert(name.to_owned(), grant),
            None => grants.remove(name),
        };
        self.retain(|_, _| true);
        old.is_some()
    }

    /// Removes expired grants and the grants of the users in `gone`.
    pub fn tidy(&mut self, now_ms: UnixMillis, gone: &[UserId]) {
        self.retain(|user, grant| grant.is_unexpired(now_ms) && !gone.contains(&user));
    }

    fn retain(&mut self, keep: impl Fn(UserId, &Grant) -> bool) {
        self.0.retain(|user, held| {
            held.keys.retain(|_, grant| keep(*user, grant));
            held.starts.retain(|_, grant| keep(*user, grant));
            !held.keys.is_empty() || !held.starts.is_empty()
        });
    }

    /// Lists unexpired grants by user, optionally only those of `user` and only those that overlap `of`.
    pub fn list(&self, now_ms: UnixMillis, user: Option<UserId>, of: Option<Of<'_>>) -> Vec<(UserId, Of<'_>, Grant)> {
        let all = self.0.iter().filter(|(own, _)| user.is_none_or(|user| user == **own)).flat_map(|(user, held)| {
            let keys = held.keys.iter().map(|(key, grant)| (*user, Of::Key(key), *grant));
            keys.chain(held.starts.iter().map(|(start, grant)| (*user, Of::Start(start), *grant)))
        });
        all.filter(|(_, own, grant)| grant.is_unexpired(now_ms) && of.is_none_or(|of| own.overlaps(of))).collect()
    }

    /// Finds a grant that allows `user` an action on an object key. The cost grows with the logarithm of the number of
    /// grants, and with the number of granted prefixes that match the key.
    pub fn find(&self, user: UserId, action: &str, key: &str, now_ms: UnixMillis) -> Option<Of<'_>> {
        let held = self.0.get(&user)?;
        let allows = |grant: &Grant| grant.right.allows(action) && grant.is_unexpired(now_ms);
        if let Some((key, _)) = held.keys.get_key_value(key).filter(|(_, grant)| allows(grant)) {
            return Some(Of::Key(key));
        }
        // Every prefix of the key sorts before the key, and anything that sorts between the two has that prefix too.
        let mut up_to = Included(key);
        while let Some((start, grant)) = held.starts.range::<str, (Bound<&str>, _)>((Unbounded, up_to)).next_back() {
            match key.strip_prefix(start.as_str()) {
                Some(_) if allows(grant) => return Some(Of::Start(start)),
                Some(rest) => up_to = Excluded(&key[..key.len() - rest.len()]),
                None => up_to = Included(common_prefix(key, start)),
            }
        }
        None
    }

    /// Whether a grant allows the user `action` on at least one object key.
    pub fn could_allow(&self, user: UserId, action: &str, now_ms: UnixMillis) -> bool {
        let held = self.0.get(&user);
        let mut grants = held.into_iter().flat_map(|held| held.keys.values().chain(held.starts.values()));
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
