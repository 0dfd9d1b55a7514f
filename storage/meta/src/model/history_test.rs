//! Runs random logs with snapshots, windows, restores and forks, and compares every readable point with the model.

use cairn_storage_api::meta::QueryResponse;
use cairn_storage_api::meta::history::{
    BucketHistoryOverview, CopyKey, HistoryCommand, HistoryPoint, HistoryQuery, HistoryResponse, SnapshotKind,
};

use super::steps::any_step;
use super::*;
use crate::model::history::ModelObjects;
use crate::schema::{MetaCf, MetaTable};

#[path = "undelete_test.rs"]
mod undelete_tests;

const NAMES: [&str; 5] = ["s0", "s1", "s2", "s3", "s4"];
const WINDOWS: [u64; 4] = [0, 2_500, 9_000, 3_600_000];

fn history_command(command: HistoryCommand) -> Command {
    Command::History(Box::new(command))
}

fn history_entry() -> impl Strategy<Value = (u64, Vec<CommandRecipe>)> {
    let byte = any::<u8>;
    // Only a quota without limits, whose usage `check` verifies: when a limit is reached depends on garbage collection.
    let other = any_step().prop_map(|step| match step {
        CommandRecipe::Quota { bucket, .. } => CommandRecipe::Quota { bucket, objects: 0, bytes: 0 },
        step => step,
    });
    let versioning = (byte(), 1..3u8).prop_map(|(bucket, value)| CommandRecipe::Setting {
        bucket,
        setting: BucketSetting::Versioning.key_byte(),
        value,
    });
    let step = prop_oneof![
        56 => other,
        20 => (byte(), byte(), byte(), byte())
            .prop_map(|(bucket, choice, point, pick)| CommandRecipe::History { bucket, what: choice, point, pick }),
        5 => (1..12u32).prop_map(|limit| CommandRecipe::Collect { limit, grace_ms: 0 }),
        1 => versioning,
    ];
    (prop_oneof![2 => 0..300u64, 1 => 0..2500u64], prop::collection::vec(step, 1..5))
}

impl ModelRun {
    /// Picks a snapshot, which may not exist, a time within the window, or the present.
    fn pick_point(&self, bucket: BucketId, point: u8) -> HistoryPoint {
        let now_s = self.now / 1000;
        match (point % 8, self.model.oldest_s(bucket).filter(|oldest_s| *oldest_s <= now_s)) {
            (0, _) => HistoryPoint::Now,
            (1..=4, Some(oldest_s)) => {
                HistoryPoint::Time((now_s - u64::from(point / 8) % (now_s - oldest_s + 1)) * 1000 + 7)
            }
            _ => HistoryPoint::Snapshot(NAMES[usize::from(point / 8) % NAMES.len()].to_owned()),
        }
    }

    pub(super) fn history_step(&self, bucket: BucketId, choice: u8, point: u8, pick: u8) -> Command {
        let name = NAMES[usize::from(pick) % NAMES.len()].to_owned();
        let window_ms = WINDOWS[usize::from(pick) % WINDOWS.len()];
        let at = self.pick_point(bucket, point);
        history_command(match choice % 20 {
            choice @ 0..=6 => {
                let at = if choice < 5 { HistoryPoint::Now } else { at };
                HistoryCommand::CreateSnapshot { bucket, name, at, kind: SnapshotKind::Manual, lifetime_ms: None }
            }
            7..=10 => HistoryCommand::DeleteSnapshot { bucket, name },
            11 | 12 => HistoryCommand::SetWindow { bucket, window_ms: (point > 60).then_some(window_ms) },
            13 => HistoryCommand::SetDefaultWindow { window_ms },
            14 => HistoryCommand::Purge { bucket, key: bucket_and_key(pick).1, limit: 10_000 },
            choice => {
                let target = if choice < 18 { bucket } else { BUCKETS[usize::from(pick % 3)] };
                let objects = self.model.objects_at(bucket, &at).unwrap_or_default();
                let copy = |(index, key): (u8, &str)| CopyKey {
                    key: key.to_owned(),
                    // Sometimes name the wrong version.
                    source: objects.get(key).map(|(record, _)| record.version).filter(|_| pick % 16 != index),
                    replaces: self.model.current_version(&(target, key.to_owned())).map(|(record, _)| record.version),
                };
                let keys = (0..).zip(KEYS).map(copy).collect();
                HistoryCommand::Copy { source: bucket, at, bucket: target, owner: UserId([6; 16]), keys }
            }
        })
    }

    fn query_history(&self, query: HistoryQuery) -> HistoryResponse {
        match self.store.query(&Query::History(Box::new(query))).unwrap() {
            QueryResponse::History(response) => *response,
            other => panic!("{other:?}"),
        }
    }

    fn overview(&self, bucket: BucketId) -> BucketHistoryOverview {
        match self.query_history(HistoryQuery::Overview { bucket }) {
            HistoryResponse::Overview { overview, .. } => overview,
            other => panic!("{other:?}"),
        }
    }

    /// Compares the snapshots and some seconds of the window with the model's clones.
    fn compare_history(&self) {
        for (bucket, modeled) in
            self.model.history.buckets.iter().filter(|(id, _)| self.model.require_live_bucket(**id).is_ok())
        {
            let mut overview = self.overview(*bucket);
            overview.snapshots.sort_by(|one, other| one.name.cmp(&other.name));
            let expected: Vec<_> = modeled.snapshots.values().map(|(snapshot, _)| snapshot.clone()).collect();
            assert_eq!(overview.snapshots, expected);
            let oldest_s = overview.oldest_ms.map(|oldest_ms| oldest_ms / 1000);
            assert_eq!(oldest_s.is_some(), self.model.oldest_s(*bucket).is_some());
            assert!(oldest_s <= self.model.oldest_s(*bucket), "the window is too short");

            let mut points: Vec<_> = modeled.snapshots.keys().cloned().map(HistoryPoint::Snapshot).collect();
            if let Some(oldest_s) = oldest_s {
                assert!(oldest_s >= (self.now - self.model.window_ms(*bucket)) / 1000, "the window is too long");
                let created_s = self.model.buckets[bucket].created_ms / 1000;
                let seconds = oldest_s.max(created_s + 1)..=self.now / 1000;
                let some = seconds.clone().take(3).chain(seconds.rev().take(3));
                points.extend(some.map(|second| HistoryPoint::Time(second * 1000 + 999)));
            }
            points.push(HistoryPoint::Now);
            let clones: Vec<_> = points.iter().map(|point| self.model.objects_at(*bucket, point).unwrap()).collect();
            for (index, (point, objects)) in points.iter().zip(&clones).enumerate() {
                self.compare_point(*bucket, point, objects);
                self.compare_diff(*bucket, (None, &ModelObjects::new()), (point, objects), index);
                for other in [(index + 1) % points.len(), points.len() - 1] {
                    self.compare_diff(*bucket, (Some(&points[other]), &clones[other]), (point, objects), index + other);
                }
            }
        }
    }

    fn compare_point(&self, bucket: BucketId, point: &HistoryPoint, objects: &ModelObjects) {
        let query_at_point = |query: Query| {
            let mut query = query.at_point(point.clone()).unwrap();
            loop {
                let response = self.store.query(&query).unwrap();
                if !query.advance_past_skipped(&response) {
                    return response;
                }
            }
        };
        for key in KEYS.map(str::to_owned) {
            let expected =
                objects.get(&key).map(|(record, content)| (self.model.normalize_record(record), content.clone()));
            let query =
                Query::Object { bucket, key, which: VersionSelector::Current, wanted: ByteSelection::All, limit: 1000 };
            let QueryResponse::Object { object, .. } = query_at_point(query) else { panic!("{point:?}") };
            let read =
                object.map(|object| (self.model.normalize_record(&object.record), content_from_response(object.bytes)));
            assert_eq!(read, expected, "{point:?}");
        }
        for (prefix, delimiter, limit) in
            [("", None, 1000), ("", Some("/"), 1), ("a", Some("\0"), 2), ("", Some("a"), 1)]
        {
            let entry = |(key, (record, _)): (&String, &(VersionRecord, ModelContent))| {
                let rest = key.strip_prefix(prefix)?;
                Some(match delimiter.and_then(|delimiter| rest.find(delimiter)) {
                    Some(at) => (key[..=prefix.len() + at].to_owned(), None),
                    None => (key.clone(), Some(record.version)),
                })
            };
            let mut expected: Vec<_> = objects.iter().filter_map(entry).collect();
            expected.dedup();
            let mut listed = Vec::new();
            let mut from = ListFrom::Start;
            loop {
                let prefix = prefix.to_owned();
                let delimiter = delimiter.map(str::to_owned);
                let QueryResponse::List { entries, more, .. } =
                    query_at_point(Query::List { bucket, prefix, delimiter, from, limit })
                else {
                    panic!("{point:?}")
                };
                // A page that ends among absent keys cannot tell whether more follow.
                assert!(entries.len() <= limit as usize && (!more || !entries.is_empty()), "{point:?}");
                listed.extend(entries.into_iter().map(|entry| match entry {
                    ListEntry::Key(key, record) => (key, Some(record.version)),
                    ListEntry::CommonPrefix(prefix) => (prefix, None),
                }));
                from = match listed.last().filter(|_| more) {
                    Some((key, Some(_))) => ListFrom::AfterKey(key.clone()),
                    Some((prefix, None)) => ListFrom::AfterPrefix(prefix.clone()),
                    None => break,
                };
            }
            assert_eq!(listed, expected, "{point:?}");
        }
    }

    fn compare_diff(
        &self,
        bucket: BucketId,
        from: (Option<&HistoryPoint>, &ModelObjects),
        to: (&HistoryPoint, &ModelObjects),
        variant: usize,
    ) {
        let (prefix, limit) = [("", 1), ("", 1000), ("a", 2), ("a/", 1), ("ÿ", 1)][variant % 5];
        let state = |objects: &ModelObjects, key: &str| {
            objects.get(key).cloned().map(|(mut record, _)| {
                record.attributes.set_label(VersionLabel::Lock, None);
                (record.size, record.etag, record.checksum, record.owner, record.attributes)
            })
        };
        let version = |objects: &ModelObjects, key: &str| objects.get(key).map(|(record, _)| record.version);
        let differing =
            KEYS.into_iter().filter(|key| key.starts_with(prefix) && state(from.1, key) != state(to.1, key));
        let mut expected: Vec<_> =
            differing.map(|key| (key.to_owned(), version(from.1, key), version(to.1, key))).collect();
        expected.sort();
        let mut actual = Vec::new();
        let mut after = None;
        loop {
            let from = from.0.cloned();
            let to = to.0.clone();
            let prefix = prefix.to_owned();
            let response = self.query_history(HistoryQuery::Diff { bucket, from, to, prefix, after, limit });
            let HistoryResponse::Diff { entries, next, .. } = response else { panic!("{response:?}") };
            assert!(entries.len() <= limit as usize);
            let version = |record: Option<Box<VersionRecord>>| record.map(|record| record.version);
            actual.extend(entries.into_iter().map(|entry| (entry.key, version(entry.from), version(entry.to))));
            after = next;
            if after.is_none() {
                break;
            }
        }
        assert_eq!(actual, expected, "from {:?} to {:?}", from.0, to.0);
    }

    fn collect(&mut self) {
        // A pass may span a command for each bucket, and the first may have begun earlier.
        self.apply_commands(vec![Command::CollectGarbage { limit: 100_000, grace_ms: 0 }; 2 * BUCKETS.len()]);
    }

    fn end_history(&mut self) {
        let mut commands = vec![history_command(HistoryCommand::SetDefaultWindow { window_ms: 0 })];
        for &bucket in self.model.deletions.retained.keys() {
            let incarnation = self.model.incarnation(bucket);
            commands.push(history_command(HistoryCommand::DiscardDeleted { bucket, incarnation }));
        }
        for (&bucket, modeled) in &self.model.history.buckets {
            commands.push(history_command(HistoryCommand::SetWindow { bucket, window_ms: None }));
            let names = modeled.snapshots.keys().cloned();
            commands.extend(names.map(|name| history_command(HistoryCommand::DeleteSnapshot { bucket, name })));
        }
        self.apply_commands(commands);
        self.collect();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(24, 96)))]

    #[test]
    fn every_point_in_history_equals_its_clone_and_deleted_history_leaves_nothing(
        entries in prop::collection::vec(history_entry(), 1..70),
        cut in 1..9usize,
    ) {
        let mut run = ModelRun::new();
        for (index, (tick, steps)) in entries.into_iter().enumerate() {
            run.now += tick;
            run.apply_steps(steps);
            if index % 12 == 11 {
                check_invariants(&run.store);
                run.compare_history();
            }
        }
        run.collect();
        check_invariants(&run.store);
        run.compare_history();
        run.end_history();
        run.compare_with_model();
        check_invariants(&run.store);
        run.tear_down();
        prop_assert_eq!(check_invariants(&run.store), 0);
        let tables = [MetaTable::History, MetaTable::HistoryRecords, MetaTable::HistoryWork].map(|table| table as u8);
        for (cf, key) in dump_records(&run.store).into_keys() {
            prop_assert!(cf != MetaCf::Inline as u8 && (cf != MetaCf::General as u8 || !tables.contains(&key[0])), "{key:?}");
        }

        let again = fresh_store();
        for entries in run.log.chunks(cut) {
            let (last, _) = entries.last().unwrap();
            again.apply(entries, &last.to_be_bytes()).unwrap();
        }
        prop_assert_eq!(dump_records(&again), dump_records(&run.store));
    }
}
