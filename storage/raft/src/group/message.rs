//! Messages between replicas in different processes. Every message names its cluster, group and target replica, and the
//! receiver rejects messages addressed to anyone else. The first byte is the format version.

use bytes::Bytes;
use cairn_storage_api::meta::{CommandOutcome, Query, QueryResponse, Rejection};
use cairn_storage_base::types::{ClusterId, DiskId, GroupId, ReplicaId};
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::repair::{MetadataRepairReply, MetadataRepairRequest};
use crate::consensus::codec::{self, FormatError, LogIdV1, StoredMembershipV1, VoteV1};
use crate::consensus::{AppendResult, LogId, RaftTypes, SnapshotMeta, Vote};
use crate::transfer::{SnapshotTotals, SpoolProgress};

const MESSAGE_VERSION: u8 = 2;

/// The recipient of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplicaAddress {
    pub(crate) cluster: ClusterId,
    pub(crate) group: GroupId,
    pub(crate) replica: ReplicaId,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct RaftMessage {
    pub(crate) to: ReplicaAddress,
    pub(crate) body: RaftMessageBody,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum RaftMessageBody {
    Append(AppendV1),
    Vote(VoteRequestV1),
    PreVote(VoteRequestV1),
    TransferLeader {
        from: VoteV1,
        to: ReplicaId,
        last: Option<LogIdV1>,
    },
    /// One frame of a snapshot. The frames of a `transfer` are sent in order, numbered from 0.
    SnapshotFrame {
        transfer: u64,
        number: u64,
        frame: ByteBuf,
    },
    /// All frames were sent; the receiver should install the snapshot.
    SnapshotEnd {
        transfer: u64,
        frames: u64,
        digest: [u8; 32],
        vote: VoteV1,
        last: Option<LogIdV1>,
        membership: StoredMembershipV1,
    },
    /// An encoded command envelope for the leader to propose.
    Command(ByteBuf),
    Query(Box<Query>),
    AddLearner {
        replica: ReplicaId,
        disk: DiskId,
    },
    SetVoters(Vec<(ReplicaId, DiskId)>),
    /// A request from a replica that is repairing damaged metadata. Sent only at cluster level 2 or higher.
    Repair(MetadataRepairRequest),
    /// One frame of a snapshot, from cluster level 6. Once the frame at offset 0 is acknowledged, the others may be sent
    /// in any order and repeatedly.
    SnapshotFrameAt {
        transfer: u64,
        offset: u64,
        frame: Bytes,
    },
    /// Requests the offsets of the frames that have arrived, from cluster level 6.
    SnapshotProgress {
        transfer: u64,
    },
    /// An append that was sent before the previous one was acknowledged, from cluster level 6.
    PipelinedAppend(AppendV1),
    /// A request about a member's free space, from cluster level 7.
    Space(SpaceRequest),
}

/// A leader's request to a member that may lack the space to catch up.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum SpaceRequest {
    /// Announces a snapshot of `bytes`, which are only an upper estimate unless `is_measured`.
    OfferSnapshot { bytes: u64, is_measured: bool },
    /// Tells a member to stop, so that it is replaced. The other voters have just `committed` this entry without it.
    Resign { committed: LogIdV1 },
    /// Tells the voter on `disk` to record that early garbage collection has passed the entry `floor`.
    RaiseRecoveryFloor { disk: DiskId, floor: LogIdV1 },
    /// Asks a member that refuses log entries whether a snapshot of `bytes` would fit in place of its state.
    CheckSnapshot { bytes: u64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SpaceReply {
    Accepted,
    Declined,
    /// The snapshot has not fitted for some time, but would fit in place of the member's state.
    FitsWithoutState,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum RaftReply {
    Append(AppendReplyV1),
    Vote(VoteReplyV1),
    /// Whether the leadership transfer was accepted.
    TransferLeader(bool),
    SnapshotFrame,
    SnapshotEnd(VoteV1),
    Command(Result<CommandOutcome, Rejection>),
    Query(Box<QueryResponse>),
    MembershipChanged,
    /// The replica is not the leader. Holds the leader to retry with, if the replica knows one.
    NotLeader(Option<(ReplicaId, DiskId)>),
    Busy,
    /// The request failed temporarily.
    Unavailable(String),
    /// The message is not for this process, or was not understood.
    Refused(String),
    /// The disks have no space for the data that the command adds.
    Full,
    /// The snapshot has arrived and is being installed; the sender should poll again.
    Installing,
    Repair(MetadataRepairReply),
    SnapshotProgress(SpoolProgress),
    Space(SpaceReply),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendV1 {
    vote: VoteV1,
    previous: Option<LogIdV1>,
    commit: Option<LogIdV1>,
    /// The log entries, each encoded as it is on disk.
    entries: Vec<ByteBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendReplyV1 {
    Success,
    /// Never sent.
    PartialSuccess(Option<LogIdV1>),
    Conflict,
    HigherVote(VoteV1),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRequestV1 {
    vote: VoteV1,
    last: Option<LogIdV1>,
    /// Whether the candidate campaigns because the leader of its last entry transfers the leadership to it.
    leadership_transfer: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteReplyV1 {
    vote: VoteV1,
    granted: bool,
    last: Option<LogIdV1>,
}

fn to_wire_log_id(id: Option<&LogId>) -> Option<LogIdV1> {
    id.map(LogIdV1::from)
}

impl AppendV1 {
    pub(crate) fn new(request: &AppendEntriesRequest<RaftTypes>) -> Result<Self, FormatError> {
        Ok(Self {
            vote: (&request.vote).into(),
            previous: to_wire_log_id(request.prev_log_id.as_ref()),
            commit: to_wire_log_id(request.leader_commit.as_ref()),
            entries: request
                .entries
                .iter()
                .map(|entry| codec::encode_entry(entry).map(ByteBuf::from))
                .collect::<Result<_, _>>()?,
        })
    }

    pub(crate) fn prev_log_id(&self) -> Option<LogId> {
        self.previous.map(LogId::from)
    }

    /// Returns the size of the encoded entries.
    pub(crate) fn entries_len(&self) -> usize {
        self.entries.iter().map(|entry| entry.len()).sum()
    }

    pub(crate) fn into_request(self) -> Result<AppendEntriesRequest<RaftTypes>, FormatError> {
        Ok(AppendEntriesRequest {
            vote: self.vote.into(),
            prev_log_id: self.previous.map(LogId::from),
            leader_commit: self.commit.map(LogId::from),
            entries: self
                .entries
                .into_iter()
                .map(|entry| codec::decode_entry(&Bytes::from(entry.into_vec())))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl From<AppendResult> for AppendReplyV1 {
    fn from(result: AppendResult) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote((&vote).into()),
        }
    }
}

impl AppendReplyV1 {
    /// Returns the result of an append of the entries after `previous`, up to `last`.
    pub(crate) fn into_result(self, previous: Option<LogId>, last: Option<LogId>) -> Result<AppendResult, FormatError> {
        let malformed = |why| FormatError::new("the reply to an append", why);
        match self {
            Self::Success => Ok(Ok(last)),
            Self::PartialSuccess(_) => Err(malformed("a follower accepts all entries or none")),
            Self::Conflict => {
                let log_id = previous.ok_or_else(|| malformed("it reports a conflict before the first entry"))?;
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Self::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote.into()))),
        }
    }
}

impl From<&VoteRequest<RaftTypes>> for VoteRequestV1 {
    fn from(request: &VoteRequest<RaftTypes>) -> Self {
        Self {
            vote: (&request.vote).into(),
            last: to_wire_log_id(request.last_log_id.as_ref()),
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl From<VoteRequestV1> for VoteRequest<RaftTypes> {
    fn from(request: VoteRequestV1) -> Self {
        let last_log_id = request.last.map(LogId::from);
        // A successor campaigns only once it has its leader's whole log, which ends in an entry of that leader. A voter
        // that has moved on to another leader then keeps its promise to that one.
        let last_leader = last_log_id.map(|id| Vote { leader_id: *id.committed_leader_id(), committed: true });
        let leadership_transfer_from = last_leader.filter(|_| request.leadership_transfer);
        Self { vote: request.vote.into(), last_log_id, leadership_transfer_from }
    }
}

impl From<VoteResponse<RaftTypes>> for VoteReplyV1 {
    fn from(response: VoteResponse<RaftTypes>) -> Self {
        Self {
            vote: (&response.vote).into(),
            granted: response.vote_granted,
            last: to_wire_log_id(response.last_log_id.as_ref()),
        }
    }
}

impl From<VoteReplyV1> for VoteResponse<RaftTypes> {
    fn from(reply: VoteReplyV1) -> Self {
        Self::new(Vote::from(reply.vote), reply.last.map(LogId::from), reply.granted)
    }
}

impl RaftMessageBody {
    pub(crate) fn transfer_leader(request: &TransferLeaderRequest<RaftTypes>) -> Self {
        Self::TransferLeader {
            from: request.from_leader().into(),
            to: *request.to_node_id(),
            last: to_wire_log_id(request.last_log_id()),
        }
    }

    pub(crate) fn snapshot_end(transfer: u64, totals: SnapshotTotals, vote: &Vote, meta: &SnapshotMeta) -> Self {
        Self::SnapshotEnd {
            transfer,
            frames: totals.frames,
            digest: totals.digest,
            vote: vote.into(),
            last: to_wire_log_id(meta.last_log_id.as_ref()),
            membership: (&meta.last_membership).into(),
        }
    }
}

fn encode<T: Serialize>(value: &T) -> Result<Bytes, FormatError> {
    postcard::to_extend(value, vec![MESSAGE_VERSION])
        .map(Bytes::from)
        .map_err(|error| FormatError::new("a message", error))
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, FormatError> {
    match bytes.split_first() {
        Some((&MESSAGE_VERSION, body)) => codec::exact("a message", body),
        _ => Err(FormatError::new("a message", "unsupported format version")),
    }
}

impl RaftMessage {
    pub(crate) fn encode(&self) -> Result<Bytes, FormatError> {
        encode(self)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes)
    }
}

impl RaftReply {
    /// Encodes the reply. If that fails, encodes a `Refused` reply with the error instead.
    pub(crate) fn encode(&self) -> Bytes {
        encode(self).or_else(|error| encode(&Self::Refused(error.to_string()))).unwrap_or_default()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        decode(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_request_keeps_its_encoding_and_names_the_leader_that_transfers() {
        let leader = Vote::new_committed(3, ReplicaId(4));
        for leadership_transfer_from in [None, Some(leader)] {
            let last_log_id = Some(LogId::new(leader.leader_id, 5));
            let request = VoteRequest { vote: Vote::new(4, ReplicaId(6)), last_log_id, leadership_transfer_from };
            let bytes = encode(&RaftMessageBody::Vote((&request).into())).unwrap();
            assert_eq!(bytes[1..], [1, 4, 6, 0, 1, 3, 4, 5, u8::from(leadership_transfer_from.is_some())]);
            let Ok(RaftMessageBody::Vote(decoded)) = decode(&bytes) else { panic!("another message") };
            assert_eq!(VoteRequest::from(decoded), request);
        }
    }

    #[test]
    fn the_replies_to_an_append_keep_their_encoding() {
        let vote = Vote::new_committed(3, ReplicaId(4));
        let [previous, last] = [5, 6].map(|index| LogId::new(vote.leader_id, index));
        let results: [(AppendResult, &[u8]); 3] = [
            (Ok(Some(last)), &[0, 0]),
            (Err(AppendError::Conflict { log_id: previous, hint: None }), &[0, 2]),
            (Err(AppendError::HigherVote(vote)), &[0, 3, 3, 4, 1]),
        ];
        for (result, bytes) in results {
            let reply = AppendReplyV1::from(result.clone());
            assert_eq!(RaftReply::Append(reply).encode()[1..], *bytes, "{result:?}");
            assert_eq!(reply.into_result(Some(previous), Some(last)), Ok(result));
        }
        assert!(AppendReplyV1::Conflict.into_result(None, Some(last)).is_err());
    }

    #[test]
    fn the_messages_of_level_7_keep_their_encoding() {
        let entry = LogIdV1::from(&LogId::new(Vote::new(3, ReplicaId(4)).leader_id, 5));
        let floor = [&[14, 2][..], &[9; 16], &[3, 4, 5]].concat();
        let requests: [(SpaceRequest, &[u8]); 4] = [
            (SpaceRequest::OfferSnapshot { bytes: 300, is_measured: true }, &[14, 0, 0xac, 2, 1]),
            (SpaceRequest::Resign { committed: entry }, &[14, 1, 3, 4, 5]),
            (SpaceRequest::RaiseRecoveryFloor { disk: DiskId([9; 16]), floor: entry }, &floor),
            (SpaceRequest::CheckSnapshot { bytes: 7 }, &[14, 3, 7]),
        ];
        for (request, bytes) in requests {
            assert_eq!(encode(&RaftMessageBody::Space(request)).unwrap()[1..], *bytes, "{request:?}");
        }
        assert_eq!(RaftReply::Space(SpaceReply::FitsWithoutState).encode()[1..], [16, 2]);
    }

    #[test]
    fn the_messages_of_level_6_keep_their_encoding() {
        let vote = VoteV1::from(&Vote::new_committed(3, ReplicaId(4)));
        let append = AppendV1 { vote, previous: None, commit: None, entries: vec![ByteBuf::from([9])] };
        let bodies: [(RaftMessageBody, &[u8]); 3] = [
            (
                RaftMessageBody::SnapshotFrameAt { transfer: 1, offset: 300, frame: vec![9].into() },
                &[11, 1, 0xac, 2, 1, 9],
            ),
            (RaftMessageBody::SnapshotProgress { transfer: 1 }, &[12, 1]),
            (RaftMessageBody::PipelinedAppend(append), &[13, 3, 4, 1, 0, 0, 1, 1, 9]),
        ];
        for (body, bytes) in bodies {
            assert_eq!(encode(&body).unwrap()[1..], *bytes, "{body:?}");
        }
        let Ok(RaftReply::SnapshotProgress(progress)) = RaftReply::decode(&[2, 15, 5, 1, 7]) else {
            panic!("another reply")
        };
        assert_eq!([4, 5, 6, 7].map(|offset| progress.has_frame_at(offset)), [true, false, false, true]);
    }
}
