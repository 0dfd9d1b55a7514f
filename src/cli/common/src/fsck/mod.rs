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
use cairn_gateway_admin_types::call::Call;
use cairn_gateway_admin_types::chunks::Check;
use cairn_gateway_admin_types::routes;
use cairn_gateway_admin_types::status::Status;
use cairn_storage_base::types::Level;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::Instant;

/// The most slices of one group: one for each placement range of about 160 disks with three copies.
const MAX_SLICES: u32 = 4096;
/// The concurrent pages of a check that reads no data. The groups' leaders do much of that work.
const LOOKUP_PAGES: usize = 16;
/// The bounds on the concurrent pages that read data. Each needs a connection.
const MIN_VERIFY_PAGES: usize = 8;
const MAX_VERIFY_PAGES: usize = 240;
/// No page starts while another has run for this long, so that pages do not pile up on a slow disk until they time out.
const SLOW_PAGE: Duration = Duration::from_secs(45);

/// A page of the check of one group or disk.
#[derive(Debug, Clone)]
pub struct Page {
    /// The id of the group or disk.
    pub id: String,
    pub after: Option<String>,
    /// The last hash of the slice; `None` if the check is not split.
    until: Option<String>,
    /// The positions, from 0 to 1, at which the page begins and its slice ends.
    span: (f64, f64),
}

impl Page {
    /// Returns the request for this page of a group.
    pub fn group_call(&self) -> Call<Check> {
        routes::fsck_group(&self.id).with_some("after", self.after.as_ref()).with_some("until", self.until.as_ref())
    }

    /// Splits the rest of a group after its first page into slices, each of at least about one page.
    fn split(mut self) -> Vec<Self> {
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
pub struct Scan<'a> {
    waiting: VecDeque<Page>,
    running: FuturesUnordered<BoxFuture<'a, (Instant, Page, Result<Check>)>>,
    /// When the running pages began, oldest first.
    starts: Vec<Instant>,
    max_running: usize,
    may_split: bool,
    failed: Vec<String>,
    progress: f64,
}

impl<'a> Scan<'a> {
    fn new(ids: Vec<String>, max_running: usize, may_split: bool) -> Self {
        let waiting = ids.into_iter().map(|id| Page { id, after: None, until: None, span: (0.0, 1.0) }).collect();
        let running = FuturesUnordered::new();
        Self { waiting, running, starts: Vec::new(), max_running, may_split, failed: Vec::new(), progress: 0.0 }
    }

    /// Scans the chunks of these groups. Below level 6 it requests one page at a time, because a gateway may ignore the
    /// end of a slice, and a node may not hold the reads back for its clients.
    pub fn of_groups(groups: Vec<String>, status: &Status, verify: bool) -> Self {
        match (Level(status.level) >= Level::V6, verify) {
            (false, _) => Self::new(groups, 1, false),
            (true, false) => Self::new(groups, LOOKUP_PAGES, true),
            (true, true) => Self::new(groups, verify_pages(status.disks.len()), true),
        }
    }

    /// Scans these disks, each in order.
    pub fn of_disks(disks: Vec<String>) -> Self {
        Self::new(disks, LOOKUP_PAGES, false)
    }

    /// Estimates the number of groups or disks that have been checked, including fractions.
    pub fn progress(&self) -> f64 {
        self.progress
    }

    /// Starts pages with `fetch`, and returns the next one that finishes. A group or disk is abandoned after its first
    /// error.
    pub async fn next(
        &mut self,
        fetch: &(dyn Fn(&Page) -> BoxFuture<'a, Result<Check>> + Sync),
    ) -> Option<(Page, Result<Check>)> {
        loop {
            while self.starts.len() < self.max_running
                && self.starts.first().is_none_or(|oldest| oldest.elapsed() < SLOW_PAGE)
                && let Some(page) = self.waiting.pop_front()
            {
                let start = Instant::now();
                self.starts.push(start);
                self.running.push(fetch(&page).map(move |response| (start, page, response)).boxed());
            }
            let (start, page, response) = self.running.next().await?;
            if let Some(at) = self.starts.iter().position(|other| *other == start) {
                self.starts.remove(at);
            }
            match (&response, self.failed.contains(&page.id)) {
                (Ok(check), false) => self.advance(&page, check),
                (Ok(_), true) => {}
                (Err(_), false) => {
                    self.waiting.retain(|other| other.id != page.id);
                    self.failed.push(page.id.clone());
                }
                (Err(_), true) => continue,
            }
            return Some((page, response));
        }
    }

    /// Queues the rest of the slice of `page`.
    fn advance(&mut self, page: &Page, check: &Check) {
        let after = check.next.clone().filter(|next| page.until.as_ref().is_none_or(|until| next < until));
        let position = check.position.filter(|_| after.is_some()).unwrap_or(page.span.1);
        self.progress += position - page.span.0;
        if after.is_none() {
            return;
        }
        let rest = Page { after, span: (position, page.span.1), ..page.clone() };
        if self.may_split && page.after.is_none() {
            self.waiting.extend(rest.split());
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            self.waiting.make_contiguous().sort_by_cached_key(|page| hasher.hash_one((&page.id, &page.until)));
        } else {
            self.waiting.push_back(rest);
        }
    }
}

/// Returns how many pages read data at once. They fall on the disks at random, so each disk needs several to stay busy.
fn verify_pages(disks: usize) -> usize {
    disks.saturating_mul(2).clamp(MIN_VERIFY_PAGES, MAX_VERIFY_PAGES)
}
