use cairn_gateway_remote::list::RemoteVersion;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::{ETag, ObjectAttributes, StoredBody, VersionRecord};
use cairn_storage_api::meta::replication::{ReplicationDestination, ReplicationRule, RuleSyntax};
use cairn_storage_base::types::{UserId, VersionId};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

/// The versions of one side, as keys and times, in the order of a listing.
type VersionList = Vec<(String, u64)>;

fn record(time: u64) -> Box<VersionRecord> {
    Box::new(VersionRecord {
        version: VersionId { log_index: time, position: 0 },
        modified_ms: time,
        size: 0,
        etag: ETag { md5: [1; 16], parts: None },
        checksum: None,
        owner: UserId::random(),
        attributes: ObjectAttributes::default(),
        body: StoredBody::Empty,
        null: false,
    })
}

fn replica(time: u64) -> RemoteVersion {
    let lineage = Some(Lineage::from_record(&record(time)).with_default_site(SiteId(1)).to_string());
    RemoteVersion { id: time.to_string(), lineage, ..RemoteVersion::default() }
}

fn rules() -> DestinationRules {
    let destination = ReplicationDestination { target: "far".to_owned(), bucket: "photos".to_owned() };
    let rule = ReplicationRule {
        id: String::new(),
        priority: 1,
        enabled: true,
        prefix: String::new(),
        tags: Vec::new(),
        delete_markers: true,
        existing_objects: true,
        destination: destination.clone(),
        storage_class: None,
        form: RuleSyntax::default(),
        paused: false,
        extras: Vec::new(),
    };
    DestinationRules { destination, all: vec![rule] }
}

fn list_page<T>(
    side: &VersionList,
    after_key: &String,
    after_time: Option<u64>,
    limit: usize,
    entry: fn(u64) -> T,
) -> ListingPage<(String, T)> {
    let mut rest = side.iter().filter(|(key, time)| key > after_key || key == after_key && Some(*time) < after_time);
    let entries = rest.by_ref().take(limit).map(|(key, time)| (key.clone(), entry(*time))).collect();
    ListingPage { entries, more: rest.next().is_some() }
}

/// Returns the sorted differences, and the number of versions compared.
fn compare_in_pages(source: &VersionList, target: &VersionList, limit: usize) -> (Vec<String>, u64) {
    let comparison = OrderedComparison { rules: &rules(), site: SiteId(1), target_site: SiteId(2), now_ms: 0 };
    let mut cursor = ComparisonCursor::default();
    let mut page = ComparisonPage::default();
    let mut lines = Vec::new();
    for _ in 0..=source.len() + target.len() {
        let at_source =
            list_page(source, &cursor.source.key, cursor.source.version.map(|id| id.log_index), limit, record);
        let after = cursor.target.version.as_ref().map(|id| id.parse().unwrap());
        let at_target = list_page(target, &cursor.target.key, after, limit, replica);
        let findings = comparison.compare_pages_and_advance(&at_source, &at_target, &mut cursor, &mut page).unwrap();
        lines.extend(
            findings.iter().map(|it| format!("{} {} {:?}", it.kind, it.key, it.original.map(|own| own.modified_ms))),
        );
        if !at_source.more && !at_target.more {
            lines.sort();
            return (lines, page.compared);
        }
        cursor = ComparisonCursor::decode(&cursor.encode()).unwrap();
    }
    panic!("the comparison does not end");
}

#[test]
fn pages_of_any_size_find_each_difference_once() {
    let keys = ["a", "a/", "b", "c"];
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let [source, target] = [(); 2].map(|()| {
            let mut side = VersionList::new();
            for key in keys {
                let share = [0.0, 0.2, 0.9, 1.0][random.random_range(0..4)];
                side.extend((1..12).rev().filter(|_| random.random_bool(share)).map(|time| (key.to_owned(), time)));
            }
            side
        });
        let missing = source.iter().filter(|version| !target.contains(version));
        let mut expected: Vec<_> = missing.map(|(key, time)| format!("missing {key} Some({time})")).collect();
        for key in keys {
            let [at_source, at_target] =
                [&source, &target].map(|side| side.iter().find(|it| it.0 == key).map(|it| it.1));
            let kind = if at_source.is_some() { "newer" } else { "extra" };
            expected.extend((at_target > at_source).then(|| format!("{kind} {key} {at_source:?}")));
        }
        expected.sort();
        for limit in [1, 2, 5, 11, 100] {
            let result = compare_in_pages(&source, &target, limit);
            assert_eq!(result, (expected.clone(), source.len() as u64), "seed {seed}, pages of {limit}");
        }
    }
}
