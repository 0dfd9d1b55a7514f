//! Runs random logs in which a bucket is emptied, deleted, and then undeleted, discarded or left to expire.

use super::*;

const BUCKET: BucketId = BUCKETS[0];

impl ModelRun {
    /// Deletes all versions, newest first and over several seconds, and then the bucket. Locks may prevent that.
    fn remove_bucket(&mut self) {
        let names = self.model.history.buckets[&BUCKET].snapshots.keys().cloned();
        self.apply_commands(
            names.map(|name| history_command(HistoryCommand::DeleteSnapshot { bucket: BUCKET, name })).collect(),
        );
        for ((bucket, key), versions) in self.model.versions.clone().into_iter().filter(|(at, _)| at.0 == BUCKET) {
            let target = DeleteTarget { key, condition: WriteCondition::Always, modified_ms: None, size: None };
            for (record, _) in versions {
                self.now += 400;
                let targets = vec![(target.clone(), VersionSelector::Id(record.version))];
                self.apply_commands(vec![Command::DeleteVersions {
                    bucket,
                    owner: UserId::default(),
                    targets,
                    bypass: true,
                }]);
            }
        }
        self.apply_commands(vec![Command::SealBucket { bucket: BUCKET }]);
    }

    fn compare_retained(&self) {
        let response = self.query_history(HistoryQuery::DeletedBuckets { after: BucketId(0), limit: 9 });
        let HistoryResponse::DeletedBuckets(listed) = response else { panic!("{response:?}") };
        let listed: BTreeMap<_, _> = listed.iter().map(|bucket| (bucket.record.id, bucket.expires_ms)).collect();
        assert_eq!(listed, self.model.deletions.retained);
        check_invariants(&self.store);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(10, 200)))]

    #[test]
    fn an_undeleted_bucket_has_its_settings_and_history_and_a_discarded_one_leaves_nothing(
        rounds in prop::collection::vec((prop::collection::vec(history_entry(), 1..16), 0..12_000u64, 0..12u32), 1..5),
        cut in 1..9usize,
    ) {
        let mut run = ModelRun::new();
        run.apply_commands(vec![create_bucket_command(BUCKETS[2]), Command::SetLevel { level: ClusterLevel::V5 }]);
        run.apply_commands(vec![history_command(HistoryCommand::SetDefaultWindow { window_ms: 9_000 })]);
        for (entries, pause_ms, choice) in rounds {
            for (tick, mut steps) in entries {
                // After the default window grows, the model has only a bound for the start of the window.
                steps.retain(|step| !matches!(step, CommandRecipe::History { what, .. } if what % 20 == 13));
                run.now += tick;
                run.apply_steps(steps);
            }
            run.remove_bucket();
            run.now += pause_ms;
            run.collect();
            run.apply_commands(vec![Command::PurgeBucket { bucket: BUCKET, limit: 10_000 }]);
            run.compare_retained();

            // Sometimes the command is a delayed one.
            let bucket = BUCKET;
            let incarnation = run.model.incarnation(BUCKET).saturating_sub((choice == 0).into());
            let name = format!("bucket-{bucket}");
            let owner = UserId([9; 16]);
            let command = match choice {
                1 => HistoryCommand::DiscardDeleted { bucket, incarnation },
                _ => HistoryCommand::Undelete { bucket, incarnation, name, owner },
            };
            run.apply_commands(vec![history_command(command); 2]);
            run.collect();
            run.compare_retained();
            run.compare_history();
            run.compare_with_model();
        }
        run.end_history();
        run.tear_down();
        prop_assert_eq!(check_invariants(&run.store), 0);
        let tables = [MetaTable::Retained, MetaTable::RetainedOrder, MetaTable::HistoryRecords].map(|table| table as u8);
        prop_assert!(dump_records(&run.store).keys().all(|(cf, key)| *cf != MetaCf::General as u8 || !tables.contains(&key[0])));

        let again = fresh_store();
        for entries in run.log.chunks(cut) {
            again.apply(entries, &entries.last().unwrap().0.to_be_bytes()).unwrap();
        }
        prop_assert_eq!(dump_records(&again), dump_records(&run.store));
    }
}
