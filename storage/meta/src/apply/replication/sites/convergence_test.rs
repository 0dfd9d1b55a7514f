//! Two sites with different clocks, under writes, deletes, tags, locks, outages, lost responses, delayed requests,
//! changed rules, imports, restores, failovers and failbacks.
//!
//! The checks read no lineage. Each write has its own content, and the test remembers which writes it covered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, LockChange};
use cairn_storage_api::meta::record::{EventOrigin, LockMode, Retention, VersionLabel, VersionRecord, VersionSelector};
use cairn_storage_base::types::GroupId;
use cairn_storage_testing::default_or_full;
use rocksdb::DB;

use super::testing::{TestSite, content_number, version_lock};
use crate::store::GroupStore;
use crate::testing::{BUCKET, START_MS, memory_db};

const KEYS: [&str; 2] = ["a", "b"];
const STEPS: u8 = 50;
/// Two sites, and a new one for each loss.
const DATABASES: usize = 5;
/// How many seeds share their databases.
const SEEDS_PER_BATCH: u32 = 100;

/// The visible state of a version: its content, tags, legal hold and retention.
type VisibleState = (u8, Option<Bytes>, bool, Option<Retention>);

fn visible_state(record: &VersionRecord) -> VisibleState {
    let lock = version_lock(record);
    (
        content_number(record),
        record.attributes.label(VersionLabel::Tags).cloned(),
        lock.legal_hold == Some(true),
        lock.retention,
    )
}

struct TwoSiteModel<'a> {
    seed: u32,
    random: blake3::OutputReader,
    unused: &'a [Arc<DB>],
    sites: [TestSite; 2],
    backups: [Option<Vec<Vec<u8>>>; 2],
    /// The site that most clients use.
    active: usize,
    /// Requests that may arrive again: the receiver, the sender's name, the key and the version.
    delayed: Vec<(usize, String, String, VersionRecord)>,
    /// Pairs of a write and one that it covered, or of a tag and one that it replaced.
    supersessions: BTreeSet<(u8, u8)>,
    /// The tag that each site last showed for each write.
    tags: BTreeMap<(String, u8), u8>,
    /// The keys that lost a version to a permanent delete, which makes an older one current on purpose.
    undone: BTreeSet<&'static str>,
}

impl<'a> TwoSiteModel<'a> {
    fn new(seed: u32, databases: &'a [Arc<DB>]) -> Self {
        let sites = [0, 1].map(|site_index| {
            TestSite::new(format!("first{site_index}"), open_store(&databases[site_index], seed), None)
        });
        let random = blake3::Hasher::new().update(&seed.to_be_bytes()).finalize_xof();
        let (backups, delayed, later, tags, undone) = Default::default();
        let mut world = Self {
            seed,
            random,
            unused: &databases[2..],
            sites,
            backups,
            active: 0,
            delayed,
            supersessions: later,
            tags,
            undone,
        };
        world.sites[0].configure(|_| {});
        if let Some(ahead) = world.sites.get_mut(seed as usize % 3) {
            ahead.bucket.0.now += 60_000;
        }
        world
    }

    fn random_below(&mut self, bound: usize) -> usize {
        let mut bytes = [0; 2];
        self.random.fill(&mut bytes);
        usize::from(u16::from_be_bytes(bytes)) % bound
    }

    fn sites_mut(&mut self, first: usize) -> [&mut TestSite; 2] {
        self.sites.get_disjoint_mut([first, 1 - first]).unwrap()
    }

    fn step(&mut self, number: u8) {
        for site_index in 0..2 {
            self.sites[site_index].bucket.0.now += [0, 0, 1, 1, 2, 700][self.random_below(6)];
        }
        let site_index = if self.random_below(4) == 0 { 1 - self.active } else { self.active };
        let key = KEYS[self.random_below(KEYS.len())];
        let choice = self.random_below(120);
        match self.random_below(40) {
            0..10 => {
                self.supersessions
                    .extend(self.sites[site_index].contents(key).into_iter().map(|covered| (number, covered)));
                self.sites[site_index].write(key, number);
            }
            10..13 => {
                self.sites[site_index].bucket.delete(key, VersionSelector::Current, EventOrigin::Request).unwrap();
            }
            13..20 => self.change_metadata(site_index, key, number, choice),
            20 if self.seed.is_multiple_of(2) => {
                if let Some(record) = self.sites[site_index].versions(key).get(choice % 3 / 2)
                    && self.sites[site_index]
                        .bucket
                        .delete(key, VersionSelector::Id(record.version), EventOrigin::Request)
                        .is_ok()
                {
                    self.undone.insert(key);
                }
            }
            20..28 => {
                let [from, to] = self.sites_mut(site_index);
                from.bucket.scan_step(3);
                let name = from.name.clone();
                let sent = from.send_entries(to, 1 + choice as u32 % 5, !choice.is_multiple_of(4));
                self.delayed.extend(sent.into_iter().map(|(key, record)| (1 - site_index, name.clone(), key, record)));
            }
            28..30 if !self.delayed.is_empty() => {
                let (to, from, key, record) = &self.delayed[choice % self.delayed.len()];
                match number % 2 {
                    0 => self.sites[*to].deliver_entry(from, key, record),
                    _ => self.sites[*to].receive_copy(from, key, record, true),
                }
            }
            28..33 => self.sites[site_index].configure(|rule| {
                (rule.enabled, rule.paused, rule.existing_objects) =
                    (!choice.is_multiple_of(4), choice % 4 == 1, !choice.is_multiple_of(3));
            }),
            33 => drop(self.sites[site_index].bucket.configure(&[]).unwrap()),
            34 => {
                let [from, to] = self.sites_mut(site_index);
                from.versions(key).iter().rev().for_each(|record| to.receive_copy(&from.name, key, record, false));
            }
            35..37 => {
                self.backups[site_index] =
                    Some(self.sites[site_index].bucket.0.store.export_reader().map(Result::unwrap).collect())
            }
            37 => self.lose_site(site_index),
            38 => {
                self.active = 1 - self.active;
                self.sites[self.active].configure(|rule| rule.existing_objects = !choice.is_multiple_of(2));
            }
            _ => self.fail_back(),
        }
        self.check_order(key);
    }

    fn change_metadata(&mut self, site_index: usize, key: &str, number: u8, choice: usize) {
        let objects = object_versions(&self.sites[site_index], key);
        let Some(record) = objects.get(self.random_below(3)).or(objects.first()) else { return };
        let site = &mut self.sites[site_index];
        let version = record.version;
        let current_lock = version_lock(record);
        match choice % 4 {
            0 => site.set_lock(key, version, LockChange::LegalHold(current_lock.legal_hold != Some(true))),
            1 => {
                let mode = if !choice.is_multiple_of(3) { LockMode::Governance } else { LockMode::Compliance };
                let requested = Retention { mode, until_ms: 2 * START_MS + 1000 * choice as u64 };
                site.set_lock(
                    key,
                    version,
                    LockChange::Retention(
                        requested.strictest_if_copy_is_weaker(current_lock.retention).or(current_lock.retention),
                    ),
                );
            }
            _ => {
                let expected = visible_state(record).1;
                let value = Some(Bytes::from(vec![number]));
                self.supersessions.insert((number, expected.as_ref().map_or(0, |old| old[0])));
                site.bucket
                    .0
                    .apply_command(Command::SetLabel {
                        bucket: BUCKET,
                        key: key.into(),
                        version,
                        label: VersionLabel::Tags,
                        expected,
                        value,
                    })
                    .unwrap();
            }
        }
    }

    /// Replaces a site by its backup, or by an empty one.
    fn lose_site(&mut self, site_index: usize) {
        let Some((database, unused)) = self.unused.split_first() else { return };
        let mut site = TestSite::new(
            format!("next{}", unused.len()),
            open_store(database, self.seed),
            self.backups[site_index].as_deref(),
        );
        site.bucket.0.now = self.sites[site_index].bucket.0.now;
        site.configure(|rule| rule.enabled = false);
        (self.sites[site_index], self.unused, self.active) = (site, unused, 1 - site_index);
    }

    /// Checks that no version lies above one that was written over it, that none is there twice, and that no tag is
    /// replaced by an earlier one.
    fn check_order(&mut self, key: &str) {
        for site in self.sites.iter().filter(|_| !self.undone.contains(key)) {
            let versions = object_versions(site, key);
            for (write, tags, ..) in versions.iter().map(visible_state) {
                let new = tags.map_or(0, |tags| tags[0]);
                let old = self.tags.insert((site.name.clone(), write), new).unwrap_or(0);
                assert!(!self.supersessions.contains(&(old, new)), "seed {}: the tags of {write} went back", self.seed);
            }
            let contents: Vec<u8> = versions.iter().map(content_number).collect();
            for (index, above) in contents.iter().enumerate() {
                let is_covered = |below: &u8| below == above || self.supersessions.contains(&(*below, *above));
                assert!(!contents[index + 1..].iter().any(is_covered), "seed {}: {key} has {contents:?}", self.seed);
            }
        }
    }

    /// Resyncs in both directions, and checks that the sites agree and hold all that either had.
    fn fail_back(&mut self) {
        let before = KEYS.map(|key| self.sites.each_ref().map(|site| site.versions(key)));
        self.sites.iter_mut().for_each(|site| site.configure(|_| {}));
        for first in [1, 0, 1] {
            let [from, to] = self.sites_mut(first);
            from.drain_queue(to);
            KEYS.iter().for_each(|key| from.resync(to, key, false));
        }
        for (key, before) in KEYS.into_iter().zip(before) {
            let context = format!("seed {}, key {key}", self.seed);
            let is_undone = self.undone.contains(key);
            if !is_undone {
                self.check_union(key, &before, &context);
            }
            let [primary, standby] = self.sites_mut(0);
            if is_undone {
                // After a permanent delete, the operator may have to say which site is right.
                primary.resync(standby, key, true);
                // Older versions were withheld while they would have become current.
                standby.resync(primary, key, false);
                primary.resync(standby, key, false);
            }
            assert_eq!(current_state(&primary.versions(key)), current_state(&standby.versions(key)), "{context}");
            assert_eq!(
                (primary.differences(standby, key), standby.differences(primary, key)),
                (vec![], vec![]),
                "{context}"
            );
            self.check_order(key);
        }
        self.active = 0;
    }

    fn check_union(&self, key: &str, before: &[Vec<VersionRecord>; 2], context: &str) {
        let [one, two] =
            self.sites.each_ref().map(|site| object_versions(site, key).iter().map(visible_state).collect::<Vec<_>>());
        assert_eq!(one, two, "{context}");
        let newest = |versions: &[VersionRecord]| versions.first().map(content_number);
        assert!(before.iter().any(|old| newest(old) == newest(&self.sites[0].versions(key))), "{context}");
        let mut copies: BTreeMap<u8, Vec<VisibleState>> = BTreeMap::new();
        for record in before.iter().flatten().filter(|record| !record.is_delete_marker()) {
            copies.entry(content_number(record)).or_default().push(visible_state(record));
        }
        assert_eq!(one.len(), copies.len(), "{context}: a write was lost");
        for (write, tags, hold, retention) in one {
            assert!(copies[&write].iter().any(|old| old.2 == hold), "{context}: the hold of {write} is new");
            for (_, old_tags, _, old_retention) in &copies[&write] {
                let is_kept =
                    |old: &Bytes| tags.as_ref().is_some_and(|new| !self.supersessions.contains(&(old[0], new[0])));
                assert!(old_tags.as_ref().is_none_or(is_kept), "{context}: the tags of {write} went back");
                let is_as_strong = |old: Retention, new: Retention| {
                    new.until_ms >= old.until_ms && (new.mode == old.mode || new.mode == LockMode::Compliance)
                };
                assert!(
                    old_retention.is_none_or(|old| retention.is_some_and(|new| is_as_strong(old, new))),
                    "{context}: {write}"
                );
            }
        }
    }
}

fn open_store(database: &Arc<DB>, seed: u32) -> GroupStore {
    GroupStore::open(database.clone(), GroupId(1 + seed % SEEDS_PER_BATCH)).unwrap()
}

fn object_versions(site: &TestSite, key: &str) -> Vec<VersionRecord> {
    site.versions(key).into_iter().filter(|record| !record.is_delete_marker()).collect()
}

fn current_state(versions: &[VersionRecord]) -> Option<VisibleState> {
    versions.first().filter(|record| !record.is_delete_marker()).map(visible_state)
}

#[test]
fn two_sites_converge_and_keep_every_surviving_write() {
    let setting = |name, default: u32| std::env::var(name).map_or(default, |number| number.parse().unwrap());
    let start = setting("CAIRN_MODEL_FIRST_SEED", 0);
    let seeds = Vec::from_iter(start..start + setting("CAIRN_MODEL_SEEDS", default_or_full(30, 300)));
    for batch in seeds.chunks(SEEDS_PER_BATCH as usize) {
        let databases = [(); DATABASES].map(|()| memory_db());
        for seed in batch {
            let mut world = TwoSiteModel::new(*seed, &databases);
            (1..=STEPS).for_each(|number| world.step(number));
            world.fail_back();
        }
    }
}
