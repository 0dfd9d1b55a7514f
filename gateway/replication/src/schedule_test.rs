//! Runs the schedule against a model of the queue and the target.

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::replication::{Change, Destination, EntryId};
use cairn_storage_base::types::VersionId;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

const PAGE_LEN: usize = 7;
const TICK: Duration = Duration::from_millis(50);

pub(crate) fn entry(key: &str, log_index: u64) -> Entry {
    let destination = Destination { target: "target".to_owned(), bucket: "bucket".to_owned() };
    let version = VersionId { log_index, position: 0 };
    Entry {
        id: EntryId { destination, key: key.to_owned(), version },
        change: Change::Version,
        queued_ms: 0,
        revision: version,
        failed: false,
        remote_version: None,
        storage_class: None,
    }
}

struct Model {
    schedule: Schedule,
    now: Instant,
    random: StdRng,
    /// Whether each queued entry has failed.
    queue: BTreeMap<(String, u64), bool>,
    running: Vec<VecDeque<Entry>>,
    written: u64,
    attempts: u64,
    is_down: bool,
    /// Keys for which the target always responds with a server error.
    poisoned: BTreeSet<String>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let now = Instant::now();
        Self {
            schedule: Schedule::new(now),
            now,
            random: StdRng::seed_from_u64(seed),
            queue: BTreeMap::new(),
            running: Vec::new(),
            written: 0,
            attempts: 0,
            is_down: false,
            poisoned: BTreeSet::new(),
        }
    }

    fn write(&mut self, key: String) {
        self.written += 1;
        self.queue.insert((key, self.written), false);
        self.schedule.touch();
    }

    fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        if let Some(after) = self.schedule.next_page(self.now) {
            let rest = self.queue.iter().filter(|((key, _), _)| after.as_ref().is_none_or(|after| key > after));
            let mut rest = rest.map(|((key, index), failed)| Entry { failed: *failed, ..entry(key, *index) });
            let page: Vec<_> = rest.by_ref().take(PAGE_LEN).collect();
            self.schedule.add_page(&page, rest.next().is_some(), self.now);
        }
        while let Some(entries) = self.schedule.start(self.now) {
            assert!(
                self.running.iter().all(|other| other[0].id.key != entries[0].id.key),
                "a key is sent twice at once"
            );
            self.running.push(entries.into());
        }
        for mut entries in std::mem::take(&mut self.running) {
            let key = entries[0].id.key.clone();
            match self.random.random_bool(0.5).then(|| self.attempt(&mut entries)).flatten() {
                Some(ending) => self.schedule.end(&key, ending, self.now),
                None => self.running.push(entries),
            }
        }
    }

    fn attempt(&mut self, entries: &mut VecDeque<Entry>) -> Option<Ending> {
        let entry = entries.pop_front().unwrap();
        let id = (entry.id.key.clone(), entry.id.version.log_index);
        let oldest = self.queue.range((id.0.clone(), 0)..).next().map(|(oldest, _)| oldest);
        assert_eq!(oldest, Some(&id), "only a key's oldest entry may be sent, and only once");
        self.attempts += 1;
        if self.is_down || self.poisoned.contains(&id.0) {
            self.queue.insert(id, true);
            return Some(Ending::Outage { is_first: !entry.failed });
        }
        self.queue.remove(&id);
        entries.is_empty().then_some(Ending::Sent)
    }
}

#[test]
fn every_entry_is_sent_once_and_in_order_despite_outages_and_keys_that_always_fail() {
    for seed in 0..40 {
        let mut model = Model::new(seed);
        model.poisoned = (0..seed % 6).map(|number| format!("key-{}", number * 7)).collect();
        for _ in 0..600 {
            let (keys, is_flipped) = (if model.random.random() { 3 } else { 60 }, model.random.random_bool(0.02));
            let key = format!("key-{}", model.random.random_range(0..keys));
            model.write(key);
            model.is_down ^= is_flipped;
            model.tick();
        }
        model.is_down = false;
        model.run(Duration::from_secs(300));
        assert!(model.queue.keys().all(|(key, _)| model.poisoned.contains(key)), "seed {seed}");
        model.poisoned.clear();
        model.run(Duration::from_secs(300));
        assert!(model.queue.is_empty(), "seed {seed}");
        assert_eq!(model.schedule.next_page(model.now + BACKOFF.max), None, "seed {seed}");
    }
}

#[test]
fn a_target_that_is_down_gets_few_requests_however_long_the_queue_is() {
    let mut model = Model::new(0);
    model.is_down = true;
    (0..2000).for_each(|number| model.write(format!("key-{number}")));
    model.run(Duration::from_secs(600));
    assert!((60..120).contains(&model.attempts), "{}", model.attempts);
}
