use bytes::Bytes;
use cairn_storage_api::meta::command::{CommandOutcome, DeleteOutcome, Rejection};
use cairn_storage_api::meta::query::GroupStatistics;
use cairn_storage_api::meta::record::{IamGroup, VersionRecord, VersionRecordV1, VersionRecordV2};
use cairn_storage_base::types::{ClusterGeneration, ClusterSettings};
use cairn_storage_testing::samples::{
    DISK, MANIFEST, OWNER, access_key, attributes, attributes_v1, bucket, checksum, completed_upload, details,
    directory_entry as entry, event, event_queue, feed, group, map, part, policy, rights, role, upload, usage, user,
    version, version_v1, version_v2,
};

use super::*;

/// Every stored value with the digest of its encoding. A change here is a format change: it needs a new version of the
/// value, and the old one must stay readable.
fn pinned_encodings() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    fn pin_encoding<T: StoredValue>(value: &T, digest: &'static str) -> (&'static str, Vec<u8>, &'static str) {
        let bytes = encode(value).unwrap();
        let again = T::read(bytes[0], &bytes[1..]).expect(T::TYPE_NAME);
        assert_eq!(encode(&again).unwrap(), bytes, "{}", T::TYPE_NAME);
        assert!(T::read(bytes[0] + 1, &bytes[1..]).is_none(), "{} accepts a future version", T::TYPE_NAME);
        (T::TYPE_NAME, bytes, digest)
    }
    let page_position = PagePosition { offset: 1 << 33, entry: 256 };
    let statistics = GroupStatistics {
        buckets: 1,
        objects: 2,
        object_bytes: 3,
        open_uploads: 4,
        manifests: 5,
        garbage_manifests: 6,
        queued_repairs: 7,
    };
    let state = GroupState {
        time_ms: 1,
        max_time_ms: 8,
        grace_ms: 2,
        grace_before_ms: 9,
        grace_set_ms: 10,
        operations_from_ms: 3,
        results_purged_ms: 11,
        stamped_ms: 12,
        jump_free_ms: 13,
        newest_issued_ms: 14,
        issued_ms: [15, 16, 17, 18, 19, 20, 21, 22, 23, 24],
        garbage_from_ms: 4,
        completed_from_ms: 5,
        next_bucket: 6,
        statistics,
        redated_ms: 25,
        steady_ms: 26,
        new_period_left_ms: 27,
    };
    let part_entry = PartEntry { number: 1, size: 5, body: StoredBody::Manifest(MANIFEST), checksum: Some(checksum()) };
    let marker = VersionId { log_index: 300, position: 2 };
    let marked = DeleteOutcome::Marked { version: marker, null: true };
    vec![
        pin_encoding(&version(), "743e801c31bd6de5"),
        pin_encoding(&GenerationPointer { schema: 1, generation: 2 }, "f1f378c7efc66ada"),
        pin_encoding(&state, "3a744271be0f6308"),
        pin_encoding(&AppliedMarker(Bytes::from_static(b"m")), "9eb95a95390c9310"),
        pin_encoding(
            &StoredBucket::Present { record: bucket(), epoch: 300, versioning: Versioning::Enabled },
            "e3b9a22243d36ffc",
        ),
        pin_encoding(&StoredBucket::Purged, "07ebe7a47eaab849"),
        pin_encoding(
            &ManifestHeader { holders: 2, size: 300, kind: ManifestKind::Chunks, digests: None },
            "47ae467874b11b17",
        ),
        pin_encoding(
            &ManifestHeader::new(300, ManifestKind::Parts { count: 2, index: vec![(1, page_position)] }),
            "104d52f9d4fde76a",
        ),
        pin_encoding(&ChunkPage(vec![ChunkEntry::new([1; 32], 8 << 20)]), "c24dd23423e1443d"),
        pin_encoding(&PartPage(vec![part_entry]), "fdfde68968584298"),
        pin_encoding(&UploadHandle { initiated_ms: 5 }, "741e00871976560e"),
        pin_encoding(&UploadCount(300), "f8561f702af56bc9"),
        pin_encoding(&upload(), "2d66a0d13ed7ad44"),
        pin_encoding(&part(), "a138688d624233b4"),
        pin_encoding(&completed_upload(), "ad55f1391286d5d4"),
        pin_encoding(&KeySuffix(Bytes::from_static(b"k")), "bed6d3e629450c81"),
        pin_encoding(&PresenceFlag, "48fc721fbbc172e0"),
        pin_encoding(&StoredRepair { queued_ms: 5, known: vec![DISK] }, "62a9a561d9a09951"),
        pin_encoding(&map(), "292484c62d9ab079"),
        pin_encoding(&user(), "e63c4b5ac0023a15"),
        pin_encoding(&OWNER, "3eba2351eb9eb4d6"),
        pin_encoding(&entry(), "c61f74555c154e74"),
        pin_encoding(&InlineBody(Bytes::from_static(b"raw")), "cf682934556ffea9"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Done)), "396eab8ebe8b2247"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Bucket(bucket()))), "1559d2d105771d95"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::VersionV1(Box::new(version_v1())))), "0edc868675f151b1"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::VersionV2(Box::new(version_v2())))), "ef9daa406f22afb0"),
        pin_encoding(
            &StoredResult(Ok(CommandOutcome::Deleted(vec![Ok(true), Err(Rejection::NoSuchKey)]))),
            "f2a6be172087a17e",
        ),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Part(Box::new(part())))), "15f9eb51595ef597"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Progress { taken: 3, more: true })), "31e4295c39f82a0a"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Directory(entry()))), "0491b295920eb5c2"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Map(Box::new(map())))), "841831bd9279a90f"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::User(Box::new(user())))), "9c68d66b82deb440"),
        pin_encoding(&StoredResult(Err(Rejection::BucketTaken(Box::new(entry())))), "bf32c186b3942d4e"),
        pin_encoding(&StoredResult(Err(Rejection::Invalid)), "518652925b58fb8b"),
        pin_encoding(&StoredSetting(Bytes::from_static(b"raw")), "cf682934556ffea9"),
        pin_encoding(&UserEpoch(1 << 48 | 7), "206c39076d952358"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Settings(300))), "aa9d84cca1361f31"),
        pin_encoding(&StoredResult(Err(Rejection::SettingsChanged)), "ae9c4fd83f6ea1d7"),
        pin_encoding(&rights(), "bb67e31e3173d43d"),
        pin_encoding(&access_key(), "e91b89eec137804e"),
        pin_encoding(&group(), "6eb0cc62755d0e61"),
        pin_encoding(&policy(), "2cf16d87eba8f8b3"),
        pin_encoding(&PolicyAttachment { builtin: true }, "2022ec9d571ba774"),
        pin_encoding(&IdentityTotals { bytes: 300, policies: 1, groups: 2, users: Some(300) }, "b34ecd9e2e36d6d9"),
        pin_encoding(&StoredResult(Err(Rejection::InUse)), "3e9c8fe7061f1fd7"),
        pin_encoding(&StoredResult(Err(Rejection::LimitExceeded)), "acee15c8dae35dbe"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Version(Box::new(version())))), "ef3390bcd7594ddf"),
        pin_encoding(
            &StoredResult(Ok(CommandOutcome::Deletions(vec![Ok(marked), Err(Rejection::NoSuchKey)]))),
            "ddec793dd3045af3",
        ),
        pin_encoding(&marker, "b3a3f2966f7bf965"),
        pin_encoding(&role(), "d5fc7fb41219fa94"),
        pin_encoding(&StoredResult(Err(Rejection::NoSuchRole)), "2f301491960c4f9a"),
        pin_encoding(&usage(), "4bbb3d872c2adaa3"),
        pin_encoding(&StoredResult(Err(Rejection::QuotaExceeded)), "faf2420ffabc9edd"),
        pin_encoding(&details(), "eeee575a7f76c9ca"),
        pin_encoding(&StoredResult(Ok(CommandOutcome::Created { at_ms: 300, version: 2 })), "531f4c17046eacb0"),
        pin_encoding(&StoredResult(Err(Rejection::TooManyUploads)), "b29e78e6e620f028"),
        pin_encoding(&event(), "10d27814971371f1"),
        pin_encoding(&event_queue(), "a4bb59fbd08be827"),
        pin_encoding(&feed(), "eef407c6a7fbd4a0"),
    ]
}

#[test]
fn the_stored_encodings_are_frozen() {
    let changed: Vec<String> = pinned_encodings()
        .into_iter()
        .map(|(what, bytes, known)| (what, blake3::hash(&bytes).to_hex()[..16].to_owned(), known))
        .filter(|(_, digest, known)| digest != known)
        .map(|(what, digest, _)| format!("{what} {digest}"))
        .collect();
    assert!(changed.is_empty(), "the stored form changed of: {changed:#?}");
}

/// Version 2 has the same fields in order. An object from before versioning decodes as the null version.
#[test]
fn a_version_record_of_format_2_is_decoded() {
    let VersionRecordV2 { version, modified_ms, size, etag, checksum, owner, attributes, body } = version_v2();
    let fields = (version, modified_ms, size, etag, checksum, owner, body, attributes);
    let bytes = postcard::to_extend(&fields, vec![2]).unwrap();
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "d6ff6d7965461b91", "as it was written");
    let decoded: VersionRecord = decode(&bytes, b"").unwrap();
    assert!(decoded.null && decoded == version_v2().into());
    assert_eq!(decode::<VersionHead>(&bytes, b"").unwrap().into_record(decoded.attributes.clone()), decoded);
}

#[test]
fn a_bucket_of_version_2_is_read() {
    let bytes = postcard::to_extend(&(bucket(), 300u64), vec![2, 0]).unwrap();
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "5918ab71c754f871", "as it was written");
    let decoded = StoredBucket::Present { record: bucket(), epoch: 300, versioning: Versioning::Unversioned };
    assert_eq!(decode::<StoredBucket>(&bytes, b"").unwrap(), decoded);
    assert_eq!(decode::<StoredBucket>(&[2, 1], b"").unwrap(), StoredBucket::Purged);
}

/// The previous release stored the head and then the attributes, without labels.
#[test]
fn a_version_record_of_format_1_is_decoded() {
    let VersionRecordV1 { version, modified_ms, size, etag, checksum, owner, attributes, body } = version_v1();
    let head = (version, modified_ms, size, etag, checksum, owner, body);
    let bytes = postcard::to_extend(&(head, attributes), vec![1]).unwrap();
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "2a199cba1f6265a4");
    let decoded: VersionRecord = decode(&bytes, b"").unwrap();
    assert_eq!(decoded, VersionRecord::from(version_v1()));
    let head: VersionHead = decode(&bytes, b"").unwrap();
    assert_eq!(head.into_record(attributes_v1().into()), decoded);
}

#[test]
fn an_upload_of_format_1_is_decoded() {
    let UploadRecord { id, key, owner, initiated_ms, checksum, .. } = upload();
    let bytes = (id, key, owner, initiated_ms, attributes_v1(), checksum);
    let bytes = postcard::to_extend(&bytes, vec![1]).unwrap();
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "54ebae0990d42f9c");
    assert_eq!(decode::<UploadRecord>(&bytes, b"").unwrap().attributes, attributes_v1().into());
}

/// Release 0.1.0 stored the map without its last two fields.
#[test]
fn a_cluster_map_of_format_1_is_decoded() {
    let ClusterMap { cluster, epoch, nodes, disks, groups, .. } = map();
    let mut bytes = postcard::to_extend(&(cluster, epoch, nodes, disks, groups), vec![1]).unwrap();
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "0d5257e15167355a");
    let decoded: ClusterMap = decode(&bytes, b"").unwrap();
    assert_eq!(
        decoded,
        ClusterMap { generation: ClusterGeneration::default(), settings: ClusterSettings::default(), ..map() }
    );
    // As a stored command result: version byte, `Ok`, then the variant.
    bytes.splice(..1, [1, 0, 7]);
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "cec0977074e4805a");
    let StoredResult(Ok(CommandOutcome::MapV1(stored_map))) = decode(&bytes, b"").unwrap() else {
        panic!("expected a stored map")
    };
    assert_eq!(ClusterMap::from(*stored_map), decoded);
}

#[test]
fn a_group_state_of_version_1_is_read() {
    let bytes = [1, 1, 2, 3, 4, 5, 6, 1, 2, 3, 4, 5, 6, 7];
    let form = blake3::hash(&bytes).to_hex();
    assert_eq!(&form[..16], "7b895db63392fee4", "as it was written");
    let state: GroupState = decode(&bytes, b"").unwrap();
    assert_eq!((state.time_ms, state.max_time_ms, state.grace_ms, state.effective_grace_ms()), (1, 1, 2, 2));
    assert_eq!((state.operations_from_ms, state.results_purged_ms), (3, 3));
    assert_eq!((state.next_bucket, state.statistics.queued_repairs), (6, 7));
}

#[test]
fn a_group_state_of_versions_2_and_3_is_read() {
    let mut bytes = vec![2, 1, 8, 2, 9, 10, 3, 11, 12, 13, 14];
    bytes.extend((15..25).chain([4, 5, 6]).chain(1..=7));
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "fbc41154747edfe2", "as it was written");
    let state: GroupState = decode(&bytes, b"").unwrap();
    assert_eq!((state.time_ms, state.max_time_ms, state.issued_ms[9]), (1, 8, 24));
    assert_eq!((state.next_bucket, state.statistics.queued_repairs, state.redated_ms), (6, 7, 0));
    assert_eq!((state.steady_ms, state.new_period_left_ms), (1, 0));
    bytes[0] = 3;
    bytes.push(25);
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "d9fa66809fae9f6b", "version 3 as it was written");
    assert_eq!(decode::<GroupState>(&bytes, b"").unwrap(), GroupState { redated_ms: 25, ..state });
    bytes.pop();
    assert!(decode::<GroupState>(&bytes, b"").is_err(), "a truncated value is corrupt");
}

#[test]
fn a_bucket_of_version_1_is_read() {
    let mut bytes = postcard::to_extend(&bucket(), vec![1, 0]).unwrap();
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "6d801f30ecd8cdca", "as it was written");
    assert_eq!(
        decode::<StoredBucket>(&bytes, b"").unwrap(),
        StoredBucket::Present { record: bucket(), epoch: 0, versioning: Versioning::Unversioned }
    );
    assert_eq!(decode::<StoredBucket>(&[1, 1], b"").unwrap(), StoredBucket::Purged);
    bytes.pop();
    assert!(decode::<StoredBucket>(&bytes, b"").is_err(), "a truncated value is corrupt");
}

#[test]
fn a_group_of_version_1_is_read() {
    let IamGroup { name, created_ms, members, policies, inline, .. } = group();
    let bytes = postcard::to_extend(&(name, created_ms, members, policies, inline), vec![1]).unwrap();
    assert_eq!(&blake3::hash(&bytes).to_hex()[..16], "718bcd58c82682e3", "as it was written");
    assert_eq!(decode::<IamGroup>(&bytes, b"").unwrap(), IamGroup { disabled: false, ..group() });
}

#[test]
fn the_head_of_a_version_decodes_without_its_attributes() {
    let bytes = encode(&version()).unwrap();
    let head: VersionHead = decode(&bytes, b"").unwrap();
    assert_eq!(head.into_record(attributes()), version());
}

#[test]
fn truncated_or_overlong_values_are_corrupt() {
    let bytes = encode(&part()).unwrap();
    for cut in 0..bytes.len() {
        assert!(matches!(decode::<PartRecord>(&bytes[..cut], b"key"), Err(MetaError::Corrupt { .. })));
    }
    let longer = [&bytes, &b"x"[..]].concat();
    assert!(matches!(decode::<PartRecord>(&longer, b"key"), Err(MetaError::Corrupt { .. })));
}

#[test]
fn a_manifest_with_digests_has_a_frozen_second_format() {
    let digests = Some(PartDigests { md5: [5; 16], crc64: Some([6; 8]) });
    let header = ManifestHeader { digests, ..ManifestHeader::new(9, ManifestKind::Chunks) };
    let bytes = encode(&header).unwrap();
    assert_eq!(bytes, [&[2_u8, 1, 9, 0][..], &[5; 16], &[1], &[6; 8]].concat());
    assert_eq!([1, 2, 3].map(|version| ManifestHeader::read(version, &bytes[1..])), [None, Some(header), None]);
}
