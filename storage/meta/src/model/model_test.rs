use cairn_storage_api::meta::Scope;
use cairn_storage_api::meta::command::{Batch, DeleteTarget, NamedPart};
use cairn_storage_api::meta::query::{ListEntry, ListFrom, Query, VersionEntry, Wanted, WantedBytes};
use cairn_storage_api::meta::record::{Attributes, Label, LockMode, Retention};
use cairn_storage_base::types::{Level, ManifestId};
use proptest::prelude::*;

use self::steps::{Step, entry};
use super::*;
use crate::check::check;
use crate::store::GroupStore;
use crate::testing::{START_MS, chunks, create_bucket, dump, etag, fresh_store};

#[path = "copies_test.rs"]
mod copies_tests;
#[path = "history_test.rs"]
mod history_tests;
#[path = "quota_test.rs"]
mod quota_tests;
#[path = "steps_test.rs"]
mod steps;

const BUCKETS: [BucketId; 3] = [BucketId(1), BucketId(2), BucketId(3)];
const KEYS: [&str; 4] = ["a", "a/", "a\0", "ÿ"];

fn place_of(place: u8) -> (BucketId, String) {
    let (bucket, key) = (place / 4, place % 4);
    // Most things happen in one bucket.
    (BUCKETS[usize::from(if bucket < 48 { 0 } else { bucket % 3 })], KEYS[usize::from(key)].to_owned())
}

fn content_read(bytes: WantedBytes) -> Content {
    match bytes {
        WantedBytes::Inline { bytes, .. } => Content { inline: bytes, chunks: Vec::new() },
        WantedBytes::Chunks { spans, .. } => {
            Content { inline: Bytes::new(), chunks: spans.iter().map(|span| (span.hash, span.len)).collect() }
        }
        other => panic!("{other:?}"),
    }
}

struct Run {
    store: GroupStore,
    model: Model,
    now: u64,
    log: Vec<(u64, Batch)>,
    ids: u64,
    /// Every upload ever created.
    uploads: Vec<(BucketId, String, UploadId)>,
    sent: Vec<Envelope>,
}

impl Run {
    fn new() -> Self {
        let store = fresh_store();
        let (model, log) = (Model::default(), Vec::new());
        let mut run = Self { store, model, now: START_MS, log, ids: 0, uploads: Vec::new(), sent: Vec::new() };
        let commands = BUCKETS[..2].iter().map(|bucket| create_bucket(*bucket)).collect();
        run.commands(commands);
        run.commands(vec![Command::SetLevel { level: Level::V4 }]);
        run
    }

    fn id(&mut self) -> ManifestId {
        self.ids += 1;
        ManifestId(u128::from(self.ids).to_be_bytes())
    }

    fn condition(&self, condition: u8, place: &(BucketId, String)) -> WriteCondition {
        match condition {
            0..20 => WriteCondition::Absent,
            20..40 => WriteCondition::Exists,
            40..60 => match self.model.current(place) {
                Some((record, _)) => WriteCondition::ETag(record.etag),
                None => WriteCondition::ETag(etag(0)),
            },
            60..70 => WriteCondition::ETag(etag(u64::MAX)),
            70..75 => WriteCondition::NotETag(self.model.current(place).map_or(etag(0), |(record, _)| record.etag)),
            75..80 => WriteCondition::NotETag(etag(u64::MAX)),
            _ => WriteCondition::Always,
        }
    }

    /// Picks a version of a key, which may not exist.
    fn which(&self, which: u8, at: &(BucketId, String)) -> VersionSelector {
        let versions = self.model.versions.get(at).map(Vec::as_slice).unwrap_or_default();
        match which {
            0..100 => VersionSelector::Current,
            100..140 => VersionSelector::Null,
            _ => versions
                .get(usize::from(which) % 4)
                .map_or(VersionSelector::Null, |(record, _)| VersionSelector::Id(record.version)),
        }
    }

    fn upload(&self, upload: u8) -> Option<(BucketId, String, UploadId)> {
        let upload = usize::from(upload) % self.uploads.len().max(1);
        self.uploads.get(self.uploads.len().checked_sub(1 + upload.min(3))?).cloned()
    }

    fn concrete(&mut self, step: Step) -> Option<Command> {
        Some(match step {
            Step::Put { place, body, condition } => {
                let at = place_of(place);
                let condition = self.condition(condition, &at);
                let id = self.id();
                let (body, size) = match body % 4 {
                    0 => (NewBody::Empty, 0),
                    1 => (NewBody::Inline { id, bytes: vec![body; 1 + usize::from(body)].into() }, 1 + u64::from(body)),
                    _ => chunks(id, &vec![u32::from(body); 1 + usize::from(body % 3)]),
                };
                Command::PutObject {
                    bucket: at.0,
                    key: at.1,
                    condition,
                    owner: UserId([9; 16]),
                    size,
                    etag: etag(self.ids),
                    checksum: None,
                    attributes: Attributes { content_type: Some(format!("type/{size}")), ..Default::default() },
                    body,
                }
            }
            Step::Append { place, chunks: count, stale, condition } => {
                let at = place_of(place);
                let condition = self.condition(condition, &at);
                let old = self.model.current(&at).map(|(record, _)| record.clone());
                let moved = old.as_ref().filter(|old| matches!(old.body, Body::Inline(_))).map(|old| old.size);
                let moved = moved.map(|size| chunks(self.id(), &[u32::try_from(size).unwrap()]).0);
                let lens = vec![u32::from(place) + 1; usize::from(count)];
                let (body, size) = if count == 0 { (NewBody::Empty, 0) } else { chunks(self.id(), &lens) };
                Command::AppendObject {
                    bucket: at.0,
                    key: at.1,
                    condition,
                    version: old.filter(|_| !stale).map(|old| old.version).unwrap_or_default(),
                    moved,
                    size,
                    part_checksum: None,
                    body,
                    manifest: self.id(),
                    etag: etag(self.ids),
                    checksum: None,
                }
            }
            Step::Copy { from, to, stale, condition } => {
                let (from, to) = (place_of(from), place_of(to));
                let found = self.model.find(&from, self.which(condition, &from));
                let version = found.map(|(record, _)| record.version);
                Command::CopyObject {
                    source_bucket: from.0,
                    source_key: from.1,
                    source_version: version.filter(|_| !stale).unwrap_or_default(),
                    bucket: to.0,
                    condition: self.condition(condition, &to),
                    key: to.1,
                    owner: UserId([8; 16]),
                    attributes: None,
                    labels: if stale { Vec::new() } else { vec![(Label::Acl, Bytes::from_static(b"copied"))] },
                    inline_id: self.id(),
                    checksum: None,
                }
            }
            Step::Rename { from, to, stale, replaces } => {
                let ((bucket, source_key), (_, key)) = (place_of(from), place_of(to));
                let version_of = |key: &String| Some(self.model.current(&(bucket, key.clone()))?.0.version);
                let source_version = version_of(&source_key).filter(|_| !stale).unwrap_or_default();
                let replaces = match (replaces % 4, version_of(&key)) {
                    (0, _) | (1, None) => Replaces::Nothing,
                    (1, Some(version)) => Replaces::Version(version),
                    _ => Replaces::Anything,
                };
                let remembered = (source_version.log_index % 2 == 0).then(|| (UploadId(self.id().0), [1; 32]));
                Command::RenameObject { bucket, source_key, source_version, key, replaces, remembered }
            }
            Step::Label { place, value, stale } => {
                let (bucket, key) = place_of(place);
                let at = (bucket, key.clone());
                let record = self.model.find(&at, self.which(value, &at)).map(|(record, _)| record);
                let expected = record.and_then(|record| record.attributes.label(Label::Acl)).cloned();
                // Sometimes use the wrong version, and sometimes the wrong value.
                let expected = expected.filter(|_| !stale || value % 2 == 0);
                let version = record.map(|record| record.version).filter(|_| !stale || value % 2 == 1);
                let version = version.unwrap_or_default();
                let value = (value > 50).then(|| vec![value].into());
                Command::SetLabel { bucket, key, version, label: Label::Acl, expected, value }
            }
            Step::Lock { place, value, bypass } => {
                let at = place_of(place);
                let version = self.model.find(&at, self.which(value, &at)).map(|(record, _)| record.version);
                let mode = if value % 2 == 0 { LockMode::Governance } else { LockMode::Compliance };
                let change = match value % 5 {
                    0 => LockChange::LegalHold(value % 3 == 0),
                    1 => LockChange::Retention(None),
                    _ => LockChange::Retention(Some(Retention { mode, until_ms: self.now + u64::from(value) * 20 })),
                };
                Command::SetLock { bucket: at.0, key: at.1, version: version.unwrap_or_default(), change, bypass }
            }
            Step::Delete { places, condition, which } => {
                let bucket = place_of(places[0]).0;
                let target = |place: &u8| {
                    let key = place_of(*place).1;
                    let condition = match self.condition(condition, &(bucket, key.clone())) {
                        WriteCondition::Absent | WriteCondition::NotETag(_) => WriteCondition::Always,
                        other => other,
                    };
                    let which = self.which(which, &(bucket, key.clone()));
                    (DeleteTarget { key, condition, modified_ms: None, size: None }, which)
                };
                let targets = places.iter().map(target).collect();
                Command::DeleteVersions { bucket, owner: UserId([7; 16]), targets, bypass: condition % 2 == 0 }
            }
            Step::CreateUpload { place } => {
                let (bucket, key) = place_of(place);
                let upload = UploadId(self.id().0);
                self.uploads.push((bucket, key.clone(), upload));
                Command::CreateUploadBy {
                    bucket,
                    key,
                    upload,
                    owner: UserId([9; 16]),
                    attributes: Attributes::default(),
                    checksum: None,
                    most: u32::from(place % 4),
                    user: UserId([place % 3; 16]),
                    most_of_user: 0,
                }
            }
            Step::PutPart { upload, number, chunks: count } => {
                let (bucket, key, upload) = self.upload(upload)?;
                let id = self.id();
                let lens = vec![u32::from(number); usize::from(count)];
                let (body, size) = if lens.is_empty() { (NewBody::Empty, 0) } else { chunks(id, &lens) };
                let (number, md5) = (u16::from(number), [number; 16]);
                Command::PutPart { bucket, key, upload, number, id, size, md5, checksum: None, body }
            }
            Step::Complete { upload, pick, stale, condition } => {
                let at = self.upload(upload)?;
                let condition = self.condition(condition, &(at.0, at.1.clone()));
                let open = self.model.uploads.get(&at);
                let records = open.into_iter().flat_map(|open| open.parts.values()).map(|(record, _)| record);
                let picked: Vec<_> = records.filter(|record| pick >> record.number & 1 == 0).collect();
                let named = |record: &&PartRecord| NamedPart { number: record.number, id: record.id };
                let mut parts: Vec<_> = picked.iter().map(named).collect();
                let size = picked.iter().map(|record| record.size).sum();
                if parts.is_empty() || stale {
                    parts.push(NamedPart { number: 7, id: ManifestId([0xee; 16]) });
                }
                Command::CompleteUpload {
                    bucket: at.0,
                    key: at.1,
                    upload: at.2,
                    condition,
                    parts,
                    manifest: self.id(),
                    size,
                    etag: etag(self.ids),
                    checksum: None,
                    request_digest: [1; 32],
                }
            }
            Step::Abort { upload } => {
                let (bucket, key, upload) = self.upload(upload)?;
                Command::AbortUpload { bucket, key, upload }
            }
            Step::Collect { limit, grace_ms } => Command::CollectGarbage { limit, grace_ms },
            Step::Bucket { bucket, what } => {
                let bucket = BUCKETS[usize::from(bucket % 3)];
                match what % 3 {
                    0 => create_bucket(bucket),
                    1 => Command::SealBucket { bucket },
                    _ => Command::PurgeBucket { bucket, limit: 10_000 },
                }
            }
            Step::Setting { bucket, setting, value } => {
                let bucket = place_of(bucket).0;
                let setting = Setting::ALL[usize::from(setting) % Setting::ALL.len()];
                if setting == Setting::Replication {
                    return None;
                }
                // Use few values, so that some commands change nothing.
                let value = match (setting, value % 3) {
                    (_, 0) => None,
                    (Setting::Versioning, 1) => Some(Bytes::from_static(b"Enabled")),
                    (Setting::Versioning, _) => Some(Bytes::from_static(b"Suspended")),
                    (_, value) => Some(vec![value; usize::from(value)].into()),
                };
                Command::SetBucketSetting { bucket, setting, value }
            }
            Step::Quota { bucket, objects, bytes } => {
                let bound = |of: u8, by: u64| (!of.is_multiple_of(4)).then_some(u64::from(of) * by);
                let quota = Quota { objects: bound(objects % 12, 1), bytes: bound(bytes, 8) };
                Command::SetQuota { bucket: place_of(bucket).0, quota: (bucket % 3 > 0).then_some(quota) }
            }
            Step::History { bucket, what, point, pick } => self.history_step(place_of(bucket).0, what, point, pick),
            Step::Repeat { .. } => return None,
        })
    }

    /// Applies the steps as one entry, and compares the results with the model's.
    fn steps(&mut self, steps: Vec<Step>) {
        let index = self.log.len() as u64 + 1;
        self.model.entry(self.now);
        let (mut envelopes, mut expected) = (Vec::new(), Vec::new());
        for step in steps {
            let envelope = match step {
                Step::Repeat { back } => match self.sent.iter().rev().nth(usize::from(back % 16)) {
                    Some(envelope) => envelope.clone(),
                    None => continue,
                },
                step => {
                    let Some(command) = self.concrete(step) else { continue };
                    self.ids += 1;
                    // Most commands carry the current settings epoch, and some a different one.
                    let epoch = |bucket| match self.ids % 16 {
                        0 => Some((bucket, self.ids / 16 % 4)),
                        1..8 => Some((bucket, self.model.epoch(bucket))),
                        _ => None,
                    };
                    let bucket = BUCKETS[usize::try_from(self.ids / 3 % 3).unwrap()];
                    let judged = epoch(bucket).into_iter().collect();
                    Envelope {
                        operation: OperationId { issued_ms: self.now, random: self.ids },
                        command,
                        judged,
                        author: None,
                    }
                }
            };
            let place = VersionId { log_index: index, position: envelopes.len() as u32 };
            expected.push(self.model.apply(place, &envelope));
            self.sent.push(envelope.clone());
            envelopes.push(envelope);
        }
        self.send(index, envelopes, expected);
    }

    fn commands(&mut self, commands: Vec<Command>) {
        let index = self.log.len() as u64 + 1;
        self.model.entry(self.now);
        let (mut envelopes, mut expected) = (Vec::new(), Vec::new());
        for command in commands {
            self.ids += 1;
            let operation = OperationId { issued_ms: self.now, random: self.ids };
            let envelope = Envelope { operation, command, judged: Vec::new(), author: None };
            let place = VersionId { log_index: index, position: envelopes.len() as u32 };
            expected.push(self.model.apply(place, &envelope));
            envelopes.push(envelope);
        }
        self.send(index, envelopes, expected);
    }

    fn send(&mut self, index: u64, envelopes: Vec<Envelope>, expected: Vec<Answer>) {
        let entry = (index, Batch { stamped_ms: self.now, envelopes });
        let before = self.out_of_scope(&entry.1);
        let answers = self.store.apply(std::slice::from_ref(&entry), &index.to_be_bytes()).unwrap();
        assert_eq!(self.out_of_scope(&entry.1), before, "{entry:?}");
        for ((answer, expected), envelope) in answers[0].iter().zip(&expected).zip(&entry.1.envelopes) {
            match (answer, expected) {
                (Ok(Outcome::Progress { .. }), Ok(Outcome::Progress { .. })) => {}
                (Ok(Outcome::Version(record)), Ok(Outcome::Version(expected))) => {
                    assert_eq!(self.model.comparable(record), self.model.comparable(expected), "{envelope:?}");
                }
                _ => assert_eq!(answer, expected, "{envelope:?}"),
            }
        }
        self.log.push(entry);
    }

    /// Returns the query results that are outside the commands' declared scopes.
    fn out_of_scope(&self, batch: &Batch) -> Vec<cairn_storage_api::meta::Answer> {
        let scopes: Vec<_> = batch.envelopes.iter().flat_map(|envelope| envelope.command.scopes()).collect();
        let places = BUCKETS.into_iter().flat_map(|bucket| KEYS.map(|key| (bucket, key)));
        places
            .filter(|_| !batch.envelopes.is_empty())
            .filter(|(bucket, key)| {
                !scopes.contains(&Scope::Bucket(*bucket)) && !scopes.contains(&Scope::Key(*bucket, key))
            })
            .map(|(bucket, key)| Query::Object {
                bucket,
                key: key.to_owned(),
                which: VersionSelector::Current,
                wanted: Wanted::All,
                limit: 1000,
            })
            .map(|query| self.store.query(&query).unwrap())
            .collect()
    }

    /// Compares all readable state with the model.
    fn compare(&self) {
        for bucket in BUCKETS {
            let query =
                Query::List { bucket, prefix: String::new(), delimiter: None, from: ListFrom::Start, limit: 1000 };
            let cairn_storage_api::meta::Answer::List { entries, .. } = self.store.query(&query).unwrap() else {
                panic!()
            };
            let listed: Vec<_> = entries
                .into_iter()
                .map(|entry| match entry {
                    ListEntry::Key(key, record) => (key, record.version),
                    ListEntry::CommonPrefix(prefix) => panic!("{prefix}"),
                })
                .collect();
            let of_bucket = || self.model.versions.keys().filter(|(at, _)| *at == bucket);
            let shown = |at: &(BucketId, String)| Some((at.1.clone(), self.model.current(at)?.0.version));
            assert_eq!(listed, of_bucket().filter_map(shown).collect::<Vec<_>>());
            let all: Vec<_> = of_bucket().flat_map(|at| self.versions_of(at)).collect();
            for limit in [1, 2, 1000] {
                assert_eq!(self.listed_versions(bucket, limit), all, "pages of {limit}");
            }

            let record = self.model.buckets.get(&bucket).filter(|record| !record.sealed).cloned();
            let expected = self.model.settings.get(&bucket).filter(|_| record.is_some()).cloned().unwrap_or_default();
            let expected = cairn_storage_api::meta::Answer::BucketSettings {
                settings: record.map(|_| expected.epoch),
                values: expected.values.into_iter().collect(),
            };
            assert_eq!(self.store.query(&Query::BucketSettings { bucket }).unwrap(), expected);
        }
        for (at, versions) in &self.model.versions {
            let ids = versions.iter().map(|(record, _)| VersionSelector::Id(record.version));
            ids.chain([VersionSelector::Current, VersionSelector::Null])
                .for_each(|which| self.compare_version(at, which));
        }
    }

    /// The model's version listing: key, version, whether it is the latest, and whether it is a delete marker.
    fn versions_of(&self, at: &(BucketId, String)) -> Vec<(String, VersionId, bool, bool)> {
        let versions = self.model.versions[at].iter().enumerate();
        let shown =
            versions.map(|(place, (record, _))| (at.1.clone(), record.version, place == 0, record.is_delete_marker()));
        shown.collect()
    }

    /// Reads the store's listing page by page.
    fn listed_versions(&self, bucket: BucketId, limit: u32) -> Vec<(String, VersionId, bool, bool)> {
        let (mut listed, mut from, mut after) = (Vec::new(), ListFrom::Start, None);
        loop {
            let (prefix, delimiter) = (String::new(), None);
            let query = Query::Versions { bucket, prefix, delimiter, from, after, limit };
            let cairn_storage_api::meta::Answer::Versions { entries, more, .. } = self.store.query(&query).unwrap()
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

    fn compare_version(&self, at: &(BucketId, String), which: VersionSelector) {
        let (bucket, key) = at.clone();
        let query = Query::Object { bucket, key, which, wanted: Wanted::All, limit: 1000 };
        let cairn_storage_api::meta::Answer::Object { object, marker, .. } = self.store.query(&query).unwrap() else {
            panic!()
        };
        let expected = self.model.find(at, which);
        if let Some((record, content)) = expected.filter(|(record, _)| !record.is_delete_marker()) {
            let object = object.unwrap_or_else(|| panic!("{at:?} {which:?}"));
            assert_eq!(self.model.comparable(&object.record), self.model.comparable(record));
            assert_eq!(content_read(object.bytes), *content);
            return;
        }
        assert_eq!(object, None);
        let newest = self.model.versions[at].first();
        let hides = match which {
            VersionSelector::Current => newest.filter(|_| self.model.versioning(at.0) != Versioning::Unversioned),
            _ => expected,
        };
        assert_eq!(marker.map(|marker| marker.version), hides.map(|(record, _)| record.version));
    }

    /// Deletes and aborts everything, and collects.
    fn tear_down(&mut self) {
        let delete = |((bucket, key), versions): (&(BucketId, String), &Vec<(VersionRecord, Content)>)| {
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
        self.commands(holds);
        // By then every retention has ended.
        self.now += 10_000;
        let mut commands: Vec<_> = self.model.versions.iter().map(delete).collect();
        commands.extend(self.model.uploads.keys().cloned().map(|(bucket, key, upload)| Command::AbortUpload {
            bucket,
            key,
            upload,
        }));
        let sealed = self.model.buckets.values().filter(|record| record.sealed);
        commands.extend(sealed.map(|record| Command::PurgeBucket { bucket: record.id, limit: 10_000 }));
        commands.push(Command::CollectGarbage { limit: 100_000, grace_ms: 0 });
        self.commands(commands);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::scaled(24, 96)))]

    #[test]
    fn any_log_matches_the_model_however_it_is_batched(
        entries in prop::collection::vec(entry(), 1..60),
        cut in 1..9usize,
    ) {
        let mut run = Run::new();
        for (place, (tick, steps)) in entries.into_iter().enumerate() {
            // A group has an entry at least every minute.
            for _ in 0..tick / 60_000 {
                run.now += 60_000;
                run.commands(Vec::new());
            }
            run.now += tick % 60_000;
            run.steps(steps);
            if place % 8 == 0 {
                check(&run.store);
            }
        }
        run.compare();
        check(&run.store);
        run.tear_down();
        prop_assert_eq!(check(&run.store), 0);

        // Replay the same log in different batches, with Raft's own entries in between.
        let again = fresh_store();
        for entries in run.log.chunks(cut) {
            again.apply::<Batch>(&[], b"blank").unwrap();
            let (last, _) = entries.last().unwrap();
            again.apply(entries, &last.to_be_bytes()).unwrap();
        }
        prop_assert_eq!(dump(&again), dump(&run.store));
    }
}
