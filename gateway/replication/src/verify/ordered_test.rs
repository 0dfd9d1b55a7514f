use cairn_gateway_remote::list::Version;
use cairn_storage_api::meta::lineage::Lineage;
use cairn_storage_api::meta::record::{Attributes, Body, ETag, VersionRecord};
use cairn_storage_api::meta::replication::{Destination, Rule, RuleForm};
use cairn_storage_base::types::{UserId, VersionId};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;

/// The versions of one side, as keys and times, in the order of a listing.
type Side = Vec<(String, u64)>;

fn record(time: u64) -> Box<VersionRecord> {
    Box::new(VersionRecord {
        version: VersionId { log_index: time, position: 0 },
        modified_ms: time,
        size: 0,
        etag: ETag { md5: [1; 16], parts: None },
        checksum: None,
        owner: UserId::random(),
        attributes: Attributes::default(),
        body: Body::Empty,
        null: false,
    })
}

fn replica(time: u64) -> Version {
    let lineage = Some(Lineage::of(&record(time)).at(SiteId(1)).to_string());
    Version { id: time.to_string(), lineage, ..Version::default() }
}

fn rules() -> Rules {
    let destination = Destination { target: "far".to_owned(), bucket: "photos".to_owned() };
    let rule = Rule {
        id: String::new(),
        priority: 1,
        enabled: true,
        prefix: String::new(),
        tags: Vec::new(),
        delete_markers: true,
        existing_objects: true,
        destination: destination.clone(),
        storage_class: None,
        form: RuleForm::default(),
        paused: false,
        extras: Vec::new(),
    };
    Rules { destination, all: vec![rule] }
}

fn list<T>(side: &Side, after: (&String, Option<u64>), limit: usize, entry: fn(u64) -> T) -> Page<(String, T)> {
    let mut rest = side.iter().filter(|(key, time)| key > after.0 || key == after.0 && Some(*time) < after.1);
    let entries = rest.by_ref().take(limit).map(|(key, time)| (key.clone(), entry(*time))).collect();
    Page { entries, more: rest.next().is_some() }
}

/// Returns the sorted differences, and the number of versions compared.
fn compare_in_pages(source: &Side, target: &Side, limit: usize) -> (Vec<String>, u64) {
    let sides = Sides { rules: &rules(), site: SiteId(1), target_site: SiteId(2), now_ms: 0 };
    let (mut cursor, mut page, mut lines) = (Cursor::default(), ComparisonPage::default(), Vec::new());
    for _ in 0..=source.len() + target.len() {
        let ours = list(source, (&cursor.source.0, cursor.source.1.map(|id| id.log_index)), limit, record);
        let after = cursor.target.1.as_ref().map(|id| id.parse().unwrap());
        let theirs = list(target, (&cursor.target.0, after), limit, replica);
        let found = sides.compare(&ours, &theirs, &mut cursor, &mut page).unwrap();
        lines.extend(found.iter().map(|it| format!("{} {} {:?}", it.kind, it.key, it.own.map(|own| own.modified_ms))));
        if !ours.more && !theirs.more {
            lines.sort();
            return (lines, page.compared);
        }
        cursor = Cursor::decode(&cursor.encode()).unwrap();
    }
    panic!("the comparison does not end");
}

#[test]
fn pages_of_any_size_find_each_difference_once() {
    let keys = ["a", "a/", "b", "c"];
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let [source, target] = [(); 2].map(|()| {
            let mut side = Side::new();
            for key in keys {
                let share = [0.0, 0.2, 0.9, 1.0][random.random_range(0..4)];
                side.extend((1..12).rev().filter(|_| random.random_bool(share)).map(|time| (key.to_owned(), time)));
            }
            side
        });
        let missing = source.iter().filter(|version| !target.contains(version));
        let mut expected: Vec<_> = missing.map(|(key, time)| format!("missing {key} Some({time})")).collect();
        for key in keys {
            let [ours, theirs] = [&source, &target].map(|side| side.iter().find(|it| it.0 == key).map(|it| it.1));
            let kind = if ours.is_some() { "newer" } else { "extra" };
            expected.extend((theirs > ours).then(|| format!("{kind} {key} {ours:?}")));
        }
        expected.sort();
        for limit in [1, 2, 5, 11, 100] {
            let result = compare_in_pages(&source, &target, limit);
            assert_eq!(result, (expected.clone(), source.len() as u64), "seed {seed}, pages of {limit}");
        }
    }
}
