//! Tests that the hand-written listing decoder agrees with serde.

use cairn_storage_testing::samples;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// Returns the reduced record that a listing should show.
fn expected_listed_record(mut record: VersionRecord) -> VersionRecord {
    let class = std::mem::take(&mut record.attributes).label(VersionLabel::StorageClass).cloned();
    record.attributes.set_label(VersionLabel::StorageClass, class);
    record.checksum = record.checksum.map(|checksum| Checksum { value: Bytes::new(), ..checksum });
    record
}

fn decode_listed(format: u8, bytes: &[u8]) -> Option<VersionRecord> {
    TrimmedVersion::read(format, bytes).map(|TrimmedVersion(record)| record)
}

/// Generates numbers of every encoded length.
fn any_number() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0..64_u32).prop_map(|(number, shift)| number >> shift)
}

/// Covers every variant that serde can decode, including those added later.
fn any_body() -> impl Strategy<Value = StoredBody> {
    any::<[u8; 16]>().prop_flat_map(|id| {
        let variant = |tag: u8| postcard::from_bytes::<StoredBody>(&[&[tag][..], &id[..], &[0; 64][..]].concat()).ok();
        proptest::sample::select((0..128).filter_map(variant).collect::<Vec<_>>())
    })
}

prop_compose! {
    fn any_attributes()(
        content_type in any::<Option<String>>(),
        website_redirect in any::<Option<String>>(),
        user in vec((".{0,9}", ".{0,200}"), 0..3),
        values in any::<[Option<Vec<u8>>; 3]>(),
    ) -> ObjectAttributes {
        let mut attributes = ObjectAttributes { content_type, website_redirect, user, ..ObjectAttributes::default() };
        for (label, value) in [VersionLabel::Tags, VersionLabel::StorageClass, VersionLabel::Annotations].into_iter().zip(values) {
            attributes.set_label(label, value.map(Bytes::from));
        }
        attributes
    }
}

proptest! {
    #[test]
    fn a_listed_version_matches_the_full_record_in_each_format(
        (log_index, position, modified_ms, size) in (any_number(), any::<u32>(), any_number(), any_number()),
        (md5, parts, owner, has_checksum, null) in any::<([u8; 16], Option<u16>, [u8; 16], bool, bool)>(),
        body in any_body(),
        attributes in any_attributes(),
    ) {
        let version = VersionId { log_index, position };
        let etag = ETag { md5, parts };
        let head = (version, modified_ms, size, etag, has_checksum.then(samples::checksum), UserId(owner), body);
        for (format, bytes) in [
            (1, postcard::to_stdvec(&(&head, samples::attributes_v1())).unwrap()),
            (2, postcard::to_stdvec(&(&head, &attributes)).unwrap()),
            (3, postcard::to_stdvec(&(&head, null, &attributes)).unwrap()),
        ] {
            prop_assert_eq!(decode_listed(format, &bytes), Some(expected_listed_record(VersionRecord::read(format, &bytes).unwrap())));
            prop_assert_eq!(decode_listed(VersionRecord::VERSION + 1, &bytes), None);
            for len in 0..bytes.len() {
                let cut = &bytes[..len];
                prop_assert_eq!(decode_listed(format, cut).is_some(), VersionHead::read(format, cut).is_some());
            }
        }
    }

    #[test]
    fn each_label_is_found_in_encoded_attributes(attributes in any_attributes()) {
        let bytes = postcard::to_stdvec(&attributes).unwrap();
        for label in [VersionLabel::Acl, VersionLabel::Tags, VersionLabel::StorageClass, VersionLabel::Annotations] {
            prop_assert_eq!(find_encoded_label(&bytes, label), attributes.label(label).map(|value| &value[..]));
        }
    }

    #[test]
    fn varint_decoding_matches_postcard(start in vec(0x80..=0xff_u8, 0..12), end in vec(0..4_u8, 0..3)) {
        let bytes = [start, end].concat();
        let mut fields = PostcardReader(&bytes);
        let read = fields.read_varint().map(|number| (number, fields.0));
        prop_assert_eq!(read, postcard::take_from_bytes::<u64>(&bytes).ok());
    }
}
