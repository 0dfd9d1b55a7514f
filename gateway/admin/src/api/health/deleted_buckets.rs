//! Totals the deleted buckets that history windows still keep.

use cairn_gateway_admin_types::deleted_buckets::DeletedBucketTotals;
use cairn_storage_api::client::{Client, undelete};
use cairn_storage_base::types::BucketId;

const PAGE_SIZE: u16 = 5_000;

/// Returns `None` if a metadata group fails to respond.
pub(super) async fn sum_deleted_buckets(client: &Client) -> Option<DeletedBucketTotals> {
    let mut totals = DeletedBucketTotals::default();
    let mut after = BucketId(0);
    loop {
        let page = undelete::list_deleted_buckets(client, after, PAGE_SIZE).await.ok()?;
        for (_, bucket) in &page {
            totals.buckets += 1;
            totals.bytes = totals.bytes.saturating_add(bucket.bytes);
            after = bucket.record.id;
        }
        if page.len() < usize::from(PAGE_SIZE) {
            return Some(totals);
        }
    }
}
