//! Runs random logs with snapshots and restores under quotas, and compares each verdict and the usage with the model.

use cairn_storage_api::meta::Answer as Reply;

use super::steps::step;
use super::*;

fn quota_step() -> impl Strategy<Value = Step> {
    let byte = any::<u8>;
    // Create, delete, purge and restore; see `Run::history_step`.
    let what = prop::sample::select(vec![0u8, 0, 0, 7, 7, 14, 15, 15, 15]);
    let setting = Setting::Versioning.tag();
    prop_oneof![
        60 => step(),
        25 => (what, byte(), byte()).prop_map(|(what, point, pick)| Step::History { bucket: 0, what, point, pick }),
        12 => (0..2u8, 0..3u8).prop_map(|(place, chunks)| Step::Append { place, chunks, stale: false, condition: 255 }),
        3 => (byte(), byte()).prop_map(|(objects, bytes)| Step::Quota { bucket: 1, objects, bytes }),
        1 => (1..3u8).prop_map(move |value| Step::Setting { bucket: 0, setting, value }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cairn_storage_testing::scaled(12, 200)))]

    #[test]
    fn quotas_count_shared_bytes_once_and_never_refuse_a_restore(
        at_level_4 in prop::collection::vec(quota_step(), 0..30),
        at_level_5 in prop::collection::vec(quota_step(), 1..120),
    ) {
        let mut run = Run::new();
        run.commands(vec![Command::SetQuota { bucket: BUCKETS[0], quota: Some(Quota::default()) }]);
        run.steps(at_level_4.into_iter().filter(|step| !matches!(step, Step::Quota { .. })).collect());
        run.commands(vec![Command::SetLevel { level: Level::V5 }]);
        for step in at_level_5 {
            run.commands(vec![Command::CollectGarbage { limit: 100_000, grace_ms: 0 }]);
            for &bucket in run.model.quotas.keys() {
                let Reply::Usage(Some(usage)) = run.store.query(&Query::Usage { bucket }).unwrap() else { panic!() };
                prop_assert_eq!((usage.objects, usage.bytes), run.model.held(bucket));
            }
            run.now += 100;
            run.steps(vec![step]);
        }
        check(&run.store);

        let again = fresh_store();
        again.apply(&run.log, &(run.log.len() as u64).to_be_bytes()).unwrap();
        prop_assert_eq!(dump(&again), dump(&run.store));
    }
}
