//! Fuzz targets for Raft log entries, replica records and messages between replicas.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_storage_api::meta::{CommandBatch, Query, QueryResponse};
use cairn_storage_base::types::{DiskId, GroupId, ReplicaId};
use cairn_storage_testing::assert_round_trip_if_decodes;
use cairn_storage_testing::samples::{self, CLUSTER, DISK};
use openraft::vote::RaftLeaderId;
use serde_bytes::ByteBuf;

use crate::consensus::codec::{self, LogIdV1, ReplicaRecord, VoteV1};
use crate::consensus::{Entry, LeaderId, LogId, Membership, Payload, ProposedBatch, RaftTypes, StoredMembership, Vote};
use crate::group::message::{AppendV1, RaftMessage, RaftMessageBody, RaftReply, ReplicaAddress};

fn log_id() -> LogId {
    LogId::new(LeaderId::new(3, ReplicaId(2)), 1 << 33)
}

fn vote() -> Vote {
    Vote { leader_id: LeaderId::new(3, ReplicaId(2)), committed: true }
}

fn membership() -> Membership {
    let members = BTreeMap::from([(ReplicaId(1), DISK), (ReplicaId(300), DiskId([9; 16]))]);
    let voters = vec![BTreeSet::from([ReplicaId(1)]), BTreeSet::from([ReplicaId(1), ReplicaId(300)])];
    Membership::new(voters, members).unwrap_or_default()
}

fn sample_entries() -> Vec<Entry> {
    let envelopes = samples::envelopes();
    let parts: Vec<Bytes> = envelopes.iter().filter_map(|envelope| codec::encode_envelope(envelope).ok()).collect();
    let batch = |count: usize| {
        let joined = codec::join_batch(5, &parts[..count]).unwrap_or_default();
        Payload::Normal(ProposedBatch::new(
            CommandBatch { stamped_ms: 5, envelopes: envelopes[..count].to_vec() },
            joined,
        ))
    };
    let payloads = [Payload::Blank, Payload::Membership(membership()), batch(0), batch(2), batch(parts.len())];
    payloads.map(|payload| Entry { log_id: log_id(), payload }).to_vec()
}

fn encoded_entries() -> impl Iterator<Item = Vec<u8>> {
    sample_entries().into_iter().filter_map(|entry| codec::encode_entry(&entry).ok())
}

pub fn entry_seeds() -> Vec<Vec<u8>> {
    encoded_entries().collect()
}

/// Fuzzes the log entry decoder.
pub fn raft_entry(data: &[u8]) -> bool {
    let decode = |bytes: &[u8]| codec::decode_entry(&Bytes::copy_from_slice(bytes)).ok();
    assert_round_trip_if_decodes(data, decode, |entry| codec::encode_entry(entry).unwrap_or_default())
}

/// Returns seeds for `raft_record`. The first byte selects the kind of record.
pub fn record_seeds() -> Vec<Vec<u8>> {
    let stored = StoredMembership::new(Some(log_id()), membership());
    let replica = ReplicaRecord { cluster: CLUSTER, group: GroupId(1), replica: ReplicaId(2), retired: false };
    let mut seeds = vec![
        (0, codec::encode_marker(Some(&log_id()), &stored)),
        (0, codec::encode_marker(None, &StoredMembership::default())),
        (1, codec::encode_vote(&vote())),
        (2, codec::encode_log_id(Some(&log_id()))),
        (2, codec::encode_log_id(None)),
        (3, codec::encode_replica(&replica)),
        (5, Ok(crate::disk_db::keys::log_entry_key(GroupId(1), ReplicaId(2), 1 << 40).to_vec())),
    ];
    let envelopes = samples::envelopes();
    seeds.extend(envelopes.iter().map(|envelope| (4, codec::encode_envelope(envelope).map(Vec::from))));
    let record = |(kind, bytes): (u8, Result<Vec<u8>, _>)| [vec![kind], bytes.unwrap_or_default()].concat();
    seeds.into_iter().map(record).collect()
}

/// Fuzzes the decoders of replica records and envelopes. An accepted envelope is copied verbatim into a log entry, so
/// it must still decode between other envelopes.
#[allow(clippy::expect_used, reason = "this is a test")]
pub fn raft_record(data: &[u8]) -> bool {
    let Some((kind, bytes)) = data.split_first() else { return false };
    match kind {
        0 => assert_round_trip_if_decodes(
            bytes,
            |b| codec::decode_marker(b).ok(),
            |(log, m)| codec::encode_marker(log.as_ref(), m).unwrap_or_default(),
        ),
        1 => assert_round_trip_if_decodes(
            bytes,
            |b| codec::decode_vote(b).ok(),
            |vote| codec::encode_vote(vote).unwrap_or_default(),
        ),
        2 => assert_round_trip_if_decodes(
            bytes,
            |b| codec::decode_log_id(b).ok(),
            |id| codec::encode_log_id(id.as_ref()).unwrap_or_default(),
        ),
        3 => assert_round_trip_if_decodes(
            bytes,
            |b| codec::decode_replica(b).ok(),
            |r| codec::encode_replica(r).unwrap_or_default(),
        ),
        4 => {
            let encode = |envelope: &_| codec::encode_envelope(envelope).map(Vec::from).unwrap_or_default();
            let Ok(envelope) = codec::decode_envelope(bytes) else { return false };
            let first = samples::envelopes().remove(0);
            let own = Bytes::copy_from_slice(bytes);
            let neighbor = Bytes::from(encode(&first));
            let joined = codec::join_batch(5, &[neighbor.clone(), own, neighbor]).expect("it can be joined");
            let batch = codec::decode_batch(&joined).expect("the joined batch decodes");
            assert_eq!(batch.envelopes, [first.clone(), envelope, first]);
            assert_round_trip_if_decodes(bytes, |bytes| codec::decode_envelope(bytes).ok(), encode)
        }
        _ => crate::disk_db::keys::parse_log_index(bytes).is_some_and(|index| {
            assert_eq!(bytes[12..], index.to_be_bytes());
            true
        }),
    }
}

pub fn message_seeds() -> Vec<Vec<u8>> {
    let to = ReplicaAddress { cluster: CLUSTER, group: GroupId(1), replica: ReplicaId(2) };
    let vote = VoteV1::from(&vote());
    let last = Some(LogIdV1::from(&log_id()));
    let append = openraft::raft::AppendEntriesRequest::<RaftTypes> {
        vote: self::vote(),
        prev_log_id: Some(log_id()),
        entries: sample_entries(),
        leader_commit: None,
    };
    let request = openraft::raft::VoteRequest::<RaftTypes>::new(self::vote(), Some(log_id()));
    let stored = StoredMembership::new(Some(log_id()), membership());
    let mut bodies = vec![
        RaftMessageBody::Vote((&request).into()),
        RaftMessageBody::PreVote((&request).into()),
        RaftMessageBody::TransferLeader { from: vote, to: ReplicaId(2), last },
        RaftMessageBody::SnapshotFrame { transfer: 1, number: 300, frame: ByteBuf::from(vec![1, 2, 3]) },
        RaftMessageBody::SnapshotEnd {
            transfer: 1,
            frames: 2,
            digest: [7; 32],
            vote,
            last,
            membership: (&stored).into(),
        },
        RaftMessageBody::SnapshotFrameAt { transfer: 1, offset: 300, frame: vec![1, 2, 3].into() },
        RaftMessageBody::SnapshotProgress { transfer: 1 },
        RaftMessageBody::Command(ByteBuf::from(vec![1, 2, 3])),
        RaftMessageBody::Query(Box::new(Query::Referenced { hashes: vec![[7; 32]] })),
        RaftMessageBody::AddLearner { replica: ReplicaId(2), disk: DISK },
        RaftMessageBody::SetVoters(vec![(ReplicaId(2), DISK)]),
    ];
    bodies.extend(AppendV1::new(&append).map(RaftMessageBody::Append));
    bodies.extend(AppendV1::new(&append).map(RaftMessageBody::PipelinedAppend));
    let mut replies = vec![
        RaftReply::Append(crate::group::message::AppendReplyV1::PartialSuccess(last)),
        RaftReply::Append(crate::group::message::AppendReplyV1::HigherVote(vote)),
        RaftReply::Vote(openraft::raft::VoteResponse::<RaftTypes>::new(self::vote(), Some(log_id()), true).into()),
        RaftReply::TransferLeader(true),
        RaftReply::SnapshotFrame,
        RaftReply::SnapshotEnd(vote),
        RaftReply::Query(Box::new(QueryResponse::Map(Some(Box::new(samples::map()))))),
        RaftReply::NotLeader(Some((ReplicaId(2), DISK))),
        RaftReply::Unavailable("why".to_owned()),
        RaftReply::Installing,
        RaftReply::SnapshotProgress(crate::transfer::SpoolProgress::default()),
    ];
    replies.extend(samples::results().into_iter().map(RaftReply::Command));
    let messages = bodies.into_iter().filter_map(|body| RaftMessage { to, body }.encode().ok()).map(|bytes| (0, bytes));
    let replies = replies.into_iter().map(|reply| (1, reply.encode()));
    messages.chain(replies).map(|(kind, bytes)| [&[kind], &bytes[..]].concat()).collect()
}

/// Fuzzes the message and reply decoders. The entries of an append must survive re-encoding unchanged.
#[allow(clippy::expect_used, reason = "this is a test")]
pub fn raft_message(data: &[u8]) -> bool {
    let Some((kind, bytes)) = data.split_first() else { return false };
    if *kind % 2 == 1 {
        return assert_round_trip_if_decodes(
            bytes,
            |bytes| RaftReply::decode(bytes).ok(),
            |reply| reply.encode().to_vec(),
        );
    }
    if let Ok(RaftMessage { body: RaftMessageBody::Append(append) | RaftMessageBody::PipelinedAppend(append), .. }) =
        RaftMessage::decode(bytes)
        && let Ok(request) = append.into_request()
    {
        let reencoded = AppendV1::new(&request).expect("a decoded request encodes");
        let read = reencoded.clone().into_request().expect("the re-encoded request decodes");
        assert_eq!(read.entries, request.entries);
        assert_eq!(AppendV1::new(&read), Ok(reencoded));
    }
    assert_round_trip_if_decodes(
        bytes,
        |bytes| RaftMessage::decode(bytes).ok(),
        |message| message.encode().unwrap_or_default().to_vec(),
    )
}

cairn_storage_testing::fuzz_tests! {
    raft_entry, entry_seeds;
    raft_record, record_seeds;
    raft_message, message_seeds;
}
