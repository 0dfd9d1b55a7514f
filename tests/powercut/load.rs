//! The clients of the power-cut drill: writers that continue through every fault and journal their requests, and a
//! monitor of the server's disks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use rand::{Rng, SeedableRng};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::crash::{BUCKET, WriteJournal, WrittenObject};
use crate::harness::{TestS3Client, seeded_body, sum_metric};

pub const WRITERS: usize = 3;
/// The pauses between requests, which keep the drill from using whole cores.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const MONITOR_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Default)]
struct Observations {
    stored_objects: [AtomicU64; WRITERS],
    disks_up: Mutex<Option<usize>>,
}

/// The running clients of one round.
pub struct Load {
    observations: Arc<Observations>,
    writers: Vec<JoinHandle<WriteJournal>>,
    stop: DropGuard,
}

impl Load {
    /// Starts one writer for each journal, which must have no unknown values.
    pub fn start(s3: &TestS3Client, journals: Vec<WriteJournal>, rng: &mut StdRng) -> Self {
        let observations = Arc::new(Observations::default());
        let stop = CancellationToken::new();
        tokio::spawn(stop.clone().run_until_cancelled_owned(monitor_disks(s3.clone(), observations.clone())));
        let writers = journals.into_iter().enumerate().map(|(index, journal)| {
            let mut writer = Writer {
                index,
                s3: s3.clone(),
                rng: StdRng::seed_from_u64(rng.random()),
                uploads: journal.values().filter_map(|possible| possible.acknowledged).collect(),
                journal,
                retired_keys: BTreeSet::new(),
            };
            let (stop, observations) = (stop.clone(), observations.clone());
            tokio::spawn(async move {
                stop.run_until_cancelled(writer.run(&observations.stored_objects[index])).await;
                writer.journal
            })
        });
        let writers = writers.collect();
        Self { observations, writers, stop: stop.drop_guard() }
    }

    /// Counts the acknowledged uploads of each writer.
    pub fn stored_objects(&self) -> [u64; WRITERS] {
        self.observations.stored_objects.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Returns how many disks the server last reported as up, or `None` if it did not respond.
    pub fn disks_up(&self) -> Option<usize> {
        *self.observations.disks_up.lock()
    }

    /// Discards the last report, because the process that sent it has ended.
    pub fn forget_disks(&self) {
        *self.observations.disks_up.lock() = None;
    }

    /// Stops the clients, and returns the writers' journals.
    pub async fn finish(self) -> Vec<WriteJournal> {
        drop(self.stop);
        futures::future::try_join_all(self.writers).await.expect("no writer panics")
    }
}

async fn monitor_disks(s3: TestS3Client, observations: Arc<Observations>) {
    loop {
        let scrape = async {
            let response = s3.send("GET", "/_cairn/metrics", "", Vec::new()).await.ok()?;
            response.error_for_status().ok()?.text().await.ok()
        };
        let metrics = timeout(REQUEST_TIMEOUT, scrape).await.ok().flatten();
        *observations.disks_up.lock() = metrics.map(|metrics| sum_metric(&metrics, "cairn_disk_up", "") as usize);
        sleep(MONITOR_INTERVAL).await;
    }
}

struct Writer {
    index: usize,
    s3: TestS3Client,
    rng: StdRng,
    journal: WriteJournal,
    /// The contents that were uploaded before, successfully or not.
    uploads: Vec<WrittenObject>,
    /// The keys of failed requests. Those may take effect at any later time, so these keys get no other value.
    retired_keys: BTreeSet<String>,
}

impl Writer {
    /// Writes until cancelled. Mostly repeats a failed request, because each new one would leave another key unknown.
    async fn run(&mut self, stored_objects: &AtomicU64) {
        let mut request = self.draw_request();
        loop {
            let (key, value) = &request;
            if self.send_and_journal(key, *value).await {
                stored_objects.fetch_add(value.is_some().into(), Ordering::Relaxed);
                request = self.draw_request();
                sleep(WRITE_INTERVAL).await;
                continue;
            }
            self.retired_keys.insert(key.clone());
            // A full disk refuses uploads, but takes deletes.
            if value.is_some() && self.rng.random_ratio(1, 8) {
                request = (self.draw_existing_key(), None);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Uploads `value`, or deletes the key if there is none. Returns whether that was acknowledged.
    async fn send_and_journal(&mut self, key: &str, value: Option<WrittenObject>) -> bool {
        let possible = self.journal.entry(key.to_owned()).or_default();
        possible.unknown = Some(value);
        let request = async {
            match value {
                Some(WrittenObject { seed, length }) => self.s3.try_put(BUCKET, key, seeded_body(seed, length)).await,
                None => self.s3.try_delete(BUCKET, key).await,
            }
        };
        let Ok(Ok(status)) = timeout(REQUEST_TIMEOUT, request).await else { return false };
        assert!(status.is_success() || status.is_server_error(), "{key}: {status}");
        if status.is_success() {
            possible.acknowledged = value;
            possible.unknown = None;
        }
        status.is_success()
    }

    fn draw_request(&mut self) -> (String, Option<WrittenObject>) {
        match self.rng.random_range(0..10) {
            0..2 => (self.draw_existing_key(), None),
            2..5 => (self.draw_existing_key(), Some(self.draw_object())),
            _ => (self.new_key(), Some(self.draw_object())),
        }
    }

    fn new_key(&self) -> String {
        format!("w{}/{:05}", self.index, self.journal.len())
    }

    fn draw_existing_key(&mut self) -> String {
        let usable = self
            .journal
            .iter()
            .filter(|(key, possible)| possible.acknowledged.is_some() && !self.retired_keys.contains(*key));
        usable.choose(&mut self.rng).map_or_else(|| self.new_key(), |(key, _)| key.clone())
    }

    fn draw_object(&mut self) -> WrittenObject {
        let recent = &self.uploads[self.uploads.len().saturating_sub(8)..];
        if let Some(repeated) = recent.choose(&mut self.rng).filter(|_| self.rng.random_ratio(1, 4)) {
            return *repeated;
        }
        let lengths = match self.rng.random_range(0..40) {
            0 => 1 << 20..3 << 20,
            // The chunk store writes these with direct I/O.
            1..4 => 256 << 10..400 << 10,
            4..24 => 16 << 10..100 << 10,
            _ => 0..16 << 10,
        };
        let object = WrittenObject { seed: self.rng.random(), length: self.rng.random_range(lengths) };
        self.uploads.push(object);
        object
    }
}
