//! The internal messages and errors, and their encoding.

use std::sync::Arc;

use cairn_storage_api::client::{DiskError, ServiceError};
use cairn_storage_api::status::DiskHeartbeatState;
use cairn_storage_base::types::{
    ClusterId, ClusterMap, DiskId, Epoch, GenerationStamp, GroupId, Incarnation, NodeEntry, NodeId, ReplicaId,
};
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The format version, which is the first byte of every encoded message. The rest is encoded with postcard.
const MESSAGE_VERSION: u8 = 4;

/// Maximum size in bytes of a request body other than a chunk or a Raft message: the longest command, plus space for
/// its envelope.
pub const MAX_REQUEST_LEN: usize = cairn_storage_base::types::MAX_COMMAND_LEN + (64 << 10);
/// Maximum size in bytes of a response that a client reads. The limit is well above the largest expected responses:
/// all users with their permissions, or a listing of a thousand objects with all their attributes.
pub const MAX_RESPONSE_LEN: usize = 64 << 20;
const _: () = assert!(MAX_RESPONSE_LEN > cairn_storage_api::meta::query::MAX_USER_TABLE_LEN + 64);
/// The largest Raft message, in bytes.
pub const MAX_RAFT_MESSAGE_LEN: usize = 16 << 20;
/// Maximum number of chunks in one request to a disk, such as `touch`, `stat` or `list`.
pub const MAX_CHUNK_IDS: usize = 16_384;
/// Maximum number of queries in one batch of object lookups. With 10,000 chunks in each result, the results take a
/// quarter of [`MAX_RESPONSE_LEN`].
pub const MAX_LOOKUPS: usize = 32;
/// Maximum length in bytes of an object key in a batch of lookups. This is S3's limit.
pub const MAX_LOOKUP_KEY_LEN: usize = 1024;
/// Maximum size of an encoded batch of object lookups, in bytes.
pub const MAX_LOOKUPS_LEN: usize = MAX_LOOKUPS * (MAX_LOOKUP_KEY_LEN + 128);

/// Maximum number of commands in one batch, and the maximum size of each in bytes, which admits any inline body.
pub const MAX_BATCHED_COMMANDS: usize = 32;
pub const MAX_BATCHED_COMMAND_LEN: usize = 24 << 10;
const _: () =
    assert!(MAX_BATCHED_COMMANDS * (MAX_BATCHED_COMMAND_LEN + 8) < cairn_storage_base::types::MAX_COMMAND_LEN);

/// The result of one query in a batch of object lookups.
pub type ObjectLookupResult = Result<cairn_storage_api::meta::QueryResponse, ServiceError>;

/// Why a message cannot be decoded or encoded: it has another version, or is malformed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireMessageError {
    #[error("unsupported message version {0}")]
    Version(u8),
    #[error("malformed message")]
    Malformed,
}

/// Encodes a message, preceded by the version byte.
///
/// # Errors
/// [`WireMessageError::Malformed`] if postcard cannot encode the value, which is not the case for any of Cairn's messages.
pub fn encode<T: Serialize>(message: &T) -> Result<Vec<u8>, WireMessageError> {
    // Most messages fit, and would otherwise grow to that in six steps.
    let mut bytes = Vec::with_capacity(256);
    bytes.push(MESSAGE_VERSION);
    postcard::to_extend(message, bytes).map_err(|_| WireMessageError::Malformed)
}

/// Decodes a message that [`encode`] wrote. Trailing bytes are an error.
///
/// # Errors
/// See [`WireMessageError`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WireMessageError> {
    decode_with_version(MESSAGE_VERSION, bytes)
}

/// Decodes a file that was written with the earlier format version `expected`; see [`decode`].
///
/// # Errors
/// See [`WireMessageError`].
pub fn decode_with_version<T: DeserializeOwned>(expected: u8, bytes: &[u8]) -> Result<T, WireMessageError> {
    let (version, rest) = bytes.split_first().ok_or(WireMessageError::Malformed)?;
    if *version != expected {
        return Err(WireMessageError::Version(*version));
    }
    match postcard::take_from_bytes(rest) {
        Ok((message, [])) => Ok(message),
        _ => Err(WireMessageError::Malformed),
    }
}

/// A node's view of the cluster, for routing requests.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RoutingView {
    pub map: Arc<ClusterMap>,
    /// The disks that are up, as far as this node knows.
    pub up: Vec<DiskId>,
    /// The last known location of each disk.
    pub places: Vec<DiskLocation>,
}

/// The heartbeat that nodes exchange every second, as both request and response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullHeartbeat {
    pub cluster: ClusterId,
    pub node: NodeEntry,
    /// A random id that the sending process chose at startup.
    pub session: u64,
    /// The sender's software version.
    pub version: String,
    /// The epoch of the sender's newest cluster map.
    pub epoch: Epoch,
    pub generation: GenerationStamp,
    /// The sender's open disks.
    pub disks: Vec<DiskHeartbeatState>,
    /// The sender's directories that are stale copies of disks, and therefore unused.
    pub old_copies: Vec<String>,
    /// The location of every disk, as far as the sender knows.
    pub places: Vec<DiskLocation>,
    /// How many chunks the sender repaired or moved in the last minute.
    pub settled_per_minute: u64,
    /// The Raft groups whose leader is a replica on the sender.
    pub leads: Vec<LeaderClaim>,
}

/// A replica's claim to lead its Raft group. The replica may have been deposed without knowing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderClaim {
    pub group: GroupId,
    /// The Raft term in which the replica was elected.
    pub term: u64,
    pub replica: ReplicaId,
    pub disk: DiskId,
}

/// The location of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskLocation {
    pub disk: DiskId,
    pub node: NodeId,
    /// The address of the disk's node, as `host:port`.
    pub address: String,
    /// The disk's latest known incarnation.
    pub life: Incarnation,
    /// The position up to which the disk's metadata is known to be durable. See [`DiskHeartbeatState::synced`].
    pub synced: u64,
}

/// The header that carries an error code. The body of such a response is a message for the log.
pub const ERROR_HEADER: &str = "x-cairn-error";

/// The text of the error for a route that does not exist. Callers recognize older releases by it: never reword it.
pub const UNKNOWN_ROUTE_TEXT: &str = "no such route";

/// The response header that names the disk of the Raft group's leader. It is a hint that affects only speed.
pub const LEADER_HEADER: &str = "x-cairn-leader";

/// Returns the HTTP status, error code and text with which a disk error is sent.
pub fn encode_disk_error(error: &DiskError) -> (StatusCode, &'static str, String) {
    let (status, code) = match error {
        DiskError::NotFound => (StatusCode::NOT_FOUND, "disk-not-found"),
        DiskError::Corrupt => (StatusCode::UNPROCESSABLE_ENTITY, "disk-corrupt"),
        DiskError::Unreadable(_) => (StatusCode::UNPROCESSABLE_ENTITY, "disk-unreadable"),
        DiskError::Full => (StatusCode::INSUFFICIENT_STORAGE, "disk-full"),
        DiskError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "disk-busy"),
        DiskError::Unavailable(_) => (StatusCode::BAD_GATEWAY, "disk-unavailable"),
        DiskError::Refused(_) => (StatusCode::BAD_REQUEST, "disk-refused"),
    };
    let text = match error {
        DiskError::Unreadable(text) | DiskError::Unavailable(text) | DiskError::Refused(text) => text.clone(),
        other => other.to_string(),
    };
    (status, code, text)
}

/// The inverse of [`encode_disk_error`]. Any other code means that the node failed, and maps to `Unavailable`.
pub fn decode_disk_error(code: &str, text: String) -> DiskError {
    match code {
        "disk-not-found" => DiskError::NotFound,
        "disk-corrupt" => DiskError::Corrupt,
        "disk-unreadable" => DiskError::Unreadable(text),
        "disk-full" => DiskError::Full,
        "disk-busy" | "busy" => DiskError::Busy,
        "disk-refused" | "refused" => DiskError::Refused(text),
        _ => DiskError::Unavailable(text),
    }
}

/// The error code of [`ServiceError::WrongCluster`]. Earlier releases read it as [`ServiceError::Unavailable`].
pub const WRONG_CLUSTER_CODE: &str = "wrong-cluster";

/// Returns the HTTP status, error code and text with which a metadata group's error is sent.
pub fn encode_service_error(error: &ServiceError) -> (StatusCode, &'static str, String) {
    match error {
        ServiceError::Unavailable => (StatusCode::BAD_GATEWAY, "unavailable", error.to_string()),
        ServiceError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy", error.to_string()),
        ServiceError::Full => (StatusCode::INSUFFICIENT_STORAGE, "full", error.to_string()),
        ServiceError::WrongCluster(text) => (StatusCode::CONFLICT, WRONG_CLUSTER_CODE, text.clone()),
        ServiceError::Refused(text) => (StatusCode::BAD_REQUEST, "refused", text.clone()),
    }
}

/// The inverse of [`encode_service_error`].
pub fn decode_service_error(code: &str, text: String) -> ServiceError {
    match code {
        "busy" => ServiceError::Busy,
        "full" => ServiceError::Full,
        "refused" => ServiceError::Refused(text),
        WRONG_CLUSTER_CODE => ServiceError::WrongCluster(text),
        _ => ServiceError::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_round_trips_and_another_version_is_rejected() {
        let bytes = encode(&(7u32, "seven".to_owned())).unwrap();
        assert_eq!(decode::<(u32, String)>(&bytes), Ok((7, "seven".to_owned())));
        let mut newer = bytes.clone();
        newer[0] = 9;
        assert_eq!(decode::<(u32, String)>(&newer), Err(WireMessageError::Version(9)));
        let mut longer = bytes.clone();
        longer.push(0);
        assert_eq!(decode::<(u32, String)>(&longer), Err(WireMessageError::Malformed));
        assert_eq!(decode::<(u32, String)>(&bytes[..bytes.len() - 1]), Err(WireMessageError::Malformed));
        assert_eq!(decode::<u32>(&[]), Err(WireMessageError::Malformed));
    }

    #[test]
    fn every_disk_error_keeps_its_type_over_the_wire() {
        let text = || "why".to_owned();
        for error in [
            DiskError::NotFound,
            DiskError::Corrupt,
            DiskError::Unreadable(text()),
            DiskError::Full,
            DiskError::Busy,
            DiskError::Unavailable(text()),
            DiskError::Refused(text()),
        ] {
            let (_, code, text) = encode_disk_error(&error);
            let decoded = decode_disk_error(code, text);
            assert_eq!(format!("{decoded:?}"), format!("{error:?}"));
        }
    }

    #[test]
    fn every_service_error_keeps_its_type_over_the_wire() {
        let refused = ServiceError::Refused("why".to_owned());
        let wrong_cluster = ServiceError::WrongCluster("why".to_owned());
        for error in [ServiceError::Unavailable, ServiceError::Busy, ServiceError::Full, refused, wrong_cluster] {
            let (_, code, text) = encode_service_error(&error);
            assert_eq!(format!("{:?}", decode_service_error(code, text)), format!("{error:?}"));
        }
    }
}
