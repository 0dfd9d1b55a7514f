//! On-disk encodings of votes, log entries, memberships and applied markers. Each starts with a version byte, and every
//! version ever written stays readable. openraft's own serialization is never stored, because it may change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_storage_api::meta::{Command, CommandBatch, CommandEnvelope};
use cairn_storage_base::types::{BucketId, ClusterId, DiskId, GroupId, OperationId, ReplicaId};
use openraft::vote::RaftLeaderId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Entry, LeaderId, LogId, Membership, Payload, ProposedBatch, StoredMembership, Vote};

/// Bytes that are malformed or in a format that this release does not support.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to decode {what}: {why}")]
pub struct FormatError {
    what: &'static str,
    why: String,
}

impl FormatError {
    pub(crate) fn new(what: &'static str, why: impl ToString) -> Self {
        Self { what, why: why.to_string() }
    }
}

impl From<FormatError> for std::io::Error {
    fn from(error: FormatError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// The format version of everything in this module except batches of commands.
const VERSION: u8 = 1;

/// The format version in which batches of commands are written.
const BATCH_VERSION: u8 = 3;

fn encode<T: Serialize>(what: &'static str, value: &T) -> Result<Vec<u8>, FormatError> {
    postcard::to_extend(value, vec![VERSION]).map_err(|error| FormatError::new(what, error))
}

fn body<'a>(what: &'static str, bytes: &'a [u8]) -> Result<&'a [u8], FormatError> {
    match bytes.split_first() {
        Some((&VERSION, body)) => Ok(body),
        Some((version, _)) => Err(FormatError::new(what, format_args!("unsupported format version {version}"))),
        None => Err(FormatError::new(what, "it is empty")),
    }
}

fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, FormatError> {
    exact(what, body(what, bytes)?)
}

/// Decodes a value and rejects trailing bytes.
pub(crate) fn exact<'a, T: Deserialize<'a>>(what: &'static str, bytes: &'a [u8]) -> Result<T, FormatError> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok(_) => Err(FormatError::new(what, "unexpected trailing bytes")),
        Err(error) => Err(FormatError::new(what, error)),
    }
}

/// A log position: the term and id of the leader that proposed the entry, and the entry's index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogIdV1 {
    term: u64,
    leader: u64,
    index: u64,
}

impl From<&LogId> for LogIdV1 {
    fn from(id: &LogId) -> Self {
        let leader = id.committed_leader_id();
        Self { term: leader.term, leader: leader.node_id.0, index: id.index() }
    }
}

impl From<LogIdV1> for LogId {
    fn from(id: LogIdV1) -> Self {
        Self::new(LeaderId::new(id.term, ReplicaId(id.leader)), id.index)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteV1 {
    term: u64,
    candidate: u64,
    /// Whether a majority granted the vote, which makes the candidate the leader.
    committed: bool,
}

impl From<&Vote> for VoteV1 {
    fn from(vote: &Vote) -> Self {
        Self { term: vote.leader_id.term, candidate: vote.leader_id.node_id.0, committed: vote.committed }
    }
}

impl From<VoteV1> for Vote {
    fn from(vote: VoteV1) -> Self {
        Self { leader_id: LeaderId::new(vote.term, ReplicaId(vote.candidate)), committed: vote.committed }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipV1 {
    /// One set of voters, or two during a change.
    voters: Vec<Vec<u64>>,
    /// Voters and learners, with their disks.
    members: Vec<(u64, DiskId)>,
}

impl From<&Membership> for MembershipV1 {
    fn from(membership: &Membership) -> Self {
        Self {
            voters: membership
                .get_joint_config()
                .iter()
                .map(|set| set.iter().map(|replica| replica.0).collect())
                .collect(),
            members: membership.nodes().map(|(replica, disk)| (replica.0, *disk)).collect(),
        }
    }
}

impl TryFrom<MembershipV1> for Membership {
    type Error = FormatError;

    fn try_from(stored: MembershipV1) -> Result<Self, FormatError> {
        let voters: Vec<BTreeSet<ReplicaId>> =
            stored.voters.into_iter().map(|set| set.into_iter().map(ReplicaId).collect()).collect();
        let members: BTreeMap<ReplicaId, DiskId> =
            stored.members.into_iter().map(|(replica, disk)| (ReplicaId(replica), disk)).collect();
        Membership::new(voters, members).map_err(|error| FormatError::new("a membership", error))
    }
}

/// A membership and the log entry that introduced it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredMembershipV1 {
    log: Option<LogIdV1>,
    membership: MembershipV1,
}

impl From<&StoredMembership> for StoredMembershipV1 {
    fn from(stored: &StoredMembership) -> Self {
        Self { log: stored.log_id().as_ref().map(LogIdV1::from), membership: stored.membership().into() }
    }
}

impl TryFrom<StoredMembershipV1> for StoredMembership {
    type Error = FormatError;

    fn try_from(stored: StoredMembershipV1) -> Result<Self, FormatError> {
        Ok(Self::new(stored.log.map(LogId::from), stored.membership.try_into()?))
    }
}

/// The applied marker: a state machine's last applied entry and membership. Stored atomically with the state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct MarkerV1 {
    applied: Option<LogIdV1>,
    membership: StoredMembershipV1,
}

pub(crate) fn encode_marker(applied: Option<&LogId>, membership: &StoredMembership) -> Result<Vec<u8>, FormatError> {
    encode("a marker", &MarkerV1 { applied: applied.map(LogIdV1::from), membership: membership.into() })
}

pub(crate) fn decode_marker(bytes: &[u8]) -> Result<(Option<LogId>, StoredMembership), FormatError> {
    let marker: MarkerV1 = decode("a marker", bytes)?;
    Ok((marker.applied.map(LogId::from), marker.membership.try_into()?))
}

pub(crate) fn encode_vote(vote: &Vote) -> Result<Vec<u8>, FormatError> {
    encode("a vote", &VoteV1::from(vote))
}

pub(crate) fn decode_vote(bytes: &[u8]) -> Result<Vote, FormatError> {
    decode::<VoteV1>("a vote", bytes).map(Vote::from)
}

pub(crate) fn encode_log_id(id: Option<&LogId>) -> Result<Vec<u8>, FormatError> {
    encode("a log id", &id.map(LogIdV1::from))
}

pub(crate) fn decode_log_id(bytes: &[u8]) -> Result<Option<LogId>, FormatError> {
    Ok(decode::<Option<LogIdV1>>("a log id", bytes)?.map(LogId::from))
}

/// A replica's identity. Written at creation and changed only when the replica is retired (deleted for good).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRecord {
    pub cluster: ClusterId,
    pub group: GroupId,
    pub replica: ReplicaId,
    /// Whether the replica's log and state were permanently removed. A retired id is never reused.
    pub retired: bool,
}

pub(crate) fn encode_replica(record: &ReplicaRecord) -> Result<Vec<u8>, FormatError> {
    encode("a replica record", record)
}

pub(crate) fn decode_replica(bytes: &[u8]) -> Result<ReplicaRecord, FormatError> {
    decode("a replica record", bytes)
}

/// The kind of payload that follows an entry's header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum PayloadKindV1 {
    Blank,
    Commands,
    Membership,
}

/// Encodes an entry for the log and the network: version, log id, payload kind, then the payload.
pub(crate) fn encode_entry(entry: &Entry) -> Result<Vec<u8>, FormatError> {
    let (mut bytes, commands) = encode_entry_parts(entry)?;
    bytes.extend_from_slice(&commands);
    Ok(bytes)
}

/// Encodes an entry in two parts: a short header, and the commands (if any), which share the entry's buffer.
pub(crate) fn encode_entry_parts(entry: &Entry) -> Result<(Vec<u8>, Bytes), FormatError> {
    const TYPE_NAME: &str = "a log entry";
    let id = LogIdV1::from(&entry.log_id);
    Ok(match &entry.payload {
        Payload::Blank => (encode(TYPE_NAME, &(id, PayloadKindV1::Blank))?, Bytes::new()),
        Payload::Normal(proposal) => (encode(TYPE_NAME, &(id, PayloadKindV1::Commands))?, proposal.encoded().clone()),
        Payload::Membership(membership) => {
            (encode(TYPE_NAME, &(id, PayloadKindV1::Membership, MembershipV1::from(membership)))?, Bytes::new())
        }
    })
}

/// Splits an encoded entry into its header and its undecoded payload.
fn split_entry(bytes: &[u8]) -> Result<((LogIdV1, PayloadKindV1), &[u8]), FormatError> {
    const TYPE_NAME: &str = "a log entry";
    postcard::take_from_bytes(body(TYPE_NAME, bytes)?).map_err(|error| FormatError::new(TYPE_NAME, error))
}

/// Decodes an entry's id without decoding its payload.
pub(crate) fn decode_entry_id(bytes: &[u8]) -> Result<LogId, FormatError> {
    split_entry(bytes).map(|((id, _), _)| id.into())
}

pub(crate) fn decode_entry(bytes: &Bytes) -> Result<Entry, FormatError> {
    const TYPE_NAME: &str = "a log entry";
    let ((id, kind), tail) = split_entry(bytes)?;
    let payload = match kind {
        PayloadKindV1::Blank if tail.is_empty() => Payload::Blank,
        PayloadKindV1::Blank => return Err(FormatError::new(TYPE_NAME, "unexpected trailing bytes")),
        PayloadKindV1::Commands => Payload::Normal(ProposedBatch::decode(bytes.slice_ref(tail))?),
        PayloadKindV1::Membership => Payload::Membership(exact::<MembershipV1>(TYPE_NAME, tail)?.try_into()?),
    };
    Ok(Entry { log_id: id.into(), payload })
}

/// Encodes one envelope (a command with its operation id and authorization details). It needs no version byte, because
/// the enclosing batch or message has one.
pub(crate) fn encode_envelope(envelope: &CommandEnvelope) -> Result<Bytes, FormatError> {
    postcard::to_stdvec(envelope).map(Bytes::from).map_err(|error| FormatError::new("a command", error))
}

/// Decodes one envelope and rejects trailing bytes. The bytes are copied verbatim into a batch, where trailing bytes
/// would make the whole log entry unreadable.
pub(crate) fn decode_envelope(bytes: &[u8]) -> Result<CommandEnvelope, FormatError> {
    exact("a command", bytes)
}

/// Builds an encoded batch of commands from encoded envelopes. This works because postcard encodes a struct as its
/// fields in order, and a sequence as its length followed by its elements. A test compares the result with postcard's.
pub(crate) fn join_batch(stamped_ms: u64, envelopes: &[Bytes]) -> Result<Bytes, FormatError> {
    let len = envelopes.iter().map(Bytes::len).sum::<usize>() + 24;
    let mut bytes = Vec::with_capacity(len);
    bytes.push(BATCH_VERSION);
    let mut bytes = postcard::to_extend(&(stamped_ms, envelopes.len() as u64), bytes)
        .map_err(|error| FormatError::new("a batch", error))?;
    envelopes.iter().for_each(|envelope| bytes.extend_from_slice(envelope));
    Ok(bytes.into())
}

/// Batch format 1: the timestamp, and each envelope's operation id and command. It lacks the bucket settings epochs
/// under which a command was authorized.
type BatchV1 = (u64, Vec<(OperationId, Command)>);

/// Batch format 2: adds the bucket settings epochs, but lacks the command's author.
type BatchV2 = (u64, Vec<(OperationId, Command, Vec<(BucketId, u64)>)>);

pub(crate) fn decode_batch(bytes: &[u8]) -> Result<CommandBatch, FormatError> {
    const TYPE_NAME: &str = "a batch";
    let (stamped_ms, envelopes) = match bytes.split_first() {
        Some((&BATCH_VERSION, body)) => return exact(TYPE_NAME, body),
        Some((2, body)) => exact::<BatchV2>(TYPE_NAME, body)?,
        _ => {
            let (stamped_ms, envelopes): BatchV1 = decode(TYPE_NAME, bytes)?;
            (stamped_ms, envelopes.into_iter().map(|(operation, command)| (operation, command, Vec::new())).collect())
        }
    };
    let envelope = |(operation, command, judged)| CommandEnvelope { operation, command, judged, author: None };
    Ok(CommandBatch { stamped_ms, envelopes: envelopes.into_iter().map(envelope).collect() })
}

#[cfg(test)]
mod tests {
    use cairn_storage_testing::samples;

    use super::*;

    fn envelope(random: u64) -> CommandEnvelope {
        CommandEnvelope {
            operation: OperationId { issued_ms: 1 << 40, random },
            command: Command::SealBucket { bucket: BucketId(random) },
            judged: if random > 0 { vec![(BucketId(random), 300)] } else { Vec::new() },
            author: (random > 1 << 20).then(|| Box::new(samples::author())),
        }
    }

    fn log_id(term: u64, leader: u64, index: u64) -> LogId {
        LogIdV1 { term, leader, index }.into()
    }

    #[test]
    fn a_joined_batch_is_what_postcard_writes() {
        for count in [0, 1, 2, 300] {
            let envelopes: Vec<CommandEnvelope> = (0..count).map(|i| envelope(i << 20)).collect();
            let parts: Vec<Bytes> = envelopes.iter().map(|e| encode_envelope(e).unwrap()).collect();
            let batch = CommandBatch { stamped_ms: 1_700_000_000_000, envelopes };
            let joined = join_batch(batch.stamped_ms, &parts).unwrap();
            assert_eq!(joined[0], BATCH_VERSION);
            assert_eq!(&joined[1..], postcard::to_stdvec(&batch).unwrap());
            assert_eq!(decode_batch(&joined).unwrap(), batch);
        }
    }

    #[test]
    fn a_batch_of_version_1_is_read() {
        let CommandEnvelope { operation, command, .. } = envelope(9);
        let bytes = encode("a batch", &(7_u64, vec![(operation, command.clone())])).unwrap();
        let envelopes = vec![CommandEnvelope { operation, command, judged: Vec::new(), author: None }];
        assert_eq!(decode_batch(&bytes).unwrap(), CommandBatch { stamped_ms: 7, envelopes });
    }

    #[test]
    fn a_batch_of_version_2_is_read() {
        let CommandEnvelope { operation, command, judged, .. } = envelope(9);
        let bytes = postcard::to_extend(&(7_u64, vec![(operation, command.clone(), judged.clone())]), vec![2]).unwrap();
        assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "b2a4b6e0735fc52f", "the version 2 encoding must not change");
        let envelopes = vec![CommandEnvelope { operation, command, judged, author: None }];
        assert_eq!(decode_batch(&bytes).unwrap(), CommandBatch { stamped_ms: 7, envelopes });
    }

    #[test]
    fn every_kind_of_entry_survives_encoding() {
        let members = BTreeMap::from([(ReplicaId(1), DiskId([1; 16])), (ReplicaId(9), DiskId([9; 16]))]);
        let membership = Membership::new(vec![BTreeSet::from([ReplicaId(1)])], members).unwrap();
        let part = encode_envelope(&envelope(7)).unwrap();
        let batch = CommandBatch { stamped_ms: 5, envelopes: vec![envelope(7)] };
        let proposal = ProposedBatch::new(batch, join_batch(5, &[part]).unwrap());
        for payload in [Payload::Blank, Payload::Membership(membership), Payload::Normal(proposal)] {
            let entry = Entry { log_id: log_id(3, 2, 1 << 33), payload };
            let bytes = Bytes::from(encode_entry(&entry).unwrap());
            let back = decode_entry(&bytes).unwrap();
            assert_eq!(back, entry);
        }
    }

    #[test]
    fn a_marker_survives_encoding() {
        let members = BTreeMap::from([(ReplicaId(4), DiskId([4; 16]))]);
        let membership = Membership::new(vec![BTreeSet::from([ReplicaId(4)])], members).unwrap();
        let stored = StoredMembership::new(Some(log_id(1, 4, 2)), membership);
        let bytes = encode_marker(Some(&log_id(2, 4, 10)), &stored).unwrap();
        assert_eq!(decode_marker(&bytes).unwrap(), (Some(log_id(2, 4, 10)), stored));
        let nothing = encode_marker(None, &StoredMembership::default()).unwrap();
        assert_eq!(decode_marker(&nothing).unwrap(), (None, StoredMembership::default()));
    }

    #[test]
    fn an_unknown_version_and_left_over_bytes_are_refused() {
        let mut bytes = encode_vote(&VoteV1 { term: 1, candidate: 2, committed: true }.into()).unwrap();
        bytes.push(0);
        assert!(decode_vote(&bytes).is_err());
        bytes.pop();
        assert!(decode_vote(&bytes).is_ok());
        bytes[0] = 2;
        assert!(decode_vote(&bytes).is_err());
        assert!(decode_vote(&[]).is_err());
        assert!(decode_entry(&Bytes::from_static(&[2, 0])).is_err());
    }

    #[test]
    fn trailing_bytes_are_rejected() {
        let longer = |bytes: &[u8]| Bytes::from([bytes, &b"x"[..]].concat());
        let part = encode_envelope(&envelope(7)).unwrap();
        assert!(decode_envelope(&part).is_ok() && decode_envelope(&longer(&part)).is_err());
        for payload in [Payload::Blank, Payload::Membership(Membership::default())] {
            let bytes = encode_entry(&Entry { log_id: log_id(3, 2, 1), payload }).unwrap();
            assert!(decode_entry(&longer(&bytes)).is_err());
        }
    }
}
