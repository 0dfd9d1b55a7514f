use cairn_storage_api::meta::CacheScope;
use cairn_storage_api::meta::command::{CommandBatch, CompletedPartRef, DeleteTarget};
use cairn_storage_api::meta::query::{ByteSelection, ListEntry, ListFrom, LocatedBytes, Query, VersionEntry};
use cairn_storage_api::meta::record::{LockMode, ObjectAttributes, Retention, VersionLabel};
use cairn_storage_base::types::{ClusterLevel, ManifestId};
use proptest::prelude::*;

use self::steps::{CommandRecipe, any_entry};
use super::*;
use crate::check::check_invariants;
use crate::store::GroupStore;
use crate::testing::{START_MS, chunked_body, create_bucket_command, dump_records, etag, fresh_store};

#[path = "copies_test.rs"]
mod copies_tests;
#[path = "history_test.rs"]
mod history_tests;
#[path = "imports_test.rs"]
mod imports_tests;
#[path = "quota_test.rs"]
mod quota_tests;
#[path = "steps_test.rs"]
mod steps;

const BUCKETS: [BucketId; 3] = [BucketId(1), BucketId(2), BucketId(3)];
const KEYS: [&str; 4] = ["a", "a/", "a\0", "ÿ"];

fn bucket_and_key(key_choice: u8) -> (BucketId, String) {
    let bucket = key_choice / 4;
    let key = key_choice % 4;
    // Most things happen in one bucket.
    (BUCKETS[usize::from(if bucket < 48 { 0 } else { bucket % 3 })], KEYS[usize::from(key)].to_owned())
}

fn content_from_response(bytes: LocatedBytes) -> ModelContent {
    match bytes {
        LocatedBytes::Inline { bytes, .. } => ModelContent { inline: bytes, chunks: Vec::new() },
        LocatedBytes::Chunks { spans, .. } => {
            ModelContent { inline: Bytes::new(), chunks: spans.iter().map(|span| (span.hash, span.len)).collect() }
        }
        other => panic!("{other:?}"),
    }
}

struct ModelRun {
    store: GroupStore,
    model: ReferenceModel,
    now: u64,
    log: Vec<(u64, CommandBatch)>,
    ids: u64,
    /// Every upload ever created.
    uploads: Vec<(BucketId, String, UploadId)>,
    sent: Vec<CommandEnvelope>,
}

impl ModelRun {
    fn new() -> Self {
        let store = fresh_store();
        let model = ReferenceModel::default();
        let log = Vec::new();
        let mut run = Self { store, model, now: START_MS, log, ids: 0, uploads: Vec::new(), sent: Vec::new() };
        let commands = BUCKETS[..2].iter().map(|bucket| create_bucket_command(*bucket)).collect();
        run.apply_commands(commands);
        run.apply_commands(vec![Command::SetLevel { level: ClusterLevel::V4 }]);
        run
    }

    fn next_id(&mut self) -> ManifestId {
        self.ids += 1;
        ManifestId(u128::from(self.ids).to_be_bytes())
    }

    fn pick_condition(&self, condition: u8, object: &(BucketId, String)) -> WriteCondition {
        match condition {
            0..20 => WriteCondition::Absent,
            20..40 => WriteCondition::Exists,
            40..60 => match self.model.current_version(object) {
                Some((record, _)) => WriteCondition::ETag(record.etag),
                None => WriteCondition::ETag(etag(0)),
            },
            60..70 => WriteCondition::ETag(etag(u64::MAX)),
            70..75 => {
                WriteCondition::NotETag(self.model.current_version(object).map_or(etag(0), |(record, _)| record.etag))
            }
            75..80 => WriteCondition::NotETag(etag(u64::MAX)),
            _ => WriteCondition::Always,
        }
    }

    /// Picks a version of a key, which may not exist.
    fn pick_version(&self, choice: u8, object_key: &(BucketId, String)) -> VersionSelector {
        let versions = self.model.versions.get(object_key).map(Vec::as_slice).unwrap_or_default();
        match choice {
            0..100 => VersionSelector::Current,
            100..140 => VersionSelector::Null,
            _ => versions
                .get(usize::from(choice) % 4)
                .map_or(VersionSelector::Null, |(record, _)| VersionSelector::Id(record.version)),
        }
    }

    fn pick_upload(&self, upload: u8) -> Option<(BucketId, String, UploadId)> {
        let upload = usize::from(upload) % self.uploads.len().max(1);
        self.uploads.get(self.uploads.len().checked_sub(1 + upload.min(3))?).cloned()
    }

    fn command_for_step(&mut self, step: CommandRecipe) -> Option<Command> {
        Some(match step {
            CommandRecipe::Put { place: key_choice, body, condition } => {
                let object_key = bucket_and_key(key_choice);
                let condition = self.pick_condition(condition, &object_key);
                let id = self.next_id();
                let (body, size) = match body % 4 {
                    0 => (NewBody::Empty, 0),
                    1 => (NewBody::Inline { id, bytes: vec![body; 1 + usize::from(body)].into() }, 1 + u64::from(body)),
                    _ => chunked_body(id, &vec![u32::from(body); 1 + usize::from(body % 3)]),
                };
                Command::PutObject {
                    bucket: object_key.0,
                    key: object_key.1,
                    condition,
                    owner: UserId([9; 16]),
                    size,
                    etag: etag(self.ids),
                    checksum: None,
                    attributes: ObjectAttributes { content_type: Some(format!("type/{size}")), ..Default::default() },
                    body,
                }
            }
            CommandRecipe::Append { place: key_choice, chunks: count, stale, condition } => {
                let object_key = bucket_and_key(key_choice);
                let condition = self.pick_condition(condition, &object_key);
                let old = self.model.current_version(&object_key).map(|(record, _)| record.clone());
                let moved = old.as_ref().filter(|old| matches!(old.body, StoredBody::Inline(_))).map(|old| old.size);
                let moved = moved.map(|size| chunked_body(self.next_id(), &[u32::try_from(size).unwrap()]).0);
                let lens = vec![u32::from(key_choice) + 1; usize::from(count)];
                let (body, size) = if count == 0 { (NewBody::Empty, 0) } else { chunked_body(self.next_id(), &lens) };
                Command::AppendObject {
                    bucket: object_key.0,
                    key: object_key.1,
                    condition,
                    version: old.filter(|_| !stale).map(|old| old.version).unwrap_or_default(),
                    moved,
                    size,
                    part_checksum: None,
                    body,
                    manifest: self.next_id(),
                    etag: etag(self.ids),
                    checksum: None,
                }
            }
            CommandRecipe::Copy { from, to, stale, condition } => {
                let from = bucket_and_key(from);
                let to = bucket_and_key(to);
                let existing = self.model.find_version(&from, self.pick_version(condition, &from));
                let version = existing.map(|(record, _)| record.version);
                Command::CopyObject {
                    source_bucket: from.0,
                    source_key: from.1,
                    source_version: version.filter(|_| !stale).unwrap_or_default(),
                    bucket: to.0,
                    condition: self.pick_condition(condition, &to),
                    key: to.1,
                    owner: UserId([8; 16]),
                    attributes: None,
                    labels: if stale { Vec::new() } else { vec![(VersionLabel::Acl, Bytes::from_static(b"copied"))] },
                    inline_id: self.next_id(),
                    checksum: None,
                }
            }
            CommandRecipe::Rename { from, to, stale, replaces } => {
                let (bucket, source_key) = bucket_and_key(from);
                let (_, key) = bucket_and_key(to);
                let version_of = |key: &String| Some(self.model.current_version(&(bucket, key.clone()))?.0.version);
                let source_version = version_of(&source_key).filter(|_| !stale).unwrap_or_default();
                let replaces = match (replaces % 4, version_of(&key)) {
                    (0, _) | (1, None) => RenameOverwrite::Nothing,
                    (1, Some(version)) => RenameOverwrite::Version(version),
                    _ => RenameOverwrite::Anything,
                };
                let remembered = (source_version.log_index % 2 == 0).then(|| (UploadId(self.next_id().0), [1; 32]));
                Command::RenameObject { bucket, source_key, source_version, key, replaces, remembered }
            }
            CommandRecipe::Label { place: key_choice, value, stale } => {
                let (bucket, key) = bucket_and_key(key_choice);
                let object_key = (bucket, key.clone());
                let record = self
                    .model
                    .find_version(&object_key, self.pick_version(value, &object_key))
                    .map(|(record, _)| record);
                let expected = record.and_then(|record| record.attributes.label(VersionLabel::Acl)).cloned();
                // Sometimes use the wrong version, and sometimes the wrong value.
                let expected = expected.filter(|_| !stale || value % 2 == 0);
                let version = record.map(|record| record.version).filter(|_| !stale || value % 2 == 1);
                let version = version.unwrap_or_default();
                let value = (value > 50).then(|| vec![value].into());
                Command::SetLabel { bucket, key, version, label: VersionLabel::Acl, expected, value }
            }
            CommandRecipe::Lock { place: key_choice, value, bypass } => {
                let object_key = bucket_and_key(key_choice);
                let version = self
                    .model
                    .find_version(&object_key, self.pick_version(value, &object_key))
                    .map(|(record, _)| record.version);
                let mode = if value % 2 == 0 { LockMode::Governance } else { LockMode::Compliance };
                let change = match value % 5 {
                    0 => LockChange::LegalHold(value % 3 == 0),
                    1 => LockChange::Retention(None),
                    _ => LockChange::Retention(Some(Retention { mode, until_ms: self.now + u64::from(value) * 20 })),
                };
                Command::SetLock {
                    bucket: object_key.0,
                    key: object_key.1,
                    version: version.unwrap_or_default(),
                    change,
                    bypass,
                }
            }
            CommandRecipe::Delete { places: key_choices, condition, which: selector } => {
                let bucket = bucket_and_key(key_choices[0]).0;
                let target = |key_choice: &u8| {
                    let key = bucket_and_key(*key_choice).1;
                    let condition = match self.pick_condition(condition, &(bucket, key.clone())) {
                        WriteCondition::Absent | WriteCondition::NotETag(_) => WriteCondition::Always,
                        other => other,
                    };
                    let selector = self.pick_version(selector, &(bucket, key.clone()));
                    (DeleteTarget { key, condition, modified_ms: None, size: None }, selector)
                };
                let targets = key_choices.iter().map(target).collect();
                Command::DeleteVersions { bucket, owner: UserId([7; 16]), targets, bypass: condition % 2 == 0 }
            }
            CommandRecipe::CreateUpload { place: key_choice } => {
                let (bucket, key) = bucket_and_key(key_choice);
                let upload = UploadId(self.next_id().0);
                self.uploads.push((bucket, key.clone(), upload));
                Command::CreateUploadBy {
                    bucket,
                    key,
                    upload,
                    owner: UserId([9; 16]),
                    attributes: ObjectAttributes::default(),
                    checksum: None,
                    most: u32::from(key_choice % 4),
                    user: UserId([key_choice % 3; 16]),
                    most_of_user: 0,
                }
            }
            CommandRecipe::PutPart { upload, number, chunks: count } => {
                let (bucket, key, upload) = self.pick_upload(upload)?;
                let id = self.next_id();
                let lens = vec![u32::from(number); usize::from(count)];
                let (body, size) = if lens.is_empty() { (NewBody::Empty, 0) } else { chunked_body(id, &lens) };
                let md5 = [number; 16];
                let number = u16::from(number);
                Command::PutPart { bucket, key, upload, number, id, size, md5, checksum: None, body }
            }
            CommandRecipe::Complete { upload, pick, stale, condition } => {
                let object_key = self.pick_upload(upload)?;
                let condition = self.pick_condition(condition, &(object_key.0, object_key.1.clone()));
                let open = self.model.uploads.get(&object_key);
                let records = open.into_iter().flat_map(|open| open.parts.values()).map(|(record, _)| record);
                let picked: Vec<_> = records.filter(|record| pick >> record.number & 1 == 0).collect();
                let part_ref = |record: &&PartRecord| CompletedPartRef { number: record.number, id: record.id };
                let mut parts: Vec<_> = picked.iter().map(part_ref).collect();
                let size = picked.iter().map(|record| record.size).sum();
                if parts.is_empty() || stale {
                    parts.push(CompletedPartRef { number: 7, id: ManifestId([0xee; 16]) });
                }
                Command::CompleteUpload {
                    bucket: object_key.0,
                    key: object_key.1,
                    upload: object_key.2,
                    condition,
                    parts,
                    manifest: self.next_id(),
                    size,
                    etag: etag(self.ids),
                    checksum: None,
                    request_digest: [1; 32],
                }
            }
            CommandRecipe::Abort { upload } => {
                let (bucket, key, upload) = self.pick_upload(upload)?;
                Command::AbortUpload { bucket, key, upload }
            }
            CommandRecipe::Collect { limit, grace_ms } => Command::CollectGarbage { limit, grace_ms },
            CommandRecipe::Bucket { bucket, what } => {
                let bucket = BUCKETS[usize::from(bucket % 3)];
                match what % 3 {
                    0 => create_bucket_command(bucket),
                    1 => Command::SealBucket { bucket },
                    _ => Command::PurgeBucket { bucket, limit: 10_000 },
                }
            }
            CommandRecipe::Setting { bucket, setting, value } => {
                let bucket = bucket_and_key(bucket).0;
                let setting = BucketSetting::ALL[usize::from(setting) % BucketSetting::ALL.len()];
                if setting == BucketSetting::Replication {
                    return None;
                }
                // Use few values, so that some commands change nothing.
                let value = match (setting, value % 3) {
                    (_, 0) => None,
                    (BucketSetting::Versioning, 1) => Some(Bytes::from_static(b"Enabled")),
                    (BucketSetting::Versioning, _) => Some(Bytes::from_static(b"Suspended")),
                    (_, value) => Some(vec![value; usize::from(value)].into()),
                };
                Command::SetBucketSetting { bucket, setting, value }
            }
            CommandRecipe::Quota { bucket, objects, bytes } => {
                let bound = |of: u8, by: u64| (!of.is_multiple_of(4)).then_some(u64::from(of) * by);
                let quota = Quota { objects: bound(objects % 12, 1), bytes: bound(bytes, 8) };
                Command::SetQuota { bucket: bucket_and_key(bucket).0, quota: (bucket % 3 > 0).then_some(quota) }
            }
            CommandRecipe::History { bucket, what, point, pick } => {
                self.history_step(bucket_and_key(bucket).0, what, point, pick)
            }
            CommandRecipe::Repeat { .. } => return None,
        })
    }

    /// Applies the steps as one entry, and compares the results with the model's.
    fn apply_steps(&mut self, steps: Vec<CommandRecipe>) {
        let index = self.log.len() as u64 + 1;
        self.model.begin_entry(self.now);
        let mut envelopes = Vec::new();
        let mut expected = Vec::new();
        for step in steps {
            let envelope = match step {
                CommandRecipe::Repeat { back } => match self.sent.iter().rev().nth(usize::from(back % 16)) {
                    Some(envelope) => envelope.clone(),
                    None => continue,
                },
                step => {
                    let Some(command) = self.command_for_step(step) else { continue };
                    self.ids += 1;
                    // Most commands carry the current settings epoch, and some a different one.
                    let epoch = |bucket| match self.ids % 16 {
                        0 => Some((bucket, self.ids / 16 % 4)),
                        1..8 => Some((bucket, self.model.settings_epoch(bucket))),
                        _ => None,
                    };
                    let bucket = BUCKETS[usize::try_from(self.ids / 3 % 3).unwrap()];
                    let settings_epochs = epoch(bucket).into_iter().collect();
                    CommandEnvelope {
                        operation: OperationId { issued_ms: self.now, random: self.ids },
                        command,
                        judged: settings_epochs,
                        author: None,
                    }
                }
            };
            let log_position = VersionId { log_index: index, position: envelopes.len() as u32 };
            expected.push(self.model.apply(log_position, &envelope));
            self.sent.push(envelope.clone());
            envelopes.push(envelope);
        }
        self.apply_and_compare(index, envelopes, expected);
    }

    fn apply_commands(&mut self, commands: Vec<Command>) {
        let index = self.log.len() as u64 + 1;
        self.model.begin_entry(self.now);
        let mut envelopes = Vec::new();
        let mut expected = Vec::new();
        for command in commands {
            self.ids += 1;
            let operation = OperationId { issued_ms: self.now, random: self.ids };
            let envelope = CommandEnvelope { operation, command, judged: Vec::new(), author: None };
            let log_position = VersionId { log_index: index, position: envelopes.len() as u32 };
            expected.push(self.model.apply(log_position, &envelope));
            envelopes.push(envelope);
        }
        self.apply_and_compare(index, envelopes, expected);
    }

    fn apply_and_compare(&mut self, index: u64, envelopes: Vec<CommandEnvelope>, expected: Vec<ModelResult>) {
        let entry = (index, CommandBatch { stamped_ms: self.now, envelopes });
        let before = self.query_outside_scopes(&entry.1);
        let results = self.store.apply(std::slice::from_ref(&entry), &index.to_be_bytes()).unwrap();
        assert_eq!(self.query_outside_scopes(&entry.1), before, "{entry:?}");
        for ((answer, expected), envelope) in results[0].iter().zip(&expected).zip(&entry.1.envelopes) {
            match (answer, expected) {
                (Ok(CommandOutcome::Progress { .. }), Ok(CommandOutcome::Progress { .. })) => {}
                (Ok(CommandOutcome::Version(record)), Ok(CommandOutcome::Version(expected))) => {
                    assert_eq!(
                        self.model.normalize_record(record),
                        self.model.normalize_record(expected),
                        "{envelope:?}"
                    );
                }
                _ => assert_eq!(answer, expected, "{envelope:?}"),
            }
        }
        self.log.push(entry);
    }

    /// Returns the query results that are outside the commands' declared scopes.
    fn query_outside_scopes(&self, batch: &CommandBatch) -> Vec<cairn_storage_api::meta::QueryResponse> {
        let scopes: Vec<_> = batch.envelopes.iter().flat_map(|envelope| envelope.command.affected_scopes()).collect();
        let objects = BUCKETS.into_iter().flat_map(|bucket| KEYS.map(|key| (bucket, key)));
        objects
            .filter(|_| !batch.envelopes.is_empty())
            .filter(|(bucket, key)| {
                !scopes.contains(&CacheScope::Bucket(*bucket)) && !scopes.contains(&CacheScope::Key(*bucket, key))
            })
            .map(|(bucket, key)| Query::Object {
                bucket,
                key: key.to_owned(),
                which: VersionSelector::Current,
                wanted: ByteSelection::All,
                limit: 1000,
            })
            .map(|query| self.store.query(&query).unwrap())
            .collect()
    }

    /// Compares all readable state with the model.
    fn compare_with_model(&self) {
        for bucket in BUCKETS {
            let query =
                Query::List { bucket, prefix: String::new(), delimiter: None, from: ListFrom::Start, limit: 1000 };
            let cairn_storage_api::meta::QueryResponse::List { entries, .. } = self.store.query(&query).unwrap() else {
                panic!()
            };
            let listed: Vec<_> = entries
                .into_iter()
                .map(|entry| match entry {
                    ListEntry::Key(key, record) => (key, record.version),
                    ListEntry::CommonPrefix(prefix) => panic!("{prefix}"),
                })
                .collect();
            let bucket_keys = || self.model.versions.keys().filter(|(object_key, _)| *object_key == bucket);
            let summarize = |object_key: &(BucketId, String)| {
                Some((object_key.1.clone(), self.model.current_version(object_key)?.0.version))
            };
            assert_eq!(listed, bucket_keys().filter_map(summarize).collect::<Vec<_>>());
            let all: Vec<_> = bucket_keys().flat_map(|object_key| self.model_versions(object_key)).collect();
            for limit in [1, 2, 1000] {
                assert_eq!(self.stored_versions(bucket, limit), all, "pages of {limit}");
            }

            let record = self.model.buckets.get(&bucket).filter(|record| !record.sealed).cloned();
            let expected = self.model.settings.get(&bucket).filter(|_| record.is_some()).cloned().unwrap_or_default();
            let expected = cairn_storage_api::meta::QueryResponse::BucketSettings {
                settings: record.map(|_| expected.epoch),
                values: expected.values.into_iter().collect(),
            };
            assert_eq!(self.store.query(&Query::BucketSettings { bucket }).unwrap(), expected);
        }
        for (object_key, versions) in &self.model.versions {
            let ids = versions.iter().map(|(record, _)| VersionSelector::Id(record.version));
            ids.chain([VersionSelector::Current, VersionSelector::Null])
                .for_each(|selector| self.compare_version(object_key, selector));
        }
    }

    /// The model's version listing: key, version, whether it is the latest, and whether it is a delete marker.
    fn model_versions(&self, object_key: &(BucketId, String)) -> Vec<(String, VersionId, bool, bool)> {
        let versions = self.model.versions[object_key].iter().enumerate();
        let summarize = versions.map(|(key_choice, (record, _))| {
            (object_key.1.clone(), record.version, key_choice == 0, record.is_delete_marker())
        });
        summarize.collect()
    }

    /// Reads the store's listing page by page.
    fn stored_versions(&self, bucket: BucketId, limit: u32) -> Vec<(String, VersionId, bool, bool)> {
        let mut listed = Vec::new();
        let mut from = ListFrom::Start;
        let mut after = None;
        loop {
            let prefix = String::new();
            let delimiter = None;
            let query = Query::Versions { bucket, prefix, delimiter, from, after, limit };
            let cairn_storage_api::meta::QueryResponse::Versions { entries, more, .. } =
                self.store.query(&query).unwrap()
            else {
                panic!()
            };
            for entry in entries {
                let VersionEntry::Version { key, record, is_latest } = entry else { panic!("{entry:?}") };
                listed.push((key, record.version, is_latest, record.is_delete_marker()));
            }
            let Some((key, version, ..)) = listed.last().filter(|_| more) else { return listed };
            (from, after) = (ListFrom::AfterKey(key.clone()), Some(VersionSelector::Id(*version)));
        }
    }

    fn compare_version(&self, object_key: &(BucketId, String), selector: VersionSelector) {
        let (bucket, key) = object_key.clone();
        let query = Query::Object { bucket, key, which: selector, wanted: ByteSelection::All, limit: 1000 };
        let cairn_storage_api::meta::QueryResponse::Object { object, marker, .. } = self.store.query(&query).unwrap()
        else {
            panic!()
        };
        let expected = self.model.find_version(object_key, selector);
        if let Some((record, content)) = expected.filter(|(record, _)| !record.is_delete_marker()) {
            let object = object.unwrap_or_else(|| panic!("{object_key:?} {selector:?}"));
            assert_eq!(self.model.normalize_record(&object.record), self.model.normalize_record(record));
            assert_eq!(content_from_response(object.bytes), *content);
            return;
        }
        assert_eq!(object, None);
        let newest = self.model.versions[object_key].first();
        let hides = match selector {
            VersionSelector::Current => {
                newest.filter(|_| self.model.versioning(object_key.0) != Versioning::Unversioned)
            }
            _ => expected,
        };
        assert_eq!(marker.map(|marker| marker.version), hides.map(|(record, _)| record.version));
    }

    /// Deletes and aborts everything, and collects.
    fn tear_down(&mut self) {
        let delete = |((bucket, key), versions): (&(BucketId, String), &Vec<(VersionRecord, ModelContent)>)| {
            let target =
                DeleteTarget { key: key.clone(), condition: WriteCondition::Always, modified_ms: None, size: None };
            let targets =
                versions.iter().map(|(record, _)| (target.clone(), VersionSelector::Id(record.version))).collect();
            Command::DeleteVersions { bucket: *bucket, owner: UserId::default(), targets, bypass: true }
        };
        let holds = self.model.versions.iter().flat_map(|((bucket, key), versions)| {
            let objects = versions.iter().filter(|(record, _)| !record.is_delete_marker());
            objects.map(|(record, _)| Command::SetLock {
                bucket: *bucket,
                key: key.clone(),
                version: record.version,
                change: LockChange::LegalHold(false),
                bypass: false,
            })
        });
        let holds = holds.collect();
        self.apply_commands(holds);
        // By then every retention has ended.
        self.now += 10_000;
        let mut commands: Vec<_> = self.model.versions.iter().map(delete).collect();
        commands.extend(self.model.uploads.keys().cloned().map(|(bucket, key, upload)| Command::AbortUpload {
            bucket,
            key,
            upload,
        }));
        let deleted = self.model.buckets.values().filter(|record| record.sealed);
        commands.extend(deleted.map(|record| Command::PurgeBucket { bucket: record.id, limit: 10_000 }));
        commands.push(Command::CollectGarbage { limit: 100_000, grace_ms: 0 });
        self.apply_commands(commands);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(24, 96)))]

    #[test]
    fn any_log_matches_the_model_however_it_is_batched(
        entries in prop::collection::vec(any_entry(), 1..60),
        cut in 1..9usize,
    ) {
        let mut run = ModelRun::new();
        for (key_choice, (tick, steps)) in entries.into_iter().enumerate() {
            // A group has an entry at least every minute.
            for _ in 0..tick / 60_000 {
                run.now += 60_000;
                run.apply_commands(Vec::new());
            }
            run.now += tick % 60_000;
            run.apply_steps(steps);
            if key_choice % 8 == 0 {
                check_invariants(&run.store);
            }
        }
        run.compare_with_model();
        check_invariants(&run.store);
        run.tear_down();
        prop_assert_eq!(check_invariants(&run.store), 0);

        // Replay the same log in different batches, with Raft's own entries in between.
        let again = fresh_store();
        for entries in run.log.chunks(cut) {
            again.apply::<CommandBatch>(&[], b"blank").unwrap();
            let (last, _) = entries.last().unwrap();
            again.apply(entries, &last.to_be_bytes()).unwrap();
        }
        prop_assert_eq!(dump_records(&again), dump_records(&run.store));
    }
}
