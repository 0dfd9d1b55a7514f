//! Sample values with every field set, used as fuzz seeds. The `stored` tests of `cairn-storage-meta` pin the encoding
//! of most samples, so changing a sample changes a digest there.

pub mod level4;
pub mod level5;
pub mod level6;
pub mod level8;

use bytes::Bytes;
use cairn_storage_api::meta::command::{
    CompletedPartRef, DeleteOutcome, DeleteTarget, LockChange, NewBody, NewContent, NewEntity, PolicyHolderName,
    PutAnnotated, RenameOverwrite, ResealedSecret, SetAnnotation, WriteCondition,
};
use cairn_storage_api::meta::record::{
    AccessKey, AccessKeyChange, BucketEvent, BucketRecord, BucketSetting, BucketUsage, Checksum, ChecksumAlgorithm,
    ChecksumKind, ChunkEntry, CompletedUpload, DirectoryEntry, DirectoryState, ETag, EntityDetails, EventAuthor,
    EventFeed, EventKind, EventOrigin, EventQueue, IamEntityKind, IamGroup, IamRole, LockMode, NamedEntityDetails,
    NamedPolicy, ObjectAttributes, ObjectAttributesV1, OidcProvider, PartRecord, PolicyVersion, Quota, Retention,
    RoleChange, StoredBody, UploadRecord, UserRecord, UserRights, VersionLabel, VersionRecord, VersionRecordV1,
    VersionRecordV2, VersionSelector,
};
use cairn_storage_api::meta::{Command, CommandEnvelope, CommandOutcome, Rejection, RootCommand};
use cairn_storage_base::types::{
    BucketId, ClusterGeneration, ClusterId, ClusterMap, ClusterSettings, DiskEntry, DiskId, DiskState, Epoch,
    GroupEntry, GroupId, JoiningReplica, ManifestId, NodeEntry, NodeId, OperationId, RecoveryEvent, ReplicaId,
    UploadId, UserId, VersionId,
};

pub const BUCKET: BucketId = BucketId(7);
pub const OWNER: UserId = UserId([1; 16]);
pub const MANIFEST: ManifestId = ManifestId([2; 16]);
pub const UPLOAD: UploadId = UploadId([5; 16]);
pub const DISK: DiskId = DiskId([4; 16]);
pub const CLUSTER: ClusterId = ClusterId([1; 16]);
pub const MD5: [u8; 16] = [0xab; 16];
pub const ETAG: ETag = ETag { md5: MD5, parts: Some(3) };

pub fn checksum() -> Checksum {
    Checksum { algorithm: ChecksumAlgorithm::Crc32c, kind: ChecksumKind::Composite, value: Bytes::from_static(b"wxyz") }
}

pub fn attributes() -> ObjectAttributes {
    ObjectAttributes {
        content_type: Some("text/plain".to_owned()),
        cache_control: None,
        content_disposition: Some("d".to_owned()),
        content_encoding: None,
        content_language: Some("l".to_owned()),
        expires: None,
        website_redirect: Some("/r".to_owned()),
        user: vec![("k".to_owned(), "v".to_owned())],
        labels: vec![(VersionLabel::Acl, Bytes::from_static(b"acl"))],
    }
}

/// Returns the sample attributes without the fields that release 0.1.0 lacked.
pub fn attributes_v1() -> ObjectAttributesV1 {
    let ObjectAttributes { content_type, cache_control, content_disposition, content_encoding, .. } = attributes();
    let ObjectAttributes { content_language, expires, website_redirect, user, .. } = attributes();
    ObjectAttributesV1 {
        content_type,
        cache_control,
        content_disposition,
        content_encoding,
        content_language,
        expires,
        website_redirect,
        user,
    }
}

pub fn version_v1() -> VersionRecordV1 {
    let VersionRecord { version, modified_ms, size, etag, checksum, owner, body, .. } = version();
    VersionRecordV1 { version, modified_ms, size, etag, checksum, owner, attributes: attributes_v1(), body }
}

pub fn version() -> VersionRecord {
    VersionRecord {
        version: VersionId { log_index: 300, position: 2 },
        modified_ms: 1_700_000_000_000,
        size: 1 << 40,
        etag: ETAG,
        checksum: Some(checksum()),
        owner: OWNER,
        attributes: attributes(),
        body: StoredBody::Manifest(MANIFEST),
        null: true,
    }
}

pub fn version_v2() -> VersionRecordV2 {
    let VersionRecord { version, modified_ms, size, etag, checksum, owner, body, attributes, .. } = version();
    VersionRecordV2 { version, modified_ms, size, etag, checksum, owner, attributes, body }
}

pub fn user() -> UserRecord {
    UserRecord {
        id: OWNER,
        name: "n".to_owned(),
        display_name: "d".to_owned(),
        access_key: "a".to_owned(),
        secret_key: "s".to_owned(),
        root: true,
        created_ms: 5,
    }
}

pub fn bucket() -> BucketRecord {
    let name = "b".to_owned();
    let region = "r".to_owned();
    BucketRecord { id: BUCKET, name, owner: OWNER, region, created_ms: 5, sealed: true }
}

pub fn directory_entry() -> DirectoryEntry {
    DirectoryEntry {
        name: "b".to_owned(),
        id: BUCKET,
        group: GroupId(1),
        owner: OWNER,
        region: "r".to_owned(),
        created_ms: 5,
        state: DirectoryState::Active,
    }
}

pub fn part() -> PartRecord {
    PartRecord {
        number: 300,
        id: MANIFEST,
        modified_ms: 5,
        size: 6,
        md5: [3; 16],
        checksum: Some(checksum()),
        body: StoredBody::Empty,
    }
}

pub fn upload() -> UploadRecord {
    UploadRecord {
        id: UPLOAD,
        key: "k".to_owned(),
        owner: OWNER,
        initiated_ms: 5,
        attributes: attributes(),
        checksum: Some((ChecksumAlgorithm::Sha256, ChecksumKind::FullObject)),
    }
}

pub fn completed_upload() -> CompletedUpload {
    CompletedUpload {
        id: UPLOAD,
        key: "k".to_owned(),
        completed_ms: 5,
        request_digest: [6; 32],
        etag: ETag { md5: [7; 16], parts: None },
        version: VersionId { log_index: 1, position: 0 },
        size: 9,
        checksum: None,
    }
}

pub fn map() -> ClusterMap {
    ClusterMap {
        cluster: CLUSTER,
        epoch: Epoch(2),
        nodes: vec![NodeEntry { id: NodeId(3), address: "h:1".to_owned(), rack: "k".to_owned() }],
        disks: vec![DiskEntry { id: DISK, node: NodeId(3), weight: 100, state: DiskState::Draining }],
        groups: vec![GroupEntry::new(GroupId(0), vec![(ReplicaId(5), DISK)])],
        generation: ClusterGeneration::default().with_recovery(RecoveryEvent {
            id: 300,
            last: Epoch(1),
            first: Epoch(2),
        }),
        settings: ClusterSettings { gc_grace_ms: Some(5), out_after_ms: Some(6) },
        ..ClusterMap::default()
    }
}

/// Returns a cluster map whose Raft group is moving to other disks.
pub fn changing_map() -> ClusterMap {
    let mut map = map();
    for group in &mut map.groups {
        group.joining.push(JoiningReplica { replica: ReplicaId(300), disk: DISK, replaces: Some(ReplicaId(5)) });
        group.leaving.push((ReplicaId(1), DISK));
    }
    map
}

/// Returns sample metadata commands of most kinds.
pub fn commands() -> Vec<Command> {
    let content = |body: &NewBody| NewContent {
        size: 9,
        etag: ETAG,
        checksum: Some(checksum()),
        attributes: attributes(),
        body: body.clone(),
    };
    let bucket = BUCKET;
    let key = "a\0/b".to_owned();
    let owner = OWNER;
    let chunks = NewBody::Chunks {
        id: MANIFEST,
        chunks: vec![ChunkEntry::new([8; 32], 8 << 20)],
        disks: vec![DISK],
        acknowledged: vec![1],
        homes: vec![u32::MAX],
        oldest_touch_age_ms: 300,
        round: 0,
        is_pending: false,
    };
    let target = DeleteTarget {
        key: key.clone(),
        condition: WriteCondition::ETag(ETAG),
        modified_ms: Some(5),
        size: Some(u64::MAX),
    };
    vec![
        Command::Nothing,
        Command::Root(RootCommand::ReplaceMap { expected: Epoch(1), map: changing_map() }),
        Command::Root(RootCommand::AddUser { user: user() }),
        Command::CreateBucket { bucket: self::bucket() },
        Command::PurgeBucket { bucket, limit: 1_000 },
        Command::PutObjectV1 {
            bucket,
            key: key.clone(),
            condition: WriteCondition::Absent,
            owner,
            size: 3,
            etag: ETAG,
            checksum: Some(checksum()),
            attributes: attributes_v1(),
            body: NewBody::Inline { id: MANIFEST, bytes: Bytes::from_static(b"abc") },
        },
        Command::PutObject {
            bucket,
            key: key.clone(),
            condition: WriteCondition::Absent,
            owner,
            size: 0,
            etag: ETAG,
            checksum: None,
            attributes: attributes(),
            body: NewBody::Empty,
        },
        Command::CopyObject {
            source_bucket: bucket,
            source_key: key.clone(),
            source_version: VersionId { log_index: 300, position: 2 },
            bucket,
            key: key.clone(),
            condition: WriteCondition::Always,
            owner,
            attributes: None,
            labels: attributes().labels,
            inline_id: MANIFEST,
            checksum: None,
        },
        Command::CreateBucketWith {
            bucket: self::bucket(),
            settings: vec![(BucketSetting::OwnershipControls, Bytes::from_static(b"o"))],
        },
        Command::SetLabel {
            bucket,
            key: key.clone(),
            version: VersionId { log_index: 300, position: 2 },
            label: VersionLabel::Acl,
            expected: Some(Bytes::from_static(b"old")),
            value: Some(Bytes::from_static(b"acl")),
        },
        Command::DeleteObjects { bucket, targets: vec![target.clone()] },
        Command::DeleteVersions { bucket, owner, targets: vec![(target.clone(), VersionSelector::Null)], bypass: true },
        Command::ExpireVersions {
            bucket,
            owner,
            targets: vec![(target, VersionSelector::Current, Some(Bytes::from_static(b"[]")))],
        },
        Command::CreateUploadWithin {
            bucket,
            key: key.clone(),
            upload: UPLOAD,
            owner,
            attributes: attributes(),
            checksum: Some((ChecksumAlgorithm::Sha256, ChecksumKind::FullObject)),
            most: 300,
        },
        Command::SetLock {
            bucket,
            key: key.clone(),
            version: VersionId { log_index: 300, position: 2 },
            change: LockChange::Retention(Some(Retention { mode: LockMode::Compliance, until_ms: 1 << 40 })),
            bypass: true,
        },
        Command::SetQuota { bucket, quota: Some(usage().quota) },
        Command::RenameObject {
            bucket,
            source_key: "source".to_owned(),
            source_version: VersionId { log_index: 300, position: 2 },
            key: key.clone(),
            replaces: RenameOverwrite::Version(VersionId { log_index: 301, position: 0 }),
            remembered: Some((UPLOAD, [6; 32])),
        },
        Command::SetAnnotation(Box::new(SetAnnotation {
            bucket,
            key: key.clone(),
            version: version().version,
            while_current: true,
            name: "name".to_owned(),
            content: Some(content(&chunks)),
            bypass: true,
        })),
        Command::PutAnnotated(Box::new(PutAnnotated {
            bucket,
            key: key.clone(),
            condition: WriteCondition::Absent,
            owner: OWNER,
            object: content(&chunks),
            read: Some(None),
            annotations: vec![("name".to_owned(), content(&chunks))],
        })),
        Command::AppendObject {
            bucket,
            key: key.clone(),
            condition: WriteCondition::ETag(ETAG),
            version: VersionId { log_index: 300, position: 2 },
            moved: Some(chunks.clone()),
            size: 8 << 20,
            part_checksum: Some(checksum()),
            body: chunks.clone(),
            manifest: MANIFEST,
            etag: ETAG,
            checksum: None,
        },
        Command::PutPart {
            bucket,
            key: key.clone(),
            upload: UPLOAD,
            number: 10_000,
            id: MANIFEST,
            size: 8 << 20,
            md5: MD5,
            checksum: None,
            body: chunks,
        },
        Command::CompleteUpload {
            bucket,
            key,
            upload: UPLOAD,
            condition: WriteCondition::Exists,
            parts: vec![CompletedPartRef { number: 1, id: MANIFEST }],
            manifest: MANIFEST,
            size: 9,
            etag: ETAG,
            checksum: None,
            request_digest: [6; 32],
        },
        Command::FinishRepair { done: vec![([8; 32], 5)] },
        Command::SetGrace { grace_ms: 1 << 40 },
        Command::ServeEvents { target: "t".to_owned(), server: u64::MAX, delivered: 300 },
        Command::SetBucketSetting { bucket, setting: BucketSetting::Policy, value: Some(Bytes::from_static(b"{}")) },
        Command::Root(RootCommand::PutPolicy { name: "p".to_owned(), text: "{}".to_owned() }),
        Command::Root(RootCommand::RemovePolicy { name: "p".to_owned() }),
        Command::Root(RootCommand::PutGroup { name: "g".to_owned() }),
        Command::Root(RootCommand::RemoveGroup { name: "g".to_owned() }),
        Command::Root(RootCommand::SetMember { group: "g".to_owned(), user: "n".to_owned(), member: true }),
        Command::Root(RootCommand::Attach {
            holder: PolicyHolderName::Group("g".to_owned()),
            policy: "p".to_owned(),
            attached: true,
            builtin: true,
        }),
        Command::Root(RootCommand::SetInline {
            holder: PolicyHolderName::User("n".to_owned()),
            name: "i".to_owned(),
            text: Some("{}".to_owned()),
        }),
        Command::Root(RootCommand::SetUserDisabled { user: "n".to_owned(), disabled: true }),
        Command::Root(RootCommand::AddKey { key: access_key() }),
        Command::Root(RootCommand::SetKey {
            access_key: "b".to_owned(),
            disabled: true,
            expires_ms: Some(300),
            policy: Some("{}".to_owned()),
            description: "d".to_owned(),
        }),
        Command::Root(RootCommand::RemoveKey { access_key: "b".to_owned() }),
        Command::Root(RootCommand::GiveUpBucket { name: "b".to_owned(), bucket }),
        Command::Root(RootCommand::CreatePolicy { name: "p".to_owned(), text: "{}".to_owned() }),
        Command::Root(RootCommand::RemoveBareUser { name: "n".to_owned() }),
        Command::Root(RootCommand::SealAnew {
            secret_keys: vec![ResealedSecret { access_key: "b".to_owned(), old: None, new: "\0n".to_owned() }],
        }),
        Command::Root(RootCommand::AddRole { role: role() }),
        Command::Root(RootCommand::SetRole { name: "r".to_owned(), change: role_change() }),
        Command::Root(RootCommand::RemoveRole { name: "r".to_owned() }),
        Command::Root(RootCommand::SetSecret { access_key: "b".to_owned(), secret_key: "s".to_owned() }),
        Command::Root(RootCommand::SetGroupDisabled { group: "g".to_owned(), disabled: true }),
        Command::Root(RootCommand::ChangeKey { access_key: "b".to_owned(), change: key_change() }),
        Command::Root(RootCommand::Create {
            new: NewEntity::Role(role()),
            path: "/p/".to_owned(),
            tags: details().2.tags,
        }),
        Command::Root(RootCommand::AddPolicyVersion { name: "n".to_owned(), text: "t".to_owned(), as_default: true }),
    ]
}

pub fn envelopes() -> Vec<CommandEnvelope> {
    let operation = OperationId { issued_ms: 1_700_000_000_000, random: u64::MAX };
    let envelope = |command| CommandEnvelope {
        operation,
        command,
        judged: vec![(BucketId(1), 300)],
        author: Some(Box::new(author())),
    };
    let levels = [commands(), level4::commands(), level5::commands(), level6::commands(), level8::commands()];
    levels.into_iter().flatten().map(envelope).collect()
}

pub fn author() -> EventAuthor {
    EventAuthor { way: EventOrigin::Form, user: "u".to_owned(), address: "::1".to_owned(), request: "r".to_owned() }
}

pub fn event() -> BucketEvent {
    BucketEvent {
        kind: EventKind::PutAcl,
        at_ms: 1 << 40,
        place: VersionId { log_index: 300, position: 2 },
        ordinal: 999,
        bucket: "b".to_owned(),
        owner: OWNER,
        region: "r".to_owned(),
        key: "k".to_owned(),
        object: Some((5, ETAG)),
        version: Some(VersionId { log_index: 300, position: 1 }),
        rule: "i".to_owned(),
        author: author(),
    }
}

pub fn feed() -> EventFeed {
    EventFeed { bucket: BucketId(7), began: 1, first: 2, next: 3, until_ms: 4 }
}

pub fn event_queue() -> EventQueue {
    EventQueue { first: 300, next: 301, lost: 5, server: u64::MAX, until_ms: 1 << 40 }
}

/// Returns sample command results of most kinds.
pub fn results() -> Vec<Result<CommandOutcome, Rejection>> {
    vec![
        Ok(CommandOutcome::Done),
        Ok(CommandOutcome::Version(Box::new(version()))),
        Ok(CommandOutcome::VersionV1(Box::new(version_v1()))),
        Ok(CommandOutcome::VersionV2(Box::new(version_v2()))),
        Ok(CommandOutcome::Deletions(vec![Ok(DeleteOutcome::Nothing), Err(Rejection::NoSuchKey)])),
        Ok(CommandOutcome::Deleted(vec![Ok(true), Err(Rejection::PreconditionFailed)])),
        Ok(CommandOutcome::Part(Box::new(part()))),
        Ok(CommandOutcome::Progress { taken: 300, more: true }),
        Ok(CommandOutcome::User(Box::new(user()))),
        Ok(CommandOutcome::Map(Box::new(changing_map()))),
        Ok(CommandOutcome::Settings(300)),
        Err(Rejection::SettingsChanged),
        Err(Rejection::BucketTaken(Box::new(directory_entry()))),
        Err(Rejection::InUse),
        Err(Rejection::NoSuchPolicy),
        Err(Rejection::NoSuchGroup),
        Err(Rejection::NoSuchAccessKey),
        Err(Rejection::LimitExceeded),
        Err(Rejection::NoSuchRole),
        Err(Rejection::QuotaExceeded),
    ]
}

pub fn rights() -> UserRights {
    let inline = vec![("i".to_owned(), "t".to_owned())];
    UserRights { disabled: true, policies: vec!["p".to_owned()], inline }
}

pub fn usage() -> BucketUsage {
    let quota = Quota { bytes: Some(300), objects: None };
    BucketUsage { quota, bytes: 5, objects: 2, counts_from: Some("k".to_owned()) }
}

pub fn access_key() -> AccessKey {
    AccessKey {
        access_key: "a".to_owned(),
        secret_key: "s".to_owned(),
        user: OWNER,
        description: "d".to_owned(),
        created_ms: 5,
        disabled: true,
        expires_ms: Some(300),
        policy: Some("p".to_owned()),
    }
}

pub fn key_change() -> AccessKeyChange {
    AccessKeyChange { disabled: None, expires_ms: Some(None), policy: Some(Some("p".to_owned())), description: None }
}

pub fn group() -> IamGroup {
    let UserRights { policies, inline, .. } = rights();
    let members = vec![OWNER, UserId([2; 16])];
    IamGroup { name: "g".to_owned(), created_ms: 5, members, policies, inline, disabled: true }
}

pub fn role() -> IamRole {
    let UserRights { policies, inline, .. } = rights();
    IamRole {
        id: OWNER,
        name: "r".to_owned(),
        created_ms: 5,
        description: "d".to_owned(),
        trust: "t".to_owned(),
        max_session_seconds: 3_600,
        policies,
        inline,
    }
}

pub fn role_change() -> RoleChange {
    RoleChange { description: None, trust: Some("t".to_owned()), max_session_seconds: Some(900) }
}

pub fn policy() -> NamedPolicy {
    NamedPolicy { name: "n".to_owned(), text: "t".to_owned(), created_ms: 5, updated_ms: 300 }
}

pub fn provider() -> OidcProvider {
    let client_ids = vec!["c".to_owned()];
    let thumbprints = vec!["t".to_owned()];
    OidcProvider { name: "n".to_owned(), client_ids, thumbprints, created_ms: 300 }
}

pub fn details() -> NamedEntityDetails {
    let details = EntityDetails {
        path: "/p/".into(),
        description: "d".to_owned(),
        tags: vec![("k".to_owned(), "v".to_owned())],
        first_name: Some("f".to_owned()),
        default_version: 2,
        last_version: 300,
        other_versions: vec![PolicyVersion { number: 3, text: "t".to_owned(), created_ms: 5 }],
    };
    (IamEntityKind::Policy, "n".to_owned(), details)
}
