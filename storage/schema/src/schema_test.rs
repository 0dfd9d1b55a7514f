use proptest::prelude::*;

use super::*;

const KEYS: KeyBuilder = KeyBuilder { prefix: [0, 0, 0, 5, 0, 0, 0, 1] };

/// Short keys, so that many are prefixes of each other, with the bytes of the escape sequence.
fn nasty_key() -> impl Strategy<Value = String> {
    r"[ab/:\x00\x01\x7fÿ\u{ffff}\u{10ffff}]{1,5}"
}

proptest! {
    #[test]
    fn escaped_keys_keep_their_order_and_round_trip(one in nasty_key(), other in nasty_key()) {
        let encode = |key: &str| [escape_key(key.as_bytes()).as_ref(), &KEY_END, b"tail"].concat();
        prop_assert_eq!(one.cmp(&other), encode(&one).cmp(&encode(&other)));
        let encoded = encode(&one);
        let decoded = unescape_key(&encoded).unwrap();
        prop_assert_eq!(decoded.as_ref(), one.as_bytes());
    }

    #[test]
    fn a_prefix_covers_the_keys_that_start_with_it_and_no_others(key in nasty_key(), prefix in nasty_key()) {
        let bucket = BucketId(3);
        let upload = KEYS.upload_record_key(bucket, key.as_bytes(), 1, UploadId([7; 16])).bytes;
        let range = KEYS.uploads_with_prefix(bucket, prefix.as_bytes());
        prop_assert_eq!(range.from <= upload && upload < range.to, key.starts_with(&prefix));
        let current = KEYS.current_version(bucket, key.as_bytes()).bytes;
        let range = KEYS.current_with_prefix(bucket, prefix.as_bytes());
        prop_assert_eq!(range.from <= current && current < range.to, key.starts_with(&prefix));
    }
}

#[test]
fn newer_versions_come_first_and_keys_before_versions() {
    let key = |key: &str, log_index, position| {
        KEYS.noncurrent_version(BucketId(1), key.as_bytes(), VersionId { log_index, position }).bytes
    };
    let sorted = [key("a", 9, 1), key("a", 9, 0), key("a", 8, 5), key("a\0", 9, 9), key("a/", 9, 9), key("b", 1, 0)];
    assert!(sorted.is_sorted());
}

#[test]
fn an_unterminated_key_is_rejected() {
    for bytes in [&b"abc"[..], b"a\0", b"a\0\xff", b"a\0\x02", b"a\0\xff\0\x00", b""] {
        assert_eq!(unescape_key(bytes), None, "{bytes:?}");
    }
}

#[test]
fn a_successor_sorts_after_all_keys_with_the_prefix() {
    assert_eq!(prefix_successor(b"ab"), b"ac");
    assert_eq!(prefix_successor(b"a\xff\xff"), b"b");
    assert!(prefix_successor(b"\xff").as_slice() > &b"\xff\xff\xff"[..]);
    assert!(prefix_successor(b"").as_slice() > &b"\xff\xff\xff"[..]);
}

#[test]
fn setting_keys_parse_and_are_contiguous_per_bucket() {
    let key = |bucket, setting| KEYS.setting(BucketId(bucket), setting).bytes;
    let range = KEYS.settings_of(BucketId(2));
    for (place, setting) in BucketSetting::ALL.into_iter().enumerate() {
        assert_eq!(key(2, setting), [&KEYS.prefix[..], &[0x12, 0, 0, 0, 0, 0, 0, 0, 2, place as u8]].concat());
        assert_eq!(parse_setting_kind(&key(2, setting)), Some(setting));
        assert!(range.from <= key(2, setting) && key(2, setting) < range.to);
        assert!(key(1, setting) < range.from && range.to <= key(3, setting));
    }
    let last = key(2, BucketSetting::Cors);
    for wrong in [&last[..last.len() - 1], &[&last[..], &[0]].concat(), &[&last[..last.len() - 1], &[200]].concat()] {
        assert_eq!(parse_setting_kind(wrong), None);
    }
}

#[test]
fn no_parts_follow_the_highest_part_number() {
    let range = KEYS.parts_after(UploadId([1; 16]), u16::MAX);
    assert!(range.from >= range.to);
    let range = KEYS.parts_after(UploadId([1; 16]), 5);
    assert_eq!(range.from, KEYS.part(UploadId([1; 16]), 6).bytes);
}

#[test]
fn generations_and_groups_do_not_overlap() {
    let mine = KEYS.whole_family_range(MetaCf::Current);
    for other in [
        KeyBuilder::new(GroupId(5), 2),
        KeyBuilder::new(GroupId(5), 0),
        KeyBuilder::new(GroupId(4), 1),
        KeyBuilder::new(GroupId(6), 1),
    ] {
        let key = other.current_version(BucketId(u64::MAX), "\u{10ffff}".as_bytes()).bytes;
        assert!(key < mine.from || key >= mine.to);
    }
}
