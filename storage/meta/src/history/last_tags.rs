//! Reads the tags that a past object had when it was deleted or replaced. `apply/history/last_tags.rs` writes them.

use std::collections::BTreeSet;

use cairn_storage_api::meta::history::{HistoryPoint, HistoryResponse};
use cairn_storage_base::types::BucketId;

use super::load_settings_epoch_and_timeline;
use crate::error::MetaError;
use crate::stored::history::LastTags;
use crate::view::StateView;

/// The most records that apply to one point. A policy is evaluated for each distinct tag set in them.
const MAX_RECORDS: usize = 8;

pub(super) fn read_last_tags(
    view: &StateView<'_>,
    bucket: BucketId,
    key: &str,
    point: &HistoryPoint,
) -> Result<HistoryResponse, MetaError> {
    let Some((settings, timeline)) = load_settings_epoch_and_timeline(view, bucket)? else {
        return Ok(HistoryResponse::LastTags { settings: None, labels: Vec::new() });
    };
    let settings = Some(settings);
    let records = match timeline.resolve_point_to_mark(view, &view.keys, point)? {
        Ok(Some(mark)) => {
            view.load_range::<LastTags>(&view.keys.last_tags_from(bucket, key.as_bytes(), mark), MAX_RECORDS)?.0
        }
        Ok(None) => Vec::new(),
        Err(error) => return Ok(HistoryResponse::Failed { settings, error }),
    };
    let labels: BTreeSet<_> = records.into_iter().flat_map(|LastTags(labels)| labels).collect();
    Ok(HistoryResponse::LastTags { settings, labels: labels.into_iter().collect() })
}
