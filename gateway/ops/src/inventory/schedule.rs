//! Schedules inventory reports across gateways. Each configuration has a due time. A gateway takes a lease on a report
//! by moving the due time an hour ahead, a conditional update that only one gateway can win. When the report is
//! complete, the gateway moves the due time to the next day or week. If the gateway fails, another restarts the report
//! within the hour.
//!
//! A report is generated with no more rights than the bucket's owner has.

use std::time::Duration;

use cairn_gateway_core::gate::{BucketAccess, owner};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting};
use cairn_storage_base::types::{UnixMillis, now_ms};
use futures::future::BoxFuture;

use super::InventoryConfig;
use super::report::InventoryReport;
use crate::configurations::{ConfigurationsById, INVENTORY, StoredConfiguration};

const LEASE_MS: u64 = 60 * 60 * 1000;
/// Days from Sunday, on which weeks begin, to Thursday, the weekday of 1 January 1970.
const EPOCH_WEEKDAY: u64 = 4;

/// Generates the inventory reports that are due, one at a time, forever. A `day` shorter than 24 hours is for testing.
#[inline(never)]
pub fn run_inventory_scheduler(gateway: Gateway, day: Duration) -> BoxFuture<'static, ()> {
    Box::pin(run_scheduler_unboxed(gateway, day))
}

async fn run_scheduler_unboxed(gateway: Gateway, day: Duration) {
    let day_ms = u64::try_from(day.as_millis()).unwrap_or(u64::MAX).max(1);
    let mut delay = Duration::from_secs(1);
    loop {
        tokio::time::sleep(delay).await;
        delay = (day / 24).clamp(Duration::from_secs(1), Duration::from_secs(600));
        for bucket in owner::list_buckets_with_setting(&gateway, BucketSetting::Inventory).await {
            match Box::pin(run_first_due_report(&gateway, &bucket, day_ms)).await {
                Ok(true) => delay = Duration::from_secs(1),
                Ok(false) => {}
                Err(error) => record_report_failure(&bucket, "", &error),
            }
        }
    }
}

/// Generates at most one of a bucket's reports, so that a bucket with hundreds of them cannot starve other buckets.
/// Returns whether one was due.
async fn run_first_due_report(gateway: &Gateway, bucket: &BucketRecord, day_ms: u64) -> Result<bool, S3Error> {
    let access = &owner::authorize_as_owner(gateway, bucket, &["s3:GetInventoryConfiguration"]).await?;
    for (id, configuration) in INVENTORY.load_all(access).await? {
        let inventory = &InventoryConfig::from_xml(&INVENTORY.schema.parse(configuration.xml.as_bytes())?)?;
        let next_ms = next_period_start(now_ms(), inventory.period_days, day_ms);
        if !inventory.is_enabled || !is_due(configuration.due_ms, now_ms(), day_ms) {
            continue;
        }
        let mut lease = ReportLease { access, id: &id, configuration };
        match lease.compare_and_store_due_time(now_ms() + LEASE_MS).await {
            // Another gateway holds the lease, or the configuration has changed.
            Err(error) if error.code == Code::PreconditionFailed => continue,
            lease_result => lease_result?,
        }
        let report = async {
            let access = &owner::authorize_as_owner(gateway, bucket, inventory.required_listing_actions()).await?;
            InventoryReport { access, inventory }.generate_and_upload(&mut lease).await?;
            lease.compare_and_store_due_time(next_ms).await
        };
        match report.await {
            Ok(()) => metrics::counter!("cairn_inventory_reports_total").increment(1),
            Err(error) => record_report_failure(bucket, &id, &error),
        }
        return Ok(true);
    }
    Ok(false)
}

fn record_report_failure(bucket: &BucketRecord, id: &str, error: &S3Error) {
    metrics::counter!("cairn_inventory_failures_total").increment(1);
    tracing::warn!(bucket = bucket.name, id, %error, "failed to generate inventory report; will retry");
}

/// Returns whether a report is due. A due time further ahead than any gateway would set came from a wrong clock, and
/// counts as due.
fn is_due(due_ms: UnixMillis, now_ms: UnixMillis, day_ms: u64) -> bool {
    due_ms <= now_ms || due_ms - now_ms > day_ms.saturating_mul(7).saturating_add(2 * LEASE_MS)
}

/// Returns the start of the next day (`days` is 1) or week (`days` is 7), in UTC.
fn next_period_start(now_ms: UnixMillis, days: u64, day_ms: u64) -> UnixMillis {
    let today = now_ms / day_ms;
    (today + days - (today + EPOCH_WEEKDAY) % days).saturating_mul(day_ms)
}

/// This gateway's lease on generating the report of one configuration.
pub struct ReportLease<'a> {
    access: &'a BucketAccess,
    id: &'a str,
    configuration: StoredConfiguration,
}

impl ReportLease<'_> {
    /// Renews the lease if half of its duration has elapsed.
    ///
    /// # Errors
    /// `PreconditionFailed` if the lease was lost.
    pub async fn renew_if_due(&mut self) -> Result<(), S3Error> {
        if now_ms() + LEASE_MS / 2 < self.configuration.due_ms {
            Ok(())
        } else {
            self.compare_and_store_due_time(now_ms() + LEASE_MS).await
        }
    }

    async fn compare_and_store_due_time(&mut self, due_ms: UnixMillis) -> Result<(), S3Error> {
        let update_due_time = |configurations: &mut ConfigurationsById| {
            configurations
                .get_mut(self.id)
                .filter(|stored| **stored == self.configuration)
                .ok_or(Code::PreconditionFailed)?
                .due_ms = due_ms;
            Ok(())
        };
        INVENTORY.update_with_retries(self.access, update_due_time).await?;
        self.configuration.due_ms = due_ms;
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::xml::format_http_date;

    use super::*;

    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    /// On Friday, 3 February 2006.
    const NOW_MS: u64 = 1_138_985_109_123;

    #[test]
    fn the_next_report_is_at_midnight_or_on_sunday() {
        assert_eq!(format_http_date(next_period_start(NOW_MS, 1, DAY_MS)), "Sat, 04 Feb 2006 00:00:00 GMT");
        let sunday = next_period_start(NOW_MS, 7, DAY_MS);
        assert_eq!(format_http_date(sunday), "Sun, 05 Feb 2006 00:00:00 GMT");
        assert_eq!(next_period_start(sunday, 7, DAY_MS), sunday + 7 * DAY_MS);
    }

    #[test]
    fn a_clock_that_was_a_year_ahead_stops_no_reports() {
        let is_due_in = |ms| is_due(NOW_MS + ms, NOW_MS, DAY_MS);
        assert!(is_due_in(0) && !is_due_in(LEASE_MS) && !is_due_in(7 * DAY_MS) && is_due_in(365 * DAY_MS));
    }
}
