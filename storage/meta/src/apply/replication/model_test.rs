//! Runs seeded sequences of writes, rule changes, scans and failing sends against a model of what must be replicated.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cairn_storage_api::meta::command::{DeleteOutcome, Rejection};
use cairn_storage_api::meta::record::{EventOrigin, VersionLabel, VersionSelector};
use cairn_storage_api::meta::replication::{
    ReplicationChange, ReplicationEntry, ReplicationRule, ReplicationStatus, SendOutcome, SendReport,
};
use cairn_storage_base::types::VersionId;

use super::testing::{TAGS_LABEL, TestSourceBucket, new_send_report, rule, success_report};
use crate::check::check_invariants;
use crate::testing::{dump_records, fresh_store};

const KEYS: [&str; 5] = ["a", "a\0", "a/1", "a/2", "b"];
const TARGETS: [&str; 2] = ["one", "two"];

type KeyAndVersion = (String, VersionId);

#[derive(Clone, Copy, Default)]
struct ModeledVersion {
    is_marker: bool,
    is_tagged: bool,
    /// How often the tags have changed.
    changes: u32,
}

/// What the model knows about one destination, since the rules began to name it.
#[derive(Default)]
struct ModelDestination {
    /// The versions that must be queued.
    expected_queue: BTreeSet<KeyAndVersion>,
    /// The versions that arrived, in order, with repeats.
    arrived: Vec<KeyAndVersion>,
    /// The entries that the sender has read and not yet sent.
    page: Vec<ReplicationEntry>,
    /// The reports that the sender has not yet made, each with the count of tag changes that it sent.
    unreported: Vec<(SendReport, u32)>,
}

struct ReplicationModel {
    source: TestSourceBucket,
    random: u64,
    rules: Vec<ReplicationRule>,
    versions: BTreeMap<KeyAndVersion, ModeledVersion>,
    remotes: BTreeMap<&'static str, ModelDestination>,
}

impl ReplicationModel {
    fn random_below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn any_version(&mut self) -> Option<(KeyAndVersion, ModeledVersion)> {
        let index = self.random_below(self.versions.len().max(1));
        self.versions.iter().nth(index).map(|(name, version)| (name.clone(), *version))
    }

    /// Returns the rule that sends a version to `target`. Later rules have higher priorities.
    fn matching_rule(&self, target: &str, key: &str, version: ModeledVersion) -> Option<&ReplicationRule> {
        let target_rules = self.rules.iter().rev().filter(|rule| rule.enabled && rule.destination.target == target);
        let mut matching =
            target_rules.filter(|rule| key.starts_with(&rule.prefix) && (rule.tags.is_empty() || version.is_tagged));
        matching.next().filter(|rule| !version.is_marker || rule.delete_markers)
    }

    fn step(&mut self) {
        self.source.0.now += self.random_below(50) as u64;
        let key = KEYS[self.random_below(KEYS.len())];
        let target = TARGETS[self.random_below(TARGETS.len())];
        match self.random_below(20) {
            0..=4 => {
                let is_tagged = self.random_below(2) == 0;
                let labels = is_tagged.then_some((VersionLabel::Tags, Bytes::from_static(TAGS_LABEL)));
                let id = self.source.put_with(key, labels.into_iter().collect());
                self.add_version((key.to_owned(), id), ModeledVersion { is_tagged, ..ModeledVersion::default() });
            }
            5 => match self.source.delete(key, VersionSelector::Current, EventOrigin::Request) {
                Ok(DeleteOutcome::Marked { version, .. }) => {
                    self.add_version(
                        (key.to_owned(), version),
                        ModeledVersion { is_marker: true, ..ModeledVersion::default() },
                    );
                }
                other => panic!("{other:?}"),
            },
            6 => self.remove_version(EventOrigin::Request),
            7 => self.remove_version(EventOrigin::Lifecycle),
            8 | 9 => self.change_tags(),
            10 => self.change_rules(),
            11..=13 => {
                let limit = 1 + self.random_below(6) as u32;
                self.source.scan_step(limit);
            }
            _ => self.advance_sender(target, true),
        }
    }

    fn add_version(&mut self, name: KeyAndVersion, version: ModeledVersion) {
        for target in TARGETS {
            let is_covered = self.matching_rule(target, &name.0, version).is_some();
            if is_covered {
                self.remotes.get_mut(target).unwrap().expected_queue.insert(name.clone());
            }
            if !self.is_scanning() {
                assert_eq!(self.queued_versions(target).contains(&name), is_covered);
            }
        }
        self.versions.insert(name, version);
    }

    fn remove_version(&mut self, origin: EventOrigin) {
        let Some((name, _)) = self.any_version() else { return };
        let is_owed = self.remotes.values().any(|remote| remote.expected_queue.contains(&name));
        match self.source.delete(&name.0, VersionSelector::Id(name.1), origin) {
            Ok(DeleteOutcome::Removed { .. }) => {
                assert!(origin == EventOrigin::Request || !is_owed, "a lifecycle removed a version that was not sent");
                self.versions.remove(&name);
                self.remotes.values_mut().for_each(|remote| remote.expected_queue.retain(|owed| *owed != name));
            }
            other => assert_eq!((origin, other), (EventOrigin::Lifecycle, Err(Rejection::InUse))),
        }
    }

    fn change_tags(&mut self) {
        let Some((name, version)) = self.any_version().filter(|(_, version)| !version.is_marker) else { return };
        self.source.toggle_tag(&name.0, name.1);
        let changed = ModeledVersion { is_tagged: !version.is_tagged, changes: version.changes + 1, ..version };
        self.versions.insert(name.clone(), changed);
        for target in TARGETS {
            let is_covered = self.matching_rule(target, &name.0, changed).is_some();
            if let Some(remote) = self.remotes.get_mut(target).filter(|remote| remote.arrived.contains(&name))
                && is_covered
            {
                remote.expected_queue.insert(name.clone());
            }
        }
    }

    fn change_rules(&mut self) {
        let random_rule = |priority| ReplicationRule {
            priority,
            enabled: self.random_below(6) > 0,
            tags: if self.random_below(4) == 0 { vec![("k".into(), "v".into())] } else { Vec::new() },
            delete_markers: self.random_below(3) > 0,
            existing_objects: self.random_below(2) == 0,
            ..rule(TARGETS[self.random_below(TARGETS.len())], ["", "a", "a/"][self.random_below(3)])
        };
        let mut rules: Vec<ReplicationRule> = (0..4).map(random_rule).collect();
        rules.truncate(self.random_below(8));
        self.configure(rules);
    }

    fn configure(&mut self, rules: Vec<ReplicationRule>) {
        self.source.configure(&rules).unwrap();
        for target in TARGETS {
            match rules.iter().any(|rule| rule.destination.target == target) {
                true => drop(self.remotes.entry(target).or_default()),
                false => drop(self.remotes.remove(target)),
            }
        }
        self.rules = rules;
    }

    /// Takes the sender's next step: reads a page, sends it, or reports. Other steps can come in between.
    fn advance_sender(&mut self, target: &'static str, may_fail: bool) {
        let Some(mut remote) = self.remotes.remove(target) else { return };
        if !remote.unreported.is_empty() {
            let (reports, sent): (Vec<_>, Vec<_>) = remote.unreported.drain(..).unzip();
            // Otherwise the sender has crashed.
            if !may_fail || self.random_below(5) > 0 {
                for (report, changes) in
                    reports.iter().zip(sent).filter(|(report, _)| report.sent != SendOutcome::Failed)
                {
                    let name = (report.id.key.clone(), report.id.version);
                    if self.versions.get(&name).is_some_and(|version| version.changes == changes) {
                        remote.expected_queue.remove(&name);
                    }
                }
                self.source.submit_reports(reports);
            }
        } else if remote.page.is_empty() {
            let limit = 1 + self.random_below(12) as u32;
            remote.page = self.source.queue_page(target, None, limit).0;
        } else {
            let mut blocked = None;
            for entry in std::mem::take(&mut remote.page) {
                let name = (entry.id.key.clone(), entry.id.version);
                if blocked.as_ref() == Some(&name.0) {
                    continue;
                }
                remote.unreported.push(match self.versions.get(&name).copied() {
                    None => (new_send_report(&entry, SendOutcome::Gone), 0),
                    Some(_) if may_fail && self.random_below(6) == 0 => {
                        blocked = Some(name.0);
                        (new_send_report(&entry, SendOutcome::Failed), 0)
                    }
                    Some(version) => {
                        assert_eq!(entry.change == ReplicationChange::DeleteMarker, version.is_marker);
                        match entry.change {
                            ReplicationChange::Metadata => {
                                assert_eq!(entry.remote_version, Some(format!("remote {}", name.1)))
                            }
                            ReplicationChange::Version | ReplicationChange::DeleteMarker => remote.arrived.push(name),
                        }
                        (success_report(&entry), version.changes)
                    }
                });
            }
        }
        self.remotes.insert(target, remote);
    }

    fn is_scanning(&self) -> bool {
        self.source.backlogs().iter().any(|backlog| backlog.scanning)
    }

    fn queued_versions(&self, target: &str) -> BTreeSet<KeyAndVersion> {
        self.source.queue_entries(target).into_iter().map(|entry| (entry.id.key, entry.id.version)).collect()
    }

    /// Checks the counters, that nothing is dropped, and the statuses. A scan holds entries back, so it must be over.
    fn check_invariants(&self) {
        let mut statuses: BTreeMap<KeyAndVersion, ReplicationStatus> = BTreeMap::new();
        let backlogs = self.source.backlogs();
        assert_eq!(backlogs.len(), self.remotes.len());
        for backlog in backlogs {
            let target = backlog.destination.target.as_str();
            let entries = self.source.queue_entries(target);
            let count = |test: fn(&&ReplicationEntry) -> bool| entries.iter().filter(test).count() as u64;
            assert!(entries.is_sorted_by(|one, next| one.id < next.id));
            assert_eq!(backlog.entries, entries.len() as u64);
            assert_eq!(backlog.bytes, 3 * count(|entry| entry.change == ReplicationChange::Version));
            assert_eq!(backlog.failed, count(|entry| entry.failed));
            assert_eq!(backlog.oldest_ms, entries.iter().map(|entry| entry.queued_ms).min());
            assert!(
                self.remotes[target].expected_queue.is_subset(&self.queued_versions(target)),
                "an entry was dropped"
            );
            for entry in entries {
                let status = statuses.entry((entry.id.key, entry.id.version)).or_insert(ReplicationStatus::Pending);
                if entry.failed {
                    *status = ReplicationStatus::Failed;
                }
            }
        }
        for (name, _) in self.versions.iter().filter(|(_, version)| !version.is_marker) {
            let status = self.source.status(&name.0, name.1).filter(|status| *status != ReplicationStatus::Completed);
            assert_eq!(status.as_ref(), statuses.get(name), "{name:?}");
        }
    }

    /// Sends everything without failures, and checks that each destination ends with the newest version that it got.
    fn converge(&mut self) {
        while self.source.scan_step(5) {}
        while self.source.backlogs().iter().any(|backlog| backlog.entries > 0) {
            TARGETS.into_iter().for_each(|target| self.advance_sender(target, false));
        }
        self.check_invariants();
        for remote in self.remotes.values() {
            for key in KEYS {
                let arrived = remote.arrived.iter().filter(|name| name.0 == key && self.versions.contains_key(name));
                assert_eq!(arrived.clone().next_back(), arrived.clone().max(), "an older version arrived last");
                for name in arrived.filter(|name| !self.versions[name].is_marker) {
                    assert_eq!(self.source.status(key, name.1), Some(ReplicationStatus::Completed));
                }
            }
        }
    }
}

#[test]
fn every_covered_version_reaches_its_destinations_in_order() {
    for seed in 0..cairn_storage_testing::default_or_full(10, 40) {
        eprintln!("seed {seed}");
        let source = TestSourceBucket::new(&[]);
        let rules = Vec::new();
        let mut world =
            ReplicationModel { source, random: seed, rules, versions: BTreeMap::new(), remotes: BTreeMap::new() };
        for _ in 0..250 {
            world.step();
            if !world.is_scanning() {
                world.check_invariants();
            }
        }
        world.converge();

        // A new destination that asks for existing objects gets every version once, in order.
        world.configure(Vec::new());
        world.configure(vec![ReplicationRule { existing_objects: true, ..rule("one", "") }]);
        world.converge();
        assert!(world.remotes["one"].arrived.iter().eq(world.versions.keys()));
        check_invariants(&world.source.0.store);

        // A replica that applies the whole log in one batch reaches the same state.
        let replica = fresh_store();
        let log = &world.source.0.log;
        replica.apply(log, &(log.len() as u64).to_be_bytes()).unwrap();
        assert!(dump_records(&replica) == dump_records(&world.source.0.store));
    }
}
