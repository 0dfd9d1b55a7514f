use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use super::alias::{EndpointAlias, EndpointAliases};
use super::checksum::{ClientChecksum, ClientChecksumAlgorithm, Crc64, DownloadVerifier};
use super::entry::{ListedEntry, ListedEntryKind};
use super::filter::NameFilter;
use super::listing::{EntryPair, EntryStream, join_listings};
use super::names::NameCipher;
use super::place::{ParsedPath, parse_path_argument};
use super::{download, local, output, pipe, upload};
use crate::arguments::PatternArgs;
use crate::limits;

#[test]
fn a_path_is_remote_by_its_scheme_or_its_alias() {
    let aliases = EndpointAliases::from([("home".to_owned(), EndpointAlias::default())]);
    for (text, alias, bucket, key) in [
        ("s3://", None, "", ""),
        ("s3://b//../a%20?", None, "b", "/../a%20?"),
        ("home", Some("home"), "", ""),
        ("home/b/k/", Some("home"), "b", "k/"),
    ] {
        assert_eq!(parse_path_argument(text, &aliases).unwrap(), ParsedPath::Remote { alias, bucket, key });
    }
    for text in ["./home/b", "/home/b", "homes/b", "12:30.log"] {
        assert_eq!(parse_path_argument(text, &aliases).unwrap(), ParsedPath::Local);
    }
    for text in ["", "s3:///key", "s3:/b", "S3://b", "https://host/b", "s3://../b", "home/*"] {
        assert!(parse_path_argument(text, &aliases).is_err(), "{text}");
    }
}

#[test]
fn only_names_that_stay_in_their_directory_become_files() {
    for name in ["", "/etc/x", "../x", "a/../../x", "a//b", "a/./b", "a/", "a\0", "a/.0f.cairn-partial"] {
        assert!(local::ensure_safe_file_name(name).is_err(), "{name}");
    }
    for name in ["a", "..a/b..", ".hidden", "a\\b", "-"] {
        assert!(local::ensure_safe_file_name(name).is_ok(), "{name}");
    }
}

#[test]
fn a_pattern_covers_what_is_below_it_and_exclusion_wins() {
    let exclude = ["cache/", "/top.txt", "a/*.txt"].map(String::from).into();
    let filter = NameFilter::new(&PatternArgs { include: vec!["*.txt".to_owned()], exclude }).unwrap();
    for name in ["x.txt", "b/top.txt", "a/b/x.txt", "cached/x.txt", "new\nline/x.txt"] {
        assert!(filter.selects(name), "{name}");
    }
    for name in ["x.jpg", "top.txt", "a/x.txt", "cache/x.txt", "b/cache/c/x.txt", "new\nline/cache/x.txt"] {
        assert!(!filter.selects(name), "{name}");
    }
}

#[test]
fn control_characters_are_escaped_without_changing_json() {
    let key = "é\x1b[2J\n\u{9b}\u{202e}";
    assert_eq!(output::escape_for_terminal(key), r"é\u001b[2J\u000a\u009b\u202e");
    let json = output::escape_for_terminal(&serde_json::to_string(key).unwrap());
    assert_eq!(serde_json::from_str::<String>(&json).unwrap(), key);
    assert_eq!(output::format_time(SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 50)), "9999-12-31T23:59:59Z");
}

#[test]
fn the_largest_object_fits_into_the_parts_that_s3_allows() {
    let part_size = 8 << 20;
    let largest = 5_u64 << 40;
    let encrypted = largest + largest / 4096 + (1 << 20);
    for total in [Some(largest), None] {
        assert!(
            (0..limits::MAX_PARTS).map(|index| upload::choose_part_size(part_size, total, index)).sum::<u64>()
                >= encrypted
        );
    }
    assert_eq!(upload::choose_part_size(limits::MAX_PART_SIZE, None, 9_999), limits::MAX_PART_SIZE);
    assert_eq!(download::split_into_ranges(3..10, 4).collect::<Vec<_>>(), [3..7, 7..10]);
    assert_eq!(download::split_into_ranges(4..4, 4).count(), 0);
}

#[test]
fn a_composite_checksum_holds_however_the_bytes_are_cut() {
    let digests = [&b"1234"[..], b"56789", b""].map(|part| crc_fast::crc32_iscsi(part).to_be_bytes()).concat();
    let mut expected = ClientChecksum::compute(ClientChecksumAlgorithm::Crc32C, &digests);
    expected.value += "-3";
    for (bytes, good) in [("123456789", true), ("123456780", false), ("12345678", false), ("1234567890", false)] {
        for len in 1..=10 {
            let mut verifier = DownloadVerifier::new(expected.clone(), vec![4, 5, 0]);
            bytes.as_bytes().chunks(len).for_each(|piece| verifier.update(piece));
            assert_eq!(verifier.verify().is_ok(), good, "{bytes} by {len}");
        }
    }
    assert_eq!(
        Crc64::default().combine(Crc64::compute(b"1234"), 4).combine(Crc64::compute(b"56789"), 5),
        Crc64::compute(b"123456789")
    );
}

#[test]
fn names_decrypt_only_with_their_key() {
    let [names, other] = ["a", "b"].map(|letter| NameCipher::new(letter.repeat(32)).unwrap());
    for name in ["x", "/a//ü/", "sixteen-bytes-16", "../\0"] {
        let stored = names.to_stored_name(name).unwrap();
        assert_eq!(names.decrypt_or_flag_foreign(&stored).as_deref(), Some(name));
        assert_eq!(other.decrypt_or_flag_foreign(&stored), None);
    }
    assert!(names.to_stored_name("a/b").unwrap().starts_with(&names.to_stored_name("a/").unwrap()));
    // Stored names must stay readable. The expected value was computed with Python's `cryptography`.
    assert_eq!(names.to_stored_name("taxes").unwrap(), "OJ8GjjIh1X720m0bKANf0Ynon9myjubatRkAc0k9AG4");
    assert!(NameCipher::new("short").is_err());
}

#[tokio::test]
async fn listings_are_joined_until_one_fails_or_is_out_of_order() {
    fn entries(names: &str) -> EntryStream<'_> {
        let entry = |name: char| {
            anyhow::ensure!(name != '!');
            Ok(ListedEntry::new(ListedEntryKind::Object, name.into()))
        };
        stream::iter(names.chars().map(entry)).boxed_local()
    }
    let names = NameCipher::default();
    for (source, target, joined) in
        [("abd", "bce", "<a=b>c<d>e"), ("a!c", "abc", "=a!"), ("ba", "b", "=b!"), ("", "", "")]
    {
        let signs = join_listings(entries(source), entries(target), &names).map(|pair| match pair {
            Ok(EntryPair::SourceOnly(entry)) => format!("<{}", entry.name),
            Ok(EntryPair::TargetOnly(entry)) => format!(">{}", entry.name),
            Ok(EntryPair::Both(entry, _)) => format!("={}", entry.name),
            Err(_) => "!".to_owned(),
        });
        assert_eq!(signs.collect::<String>().await, joined);
    }
}

#[tokio::test]
async fn a_stream_propagates_the_error_of_its_source() {
    let broken = stream::iter([Ok(Bytes::from("a")), Err(anyhow::anyhow!("lost"))]).boxed();
    let lossy_stream = pipe::transform_blocking(broken, |reader, writer| {
        let _ = std::io::copy(reader, writer);
        Ok(())
    });
    assert_eq!(lossy_stream.try_collect::<Vec<_>>().await.unwrap_err().to_string(), "lost");
    assert!(pipe::stream_from_writer(|_| panic!("on purpose")).try_collect::<Vec<_>>().await.is_err());
}
