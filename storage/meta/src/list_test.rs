use std::collections::BTreeMap;

use cairn_storage_api::meta::command::NewBody;
use cairn_storage_api::meta::query::Query;
use cairn_storage_api::meta::record::ObjectAttributes;
use proptest::prelude::*;

use super::*;
use crate::testing::{BUCKET, GroupRig, create_upload_command, nasty_key, put_command};

#[derive(Debug, Clone)]
struct ListParams {
    prefix: String,
    delimiter: Option<String>,
    from: ListFrom,
    limit: u32,
}

fn any_list_params() -> impl Strategy<Value = ListParams> {
    let prefix = prop_oneof![3 => Just(String::new()), 4 => nasty_key()];
    let delimiter = prop_oneof![
        2 => Just(None),
        1 => Just(Some(String::new())),
        4 => Just(Some("/".to_owned())),
        2 => Just(Some("::".to_owned())),
        1 => Just(Some("a".to_owned())),
        1 => Just(Some("\u{10ffff}".to_owned())),
        1 => Just(Some("\0".to_owned()))
    ];
    let from = prop_oneof![
        3 => Just(ListFrom::Start),
        3 => nasty_key().prop_map(ListFrom::AfterKey),
        2 => nasty_key().prop_map(ListFrom::AfterPrefix),
        1 => Just(ListFrom::AfterKey(String::new())),
        1 => Just(ListFrom::AfterPrefix(String::new()))
    ];
    (prefix, delimiter, from, prop_oneof![3 => 1..6u32, 2 => Just(1000u32), 1 => Just(0u32)])
        .prop_map(|(prefix, delimiter, from, limit)| ListParams { prefix, delimiter, from, limit })
}

/// An entry of the reference listing: an item or a common prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ReferenceEntry<T> {
    Item(T),
    CommonPrefix(String),
}

fn reference_listing<T: Clone>(
    items: &[(String, T)],
    params: &ListParams,
    after: impl Fn(&str, &T) -> bool,
) -> (Vec<ReferenceEntry<T>>, bool) {
    let mut out: Vec<ReferenceEntry<T>> = Vec::new();
    let mut more = false;
    for (key, item) in items {
        if !key.starts_with(&params.prefix) || !after(key, item) {
            continue;
        }
        let common = params.delimiter.as_ref().filter(|delimiter| !delimiter.is_empty()).and_then(|delimiter| {
            let rest = &key[params.prefix.len()..];
            rest.find(delimiter.as_str()).map(|at| key[..params.prefix.len() + at + delimiter.len()].to_owned())
        });
        if let (Some(common), Some(ReferenceEntry::CommonPrefix(last))) = (&common, out.last())
            && common == last
        {
            continue;
        }
        if out.len() == params.limit as usize {
            more = params.limit > 0;
            break;
        }
        out.push(common.map_or_else(|| ReferenceEntry::Item(item.clone()), ReferenceEntry::CommonPrefix));
    }
    (out, more)
}

fn list(rig: &GroupRig, params: &ListParams) -> (Vec<ReferenceEntry<(String, u64)>>, bool) {
    let query = Query::List {
        bucket: BUCKET,
        prefix: params.prefix.clone(),
        delimiter: params.delimiter.clone(),
        from: params.from.clone(),
        limit: params.limit,
    };
    let QueryResponse::List { settings: Some(_), entries, more } = rig.query(query) else { panic!() };
    let to_reference = |entry| match entry {
        ListEntry::Key(key, record) => {
            assert_eq!(record.attributes, ObjectAttributes::default());
            ReferenceEntry::Item((key, record.version.log_index))
        }
        ListEntry::CommonPrefix(prefix) => ReferenceEntry::CommonPrefix(prefix),
    };
    (entries.into_iter().map(to_reference).collect(), more)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn an_object_listing_matches_a_sorted_map(
        keys in prop::collection::btree_set(nasty_key(), 0..40),
        gone in prop::collection::vec(nasty_key(), 0..10),
        asks in prop::collection::vec(any_list_params(), 1..30),
    ) {
        let mut rig = GroupRig::with_bucket();
        let mut model: BTreeMap<String, u64> = BTreeMap::new();
        for key in &keys {
            rig.put_object(key, NewBody::Empty, 0).unwrap();
            model.insert(key.clone(), rig.log.len() as u64);
        }
        for key in &gone {
            rig.delete_object(key).unwrap();
            model.remove(key);
        }
        let items: Vec<_> = model.into_iter().map(|(key, index)| (key.clone(), (key, index))).collect();
        for params in &asks {
            let after = |key: &str, _: &_| match &params.from {
                ListFrom::Start => true,
                ListFrom::AfterKey(from) => key > from.as_str(),
                ListFrom::AfterPrefix(prefix) => key > prefix.as_str() && !key.starts_with(prefix.as_str()),
            };
            prop_assert_eq!(list(&rig, params), reference_listing(&items, params, after), "{:?}", params);
        }
    }

    #[test]
    fn an_upload_listing_matches_a_sorted_map(
        uploads in prop::collection::vec((nasty_key(), 0..3u64), 0..30),
        asks in prop::collection::vec((any_list_params(), any::<Option<prop::sample::Index>>()), 1..30),
    ) {
        let mut rig = GroupRig::with_bucket();
        let mut model = BTreeMap::new();
        for (key, later) in &uploads {
            rig.now += later;
            let upload = rig.start_upload(key);
            model.insert((key.clone(), rig.now, upload), ());
        }
        let items: Vec<_> = model.keys().map(|(key, time, id)| (key.clone(), (key.clone(), *time, *id))).collect();
        for (params, marker) in asks {
            let mut params = params;
            let mut after_upload = None;
            if let (Some(marker), false) = (marker, items.is_empty()) {
                let (key, item) = &items[marker.index(items.len())];
                params.from = ListFrom::AfterKey(key.clone());
                after_upload = Some(item.clone());
            }
            let after = |key: &str, item: &(String, u64, UploadId)| match (&params.from, &after_upload) {
                (_, Some(marker)) => item > marker,
                (ListFrom::Start, _) => true,
                (ListFrom::AfterKey(from), _) => key > from.as_str(),
                (ListFrom::AfterPrefix(prefix), _) => key > prefix.as_str() && !key.starts_with(prefix.as_str()),
            };
            let query = Query::Uploads {
                bucket: BUCKET,
                prefix: params.prefix.clone(),
                delimiter: params.delimiter.clone(),
                from: params.from.clone(),
                after_upload: after_upload.as_ref().map(|(_, _, id)| *id),
                limit: params.limit,
            };
            let QueryResponse::Uploads { entries, more, .. } = rig.query(query) else { panic!() };
            let actual: Vec<_> = entries
                .into_iter()
                .map(|entry| match entry {
                    UploadEntry::Upload(record) => ReferenceEntry::Item((record.key, record.initiated_ms, record.id)),
                    UploadEntry::CommonPrefix(prefix) => ReferenceEntry::CommonPrefix(prefix),
                })
                .collect();
            prop_assert_eq!((actual, more), reference_listing(&items, &params, after), "{:?} {:?}", params, after_upload);
        }
    }
}

#[test]
fn keys_are_flat_bytes() {
    let mut rig = GroupRig::with_bucket();
    let keys = ["a", "a\0", "a/", "a//b", "a/b", "a0", "ÿ", "\u{10ffff}"];
    for key in keys.iter().rev() {
        rig.put_bytes(key, b"x");
    }
    assert_eq!(rig.list_keys(), keys);
}

#[test]
fn a_listing_resumes_after_a_common_prefix() {
    let mut rig = GroupRig::with_bucket();
    for key in ["a/1", "a/2", "a/3", "a/4", "a/5", "a/6", "a/7", "b", "c/1"] {
        rig.put_bytes(key, b"x");
    }
    let params_from = |from| ListParams { prefix: String::new(), delimiter: Some("/".to_owned()), from, limit: 1 };
    let prefix = |text: &str| vec![ReferenceEntry::CommonPrefix(text.to_owned())];
    assert_eq!(list(&rig, &params_from(ListFrom::Start)), (prefix("a/"), true));
    assert_eq!(list(&rig, &params_from(ListFrom::AfterKey("a/3".to_owned()))), (prefix("a/"), true));
    let (entries, more) = list(&rig, &params_from(ListFrom::AfterPrefix("a/".to_owned())));
    assert!(matches!(&entries[..], [ReferenceEntry::Item((key, _))] if key == "b") && more);
    assert_eq!(list(&rig, &params_from(ListFrom::AfterKey("b".to_owned()))), (prefix("c/"), false));
}

#[test]
fn a_deleted_upload_marker_skips_no_other_upload() {
    let mut rig = GroupRig::with_bucket();
    let uploads: Vec<_> = (0..3).map(|_| rig.start_upload("k")).collect();
    let abort =
        cairn_storage_api::meta::Command::AbortUpload { bucket: BUCKET, key: "k".to_owned(), upload: uploads[0] };
    rig.apply_command(abort).unwrap();
    let query = Query::Uploads {
        bucket: BUCKET,
        prefix: String::new(),
        delimiter: None,
        from: ListFrom::AfterKey("k".to_owned()),
        after_upload: Some(uploads[0]),
        limit: 10,
    };
    let QueryResponse::Uploads { entries, .. } = rig.query(query) else { panic!() };
    assert_eq!(entries.len(), 2);
}

#[test]
fn in_full_a_hundred_thousand_keys_are_listed_in_about_a_second() {
    let mut rig = GroupRig::with_bucket();
    for batch in 0..100 {
        let envelopes = (0..1000).map(|key| {
            rig.next_envelope(put_command(&format!("dir-{:02}/key-{batch:03}-{key:04}", key % 10), NewBody::Empty, 0))
        });
        let envelopes: Vec<_> = envelopes.collect();
        rig.apply(envelopes);
    }
    let started = std::time::Instant::now();
    let mut from = ListFrom::Start;
    let mut count = 0;
    loop {
        let query = Query::List { bucket: BUCKET, prefix: String::new(), delimiter: None, from, limit: 1000 };
        let QueryResponse::List { entries, more, .. } = rig.query(query) else { panic!() };
        count += entries.len();
        let Some(ListEntry::Key(last, _)) = entries.last() else { panic!() };
        from = ListFrom::AfterKey(last.clone());
        if !more {
            break;
        }
    }
    eprintln!("listed {count} keys in {:?}", started.elapsed());
    assert_eq!(count, 100_000);

    let started = std::time::Instant::now();
    let params =
        ListParams { prefix: String::new(), delimiter: Some("/".to_owned()), from: ListFrom::Start, limit: 1000 };
    let (entries, more) = list(&rig, &params);
    eprintln!("ten common prefixes in {:?}", started.elapsed());
    assert_eq!((entries.len(), more), (10, false));
}

#[test]
fn uploads_of_one_key_come_in_the_order_of_their_initiation() {
    let mut rig = GroupRig::with_bucket();
    let mut ids = Vec::new();
    for first_byte in [9, 5, 1] {
        let upload = UploadId([first_byte; 16]);
        rig.apply_command(create_upload_command("k", upload)).unwrap();
        rig.now += 1;
        ids.push(upload);
    }
    let query = Query::Uploads {
        bucket: BUCKET,
        prefix: String::new(),
        delimiter: None,
        from: ListFrom::Start,
        after_upload: None,
        limit: 10,
    };
    let QueryResponse::Uploads { entries, .. } = rig.query(query) else { panic!() };
    let listed: Vec<_> = entries
        .into_iter()
        .filter_map(|entry| match entry {
            UploadEntry::Upload(record) => Some(record.id),
            UploadEntry::CommonPrefix(_) => None,
        })
        .collect();
    assert_eq!(listed, ids);
}
