//! Reads the deleted buckets that a group retains.

use cairn_storage_api::meta::history::HistoryAnswer;
use cairn_storage_api::meta::undelete::{DeletedBucket, incarnation};
use cairn_storage_base::types::BucketId;

use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::{sealed_id, setting_in};
use crate::stored::history::History;
use crate::stored::undelete::Retained;
use crate::stored::{self, StoredBucket, StoredSetting};
use crate::view::View;

/// Evaluates `HistoryQuery::DeletedBuckets`.
pub(super) fn list(view: &View<'_>, after: BucketId, limit: u16) -> Result<HistoryAnswer, MetaError> {
    let mut buckets = Vec::new();
    view.scan(&view.keys.retained_after(after), limit.into(), |key, value| {
        let bucket = sealed_id(key).ok_or_else(|| MetaError::corrupt("retained bucket", key))?;
        buckets.push(describe(view, bucket, &stored::decode(value, key)?)?);
        Ok(())
    })?;
    Ok(HistoryAnswer::DeletedBuckets(buckets))
}

/// Evaluates `HistoryQuery::DeletedBucket`.
pub(super) fn get(view: &View<'_>, bucket: BucketId) -> Result<HistoryAnswer, MetaError> {
    let Some(retained) = view.load(&view.keys.retained(bucket))? else { return Ok(HistoryAnswer::DeletedBucket(None)) };
    let mut settings = Vec::new();
    view.scan(&view.keys.settings_of(bucket), usize::MAX, |key, value| {
        let StoredSetting(value) = stored::decode(value, key)?;
        settings.push((setting_in(key).ok_or_else(|| MetaError::corrupt("setting", key))?, value));
        Ok(())
    })?;
    Ok(HistoryAnswer::DeletedBucket(Some((describe(view, bucket, &retained)?, settings))))
}

fn describe(view: &View<'_>, bucket: BucketId, retained: &Retained) -> Result<DeletedBucket, MetaError> {
    let slot = view.keys.bucket(bucket);
    let StoredBucket::Kept { record, epoch, .. } = view.expect(&slot)? else {
        return Err(MetaError::corrupt("retained bucket", &slot.bytes));
    };
    let History { objects, bytes, .. } = view.load(&view.keys.history(bucket))?.unwrap_or_default();
    let Retained { deleted_ms, expires_ms, emptied_ms, later_writes, .. } = *retained;
    let incarnation = incarnation(epoch);
    Ok(DeletedBucket { record, incarnation, deleted_ms, expires_ms, emptied_ms, later_writes, objects, bytes })
}
