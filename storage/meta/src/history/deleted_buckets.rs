//! Reads the deleted buckets that a group retains.

use cairn_storage_api::meta::history::HistoryResponse;
use cairn_storage_api::meta::undelete::{DeletedBucket, bucket_incarnation};
use cairn_storage_base::types::BucketId;

use crate::error::MetaError;
use crate::overlay::StateReader;
use crate::schema::{parse_bucket_id, parse_setting_kind};
use crate::stored::history::BucketHistory;
use crate::stored::undelete::RetainedBucket;
use crate::stored::{self, StoredBucket, StoredSetting};
use crate::view::StateView;

/// Evaluates `HistoryQuery::DeletedBuckets`.
pub(super) fn list_deleted_buckets(
    view: &StateView<'_>,
    after: BucketId,
    limit: u16,
) -> Result<HistoryResponse, MetaError> {
    let mut buckets = Vec::new();
    view.scan(&view.keys.retained_after(after), limit.into(), |key, value| {
        let bucket = parse_bucket_id(key).ok_or_else(|| MetaError::corrupt("retained bucket", key))?;
        buckets.push(describe_deleted_bucket(view, bucket, &stored::decode(value, key)?)?);
        Ok(())
    })?;
    Ok(HistoryResponse::DeletedBuckets(buckets))
}

/// Evaluates `HistoryQuery::DeletedBucket`.
pub(super) fn get_deleted_bucket(view: &StateView<'_>, bucket: BucketId) -> Result<HistoryResponse, MetaError> {
    let Some(retained) = view.load(&view.keys.retained_bucket(bucket))? else {
        return Ok(HistoryResponse::DeletedBucket(None));
    };
    let mut settings = Vec::new();
    view.scan(&view.keys.settings_of(bucket), usize::MAX, |key, value| {
        let StoredSetting(value) = stored::decode(value, key)?;
        settings.push((parse_setting_kind(key).ok_or_else(|| MetaError::corrupt("setting", key))?, value));
        Ok(())
    })?;
    Ok(HistoryResponse::DeletedBucket(Some((describe_deleted_bucket(view, bucket, &retained)?, settings))))
}

fn describe_deleted_bucket(
    view: &StateView<'_>,
    bucket: BucketId,
    retained: &RetainedBucket,
) -> Result<DeletedBucket, MetaError> {
    let db_key = view.keys.bucket(bucket);
    let StoredBucket::Present { record, epoch, .. } = view.load_required(&db_key)? else {
        return Err(MetaError::corrupt("retained bucket", &db_key.bytes));
    };
    let BucketHistory { objects, bytes, .. } = view.load(&view.keys.history(bucket))?.unwrap_or_default();
    let RetainedBucket { deleted_ms, expires_ms, emptied_ms, later_writes, .. } = *retained;
    let incarnation = bucket_incarnation(epoch);
    Ok(DeletedBucket { record, incarnation, deleted_ms, expires_ms, emptied_ms, later_writes, objects, bytes })
}
