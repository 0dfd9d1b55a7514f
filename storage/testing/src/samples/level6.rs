//! A sample of each command, result, query and response that cluster level 6 added. `storage/api/tests/levels_test.rs`
//! pins their encodings.

use cairn_storage_api::meta::backup::{BackupCommand, UnfinishedRestore};
use cairn_storage_api::meta::command::{
    CopyChunks, NewBody, NewContent, PutAnnotated, SharedChunks, StorePart, WriteCondition,
};
use cairn_storage_api::meta::garbage::{GarbageCommand, GarbageQuery, GarbageRounds, GarbageState};
use cairn_storage_api::meta::pending::PendingCommand;
use cairn_storage_api::meta::record::{ChunkEntry, PartDigests, ShareableChunks};
use cairn_storage_api::meta::usage::{MeasuredBytes, SpaceUsage};
use cairn_storage_api::meta::{Command, CommandOutcome, Query, QueryResponse, Rejection};
use cairn_storage_base::types::ManifestId;

use super::level4::VERSION;
use super::{BUCKET, DISK, ETAG, MANIFEST, MD5, OWNER, UPLOAD, attributes, checksum};

const DIGESTS: PartDigests = PartDigests { md5: MD5, crc64: Some([6; 8]) };

fn chunked_body(round: u64, is_pending: bool) -> NewBody {
    NewBody::Chunks {
        id: MANIFEST,
        chunks: vec![ChunkEntry::new([8; 32], 9)],
        disks: vec![DISK],
        acknowledged: vec![1],
        homes: vec![3],
        oldest_touch_age_ms: 300,
        round,
        is_pending,
    }
}

fn sample_put_annotated(body: NewBody) -> PutAnnotated {
    let object = NewContent { size: 9, etag: ETAG, checksum: Some(checksum()), attributes: attributes(), body };
    let key = "k".to_owned();
    let condition = WriteCondition::Absent;
    PutAnnotated { bucket: BUCKET, key, condition, owner: OWNER, object, read: None, annotations: Vec::new() }
}

fn shared_chunks() -> SharedChunks {
    SharedChunks { bucket: BUCKET, key: "s".to_owned(), version: VERSION, manifest: ManifestId([9; 16]), range: 1..10 }
}

pub fn commands() -> Vec<Command> {
    vec![
        Command::Garbage(GarbageCommand::RequestRounds),
        Command::Garbage(GarbageCommand::NextRound { current: 7 }),
        Command::Garbage(GarbageCommand::RequestCollection),
        Command::Garbage(GarbageCommand::Collect { before_ms: 5, limit: 1000 }),
        Command::Garbage(GarbageCommand::Hold { manifests: vec![MANIFEST] }),
        Command::Garbage(GarbageCommand::ExpectSweep),
        Command::PutAnnotated(Box::new(sample_put_annotated(chunked_body(7, false)))),
        Command::CopyChunks(Box::new(CopyChunks {
            source: shared_chunks(),
            id: MANIFEST,
            put: sample_put_annotated(NewBody::Empty),
        })),
        Command::StorePart(Box::new(StorePart {
            bucket: BUCKET,
            key: "k".to_owned(),
            upload: UPLOAD,
            number: 2,
            id: MANIFEST,
            size: 27,
            digests: DIGESTS,
            checksum: Some(checksum()),
            head: chunked_body(0, false),
            shared: Some(shared_chunks()),
            tail: chunked_body(1, false),
        })),
        Command::Backup(Box::new(BackupCommand::SetRestore(Some(UnfinishedRestore { backup: "n".to_owned() })))),
        Command::PutAnnotated(Box::new(sample_put_annotated(chunked_body(0, true)))),
        Command::Pending(PendingCommand::Confirm { manifests: vec![MANIFEST] }),
        Command::Pending(PendingCommand::Fail { manifest: MANIFEST }),
        Command::Pending(PendingCommand::Expire),
    ]
}

pub fn results() -> Vec<Result<CommandOutcome, Rejection>> {
    vec![Ok(CommandOutcome::Round(7))]
}

pub fn queries() -> Vec<Query> {
    vec![
        Query::Garbage(GarbageQuery::State { manifests: vec![MANIFEST] }),
        Query::Garbage(GarbageQuery::Due { before_ms: 5, limit: 1000 }),
        Query::SpaceUsage,
        Query::Shareable { manifest: MANIFEST, range: 1..10 },
        Query::UnfinishedRestore,
        Query::PendingWrites,
        Query::PendingChunks { limit: 9 },
    ]
}

pub fn responses() -> Vec<QueryResponse> {
    let rounds = GarbageRounds {
        current: 7,
        log_index: 8,
        wanted: 9,
        swept_by: 10,
        began_ms: [1, 2, 3, 4, 5],
        requested_ms: Some(6),
    };
    let garbage = GarbageState { rounds, deleted_manifests: 2, is_held_for_backup: true, deleted: vec![MANIFEST] };
    let usage = SpaceUsage {
        all_versions: MeasuredBytes::exact(5),
        old_versions: MeasuredBytes::exact(4),
        history: MeasuredBytes::exact(3),
        deleted_buckets: MeasuredBytes::exact(2),
        uploads: MeasuredBytes::exact(1),
        garbage: MeasuredBytes::UNKNOWN,
    };
    let shareable = ShareableChunks { range: 1..10, chunks: 2, part: Some((DIGESTS, Some(checksum()))) };
    vec![
        QueryResponse::Garbage(Box::new(garbage)),
        QueryResponse::SpaceUsage(Box::new(usage)),
        QueryResponse::Shareable(Some(Box::new(shareable))),
        QueryResponse::UnfinishedRestore(Some(UnfinishedRestore { backup: "n".to_owned() })),
        QueryResponse::PendingWrites(3),
    ]
}
