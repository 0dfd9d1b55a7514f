//! Schedules the pages of fsck's checks, so that all disks work at once.
//!
//! Chunks are placed by hash range, so in a large cluster consecutive pages of a group lie on the same few disks. A
//! scan therefore cuts each group into slices of hashes, shuffles them, and requests a page from each in turn. The disks
//! verify their own pieces, so no object data passes through the gateway.

#[cfg(test)]
mod scan_test;

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use anyhow::Result;
use cairn_gateway_admin_types::call::AdminCall;
use cairn_gateway_admin_types::chunks::FsckPage;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::HealthReport;
use cairn_storage_base::types::ClusterLevel;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::Instant;

/// The most slices of one group: one for each placement range of about 160 disks with three copies.
const MAX_SLICES: u32 = 4096;
/// The concurrent pages of a check that reads no data. The groups' leaders do much of that work.
const CONCURRENT_LOOKUP_PAGES: usize = 16;
/// The bounds on the concurrent pages that read data. Each needs a connection.
const MIN_VERIFY_PAGES: usize = 8;
const MAX_VERIFY_PAGES: usize = 240;
/// No page starts while another has run for this long, so that pages do not pile up on a slow disk until they time out.
const SLOW_PAGE_THRESHOLD: Duration = Duration::from_secs(45);

/// A page of the check of one group or disk.
#[derive(Debug, Clone)]
pub struct FsckPageRequest {
    /// The id of the group or disk.
    pub id: String,
    pub after: Option<String>,
    /// The last hash of the slice; `None` if the check is not split.
    until: Option<String>,
    /// The positions, from 0 to 1, at which the page begins and its slice ends.
    span: (f64, f64),
}

impl FsckPageRequest {
    /// Returns the request for this page of a group.
    pub fn group_call(&self) -> AdminCall<FsckPage> {
        routes::fsck_group(&self.id)
            .with_optional_query("after", self.after.as_ref())
            .with_optional_query("until", self.until.as_ref())
    }

    /// Splits the rest of a group after its first page into slices, each of at least about one page.
    fn split_into_slices(mut self) -> Vec<Self> {
        let count = 1u32 << ((1.0 / self.span.0) as u32).clamp(1, MAX_SLICES).ilog2();
        let mut slices = Vec::new();
        for number in 1..=count {
            let until = Some(format!("{:04x}{}", (number << 16) / count - 1, "ff".repeat(30)));
            let end = f64::from(number) / f64::from(count);
            if until > self.after {
                slices.push(Self { until: until.clone(), span: (self.span.0, end), ..self.clone() });
                (self.after, self.span.0) = (until, end);
            }
        }
        slices
    }
}

/// A check of several groups or disks. Its memory does not grow with the number of chunks.
pub struct FsckScheduler<'a> {
    waiting: VecDeque<FsckPageRequest>,
    running: FuturesUnordered<BoxFuture<'a, (Instant, FsckPageRequest, Result<FsckPage>)>>,
    /// When the running pages began, oldest first.
    start_times: Vec<Instant>,
    max_running: usize,
    may_split: bool,
    failed_ids: Vec<String>,
    progress: f64,
}

impl<'a> FsckScheduler<'a> {
    fn new(ids: Vec<String>, max_running: usize, may_split: bool) -> Self {
        let waiting =
            ids.into_iter().map(|id| FsckPageRequest { id, after: None, until: None, span: (0.0, 1.0) }).collect();
        let running = FuturesUnordered::new();
        Self {
            waiting,
            running,
            start_times: Vec::new(),
            max_running,
            may_split,
            failed_ids: Vec::new(),
            progress: 0.0,
        }
    }

    /// Scans the chunks of these groups. Below level 6 it requests one page at a time, because a gateway may ignore the
    /// end of a slice, and a node may not hold the reads back for its clients.
    pub fn for_groups(groups: Vec<String>, status: &HealthReport, verify: bool) -> Self {
        match (ClusterLevel(status.level) >= ClusterLevel::V6, verify) {
            (false, _) => Self::new(groups, 1, false),
            (true, false) => Self::new(groups, CONCURRENT_LOOKUP_PAGES, true),
            (true, true) => Self::new(groups, verify_concurrency(status.disks.len()), true),
        }
    }

    /// Scans these disks, each in order.
    pub fn for_disks(disks: Vec<String>) -> Self {
        Self::new(disks, CONCURRENT_LOOKUP_PAGES, false)
    }

    /// Estimates the number of groups or disks that have been checked, including fractions.
    pub fn progress(&self) -> f64 {
        self.progress
    }

    /// Starts pages with `fetch`, and returns the next one that finishes. A group or disk is abandoned after its first
    /// error.
    pub async fn start_pages_and_await_next(
        &mut self,
        fetch: &(dyn Fn(&FsckPageRequest) -> BoxFuture<'a, Result<FsckPage>> + Sync),
    ) -> Option<(FsckPageRequest, Result<FsckPage>)> {
        loop {
            while self.start_times.len() < self.max_running
                && self.start_times.first().is_none_or(|oldest| oldest.elapsed() < SLOW_PAGE_THRESHOLD)
                && let Some(page) = self.waiting.pop_front()
            {
                let start = Instant::now();
                self.start_times.push(start);
                self.running.push(fetch(&page).map(move |response| (start, page, response)).boxed());
            }
            let (start, page, response) = self.running.next().await?;
            if let Some(at) = self.start_times.iter().position(|other| *other == start) {
                self.start_times.remove(at);
            }
            match (&response, self.failed_ids.contains(&page.id)) {
                (Ok(check), false) => self.queue_remainder(&page, check),
                (Ok(_), true) => {}
                (Err(_), false) => {
                    self.waiting.retain(|other| other.id != page.id);
                    self.failed_ids.push(page.id.clone());
                }
                (Err(_), true) => continue,
            }
            return Some((page, response));
        }
    }

    /// Queues the rest of the slice of `page`.
    fn queue_remainder(&mut self, page: &FsckPageRequest, check: &FsckPage) {
        let after = check.next.clone().filter(|next| page.until.as_ref().is_none_or(|until| next < until));
        let position = check.position.filter(|_| after.is_some()).unwrap_or(page.span.1);
        self.progress += position - page.span.0;
        if after.is_none() {
            return;
        }
        let rest = FsckPageRequest { after, span: (position, page.span.1), ..page.clone() };
        if self.may_split && page.after.is_none() {
            self.waiting.extend(rest.split_into_slices());
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            self.waiting.make_contiguous().sort_by_cached_key(|page| hasher.hash_one((&page.id, &page.until)));
        } else {
            self.waiting.push_back(rest);
        }
    }
}

/// Returns how many pages read data at once. They fall on the disks at random, so each disk needs several to stay busy.
fn verify_concurrency(disks: usize) -> usize {
    disks.saturating_mul(2).clamp(MIN_VERIFY_PAGES, MAX_VERIFY_PAGES)
}
