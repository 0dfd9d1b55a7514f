//! Names the variants of release 0.4.0's public enums, with their fields in parentheses.

use cairn_storage::*;

macro_rules! variants {
    ($($type:ty => { $($name:ident $(($($field:ident)*))?)* })*) => { $({
        type Enum<'a> = $type;
        $(let _ = |value: &Enum| matches!(value, Enum::$name { $($($field: _,)*)? .. });)*
    })* };
}

#[test]
fn variants_exist() {
    variants! {
        chunk::ChunkError => { Io(what source) NewerFormat(path found known) NotAStore(path why) InUse(path) Index
            Unusable }
        chunk::DiskStep => { Chunk Skipped Finished }
        chunk::Worklist => { New Garbage Placement }
        client::DiskError => { NotFound Corrupt Unreadable Full Busy Unavailable Refused }
        client::ServiceError => { Unavailable Busy Full Refused WrongCluster }
        client::remote::CallError => { NotSent Unreachable Unauthorized Typed(code text) Refused }
        client::remote::ConnectError => { NoAddress Refused Unreachable }
        client::upgrade::UpgradeError => { Blocked Interrupted Service }
        cluster::Founding => { Cluster(groups) Node }
        cluster::StartError => { NoDirectory Locked GivenTwice Foreign NewerFormat(path format known) NewerLevel(path
            level) OtherCluster(path found other expected) SameDisk(path other disk) LeftOut Join Recovery
            FormationCutOff(expected given) NoDisk SecretTooShort Directory(path message) Listen(address source)
            Metadata Settings }
        cluster::ballot::Next => { Wait Change Form }
        cluster::controller::Standing => { Runs Lost Broken }
        cluster::identity::Found => { Missing Empty Disk Unreadable }
        cluster::peers::Conflict => { SameNode }
        memory::Part => { Uploads Responses Connections ChunkCache ReadCache BlockCache WriteBuffers RaftLog PeerChunks
            IdleBuffers Queues }
        meta::Answer => { Map User Users Directory DirectoryList(entries more) Bucket Object(settings object marker)
            Chunks ObjectParts(settings record parts more total) List(settings entries more) Upload(settings upload)
            Parts(settings upload parts more) Uploads(settings entries more) Referenced References Repairs SealedBuckets
            Statistics Invalid Referrers Clock(time_ms grace_ms) Collectable(referenced grace_ms)
            BucketSettings(settings values) UserTable(epoch table) TooLarge Versions(settings entries more) Buckets
            Usage EventQueues Events(queue events) Annotations(settings record marker entries more) OfUser(share
            open_uploads) Bookmark Feeds Pressure LeasedObject(settings object marker lease) Level DueGarbage(hashes
            limit) History Replication Backup Export BackupDestinations Garbage SpaceUsage Shareable UnfinishedRestore
            PendingWrites }
        meta::Command => { Nothing Root CreateBucket(bucket) SealBucket(bucket) PurgeBucket(bucket limit)
            PutObjectV1(bucket key condition owner size etag checksum attributes body) CopyObjectV1(source_bucket
            source_key source_version bucket key condition owner attributes inline_id checksum) DeleteObjects(bucket
            targets) CreateUploadV1(bucket key upload owner attributes checksum) PutPart(bucket key upload number id
            size md5 checksum body) CompleteUpload(bucket key upload condition parts manifest size etag checksum
            request_digest) AbortUpload(bucket key upload) CollectGarbage(limit grace_ms) QueueRepair(hashes known)
            FinishRepair(done) SetGrace(grace_ms) ResetClock SetBucketSetting(bucket setting value) PutObject(bucket key
            condition owner size etag checksum attributes body) CopyObject(source_bucket source_key source_version
            bucket key condition owner attributes labels inline_id checksum) CreateUpload(bucket key upload owner
            attributes checksum) CreateBucketWith(bucket settings) SetLabel(bucket key version label expected value)
            DeleteVersions(bucket owner targets bypass) SetLock(bucket key version change bypass)
            CreateUploadWithin(bucket key upload owner attributes checksum most) ExpireVersions(bucket owner targets)
            RenameObject(bucket source_key source_version key replaces remembered) SetQuota(bucket quota)
            ServeEvents(target server delivered) AppendObject(bucket key condition version moved size part_checksum body
            manifest etag checksum) CreateUploadBy(bucket key upload owner attributes checksum most user most_of_user)
            SetAnnotation PutAnnotated Share(user change) SetBookmark(bucket bookmark) Listen(buckets) Iam(judged
            command) SetLevel(level) Backup History Replication Garbage CopyChunks StorePart Pending }
        meta::MetaError => { Database MissingColumnFamily Corrupt(what key) NewerSchema(found known) BadSnapshot
            Transfer }
        meta::Outcome => { Done Bucket VersionV1 Deleted Part Progress(taken more) Directory MapV1 User Map Settings
            VersionV2 Version Deletions Created(at_ms version) Share History AlreadyReplicated Round }
        meta::Query => { Map UserByAccessKey(access_key) UserById(id) Users Directory(name) DirectoryList(owner prefix
            after limit) DirectoryUnfinished Bucket(bucket) Object(bucket key which wanted limit) Chunks(manifest offset
            limit) ObjectParts(bucket key which after limit) List(bucket prefix delimiter from limit) Upload(bucket key
            upload) Parts(bucket key upload after limit) Uploads(bucket prefix delimiter from after_upload limit)
            Referenced(hashes) References(after limit) Repairs(limit) SealedBuckets Statistics Referrers(hashes limit)
            Clock Collectable(hashes) BucketSettings(bucket) UserTable(known) Versions(bucket prefix delimiter from
            after limit) BucketsWith(setting) Usage(bucket) EventQueues Events(target limit) Annotations(bucket key
            which prefix after limit with_bytes) OfUser(user) Bookmark(bucket) Feeds(cursors limit) UserEpoch(known)
            Pressure LeasedObject Level Needed(hashes) DueGarbage(now_ms grace_ms limit) History Replication Backup
            Export BackupDestinations Garbage SpaceUsage Shareable(manifest range) UnfinishedRestore PendingWrites
            PendingChunks(limit) }
        meta::Rejection => { UnknownBucket BucketNotEmpty NoSuchKey PreconditionFailed NoSuchUpload UploadChanged
            SourceChanged TouchTooOld OperationTooOld Exists NoSuchUser UserHasBuckets BucketTaken MapChanged Invalid
            SettingsChanged InUse NoSuchPolicy NoSuchGroup NoSuchAccessKey LimitExceeded Locked NoSuchRole QuotaExceeded
            TooManyUploads ShareExceeded NoSuchProvider LevelTooLow Damaged History }
        meta::RootCommand => { FormClusterV1(map) ReplaceMapV1(expected map) AddUser(user) SetRootUser(user)
            RemoveUser(name) ReserveBucket(name owner region group) ActivateBucket(name bucket) FreeBucket(name bucket)
            FormCluster(map) ReplaceMap(expected map) PutPolicy(name text) RemovePolicy(name) PutGroup(name)
            RemoveGroup(name) SetMember(group user member) Attach(holder policy attached builtin) SetInline(holder name
            text) SetUserDisabled(user disabled) AddKey(key) SetKey(access_key disabled expires_ms policy description)
            RemoveKey(access_key) GiveUpBucket(name bucket) CreatePolicy(name text) RemoveBareUser(name)
            SealAnew(secret_keys) AddRole(role) SetRole(name change) RemoveRole(name) SetSecret(access_key secret_key)
            SetGroupDisabled(group disabled) ChangeKey(access_key change) Create(new path tags) CreateKey(key)
            Tag(entity name set remove) Rename(entity name new_name new_path) AddPolicyVersion(name text as_default)
            SetDefaultPolicyVersion(name version) RemovePolicyVersion(name version) RemoveBarePolicy(name)
            ChangeProvider(name change) RemoveProvider(name) ChangePressure ReclaimBucket(bucket group incarnation)
            SettleBucket(entry keep) }
        meta::Scope<'a> => { Bucket Key }
        meta::archive::StoredSecret => { SecretKey BucketKeys Object }
        meta::command::Deletion => { Nothing Removed(version null marker) Marked(version null) }
        meta::command::Holder => { User Group Role }
        meta::command::LockChange => { LegalHold Retention }
        meta::command::NewBody => { Empty Inline(id bytes) Chunks(id chunks disks acknowledged homes oldest_touch_age_ms
            round is_pending) }
        meta::command::NewEntity => { User Group Role Policy(name text description) Provider }
        meta::command::Replaces => { Anything Nothing Version }
        meta::command::WriteCondition => { Always Absent Exists ETag NotETag }
        meta::commands::Written<u8> => { New AlreadyReplicated }
        meta::lifecycle::Expiration => { Days Date DeleteMarkers }
        meta::lifecycle::When => { Days Date Noncurrent }
        meta::query::ListEntry => { Key CommonPrefix }
        meta::query::ListFrom => { Start AfterKey AfterPrefix }
        meta::query::UploadEntry => { Upload CommonPrefix }
        meta::query::UploadState => { Unknown Open Completed }
        meta::query::VersionEntry => { Version(key record is_latest) CommonPrefix }
        meta::query::Wanted => { Nothing All From Between Suffix Part PartHead }
        meta::query::WantedBytes => { Nothing Unsatisfiable Inline(bytes first last part) Chunks(spans first last part)
            }
        meta::record::Body => { Empty Inline Manifest DeleteMarker }
        meta::record::ChecksumAlgorithm => { Crc32 Crc32c Crc64Nvme Sha1 Sha256 Sha512 Md5 XxHash64 XxHash3 XxHash128 }
        meta::record::ChecksumKind => { FullObject Composite }
        meta::record::DirectoryState => { Creating Active Undeleting(incarnation) }
        meta::record::Entity => { User Group Role Policy Provider }
        meta::record::Label => { Acl Lock Tags Initiator Encryption StorageClass Annotations Replication Lineage }
        meta::record::LockMode => { Governance Compliance }
        meta::record::Origin => { Request Form Copy Lifecycle }
        meta::record::Period => { Days Years }
        meta::record::ProviderChange => { AddClientId RemoveClientId Thumbprints }
        meta::record::Setting => { Policy PublicAccessBlock OwnershipControls Acl Tagging Cors Versioning ObjectLock
            Lifecycle Grants Encryption Keys Logging Website Notification Inventory Metrics Analytics Listened Abac
            Replication Fork StorageRules }
        meta::record::ShareChange => { Quota Lower(ticket spare) Allot(ticket allotted is_provisional) }
        meta::record::VersionSelector => { Current Null Id Noncurrent }
        meta::record::Versioning => { Unversioned Enabled Suspended }
        node::MoveKind => { Copy(bytes) Adopt Replace(why) }
        node::OfflineError => { Directory NotADisk Chunks }
        queue::Size => { Small Large }
        raft::ChangeError => { Unavailable Refused }
        raft::OpenError => { Format LostWrites(path promised found) BadRecord(path file offset) Database(path source)
            Io(path source) }
        raft::Origin => { New Existing }
        raft::Reclaimed => { Done Blocked More }
        raft::Room => { Ample Short Starved }
        raft::StartError => { Lost(group replica why) Refused(group replica why) Broken(group replica why) Failed(group
            replica why) }
        raft::StoreError => { Disk State }
        raft::Urgency => { Busy Idle Short }
        seal::KeyFileError => { Encoding TooShort UnterminatedPem NoKey Seal }
        seal::SealError => { KeyTooShort NoKey OtherKey Damaged Cipher NoIntendedKey }
        supervisor::faults::Fault => { Panic Stall }
        text_file::Problem => { Io TooLarge NotPrivate NotUtf8 Nul BrokenUtf16 Utf32 NotPem }
        types::Compression => { Off Zstd }
        types::Dedup => { Fixed Content }
        types::DiskState => { Active Draining Out Removed }
        types::Form => { Copies Shards }
        types::PressureChange => { Percent GraceMs Active }
        types::Relation => { Same Older Newer Foreign }
        wire::AuthError => { Missing Release Skewed Wrong Replayed OtherRun }
        wire::MetadataCheck => { Running Done Failed }
        wire::Protocol => { Plain Http1 Http2 Http3 }
        wire::Requested => { Never Waiting Running Done Failed }
        wire::Stale => { OtherCluster Older Newer Foreign OldDisk Removed UnknownLife }
        wire::auth::SignedBody<'a> => { Small Chunk }
        wire::message::MessageError => { Version Malformed }
    }
}
