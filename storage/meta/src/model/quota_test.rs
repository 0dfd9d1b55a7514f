//! Runs random logs with snapshots and restores under quotas, and compares each verdict and the usage with the model.

use cairn_storage_api::meta::QueryResponse;

use super::steps::any_step;
use super::*;

fn quota_step() -> impl Strategy<Value = CommandRecipe> {
    let byte = any::<u8>;
    // Create, delete, purge and restore; see `ModelRun::history_step`.
    let choice = prop::sample::select(vec![0u8, 0, 0, 7, 7, 14, 15, 15, 15]);
    let setting = BucketSetting::Versioning.key_byte();
    prop_oneof![
        60 => any_step(),
        25 => (choice, byte(), byte()).prop_map(|(choice, point, pick)| CommandRecipe::History { bucket: 0, what: choice, point, pick }),
        12 => (0..2u8, 0..3u8).prop_map(|(place, chunks)| CommandRecipe::Append { place, chunks, stale: false, condition: 255 }),
        3 => (byte(), byte()).prop_map(|(objects, bytes)| CommandRecipe::Quota { bucket: 1, objects, bytes }),
        1 => (1..3u8).prop_map(move |value| CommandRecipe::Setting { bucket: 0, setting, value }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::default_or_full(12, 200)))]

    #[test]
    fn quotas_count_shared_bytes_once_and_never_refuse_a_restore(
        at_level_4 in prop::collection::vec(quota_step(), 0..30),
        at_level_5 in prop::collection::vec(quota_step(), 1..120),
    ) {
        let mut run = ModelRun::new();
        run.apply_commands(vec![Command::SetQuota { bucket: BUCKETS[0], quota: Some(Quota::default()) }]);
        run.apply_steps(at_level_4.into_iter().filter(|step| !matches!(step, CommandRecipe::Quota { .. })).collect());
        run.apply_commands(vec![Command::SetLevel { level: ClusterLevel::V5 }]);
        for step in at_level_5 {
            run.apply_commands(vec![Command::CollectGarbage { limit: 100_000, grace_ms: 0 }]);
            for &bucket in run.model.quotas.keys() {
                let QueryResponse::Usage(Some(usage)) = run.store.query(&Query::Usage { bucket }).unwrap() else {
                    panic!()
                };
                prop_assert_eq!((usage.objects, usage.bytes), run.model.bucket_usage(bucket));
            }
            run.now += 100;
            run.apply_steps(vec![step]);
        }
        check_invariants(&run.store);

        let again = fresh_store();
        again.apply(&run.log, &(run.log.len() as u64).to_be_bytes()).unwrap();
        prop_assert_eq!(dump_records(&again), dump_records(&run.store));
    }
}
