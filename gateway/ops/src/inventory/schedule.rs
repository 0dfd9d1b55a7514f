//! Schedules inventory reports across gateways. Each configuration has a due time. A gateway takes a lease on a report
//! by moving the due time an hour ahead, a conditional update that only one gateway can win. When the report is
//! complete, the gateway moves the due time to the next day or week. If the gateway fails, another restarts the report
//! within the hour.
//!
//! A report is generated with no more rights than the bucket's owner has.

use std::time::Duration;

use cairn_gateway_core::gate::{Access, owner};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::{BucketRecord, Setting};
use cairn_storage_base::types::{UnixMillis, now_ms};
use futures::future::BoxFuture;

use super::Inventory;
use super::report::Report;
use crate::configurations::{Configuration, Configurations, INVENTORY};

const LEASE_MS: u64 = 60 * 60 * 1000;
/// Days from Sunday, on which weeks begin, to Thursday, the weekday of 1 January 1970.
const THURSDAY: u64 = 4;

/// Generates the inventory reports that are due, one at a time, forever. A `day` shorter than 24 hours is for testing.
#[inline(never)]
pub fn run(gateway: Gateway, day: Duration) -> BoxFuture<'static, ()> {
    Box::pin(run_unboxed(gateway, day))
}

async fn run_unboxed(gateway: Gateway, day: Duration) {
    let day_ms = u64::try_from(day.as_millis()).unwrap_or(u64::MAX).max(1);
    let mut rest = Duration::from_secs(1);
    loop {
        tokio::time::sleep(rest).await;
        rest = (day / 24).clamp(Duration::from_secs(1), Duration::from_secs(600));
        for bucket in owner::buckets_with(&gateway, Setting::Inventory).await {
            match Box::pin(run_one_report(&gateway, &bucket, day_ms)).await {
                Ok(true) => rest = Duration::from_secs(1),
                Ok(false) => {}
                Err(error) => failed(&bucket, "", &error),
            }
        }
    }
}

/// Generates at most one of a bucket's reports, so that a bucket with hundreds of them cannot starve other buckets.
/// Returns whether one was due.
async fn run_one_report(gateway: &Gateway, bucket: &BucketRecord, day_ms: u64) -> Result<bool, S3Error> {
    let access = &owner::admit(gateway, bucket, &["s3:GetInventoryConfiguration"]).await?;
    for (id, seen) in INVENTORY.read(access).await? {
        let inventory = &Inventory::of(&INVENTORY.schema.read(seen.xml.as_bytes())?)?;
        let next_ms = next_period(now_ms(), inventory.days, day_ms);
        if !inventory.is_enabled || !is_due(seen.due_ms, now_ms(), day_ms) {
            continue;
        }
        let mut lease = Lease { access, id: &id, seen };
        match lease.set(now_ms() + LEASE_MS).await {
            // Another gateway holds the lease, or the configuration has changed.
            Err(error) if error.code == Code::PreconditionFailed => continue,
            taken => taken?,
        }
        let report = async {
            let access = &owner::admit(gateway, bucket, inventory.actions()).await?;
            Report { access, inventory }.generate(&mut lease).await?;
            lease.set(next_ms).await
        };
        match report.await {
            Ok(()) => metrics::counter!("cairn_inventory_reports_total").increment(1),
            Err(error) => failed(bucket, &id, &error),
        }
        return Ok(true);
    }
    Ok(false)
}

fn failed(bucket: &BucketRecord, id: &str, error: &S3Error) {
    metrics::counter!("cairn_inventory_failures_total").increment(1);
    tracing::warn!(bucket = bucket.name, id, %error, "failed to generate inventory report; will retry");
}

/// Returns whether a report is due. A due time further ahead than any gateway would set came from a wrong clock, and
/// counts as due.
fn is_due(due_ms: UnixMillis, now_ms: UnixMillis, day_ms: u64) -> bool {
    due_ms <= now_ms || due_ms - now_ms > day_ms.saturating_mul(7).saturating_add(2 * LEASE_MS)
}

/// Returns the start of the next day (`days` is 1) or week (`days` is 7), in UTC.
fn next_period(now_ms: UnixMillis, days: u64, day_ms: u64) -> UnixMillis {
    let today = now_ms / day_ms;
    (today + days - (today + THURSDAY) % days).saturating_mul(day_ms)
}

/// This gateway's lease on generating the report of one configuration.
pub struct Lease<'a> {
    access: &'a Access,
    id: &'a str,
    seen: Configuration,
}

impl Lease<'_> {
    /// Renews the lease if half of its duration has elapsed.
    ///
    /// # Errors
    /// `PreconditionFailed` if the lease was lost.
    pub async fn keep(&mut self) -> Result<(), S3Error> {
        if now_ms() + LEASE_MS / 2 < self.seen.due_ms { Ok(()) } else { self.set(now_ms() + LEASE_MS).await }
    }

    async fn set(&mut self, due_ms: UnixMillis) -> Result<(), S3Error> {
        let set = |all: &mut Configurations| {
            all.get_mut(self.id).filter(|kept| **kept == self.seen).ok_or(Code::PreconditionFailed)?.due_ms = due_ms;
            Ok(())
        };
        INVENTORY.change(self.access, set).await?;
        self.seen.due_ms = due_ms;
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_protocol::xml::http_date;

    use super::*;

    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    /// On Friday, 3 February 2006.
    const NOW_MS: u64 = 1_138_985_109_123;

    #[test]
    fn the_next_report_is_at_midnight_or_on_sunday() {
        assert_eq!(http_date(next_period(NOW_MS, 1, DAY_MS)), "Sat, 04 Feb 2006 00:00:00 GMT");
        let sunday = next_period(NOW_MS, 7, DAY_MS);
        assert_eq!(http_date(sunday), "Sun, 05 Feb 2006 00:00:00 GMT");
        assert_eq!(next_period(sunday, 7, DAY_MS), sunday + 7 * DAY_MS);
    }

    #[test]
    fn a_clock_that_was_a_year_ahead_stops_no_reports() {
        let is_due_in = |ms| is_due(NOW_MS + ms, NOW_MS, DAY_MS);
        assert!(is_due_in(0) && !is_due_in(LEASE_MS) && !is_due_in(7 * DAY_MS) && is_due_in(365 * DAY_MS));
    }
}
