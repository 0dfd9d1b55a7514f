//! Identifiers. Each has its own type, so that a bucket id cannot be passed where a group id is expected.

use std::fmt;
use std::str::FromStr;

use rand::Rng;
use serde::{Deserialize, Serialize};

/// Text that is not an identifier of the expected form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not a valid {0}")]
pub struct InvalidId(pub &'static str);

macro_rules! small_id {
    ($(#[$doc:meta])* $name:ident, $int:ty) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        pub struct $name(pub $int);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

small_id!(
    /// One Raft group of metadata; 0 is the root group.
    GroupId,
    u32
);
small_id!(
    /// A bucket's id, never reused after the bucket is deleted.
    BucketId,
    u64
);
small_id!(
    /// The id of a node: one storage process of the cluster.
    NodeId,
    u64
);
small_id!(
    /// The id of one voter or learner of one Raft group, and openraft's node id. Never reused.
    ReplicaId,
    u64
);
small_id!(
    /// The version of the cluster map; it only grows.
    Epoch,
    u64
);

/// openraft's storage test suite creates node ids from numbers.
impl From<u64> for ReplicaId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

macro_rules! random_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        pub struct $name(pub [u8; 16]);

        impl $name {
            /// Returns 128 random bits, which are unique without coordination.
            pub fn random() -> Self {
                Self(rand::rng().random())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&hex::encode(self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self)
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            /// Parses 32 hexadecimal digits.
            fn from_str(text: &str) -> Result<Self, InvalidId> {
                let mut bytes = [0u8; 16];
                hex::decode_to_slice(text, &mut bytes).map_err(|_| InvalidId($what))?;
                Ok(Self(bytes))
            }
        }
    };
}

random_id!(
    /// The id of a cluster: the nodes that share one secret and one cluster map.
    ClusterId,
    "cluster id"
);
random_id!(
    /// The id of a disk: one data directory, which is the unit of placement and of failure.
    DiskId,
    "disk id"
);
random_id!(
    /// The id of a manifest, which lists a body's chunks or parts (see `manifest` in the meta crate), or of an inline
    /// body.
    ManifestId,
    "manifest id"
);

impl ManifestId {
    /// Returns an id of 48 bits of time and 80 random bits. Such ids sort after those of older bodies, so a database
    /// neither searches nor rewrites its older files to store them. Only speed depends on the clock.
    pub fn time_ordered(now_ms: u64) -> Self {
        let mut id = Self::random();
        id.0[..6].copy_from_slice(&now_ms.to_be_bytes()[2..]);
        id
    }
}

random_id!(
    /// The id of a multipart upload, from its creation to its completion or abort.
    UploadId,
    "upload id"
);
random_id!(
    /// The id of a user. Its text form is the canonical user id in S3 responses.
    UserId,
    "user id"
);

/// Identifies a chunk, an immutable piece of object data, by the Raft group that references it and its BLAKE3 hash.
/// On disks, a variant of it identifies each erasure-coded shard of the chunk; see [`ChunkId::with_shard`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChunkId {
    pub group: GroupId,
    pub hash: [u8; 32],
}

impl ChunkId {
    /// The encoded length, in bytes.
    pub const LEN: usize = 36;

    /// The id of `bytes` in `group`.
    #[inline]
    pub fn from_content(group: GroupId, bytes: &[u8]) -> Self {
        Self { group, hash: *blake3::hash(bytes).as_bytes() }
    }

    /// Encodes the id as the big-endian group id followed by the hash, so that encoded ids sort by Raft group.
    #[inline]
    pub fn to_bytes(self) -> [u8; Self::LEN] {
        let mut out = [0u8; Self::LEN];
        out[..4].copy_from_slice(&self.group.0.to_be_bytes());
        out[4..].copy_from_slice(&self.hash);
        out
    }

    /// The inverse of [`ChunkId::to_bytes`]; `None` where the length is not [`ChunkId::LEN`].
    #[inline]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; Self::LEN] = bytes.try_into().ok()?;
        let (group, hash) = bytes.split_at(4);
        Some(Self { group: GroupId(u32::from_be_bytes(group.try_into().ok()?)), hash: hash.try_into().ok()? })
    }
}

impl fmt::Display for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.chunk_id().group, hex::encode(self.hash))?;
        let Some(shard) = self.shard() else { return Ok(()) };
        write!(f, ".{}.{}.{}", shard.scheme().data_shards(), shard.scheme().parity_shards(), shard.index())
    }
}

impl fmt::Debug for ChunkId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChunkId({self})")
    }
}

impl FromStr for ChunkId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let parse = || {
            let mut fields = text.split('.');
            let (group, hash) = fields.next()?.split_once('-')?;
            let mut id = Self { group: GroupId(group.parse().ok()?), hash: [0; 32] };
            hex::decode_to_slice(hash, &mut id.hash).ok()?;
            let shard: Vec<u8> = fields.take(4).map(|field| field.parse().ok()).collect::<Option<_>>()?;
            match shard[..] {
                [] => Some(id),
                [data, parity, index] if u16::try_from(id.group.0).is_ok() => {
                    Some(id.with_shard(super::ErasureScheme::new(data, parity).ok()?.shard(index.into())?))
                }
                _ => None,
            }
        };
        parse().ok_or(InvalidId("chunk id"))
    }
}

/// The id of one command, the same on each retry. It includes the time of issue, so that a command can be rejected,
/// instead of applied twice, once its group has forgotten the results of commands that old.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct OperationId {
    pub issued_ms: super::UnixMillis,
    pub random: u64,
}

impl OperationId {
    pub fn new() -> Self {
        Self { issued_ms: super::now_ms(), random: rand::rng().random() }
    }
}

impl Default for OperationId {
    fn default() -> Self {
        Self::new()
    }
}

/// The position of an object version in its Raft group's log: the index of the log entry and the position of the
/// command within that entry. A later version compares greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct VersionId {
    pub log_index: u64,
    pub position: u32,
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:08x}", self.log_index, self.position)
    }
}

impl FromStr for VersionId {
    type Err = InvalidId;

    /// Accepts only the form that `Display` writes, so that each version has exactly one id string.
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let digits = |digits: Option<&str>| u64::from_str_radix(digits?, 16).ok();
        let parsed = digits(text.get(..16)).zip(digits(text.get(16..)));
        let id =
            parsed.and_then(|(log_index, position)| Some(Self { log_index, position: u32::try_from(position).ok()? }));
        id.filter(|id| id.to_string() == text).ok_or(InvalidId("version id"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ascending_manifest_ids_sort_by_time_and_differ_within_a_millisecond() {
        let times = [0, 255, 256, 1_700_000_000_000, 1_700_000_000_001];
        assert!(times.map(|time| ManifestId::time_ordered(time).0).is_sorted());
        assert_ne!(ManifestId::time_ordered(7), ManifestId::time_ordered(7));
    }
}
