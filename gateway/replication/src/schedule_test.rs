//! Runs the schedule against a model of the queue and the target.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::replication::{ReplicationChange, ReplicationDestination, ReplicationEntryId};
use cairn_storage_base::types::VersionId;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

const PAGE_LEN: usize = 7;
const TICK: Duration = Duration::from_millis(50);

pub(crate) fn queue_entry(key: &str, log_index: u64) -> ReplicationEntry {
    let destination = ReplicationDestination { target: "target".to_owned(), bucket: "bucket".to_owned() };
    let version = VersionId { log_index, position: 0 };
    ReplicationEntry {
        id: ReplicationEntryId { destination, key: key.to_owned(), version },
        change: ReplicationChange::Version,
        queued_ms: 0,
        revision: version,
        failed: false,
        remote_version: None,
        storage_class: None,
    }
}

struct QueueModel {
    schedule: SendSchedule,
    now: Instant,
    random: StdRng,
    /// Whether each queued entry has failed.
    queue: BTreeMap<(String, u64), bool>,
    running: Vec<VecDeque<ReplicationEntry>>,
    written: u64,
    attempts: u64,
    is_down: bool,
    /// Keys for which the target always responds with a server error.
    failing_keys: BTreeSet<String>,
}

impl QueueModel {
    fn new(seed: u64) -> Self {
        let now = Instant::now();
        Self {
            schedule: SendSchedule::new(now),
            now,
            random: StdRng::seed_from_u64(seed),
            queue: BTreeMap::new(),
            running: Vec::new(),
            written: 0,
            attempts: 0,
            is_down: false,
            failing_keys: BTreeSet::new(),
        }
    }

    fn write(&mut self, key: String) {
        self.written += 1;
        self.queue.insert((key, self.written), false);
        self.schedule.mark_dirty();
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        if let Some(after) = self.schedule.claim_next_page_start(self.now) {
            let rest = self.queue.iter().filter(|((key, _), _)| after.as_ref().is_none_or(|after| key > after));
            let mut rest =
                rest.map(|((key, index), failed)| ReplicationEntry { failed: *failed, ..queue_entry(key, *index) });
            let page: Vec<_> = rest.by_ref().take(PAGE_LEN).collect();
            self.schedule.enqueue_due_keys_of_page(&page, rest.next().is_some(), self.now);
        }
        while let Some(entries) = self.schedule.start_next_key(self.now) {
            assert!(
                self.running.iter().all(|other| other[0].id.key != entries[0].id.key),
                "a key is sent twice at once"
            );
            self.running.push(entries.into());
        }
        for mut entries in std::mem::take(&mut self.running) {
            let key = entries[0].id.key.clone();
            match self.random.random_bool(0.5).then(|| self.attempt_next_entry(&mut entries)).flatten() {
                Some(ending) => self.schedule.finish_key(&key, ending, self.now),
                None => self.running.push(entries),
            }
        }
    }

    fn attempt_next_entry(&mut self, entries: &mut VecDeque<ReplicationEntry>) -> Option<KeySendOutcome> {
        let entry = entries.pop_front().unwrap();
        let id = (entry.id.key.clone(), entry.id.version.log_index);
        let oldest = self.queue.range((id.0.clone(), 0)..).next().map(|(oldest, _)| oldest);
        assert_eq!(oldest, Some(&id), "only a key's oldest entry may be sent, and only once");
        self.attempts += 1;
        if self.is_down || self.failing_keys.contains(&id.0) {
            self.queue.insert(id, true);
            return Some(KeySendOutcome::Outage { is_first_failure: !entry.failed });
        }
        self.queue.remove(&id);
        entries.is_empty().then_some(KeySendOutcome::Sent)
    }
}

#[test]
fn every_entry_is_sent_once_and_in_order_despite_outages_and_keys_that_always_fail() {
    for seed in 0..40 {
        let mut model = QueueModel::new(seed);
        model.failing_keys = (0..seed % 6).map(|number| format!("key-{}", number * 7)).collect();
        for _ in 0..600 {
            let keys = if model.random.random() { 3 } else { 60 };
            let is_flipped = model.random.random_bool(0.02);
            let key = format!("key-{}", model.random.random_range(0..keys));
            model.write(key);
            model.is_down ^= is_flipped;
            model.tick();
        }
        model.is_down = false;
        model.run_for(Duration::from_secs(300));
        assert!(model.queue.keys().all(|(key, _)| model.failing_keys.contains(key)), "seed {seed}");
        model.failing_keys.clear();
        model.run_for(Duration::from_secs(300));
        assert!(model.queue.is_empty(), "seed {seed}");
        assert_eq!(model.schedule.claim_next_page_start(model.now + RETRY_BACKOFF.max), None, "seed {seed}");
    }
}

#[test]
fn a_target_that_is_down_gets_few_requests_however_long_the_queue_is() {
    let mut model = QueueModel::new(0);
    model.is_down = true;
    (0..2000).for_each(|number| model.write(format!("key-{number}")));
    model.run_for(Duration::from_secs(600));
    assert!((60..120).contains(&model.attempts), "{}", model.attempts);
}
