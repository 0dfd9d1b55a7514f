//! Reads the tags that a past object had when it was deleted or replaced. `apply/history/last_tags.rs` writes them.

use cairn_storage_api::meta::history::{HistoryAnswer, Point};
use cairn_storage_base::types::BucketId;

use super::timeline;
use crate::error::MetaError;
use crate::stored::history::LastTags;
use crate::view::View;

pub(super) fn read(view: &View<'_>, bucket: BucketId, key: &str, point: &Point) -> Result<HistoryAnswer, MetaError> {
    let Some((settings, timeline)) = timeline(view, bucket)? else {
        return Ok(HistoryAnswer::LastTags { settings: None, labels: Vec::new() });
    };
    let settings = Some(settings);
    let records = match timeline.resolve(view, &view.keys, point)? {
        Ok(Some(mark)) => view.load_range::<LastTags>(&view.keys.last_tags_from(bucket, key.as_bytes(), mark), 1)?.0,
        Ok(None) => Vec::new(),
        Err(error) => return Ok(HistoryAnswer::Failed { settings, error }),
    };
    Ok(HistoryAnswer::LastTags { settings, labels: records.into_iter().map(|LastTags(label)| label).collect() })
}
