//! `POST restore/buckets/NAME/steps`: writes the versions of a bucket that is being restored.

use std::collections::BTreeMap;

use crate::restore::wire::{
    BucketRestoreStep, ExistingVersions, MAX_KEYS_PER_STEP, RestoreContent, RestoreData, RestoreVersion,
    SettingRestorePhase,
};
use bytes::Bytes;
use cairn_gateway_core::request::HandlerResult;
use cairn_gateway_core::routing::response::json_response;
use cairn_gateway_data::{AgeTimer, with_current_age};
use cairn_gateway_protocol::error::{S3Error, invalid_argument};
use cairn_storage_api::meta::backup::BackupCommand;
use cairn_storage_api::meta::command::{
    CompletedPartRef, DeleteOutcome, DeleteTarget, NewBody, NewContent, SetAnnotation, WriteCondition,
};
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::{ListFrom, ObjectPart, VersionEntry};
use cairn_storage_api::meta::record::{
    BucketSetting, ObjectAttributes, Quota, VersionLabel, VersionRecord, VersionSelector,
};
use cairn_storage_api::meta::replication::ReplicationCommand;
use cairn_storage_api::meta::{Command, Rejection, commands, queries};
use cairn_storage_base::types::{
    ClusterLevel, MAX_CHUNKS_PER_BODY, ManifestId, UnixMillis, UploadId, UserId, VersionId, now_ms,
};
use futures::{StreamExt, TryStreamExt, stream};

use super::target::{RestoringBucket, restore_rejection_to_s3};

/// The number of keys whose versions are counted concurrently.
const CONCURRENT_COUNTS: usize = 32;
/// The number of keys that one step writes concurrently. Their commands share log entries and syncs.
const CONCURRENT_PUTS: usize = 128;
/// The longest object key, in bytes.
const MAX_KEY_LEN: usize = 1024;
/// How far a restored version's time may be ahead of this gateway's clock, in milliseconds.
const MAX_CLOCK_AHEAD_MS: u64 = 60 * 1000;

pub async fn apply_restore_step(mut target: RestoringBucket<'_>, step: BucketRestoreStep) -> HandlerResult {
    match step {
        BucketRestoreStep::Count { keys } if keys.len() <= MAX_KEYS_PER_STEP => {
            let counts =
                stream::iter(keys).map(|key| count_existing_versions(&target, key)).buffered(CONCURRENT_COUNTS);
            return Ok(json_response(counts.try_collect::<Vec<_>>().await?));
        }
        BucketRestoreStep::Put { key, record, content } => {
            return Ok(json_response(
                put_version_with_original_time(&target, RestoreVersion { key, record: *record, content }).await?,
            ));
        }
        BucketRestoreStep::PutMany { versions } if versions.len() <= MAX_KEYS_PER_STEP => {
            put_versions(&target, versions).await?
        }
        BucketRestoreStep::CreateUpload { key, owner, attributes } => {
            return Ok(json_response(create_upload(&target, &key, owner, *attributes).await?));
        }
        BucketRestoreStep::PutPart { key, upload, part, data } => {
            return Ok(json_response(put_part(&target, &key, upload, part, data).await?));
        }
        BucketRestoreStep::Annotate { key, version, name, record, data } => {
            put_annotation_unless_locked(&target, &key, version, &name, *record, data).await?
        }
        BucketRestoreStep::SetModified { key, version, modified_ms } => {
            set_modified_time_and_lineage(&target, &key, version, modified_ms, None).await?
        }
        BucketRestoreStep::SetLineage { key, version, modified_ms, lineage } => {
            set_modified_time_and_lineage(&target, &key, version, modified_ms, Some(lineage)).await?
        }
        BucketRestoreStep::SetVersioning { enabled } => {
            let state = if enabled { "Enabled" } else { "Suspended" };
            target.set_setting(BucketSetting::Versioning, Some(Bytes::from_static(state.as_bytes()))).await?;
        }
        BucketRestoreStep::Checkpoint { after } if after.len() <= MAX_KEY_LEN => {
            target.progress.after = Some(after);
            target.save_progress().await?;
        }
        BucketRestoreStep::Finish { settings, quota } => {
            apply_settings_and_open_bucket(target, settings, quota).await?
        }
        BucketRestoreStep::Count { .. } | BucketRestoreStep::Checkpoint { .. } | BucketRestoreStep::PutMany { .. } => {
            return Err(invalid_argument(
                "The restore request has too many keys or versions, or a key that is too long.",
            ));
        }
    }
    Ok(json_response(()))
}

async fn count_existing_versions(target: &RestoringBucket<'_>, key: String) -> Result<ExistingVersions, S3Error> {
    let mut existing = ExistingVersions::default();
    let mut after = None;
    let mut limit = 2;
    loop {
        let from = after.map_or(ListFrom::Start, |_| ListFrom::AfterKey(key.clone()));
        let query =
            queries::Versions { bucket: target.entry.id, prefix: key.clone(), delimiter: None, from, after, limit };
        let ListingPage { entries, more } = target.query(query).await?;
        for entry in &entries {
            match entry {
                VersionEntry::Version { key: listed_key, record, .. } if *listed_key == key => {
                    existing.is_newest_marker |= existing.count == 0 && record.is_delete_marker();
                    existing.markers += usize::from(record.is_delete_marker());
                    existing.count += 1;
                    existing.newest.get_or_insert(record.version);
                    after = Some(VersionSelector::Id(record.version));
                }
                _ => return Ok(existing),
            }
        }
        if !more || entries.is_empty() {
            return Ok(existing);
        }
        limit = 1_000;
    }
}

async fn put_versions(target: &RestoringBucket<'_>, versions: Vec<RestoreVersion>) -> Result<(), S3Error> {
    let mut keys = BTreeMap::<String, Vec<RestoreVersion>>::new();
    for version in versions {
        keys.entry(version.key.clone()).or_default().push(version);
    }
    let puts = stream::iter(keys.into_values()).map(|versions| async move {
        for version in versions {
            Box::pin(put_version_with_original_time(target, version)).await?;
        }
        Ok::<(), S3Error>(())
    });
    puts.buffer_unordered(CONCURRENT_PUTS).try_collect().await
}

async fn put_version_with_original_time(
    target: &RestoringBucket<'_>,
    RestoreVersion { key, record, content }: RestoreVersion,
) -> Result<VersionId, S3Error> {
    let modified_ms = record.modified_ms;
    let lineage = Lineage::from_record(&record);
    let version = write_version(target, &key, record, content).await?;
    set_modified_time_and_lineage(target, &key, version, modified_ms, Some(lineage)).await?;
    Ok(version)
}

async fn write_version(
    target: &RestoringBucket<'_>,
    key: &str,
    record: VersionRecord,
    content: RestoreContent,
) -> Result<VersionId, S3Error> {
    let VersionRecord { size, etag, checksum, owner, attributes, .. } = record;
    let bucket = target.entry.id;
    let written = match content {
        RestoreContent::DeleteMarker => return put_delete_marker(target, key, owner).await,
        RestoreContent::Whole(data) => {
            let attributes = strip_cluster_labels(attributes);
            let (body, touched_at) = build_body_and_touch_chunks(target, data).await?;
            let command = || commands::PutObject {
                bucket,
                key: key.to_owned(),
                condition: WriteCondition::Always,
                owner,
                size,
                etag,
                checksum: checksum.clone(),
                attributes: attributes.clone(),
                body: with_current_age(&body, &touched_at),
            };
            target.submit(command).await?
        }
        RestoreContent::Parts { upload, parts } => {
            let command = || commands::CompleteUpload {
                bucket,
                key: key.to_owned(),
                upload,
                condition: WriteCondition::Always,
                parts: parts.clone(),
                manifest: ManifestId::random(),
                size,
                etag,
                checksum: checksum.clone(),
                // No client knows this upload, so none repeats its completion.
                request_digest: [0; 32],
            };
            target.submit(command).await?
        }
    };

    Ok(written.version)
}

async fn put_delete_marker(target: &RestoringBucket<'_>, key: &str, owner: UserId) -> Result<VersionId, S3Error> {
    let command = || {
        let delete =
            DeleteTarget { key: key.to_owned(), condition: WriteCondition::Always, modified_ms: None, size: None };
        let targets = vec![(delete, VersionSelector::Current)];
        commands::DeleteVersions { bucket: target.entry.id, owner, targets, bypass: false }
    };
    match target.submit(command).await?.pop() {
        Some(Ok(DeleteOutcome::Marked { version, .. })) => Ok(version),
        Some(Err(rejection)) => Err(restore_rejection_to_s3(rejection)),
        _ => Err(invalid_argument("A bucket without versioning has no delete markers.")),
    }
}

async fn set_modified_time_and_lineage(
    target: &RestoringBucket<'_>,
    key: &str,
    version: VersionId,
    time: UnixMillis,
    lineage: Option<Lineage>,
) -> Result<(), S3Error> {
    // The old cluster's clock may have been ahead, and the state machine rejects a time in the future.
    let time = time.min(now_ms().saturating_add(MAX_CLOCK_AHEAD_MS));
    let bucket = target.entry.id;
    let key = key.to_owned();
    let command = match lineage.filter(|_| target.gateway.cluster_level() >= ClusterLevel::V5) {
        Some(lineage) => Command::Replication(Box::new(ReplicationCommand::RestoreLineage {
            bucket,
            key,
            version,
            modified_ms: time,
            lineage,
        })),
        None => Command::Backup(Box::new(BackupCommand::SetModified { bucket, key, version, modified_ms: time })),
    };
    target.submit(|| command.clone()).await.map(drop)
}

async fn create_upload(
    target: &RestoringBucket<'_>,
    key: &str,
    owner: UserId,
    attributes: ObjectAttributes,
) -> Result<UploadId, S3Error> {
    let bucket = target.entry.id;
    let key = key.to_owned();
    let upload = UploadId::random();
    let attributes = strip_cluster_labels(attributes);
    let command = Command::CreateUpload { bucket, key, upload, owner, attributes, checksum: None };
    target.submit(|| command.clone()).await.map(|_| upload)
}

async fn put_part(
    target: &RestoringBucket<'_>,
    key: &str,
    upload: UploadId,
    ObjectPart { number, size, checksum }: ObjectPart,
    data: RestoreData,
) -> Result<CompletedPartRef, S3Error> {
    let (body, touched_at) = build_body_and_touch_chunks(target, data).await?;
    let id = if let NewBody::Chunks { id, .. } = &body { *id } else { ManifestId::random() };
    let command = || Command::PutPart {
        bucket: target.entry.id,
        key: key.to_owned(),
        upload,
        number,
        id,
        size,
        // A completed object does not keep the MD5 of its parts.
        md5: [0; 16],
        checksum: checksum.clone(),
        body: with_current_age(&body, &touched_at),
    };
    target.submit(command).await.map(|_| CompletedPartRef { number, id })
}

async fn put_annotation_unless_locked(
    target: &RestoringBucket<'_>,
    key: &str,
    version: VersionId,
    name: &str,
    VersionRecord { size, etag, checksum, attributes, .. }: VersionRecord,
    data: RestoreData,
) -> Result<(), S3Error> {
    let (body, touched_at) = build_body_and_touch_chunks(target, data).await?;
    let command = || {
        let checksum = checksum.clone();
        let attributes = attributes.clone();
        let body = with_current_age(&body, &touched_at);
        SetAnnotation {
            bucket: target.entry.id,
            key: key.to_owned(),
            version,
            while_current: false,
            name: name.to_owned(),
            content: Some(NewContent { size, etag, checksum, attributes, body }),
            bypass: false,
        }
    };
    match target.submit_enlarging_share(command).await? {
        // A lock forbids only replacing an annotation, so an earlier run has written this one.
        Ok(_) | Err(Rejection::Locked) => Ok(()),
        Err(rejection) => Err(restore_rejection_to_s3(rejection)),
    }
}

async fn apply_settings_and_open_bucket(
    mut target: RestoringBucket<'_>,
    settings: Vec<(BucketSetting, Bytes)>,
    quota: Option<Quota>,
) -> Result<(), S3Error> {
    if settings.iter().any(|(setting, _)| SettingRestorePhase::for_setting(*setting) != SettingRestorePhase::AtFinish) {
        return Err(invalid_argument(
            "The request has a bucket setting that cannot be applied at the end of a restore.",
        ));
    }
    let bucket = target.entry.id;
    let name = target.entry.name.clone();
    if quota.is_some() {
        target.submit(|| Command::SetQuota { bucket, quota }).await?;
    }
    for (setting, value) in settings {
        target.set_setting(setting, Some(value)).await?;
    }
    target.abort_uploads_and_end_restore().await?;
    tracing::info!(bucket = name, "a bucket was restored");
    Ok(())
}

/// Returns the body for a command. Chunks are looked up and protected from garbage collection, so that no version can
/// refer to a chunk that the cluster does not have.
async fn build_body_and_touch_chunks(
    target: &RestoringBucket<'_>,
    data: RestoreData,
) -> Result<(NewBody, AgeTimer), S3Error> {
    let id = ManifestId::random();
    let mut body = match data {
        RestoreData::Empty => NewBody::Empty,
        RestoreData::Inline(bytes) => NewBody::Inline { id, bytes },
        RestoreData::Chunks(chunks) if chunks.len() > MAX_CHUNKS_PER_BODY => {
            return Err(invalid_argument("An object or part in the restore request has too many chunks."));
        }
        RestoreData::Chunks(chunks) => {
            let (disks, acknowledged, homes) = Default::default();
            NewBody::Chunks {
                id,
                chunks,
                disks,
                acknowledged,
                homes,
                oldest_touch_age_ms: 0,
                round: 0,
                is_pending: false,
            }
        }
    };
    let touched_at = Box::pin(target.gateway.data_path().retouch_chunks(target.entry.group, &mut body)).await?;
    Ok((body, touched_at))
}

/// Removes the labels that refer to the state of the backup's cluster.
fn strip_cluster_labels(mut attributes: ObjectAttributes) -> ObjectAttributes {
    attributes.set_label(VersionLabel::Annotations, None);
    attributes.clear_replication();
    attributes
}
