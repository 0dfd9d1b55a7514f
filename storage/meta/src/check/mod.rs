//! Test helper that reads a Raft group's whole state and checks its invariants, using only the stored records.

mod history;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::query::{GroupStatistics, MAX_USER_TABLE_LEN};
use cairn_storage_api::meta::record::{
    AccessKey, BucketUsage, CompletedUpload, EntityDetails, IamEntityKind, IamGroup, IamRole, MAX_POLICY_VERSIONS,
    MAX_SETTING_LEN, NamedEntityDetails, NamedPolicy, PartRecord, StoredBody, UploadRecord, UserRecord, UserRights,
};
use cairn_storage_base::types::{BucketId, ManifestId, UploadId, UserId, VersionId};

use crate::overlay::StateReader;
use crate::paging::{ManifestEntry, split_into_pages};
use crate::schema::{
    KEY_PREFIX_LEN, MetaCf, MetaTable, PolicyHolderId, parse_current_key, parse_noncurrent_key, parse_page_position,
    parse_setting_kind, parse_time_and_id, parse_upload_key, parse_user_id,
};
use crate::store::GroupStore;
use crate::stored::{
    self, ChunkPage, GroupState, IdentityTotals, KeySuffix, ManifestHeader, ManifestKind, PartPage, PolicyAttachment,
    PresenceFlag, StoredBucket, StoredRepair, StoredSetting, UploadCount, UploadHandle, VersionHead,
};

#[derive(Default)]
struct StateTally {
    holders: BTreeMap<ManifestId, u64>,
    /// The number of holders of each inline body and annotation set.
    inline: BTreeMap<ManifestId, u64>,
    sets: BTreeMap<VersionId, u64>,
    /// The versions in history rows, with their bucket's id and object key.
    history_versions: Vec<(Vec<u8>, Vec<u8>, VersionHead)>,
    headers: BTreeMap<ManifestId, ManifestHeader>,
    sizes: BTreeMap<ManifestId, u64>,
    garbage: BTreeSet<ManifestId>,
    /// The chunk references that manifest pages list.
    listed_references: BTreeSet<([u8; 32], ManifestId)>,
    statistics: GroupStatistics,
}

impl StateTally {
    fn add_body_reference(&mut self, body: &StoredBody) {
        match body {
            StoredBody::Empty | StoredBody::DeleteMarker => {}
            StoredBody::Inline(id) => *self.inline.entry(*id).or_default() += 1,
            StoredBody::Manifest(id) => *self.holders.entry(*id).or_default() += 1,
        }
    }
}

/// Panics if the state is inconsistent. Returns the number of chunk references.
pub(crate) fn check_invariants(store: &GroupStore) -> usize {
    let view = store.view();
    let mut tally = StateTally::default();
    check_objects(store, &mut tally);
    history::check_history_rows(store, &mut tally);
    check_annotations(store, &mut tally);
    check_manifests(store, &mut tally);
    check_general_records(store, &mut tally);
    check_identities(store);
    check_usages(store, &tally);
    history::check_shared_counts(store, &tally);

    tally.statistics.manifests = tally.headers.len() as u64;
    tally.statistics.garbage_manifests = tally.garbage.len() as u64;
    let state: GroupState = view.load(&view.keys.group_state()).unwrap().unwrap_or_default();
    assert_eq!(state.statistics, tally.statistics);

    for (id, header) in &tally.headers {
        assert_eq!(header.holders, tally.holders.remove(id).unwrap_or(0), "holders of {id}");
        assert_eq!(header.holders == 0, tally.garbage.contains(id), "{id} in the queue");
        if header.holders > 0 {
            assert_eq!(Some(&header.size), tally.sizes.get(id), "size of {id}");
        }
    }
    assert!(tally.holders.is_empty(), "referenced manifests are missing: {:?}", tally.holders);
    assert!(tally.garbage.iter().all(|id| tally.headers.contains_key(id)));

    let mut references = BTreeSet::new();
    view.scan(&view.keys.whole_family_range(MetaCf::References), usize::MAX, |key, _| {
        let (hash, id) = key[KEY_PREFIX_LEN..].split_at(32);
        references.insert((hash.try_into().unwrap(), ManifestId(id.try_into().unwrap())));
        Ok(())
    })
    .unwrap();
    assert!(references.is_subset(&tally.listed_references), "a reference that no manifest lists");
    for reference in tally.listed_references.difference(&references) {
        assert_eq!(tally.headers[&reference.1].holders, 0, "a live chunk without its reference");
    }

    let mut inline = BTreeSet::new();
    view.scan(&view.keys.whole_family_range(MetaCf::Inline), usize::MAX, |key, _| {
        inline.insert(ManifestId(key[KEY_PREFIX_LEN..].try_into().unwrap()));
        Ok(())
    })
    .unwrap();
    assert_eq!(inline, tally.inline.into_keys().collect());
    references.len()
}

fn check_objects(store: &GroupStore, tally: &mut StateTally) {
    let view = store.view();
    let mut current = BTreeMap::new();
    let mut nulls = BTreeMap::new();
    let mut newest = BTreeMap::new();
    for family in [MetaCf::Current, MetaCf::Versions] {
        view.scan(&view.keys.whole_family_range(family), usize::MAX, |key, value| {
            let head: VersionHead = stored::decode(value, key)?;
            let name = if family == MetaCf::Current { parse_current_key(key) } else { parse_noncurrent_key(key) };
            let object = (key[KEY_PREFIX_LEN..][..8].to_vec(), name.unwrap().into_owned());
            if head.null {
                assert_eq!(nulls.insert(object.clone(), (family, head.version)), None, "a key has two null versions");
            }
            tally.add_body_reference(&head.body);
            if !head.is_delete_marker() {
                tally.statistics.objects += 1;
                tally.statistics.object_bytes += head.size;
            }
            match family {
                MetaCf::Current => {
                    assert!(!head.is_delete_marker(), "a delete marker is stored in `Cf::Current`");
                    current.insert(object, head.version);
                }
                _ if current.get(&object).is_some_and(|current| *current <= head.version) => {
                    panic!("a non-current version is newer than the current one")
                }
                _ => drop(newest.entry(object).or_insert(head)),
            }
            Ok(())
        })
        .unwrap();
    }
    for (object, head) in newest {
        assert!(
            head.is_delete_marker() || current.contains_key(&object),
            "an object key's newest version is not a delete marker, but is missing from `Cf::Current`"
        );
    }
    nulls.retain(|_, (family, _)| *family == MetaCf::Versions);
    let mut pointers = BTreeMap::new();
    view.scan(&view.keys.whole_family_range(MetaCf::General), usize::MAX, |key, value| {
        if key[KEY_PREFIX_LEN] == MetaTable::NullVersion as u8 {
            let (bucket, name) = key[KEY_PREFIX_LEN + 1..].split_at(8);
            pointers.insert((bucket.to_vec(), name.to_vec()), (MetaCf::Versions, stored::decode(value, key)?));
        }
        Ok(())
    })
    .unwrap();
    assert_eq!(pointers, nulls, "null version pointers");
}

/// Checks that each annotation belongs to a set that awaits collection, or that versions or rows hold, with the
/// correct count and size.
fn check_annotations(store: &GroupStore, tally: &mut StateTally) {
    let view = store.view();
    let heads = |range| view.load_range::<VersionHead>(&range, usize::MAX).unwrap().0;
    let versions =
        [MetaCf::Current, MetaCf::Versions].into_iter().flat_map(|family| heads(view.keys.whole_family_range(family)));
    let (mut sets, _) = view.load_range::<VersionId>(&view.keys.all_dead_annotations(), usize::MAX).unwrap();
    let saved: Vec<_> = tally.history_versions.iter().map(|(.., head)| head.clone()).collect();
    for set in versions.chain(saved).filter_map(|version| version.annotations) {
        let sizes: Vec<u64> =
            heads(view.keys.annotation_prefix_range(set.id, "")).iter().map(|head| head.size).collect();
        assert_eq!((set.count as usize, set.bytes), (sizes.len(), sizes.iter().sum()));
        assert!(!sets.contains(&set.id), "a set of annotations awaits collection although it has a holder");
        *tally.sets.entry(set.id).or_default() += 1;
    }
    sets.extend(tally.sets.keys().copied());
    view.scan(&view.keys.whole_family_range(MetaCf::General), usize::MAX, |key, value| {
        if key[KEY_PREFIX_LEN] == MetaTable::Annotation as u8 {
            let belongs_to = |set: &_| key.starts_with(&view.keys.annotation(*set, "").bytes);
            assert!(sets.iter().any(belongs_to), "an annotation without a set");
            tally.add_body_reference(&stored::decode::<VersionHead>(value, key)?.body);
        }
        Ok(())
    })
    .unwrap();
}

fn check_manifests(store: &GroupStore, tally: &mut StateTally) {
    let view = store.view();
    let mut current = None;
    view.scan(&view.keys.whole_family_range(MetaCf::Manifests), usize::MAX, |key, value| {
        let id = ManifestId(key[KEY_PREFIX_LEN..KEY_PREFIX_LEN + 16].try_into().unwrap());
        let Some(page_position) = parse_page_position(key) else {
            let header: ManifestHeader = stored::decode(value, key)?;
            current = Some((id, header.kind.clone(), header.holders));
            tally.headers.insert(id, header);
            return Ok(());
        };
        let (owner, kind, holders) = current.as_ref().expect("a page without a header");
        assert_eq!(*owner, id);
        let size = tally.sizes.entry(id).or_default();
        assert!(*holders == 0 || page_position.offset == *size, "a page does not start where the previous one ends");
        match kind {
            ManifestKind::Chunks => {
                let page: ChunkPage = stored::decode(value, key)?;
                assert_eq!(split_into_pages(&page.0).count(), 1);
                for chunk in page.0 {
                    *size += chunk.size();
                    tally.listed_references.insert((chunk.hash, id));
                }
            }
            ManifestKind::Parts { index, .. } => {
                let page: PartPage = stored::decode(value, key)?;
                assert!(index.contains(&(page.0[0].number, page_position)));
                *size += page.0.iter().map(ManifestEntry::size).sum::<u64>();
                page.0.iter().for_each(|part| tally.add_body_reference(&part.body));
            }
        }
        Ok(())
    })
    .unwrap();
}

fn check_general_records(store: &GroupStore, tally: &mut StateTally) {
    let view = store.view();
    let mut handles = BTreeSet::new();
    let mut uploads = BTreeSet::new();
    let mut open = BTreeMap::new();
    let mut counted = BTreeMap::new();
    let mut open_per_user = BTreeMap::new();
    let mut counted_per_user = BTreeMap::new();
    let mut uploads_with_parts = BTreeSet::new();
    let mut completed = BTreeSet::new();
    let mut completed_order = BTreeSet::new();
    let mut repairs = BTreeSet::new();
    let mut repair_order = BTreeSet::new();
    let mut deleted = 0;
    let mut deleted_index = 0;
    let mut changed = BTreeSet::new();
    let mut settings = BTreeSet::new();
    let bucket_in = |key: &[u8]| BucketId(u64::from_be_bytes(key[KEY_PREFIX_LEN + 1..][..8].try_into().unwrap()));
    view.scan(&view.keys.whole_family_range(MetaCf::General), usize::MAX, |key, value| {
        let tag = key[KEY_PREFIX_LEN];
        let is_table = |table: MetaTable| tag == table as u8;
        if is_table(MetaTable::Bucket) {
            match stored::decode(value, key)? {
                StoredBucket::Present { record, epoch, .. } => {
                    if epoch > 0 {
                        changed.insert(bucket_in(key));
                    }
                    if record.sealed { deleted += 1 } else { tally.statistics.buckets += 1 }
                }
                StoredBucket::Purged => {}
            }
        } else if is_table(MetaTable::BucketToPurge) || is_table(MetaTable::Retained) {
            deleted_index += 1;
        } else if is_table(MetaTable::Setting) {
            let StoredSetting(value) = stored::decode(value, key)?;
            assert!(
                parse_setting_kind(key).is_some() && value.len() <= MAX_SETTING_LEN,
                "an unknown or oversized setting"
            );
            settings.insert(bucket_in(key));
        } else if is_table(MetaTable::UploadHandle) {
            let handle: UploadHandle = stored::decode(value, key)?;
            handles.insert((UploadId(key[key.len() - 16..].try_into().unwrap()), handle.initiated_ms));
        } else if is_table(MetaTable::Upload) {
            let record: UploadRecord = stored::decode(value, key)?;
            assert_eq!(parse_upload_key(key).unwrap(), record.key.as_bytes());
            uploads.insert((record.id, record.initiated_ms));
            *open.entry(bucket_in(key)).or_insert(0u64) += 1;
        } else if is_table(MetaTable::UploadCount) {
            let UploadCount(count) = stored::decode(value, key)?;
            counted.insert(bucket_in(key), count);
        } else if is_table(MetaTable::UploadUser) {
            assert!(uploads.iter().any(|(upload, _)| key.ends_with(&upload.0)), "a closed upload is still counted");
            *open_per_user.entry(stored::decode::<UserId>(value, key)?).or_insert(0u64) += 1;
        } else if is_table(MetaTable::UserUploadCount) {
            let UploadCount(count) = stored::decode(value, key)?;
            counted_per_user.insert(UserId(key[KEY_PREFIX_LEN + 1..].try_into().unwrap()), count);
        } else if is_table(MetaTable::Part) {
            let record: PartRecord = stored::decode(value, key)?;
            tally.add_body_reference(&record.body);
            uploads_with_parts.insert(UploadId(key[KEY_PREFIX_LEN + 1..KEY_PREFIX_LEN + 17].try_into().unwrap()));
        } else if is_table(MetaTable::Completed) {
            let record: CompletedUpload = stored::decode(value, key)?;
            completed.insert((record.completed_ms, record.id.0, key[KEY_PREFIX_LEN..].to_vec()));
        } else if is_table(MetaTable::CompletedOrder) {
            let (time, id) = parse_time_and_id::<16>(key).unwrap();
            let suffix: KeySuffix = stored::decode(value, key)?;
            completed_order.insert((time, id, suffix.0.to_vec()));
        } else if is_table(MetaTable::Garbage) {
            tally.garbage.insert(ManifestId(parse_time_and_id(key).unwrap().1));
        } else if is_table(MetaTable::ReadHold) {
            let id = ManifestId(key[KEY_PREFIX_LEN + 1..].try_into().unwrap());
            assert!(tally.headers.contains_key(&id), "a hold outlives manifest {id}");
        } else if is_table(MetaTable::Repair) {
            let entry: StoredRepair = stored::decode(value, key)?;
            repairs.insert((entry.queued_ms, key[KEY_PREFIX_LEN + 1..].to_vec()));
        } else if is_table(MetaTable::RepairOrder) {
            let (time, hash) = parse_time_and_id::<32>(key).unwrap();
            repair_order.insert((time, hash.to_vec()));
        }
        Ok(())
    })
    .unwrap();
    assert_eq!(handles, uploads);
    counted.retain(|_, count| *count > 0);
    assert_eq!(counted, open);
    assert_eq!(counted_per_user, open_per_user);
    assert!(
        uploads_with_parts.iter().all(|id| uploads.iter().any(|(upload, _)| upload == id)),
        "parts without an upload"
    );
    assert_eq!(completed, completed_order);
    assert_eq!(repairs, repair_order);
    assert_eq!(deleted, deleted_index);
    assert!(settings.is_subset(&changed), "settings without a bucket or an epoch");
    tally.statistics.open_uploads = uploads.len() as u64;
    tally.statistics.queued_repairs = repairs.len() as u64;
}

/// Checks that the identity indexes match the records, and that no record refers to a missing entity.
fn check_identities(store: &GroupStore) {
    let view = store.view();
    let keys = view.keys;
    let mut users = BTreeMap::new();
    let mut records = Vec::new();
    let mut indexes = BTreeMap::new();
    let mut totals = IdentityTotals::default();
    let mut users_len = 0;
    view.scan(&keys.whole_family_range(MetaCf::General), usize::MAX, |key, value| {
        let is_table = |tables: &[MetaTable]| tables.iter().any(|table| key[KEY_PREFIX_LEN] == *table as u8);
        if is_table(&[MetaTable::User]) {
            let user: UserRecord = stored::decode(value, key)?;
            users_len += value.len() as u64;
            assert_eq!(view.load::<UserId>(&keys.user_by_name_key(&user.name))?, Some(user.id));
            users.insert(user.id, user);
        } else if is_table(&[
            MetaTable::Rights,
            MetaTable::AccessKey,
            MetaTable::UserGroup,
            MetaTable::Policy,
            MetaTable::Role,
            MetaTable::Details,
            MetaTable::Provider,
        ]) {
            totals.bytes += (key.len() - KEY_PREFIX_LEN + value.len()) as u64;
            totals.policies += u64::from(is_table(&[MetaTable::Policy]));
            totals.groups += u64::from(is_table(&[MetaTable::UserGroup]));
            records.push((key.to_vec(), value.to_vec()));
        } else if is_table(&[MetaTable::AccessKeyByUser, MetaTable::GroupByMember, MetaTable::Attachment]) {
            indexes.insert(key.to_vec(), value.to_vec());
        }
        Ok(())
    })
    .unwrap();
    let counted = view.load::<IdentityTotals>(&keys.identity_totals()).unwrap().unwrap_or_default();
    totals.users = counted.users.map(|_| users_len);
    assert_eq!(counted, totals);
    assert!(totals.bytes + users_len <= MAX_USER_TABLE_LEN as u64);

    let mut expected_indexes = BTreeSet::new();
    let mut check_policies = |holder: PolicyHolderId<'_>, policies: &[String], inline: &[(String, String)]| {
        assert!(policies.is_sorted_by(|one, next| one < next));
        assert!(inline.is_sorted_by(|one, next| one.0 < next.0));
        for policy in policies {
            let index = keys.attachment(policy, holder);
            let PolicyAttachment { builtin } = view.load_required(&index).unwrap();
            let stored: Option<NamedPolicy> = view.load(&keys.policy(policy)).unwrap();
            assert!(builtin || stored.is_some(), "{policy} is attached but does not exist");
            expected_indexes.insert(index.bytes);
        }
    };
    for (key, value) in &records {
        let tag = key[KEY_PREFIX_LEN];
        if tag == MetaTable::Rights as u8 {
            let user = parse_user_id(key).unwrap();
            let rights: UserRights = stored::decode(value, key).unwrap();
            assert!(users.contains_key(&user) && rights != UserRights::default());
            check_policies(PolicyHolderId::User(user), &rights.policies, &rights.inline);
        } else if tag == MetaTable::UserGroup as u8 {
            let group: IamGroup = stored::decode(value, key).unwrap();
            assert!(group.members.is_sorted_by(|one, next| one < next));
            check_policies(PolicyHolderId::Group(&group.name), &group.policies, &group.inline);
        } else if tag == MetaTable::Role as u8 {
            let role: IamRole = stored::decode(value, key).unwrap();
            check_policies(PolicyHolderId::Role(&role.name), &role.policies, &role.inline);
        } else if tag == MetaTable::Details as u8 {
            let (entity, name, details): NamedEntityDetails = stored::decode(value, key).unwrap();
            let record = match entity {
                IamEntityKind::User => keys.user_by_name_key(&name),
                IamEntityKind::Group => keys.iam_group(&name),
                IamEntityKind::Role => keys.role(&name),
                IamEntityKind::Policy => keys.policy(&name),
                IamEntityKind::Provider => keys.provider(&name),
            };
            assert!(
                view.get(&record).unwrap().is_some() && details != EntityDetails::NONE,
                "orphaned or empty details"
            );
            let others = details.other_versions.iter().map(|version| version.number);
            let numbers: BTreeSet<_> = others.chain([details.default_version]).collect();
            assert_eq!(numbers.len(), details.other_versions.len() + 1, "duplicate policy version number");
            assert!(numbers.len() <= MAX_POLICY_VERSIONS && numbers.last() <= Some(&details.last_version));
        }
    }
    for (key, value) in &records {
        let tag = key[KEY_PREFIX_LEN];
        if tag == MetaTable::AccessKey as u8 {
            let key: AccessKey = stored::decode(value, key).unwrap();
            assert!(users.contains_key(&key.user), "an access key without a user");
            assert!(users.values().all(|user| user.access_key != key.access_key), "duplicates a user's primary key");
            expected_indexes.insert(keys.access_key_by_user(key.user, &key.access_key).bytes);
        } else if tag == MetaTable::UserGroup as u8 {
            let group: IamGroup = stored::decode(value, key).unwrap();
            for user in group.members {
                assert!(users.contains_key(&user), "a group member does not exist");
                expected_indexes.insert(keys.group_by_member_key(user, &group.name).bytes);
            }
        }
    }
    assert!(indexes.keys().eq(&expected_indexes), "the indexes do not match the records");
    for (key, value) in indexes.iter().filter(|(key, _)| key[KEY_PREFIX_LEN] != MetaTable::Attachment as u8) {
        let PresenceFlag = stored::decode(value, key).unwrap();
    }
}

/// Checks that the usage of each bucket with a quota equals the sum over its counted keys.
fn check_usages(store: &GroupStore, tally: &StateTally) {
    let view = store.view();
    // Bucket, key, object count and bytes.
    let mut holders: Vec<(Vec<u8>, Vec<u8>, u64, u64)> = Vec::new();
    let mut uploads = BTreeMap::new();
    let mut parts = Vec::new();
    let mut versions = Vec::new();
    let mut ledgers = BTreeMap::<Vec<u8>, usize>::new();
    for family in [MetaCf::Current, MetaCf::Versions] {
        view.scan(&view.keys.whole_family_range(family), usize::MAX, |key, value| {
            let head: VersionHead = stored::decode(value, key)?;
            let name = if family == MetaCf::Current { parse_current_key(key) } else { parse_noncurrent_key(key) };
            if !head.is_delete_marker() {
                versions.push((key[KEY_PREFIX_LEN..][..8].to_vec(), name.unwrap().into_owned(), head));
            }
            Ok(())
        })
        .unwrap();
    }
    holders.extend(
        versions
            .iter()
            .map(|(bucket, key, head)| (bucket.clone(), key.clone(), 1, history::size_with_annotations(head))),
    );
    holders.extend(
        tally
            .history_versions
            .iter()
            .map(|(bucket, key, head)| (bucket.clone(), key.clone(), 0, history::size_with_annotations(head))),
    );
    let mut usages = BTreeMap::new();
    let mut uncounted = BTreeSet::new();
    view.scan(&view.keys.whole_family_range(MetaCf::General), usize::MAX, |key, value| {
        let tag = key[KEY_PREFIX_LEN];
        let rest = key[KEY_PREFIX_LEN + 1..].to_vec();
        if tag == MetaTable::Upload as u8 {
            let upload: UploadRecord = stored::decode(value, key)?;
            uploads.insert(upload.id, (rest[..8].to_vec(), upload.key.into_bytes()));
        } else if tag == MetaTable::Part as u8 {
            let part: PartRecord = stored::decode(value, key)?;
            parts.push((UploadId(rest[..16].try_into().unwrap()), part.size));
        } else if tag == MetaTable::Usage as u8 {
            let usage: BucketUsage = stored::decode(value, key)?;
            usages.insert(rest, usage);
        } else if tag == MetaTable::Uncounted as u8 {
            uncounted.insert(rest);
        } else if tag == MetaTable::Ledger as u8 {
            *ledgers.entry(rest[..8].to_vec()).or_default() += 1;
        }
        Ok(())
    })
    .unwrap();
    for (upload, size) in parts {
        let (bucket, key) = uploads[&upload].clone();
        holders.push((bucket, key, 0, size));
    }
    for (bucket, usage) in &usages {
        let is_counted = |key: &[u8]| usage.counts_from.as_ref().is_none_or(|from| key < from.as_bytes());
        let counted = holders.iter().filter(|(holder_bucket, key, ..)| holder_bucket == bucket && is_counted(key));
        let (objects, bytes) = counted.fold((0u64, 0u64), |sum, (.., objects, size)| (sum.0 + objects, sum.1 + size));
        let shared = ledgers.remove(bucket).map_or(0, |records| {
            assert!(bytes > 0 || records == 1, "ledger entries without a holder");
            let is_in_bucket =
                |(holder_bucket, key, _): &&(Vec<u8>, Vec<u8>, VersionHead)| holder_bucket == bucket && is_counted(key);
            let rows = tally.history_versions.iter().filter(is_in_bucket).map(|(.., head)| (None, head));
            let bucket_versions = versions.iter().filter(is_in_bucket).map(|(_, key, head)| (Some(key), head));
            usage::bytes_saved_by_sharing(&view, &bucket_versions.chain(rows).collect::<Vec<_>>())
        });
        assert_eq!((usage.objects, usage.bytes), (objects, bytes - shared), "bucket usage");
        assert_eq!(usage.counts_from.is_some(), uncounted.contains(bucket));
    }
    assert!(ledgers.is_empty(), "a ledger without a usage record");
    assert!(uncounted.iter().all(|bucket| usages.contains_key(bucket)), "an uncounted bucket has no usage record");
}
