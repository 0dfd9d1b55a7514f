//! Test helper that reads a Raft group's whole state and checks its invariants, using only the stored records.

mod history;
mod usage;

use std::collections::{BTreeMap, BTreeSet};

use cairn_storage_api::meta::query::{GroupStatistics, MAX_TABLE_LEN};
use cairn_storage_api::meta::record::{
    AccessKey, Body, CompletedUpload, Details, Entity, Group, MAX_POLICY_VERSIONS, MAX_SETTING_LEN, NamedDetails,
    NamedPolicy, PartRecord, Role, UploadRecord, Usage, UserRecord, UserRights,
};
use cairn_storage_base::types::{BucketId, ManifestId, UploadId, UserId, VersionId};

use crate::manifest::{Entry, pages};
use crate::overlay::Read;
use crate::schema::{
    Cf, HolderId, PREFIX_LEN, Table, current_key, page_place, setting_in, timed, upload_key, user_in, versioned_key,
};
use crate::store::GroupStore;
use crate::stored::{
    self, Attachment, ChunkPage, Flag, GroupState, IdentityTotals, KeySuffix, ManifestHeader, ManifestKind, PartPage,
    StoredBucket, StoredRepair, StoredSetting, UploadCount, UploadHandle, VersionHead,
};

#[derive(Default)]
struct Found {
    holders: BTreeMap<ManifestId, u64>,
    /// The number of holders of each inline body and annotation set.
    inline: BTreeMap<ManifestId, u64>,
    sets: BTreeMap<VersionId, u64>,
    /// The versions in history rows, with their bucket's id and object key.
    saved: Vec<(Vec<u8>, Vec<u8>, VersionHead)>,
    headers: BTreeMap<ManifestId, ManifestHeader>,
    sizes: BTreeMap<ManifestId, u64>,
    garbage: BTreeSet<ManifestId>,
    /// The chunk references that manifest pages list.
    listed: BTreeSet<([u8; 32], ManifestId)>,
    statistics: GroupStatistics,
}

impl Found {
    fn hold(&mut self, body: &Body) {
        match body {
            Body::Empty | Body::DeleteMarker => {}
            Body::Inline(id) => *self.inline.entry(*id).or_default() += 1,
            Body::Manifest(id) => *self.holders.entry(*id).or_default() += 1,
        }
    }
}

/// Panics if the state is inconsistent. Returns the number of chunk references.
pub(crate) fn check(store: &GroupStore) -> usize {
    let view = store.view();
    let mut found = Found::default();
    objects(store, &mut found);
    history::rows(store, &mut found);
    annotations(store, &mut found);
    manifests(store, &mut found);
    general(store, &mut found);
    identities(store);
    usages(store, &found);
    history::shared(store, &found);

    found.statistics.manifests = found.headers.len() as u64;
    found.statistics.garbage_manifests = found.garbage.len() as u64;
    let state: GroupState = view.load(&view.keys.state()).unwrap().unwrap_or_default();
    assert_eq!(state.statistics, found.statistics);

    for (id, header) in &found.headers {
        assert_eq!(header.holders, found.holders.remove(id).unwrap_or(0), "holders of {id}");
        assert_eq!(header.holders == 0, found.garbage.contains(id), "{id} in the queue");
        if header.holders > 0 {
            assert_eq!(Some(&header.size), found.sizes.get(id), "size of {id}");
        }
    }
    assert!(found.holders.is_empty(), "referenced manifests are missing: {:?}", found.holders);
    assert!(found.garbage.iter().all(|id| found.headers.contains_key(id)));

    let mut references = BTreeSet::new();
    view.scan(&view.keys.all(Cf::References), usize::MAX, |key, _| {
        let (hash, id) = key[PREFIX_LEN..].split_at(32);
        references.insert((hash.try_into().unwrap(), ManifestId(id.try_into().unwrap())));
        Ok(())
    })
    .unwrap();
    assert!(references.is_subset(&found.listed), "a reference that no manifest lists");
    for reference in found.listed.difference(&references) {
        assert_eq!(found.headers[&reference.1].holders, 0, "a live chunk without its reference");
    }

    let mut inline = BTreeSet::new();
    view.scan(&view.keys.all(Cf::Inline), usize::MAX, |key, _| {
        inline.insert(ManifestId(key[PREFIX_LEN..].try_into().unwrap()));
        Ok(())
    })
    .unwrap();
    assert_eq!(inline, found.inline.into_keys().collect());
    references.len()
}

fn objects(store: &GroupStore, found: &mut Found) {
    let view = store.view();
    let (mut current, mut nulls, mut newest) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for family in [Cf::Current, Cf::Versions] {
        view.scan(&view.keys.all(family), usize::MAX, |key, value| {
            let head: VersionHead = stored::decode(value, key)?;
            let name = if family == Cf::Current { current_key(key) } else { versioned_key(key) };
            let at = (key[PREFIX_LEN..][..8].to_vec(), name.unwrap().into_owned());
            if head.null {
                assert_eq!(nulls.insert(at.clone(), (family, head.version)), None, "a key has two null versions");
            }
            found.hold(&head.body);
            if !head.is_delete_marker() {
                found.statistics.objects += 1;
                found.statistics.object_bytes += head.size;
            }
            match family {
                Cf::Current => {
                    assert!(!head.is_delete_marker(), "a delete marker is stored in `Cf::Current`");
                    current.insert(at, head.version);
                }
                _ if current.get(&at).is_some_and(|current| *current <= head.version) => {
                    panic!("a non-current version is newer than the current one")
                }
                _ => drop(newest.entry(at).or_insert(head)),
            }
            Ok(())
        })
        .unwrap();
    }
    for (at, head) in newest {
        assert!(
            head.is_delete_marker() || current.contains_key(&at),
            "an object key's newest version is not a delete marker, but is missing from `Cf::Current`"
        );
    }
    nulls.retain(|_, (family, _)| *family == Cf::Versions);
    let mut pointers = BTreeMap::new();
    view.scan(&view.keys.all(Cf::General), usize::MAX, |key, value| {
        if key[PREFIX_LEN] == Table::NullVersion as u8 {
            let (bucket, name) = key[PREFIX_LEN + 1..].split_at(8);
            pointers.insert((bucket.to_vec(), name.to_vec()), (Cf::Versions, stored::decode(value, key)?));
        }
        Ok(())
    })
    .unwrap();
    assert_eq!(pointers, nulls, "null version pointers");
}

/// Checks that each annotation belongs to a set that awaits collection, or that versions or rows hold, with the
/// correct count and size.
fn annotations(store: &GroupStore, found: &mut Found) {
    let view = store.view();
    let heads = |range| view.load_range::<VersionHead>(&range, usize::MAX).unwrap().0;
    let versions = [Cf::Current, Cf::Versions].into_iter().flat_map(|family| heads(view.keys.all(family)));
    let (mut sets, _) = view.load_range::<VersionId>(&view.keys.all_dead_annotations(), usize::MAX).unwrap();
    let saved: Vec<_> = found.saved.iter().map(|(.., head)| head.clone()).collect();
    for set in versions.chain(saved).filter_map(|version| version.annotations) {
        let sizes: Vec<u64> = heads(view.keys.annotations_of(set.id, "")).iter().map(|head| head.size).collect();
        assert_eq!((set.count as usize, set.bytes), (sizes.len(), sizes.iter().sum()));
        assert!(!sets.contains(&set.id), "a set of annotations awaits collection although it has a holder");
        *found.sets.entry(set.id).or_default() += 1;
    }
    sets.extend(found.sets.keys().copied());
    view.scan(&view.keys.all(Cf::General), usize::MAX, |key, value| {
        if key[PREFIX_LEN] == Table::Annotation as u8 {
            let is_of = |set: &_| key.starts_with(&view.keys.annotation(*set, "").bytes);
            assert!(sets.iter().any(is_of), "an annotation without a set");
            found.hold(&stored::decode::<VersionHead>(value, key)?.body);
        }
        Ok(())
    })
    .unwrap();
}

fn manifests(store: &GroupStore, found: &mut Found) {
    let view = store.view();
    let mut current = None;
    view.scan(&view.keys.all(Cf::Manifests), usize::MAX, |key, value| {
        let id = ManifestId(key[PREFIX_LEN..PREFIX_LEN + 16].try_into().unwrap());
        let Some(place) = page_place(key) else {
            let header: ManifestHeader = stored::decode(value, key)?;
            current = Some((id, header.kind.clone(), header.holders));
            found.headers.insert(id, header);
            return Ok(());
        };
        let (owner, kind, holders) = current.as_ref().expect("a page without a header");
        assert_eq!(*owner, id);
        let size = found.sizes.entry(id).or_default();
        assert!(*holders == 0 || place.offset == *size, "a page does not start where the previous one ends");
        match kind {
            ManifestKind::Chunks => {
                let page: ChunkPage = stored::decode(value, key)?;
                assert_eq!(pages(&page.0).count(), 1);
                for chunk in page.0 {
                    *size += chunk.size();
                    found.listed.insert((chunk.hash, id));
                }
            }
            ManifestKind::Parts { index, .. } => {
                let page: PartPage = stored::decode(value, key)?;
                assert!(index.contains(&(page.0[0].number, place)));
                *size += page.0.iter().map(Entry::size).sum::<u64>();
                page.0.iter().for_each(|part| found.hold(&part.body));
            }
        }
        Ok(())
    })
    .unwrap();
}

fn general(store: &GroupStore, found: &mut Found) {
    let view = store.view();
    let mut handles = BTreeSet::new();
    let mut uploads = BTreeSet::new();
    let (mut open, mut counted) = (BTreeMap::new(), BTreeMap::new());
    let (mut of_users, mut counted_of_users) = (BTreeMap::new(), BTreeMap::new());
    let mut parts_of = BTreeSet::new();
    let (mut completed, mut completed_order) = (BTreeSet::new(), BTreeSet::new());
    let (mut repairs, mut repair_order) = (BTreeSet::new(), BTreeSet::new());
    let (mut sealed, mut sealed_index) = (0, 0);
    let (mut changed, mut settings) = (BTreeSet::new(), BTreeSet::new());
    let bucket_in = |key: &[u8]| BucketId(u64::from_be_bytes(key[PREFIX_LEN + 1..][..8].try_into().unwrap()));
    view.scan(&view.keys.all(Cf::General), usize::MAX, |key, value| {
        let tag = key[PREFIX_LEN];
        let is = |table: Table| tag == table as u8;
        if is(Table::Bucket) {
            match stored::decode(value, key)? {
                StoredBucket::Kept { record, epoch, .. } => {
                    if epoch > 0 {
                        changed.insert(bucket_in(key));
                    }
                    if record.sealed { sealed += 1 } else { found.statistics.buckets += 1 }
                }
                StoredBucket::Purged => {}
            }
        } else if is(Table::SealedBucket) || is(Table::Retained) {
            sealed_index += 1;
        } else if is(Table::Setting) {
            let StoredSetting(value) = stored::decode(value, key)?;
            assert!(setting_in(key).is_some() && value.len() <= MAX_SETTING_LEN, "an unknown or oversized setting");
            settings.insert(bucket_in(key));
        } else if is(Table::UploadHandle) {
            let handle: UploadHandle = stored::decode(value, key)?;
            handles.insert((UploadId(key[key.len() - 16..].try_into().unwrap()), handle.initiated_ms));
        } else if is(Table::Upload) {
            let record: UploadRecord = stored::decode(value, key)?;
            assert_eq!(upload_key(key).unwrap(), record.key.as_bytes());
            uploads.insert((record.id, record.initiated_ms));
            *open.entry(bucket_in(key)).or_insert(0u64) += 1;
        } else if is(Table::UploadCount) {
            let UploadCount(count) = stored::decode(value, key)?;
            counted.insert(bucket_in(key), count);
        } else if is(Table::UploadUser) {
            assert!(uploads.iter().any(|(upload, _)| key.ends_with(&upload.0)), "a closed upload is still counted");
            *of_users.entry(stored::decode::<UserId>(value, key)?).or_insert(0u64) += 1;
        } else if is(Table::UserUploadCount) {
            let UploadCount(count) = stored::decode(value, key)?;
            counted_of_users.insert(UserId(key[PREFIX_LEN + 1..].try_into().unwrap()), count);
        } else if is(Table::Part) {
            let record: PartRecord = stored::decode(value, key)?;
            found.hold(&record.body);
            parts_of.insert(UploadId(key[PREFIX_LEN + 1..PREFIX_LEN + 17].try_into().unwrap()));
        } else if is(Table::Completed) {
            let record: CompletedUpload = stored::decode(value, key)?;
            completed.insert((record.completed_ms, record.id.0, key[PREFIX_LEN..].to_vec()));
        } else if is(Table::CompletedOrder) {
            let (time, id) = timed::<16>(key).unwrap();
            let suffix: KeySuffix = stored::decode(value, key)?;
            completed_order.insert((time, id, suffix.0.to_vec()));
        } else if is(Table::Garbage) {
            found.garbage.insert(ManifestId(timed(key).unwrap().1));
        } else if is(Table::ReadHold) {
            let id = ManifestId(key[PREFIX_LEN + 1..].try_into().unwrap());
            assert!(found.headers.contains_key(&id), "a hold outlives manifest {id}");
        } else if is(Table::Repair) {
            let entry: StoredRepair = stored::decode(value, key)?;
            repairs.insert((entry.queued_ms, key[PREFIX_LEN + 1..].to_vec()));
        } else if is(Table::RepairOrder) {
            let (time, hash) = timed::<32>(key).unwrap();
            repair_order.insert((time, hash.to_vec()));
        }
        Ok(())
    })
    .unwrap();
    assert_eq!(handles, uploads);
    counted.retain(|_, count| *count > 0);
    assert_eq!(counted, open);
    assert_eq!(counted_of_users, of_users);
    assert!(parts_of.iter().all(|id| uploads.iter().any(|(upload, _)| upload == id)), "parts without an upload");
    assert_eq!(completed, completed_order);
    assert_eq!(repairs, repair_order);
    assert_eq!(sealed, sealed_index);
    assert!(settings.is_subset(&changed), "settings without a bucket or an epoch");
    found.statistics.open_uploads = uploads.len() as u64;
    found.statistics.queued_repairs = repairs.len() as u64;
}

/// Checks that the identity indexes match the records, and that no record refers to a missing entity.
fn identities(store: &GroupStore) {
    let view = store.view();
    let keys = view.keys;
    let (mut users, mut records, mut indexes) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
    let (mut totals, mut users_len) = (IdentityTotals::default(), 0);
    view.scan(&keys.all(Cf::General), usize::MAX, |key, value| {
        let is = |tables: &[Table]| tables.iter().any(|table| key[PREFIX_LEN] == *table as u8);
        if is(&[Table::User]) {
            let user: UserRecord = stored::decode(value, key)?;
            users_len += value.len() as u64;
            assert_eq!(view.load::<UserId>(&keys.user_by_name(&user.name))?, Some(user.id));
            users.insert(user.id, user);
        } else if is(&[
            Table::Rights,
            Table::AccessKey,
            Table::UserGroup,
            Table::Policy,
            Table::Role,
            Table::Details,
            Table::Provider,
        ]) {
            totals.bytes += (key.len() - PREFIX_LEN + value.len()) as u64;
            totals.policies += u64::from(is(&[Table::Policy]));
            totals.groups += u64::from(is(&[Table::UserGroup]));
            records.push((key.to_vec(), value.to_vec()));
        } else if is(&[Table::AccessKeyByUser, Table::GroupByMember, Table::Attachment]) {
            indexes.insert(key.to_vec(), value.to_vec());
        }
        Ok(())
    })
    .unwrap();
    let counted = view.load::<IdentityTotals>(&keys.identity_totals()).unwrap().unwrap_or_default();
    totals.users = counted.users.map(|_| users_len);
    assert_eq!(counted, totals);
    assert!(totals.bytes + users_len <= MAX_TABLE_LEN as u64);

    let mut found = BTreeSet::new();
    let mut policies_of = |holder: HolderId<'_>, policies: &[String], inline: &[(String, String)]| {
        assert!(policies.is_sorted_by(|one, next| one < next));
        assert!(inline.is_sorted_by(|one, next| one.0 < next.0));
        for policy in policies {
            let index = keys.attachment(policy, holder);
            let Attachment { builtin } = view.expect(&index).unwrap();
            let stored: Option<NamedPolicy> = view.load(&keys.policy(policy)).unwrap();
            assert!(builtin || stored.is_some(), "{policy} is attached but does not exist");
            found.insert(index.bytes);
        }
    };
    for (key, value) in &records {
        let tag = key[PREFIX_LEN];
        if tag == Table::Rights as u8 {
            let user = user_in(key).unwrap();
            let rights: UserRights = stored::decode(value, key).unwrap();
            assert!(users.contains_key(&user) && rights != UserRights::default());
            policies_of(HolderId::User(user), &rights.policies, &rights.inline);
        } else if tag == Table::UserGroup as u8 {
            let group: Group = stored::decode(value, key).unwrap();
            assert!(group.members.is_sorted_by(|one, next| one < next));
            policies_of(HolderId::Group(&group.name), &group.policies, &group.inline);
        } else if tag == Table::Role as u8 {
            let role: Role = stored::decode(value, key).unwrap();
            policies_of(HolderId::Role(&role.name), &role.policies, &role.inline);
        } else if tag == Table::Details as u8 {
            let (entity, name, details): NamedDetails = stored::decode(value, key).unwrap();
            let record = match entity {
                Entity::User => keys.user_by_name(&name),
                Entity::Group => keys.user_group(&name),
                Entity::Role => keys.role(&name),
                Entity::Policy => keys.policy(&name),
                Entity::Provider => keys.provider(&name),
            };
            assert!(view.get(&record).unwrap().is_some() && details != Details::NONE, "orphaned or empty details");
            let others = details.other_versions.iter().map(|version| version.number);
            let numbers: BTreeSet<_> = others.chain([details.default_version]).collect();
            assert_eq!(numbers.len(), details.other_versions.len() + 1, "duplicate policy version number");
            assert!(numbers.len() <= MAX_POLICY_VERSIONS && numbers.last() <= Some(&details.last_version));
        }
    }
    for (key, value) in &records {
        let tag = key[PREFIX_LEN];
        if tag == Table::AccessKey as u8 {
            let key: AccessKey = stored::decode(value, key).unwrap();
            assert!(users.contains_key(&key.user), "an access key without a user");
            assert!(users.values().all(|user| user.access_key != key.access_key), "duplicates a user's primary key");
            found.insert(keys.access_key_by_user(key.user, &key.access_key).bytes);
        } else if tag == Table::UserGroup as u8 {
            let group: Group = stored::decode(value, key).unwrap();
            for user in group.members {
                assert!(users.contains_key(&user), "a group member does not exist");
                found.insert(keys.group_by_member(user, &group.name).bytes);
            }
        }
    }
    assert!(indexes.keys().eq(&found), "the indexes do not match the records");
    for (key, value) in indexes.iter().filter(|(key, _)| key[PREFIX_LEN] != Table::Attachment as u8) {
        let Flag = stored::decode(value, key).unwrap();
    }
}

/// Checks that the usage of each bucket with a quota equals the sum over its counted keys.
fn usages(store: &GroupStore, found: &Found) {
    let view = store.view();
    // Bucket, key, object count and bytes.
    let mut held: Vec<(Vec<u8>, Vec<u8>, u64, u64)> = Vec::new();
    let (mut uploads, mut parts) = (BTreeMap::new(), Vec::new());
    let (mut versions, mut ledgers) = (Vec::new(), BTreeMap::<Vec<u8>, usize>::new());
    for family in [Cf::Current, Cf::Versions] {
        view.scan(&view.keys.all(family), usize::MAX, |key, value| {
            let head: VersionHead = stored::decode(value, key)?;
            let name = if family == Cf::Current { current_key(key) } else { versioned_key(key) };
            if !head.is_delete_marker() {
                versions.push((key[PREFIX_LEN..][..8].to_vec(), name.unwrap().into_owned(), head));
            }
            Ok(())
        })
        .unwrap();
    }
    held.extend(versions.iter().map(|(bucket, key, head)| (bucket.clone(), key.clone(), 1, history::size(head))));
    held.extend(found.saved.iter().map(|(bucket, key, head)| (bucket.clone(), key.clone(), 0, history::size(head))));
    let (mut usages, mut uncounted) = (BTreeMap::new(), BTreeSet::new());
    view.scan(&view.keys.all(Cf::General), usize::MAX, |key, value| {
        let (tag, rest) = (key[PREFIX_LEN], key[PREFIX_LEN + 1..].to_vec());
        if tag == Table::Upload as u8 {
            let upload: UploadRecord = stored::decode(value, key)?;
            uploads.insert(upload.id, (rest[..8].to_vec(), upload.key.into_bytes()));
        } else if tag == Table::Part as u8 {
            let part: PartRecord = stored::decode(value, key)?;
            parts.push((UploadId(rest[..16].try_into().unwrap()), part.size));
        } else if tag == Table::Usage as u8 {
            let usage: Usage = stored::decode(value, key)?;
            usages.insert(rest, usage);
        } else if tag == Table::Uncounted as u8 {
            uncounted.insert(rest);
        } else if tag == Table::Ledger as u8 {
            *ledgers.entry(rest[..8].to_vec()).or_default() += 1;
        }
        Ok(())
    })
    .unwrap();
    for (upload, size) in parts {
        let (bucket, key) = uploads[&upload].clone();
        held.push((bucket, key, 0, size));
    }
    for (bucket, usage) in &usages {
        let is_counted = |key: &[u8]| usage.counts_from.as_ref().is_none_or(|from| key < from.as_bytes());
        let counted = held.iter().filter(|(of, key, ..)| of == bucket && is_counted(key));
        let (objects, bytes) = counted.fold((0u64, 0u64), |sum, (.., objects, size)| (sum.0 + objects, sum.1 + size));
        let shared = ledgers.remove(bucket).map_or(0, |records| {
            assert!(bytes > 0 || records == 1, "ledger entries without a holder");
            let is_own = |(of, key, _): &&(Vec<u8>, Vec<u8>, VersionHead)| of == bucket && is_counted(key);
            let rows = found.saved.iter().filter(is_own).map(|(.., head)| (None, head));
            let own = versions.iter().filter(is_own).map(|(_, key, head)| (Some(key), head));
            usage::shared_bytes(&view, &own.chain(rows).collect::<Vec<_>>())
        });
        assert_eq!((usage.objects, usage.bytes), (objects, bytes - shared), "bucket usage");
        assert_eq!(usage.counts_from.is_some(), uncounted.contains(bucket));
    }
    assert!(ledgers.is_empty(), "a ledger without a usage record");
    assert!(uncounted.iter().all(|bucket| usages.contains_key(bucket)), "an uncounted bucket has no usage record");
}
