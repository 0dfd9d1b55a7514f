use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cairn_cli_client_arguments::{Patterns, limits};
use futures::{StreamExt, TryStreamExt, stream};

use super::alias::{Alias, Aliases};
use super::checksum::{Algorithm, Checksum, Crc64, Verifier};
use super::entry::{Entry, Kind};
use super::filter::Filter;
use super::listing::{Entries, Pair, pair};
use super::names::Names;
use super::place::{Parsed, parse};
use super::{download, local, output, pipe, upload};

#[test]
fn a_path_is_remote_by_its_scheme_or_its_alias() {
    let aliases = Aliases::from([("home".to_owned(), Alias::default())]);
    for (text, alias, bucket, key) in [
        ("s3://", None, "", ""),
        ("s3://b//../a%20?", None, "b", "/../a%20?"),
        ("home", Some("home"), "", ""),
        ("home/b/k/", Some("home"), "b", "k/"),
    ] {
        assert_eq!(parse(text, &aliases).unwrap(), Parsed::Remote { alias, bucket, key });
    }
    for text in ["./home/b", "/home/b", "homes/b", "12:30.log"] {
        assert_eq!(parse(text, &aliases).unwrap(), Parsed::Local);
    }
    for text in ["", "s3:///key", "s3:/b", "S3://b", "https://host/b", "s3://../b", "home/*"] {
        assert!(parse(text, &aliases).is_err(), "{text}");
    }
}

#[test]
fn only_names_that_stay_in_their_directory_become_files() {
    for name in ["", "/etc/x", "../x", "a/../../x", "a//b", "a/./b", "a/", "a\0", "a/.0f.cairn-partial"] {
        assert!(local::check_name(name).is_err(), "{name}");
    }
    for name in ["a", "..a/b..", ".hidden", "a\\b", "-"] {
        assert!(local::check_name(name).is_ok(), "{name}");
    }
}

#[test]
fn a_pattern_covers_what_is_below_it_and_exclusion_wins() {
    let exclude = ["cache/", "/top.txt", "a/*.txt"].map(String::from).into();
    let filter = Filter::new(&Patterns { include: vec!["*.txt".to_owned()], exclude }).unwrap();
    for name in ["x.txt", "b/top.txt", "a/b/x.txt", "cached/x.txt", "new\nline/x.txt"] {
        assert!(filter.takes(name), "{name}");
    }
    for name in ["x.jpg", "top.txt", "a/x.txt", "cache/x.txt", "b/cache/c/x.txt", "new\nline/cache/x.txt"] {
        assert!(!filter.takes(name), "{name}");
    }
}

#[test]
fn control_characters_are_escaped_without_changing_json() {
    let key = "é\x1b[2J\n\u{9b}\u{202e}";
    assert_eq!(output::printable(key), r"é\u001b[2J\u000a\u009b\u202e");
    let json = output::printable(&serde_json::to_string(key).unwrap());
    assert_eq!(serde_json::from_str::<String>(&json).unwrap(), key);
    assert_eq!(output::date(SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 50)), "9999-12-31T23:59:59Z");
}

#[test]
fn the_largest_object_fits_into_the_parts_that_s3_allows() {
    let (wanted, largest) = (8 << 20, 5_u64 << 40);
    let encrypted = largest + largest / 4096 + (1 << 20);
    for total in [Some(largest), None] {
        assert!((0..limits::MAX_PARTS).map(|index| upload::part_size(wanted, total, index)).sum::<u64>() >= encrypted);
    }
    assert_eq!(upload::part_size(limits::MAX_PART_SIZE, None, 9_999), limits::MAX_PART_SIZE);
    assert_eq!(download::ranges(3..10, 4).collect::<Vec<_>>(), [3..7, 7..10]);
    assert_eq!(download::ranges(4..4, 4).count(), 0);
}

#[test]
fn a_composite_checksum_holds_however_the_bytes_are_cut() {
    let digests = [&b"1234"[..], b"56789", b""].map(|part| crc_fast::crc32_iscsi(part).to_be_bytes()).concat();
    let mut expected = Checksum::of(Algorithm::Crc32C, &digests);
    expected.value += "-3";
    for (bytes, good) in [("123456789", true), ("123456780", false), ("12345678", false), ("1234567890", false)] {
        for len in 1..=10 {
            let mut verifier = Verifier::new(expected.clone(), vec![4, 5, 0]);
            bytes.as_bytes().chunks(len).for_each(|piece| verifier.update(piece));
            assert_eq!(verifier.finish().is_ok(), good, "{bytes} by {len}");
        }
    }
    assert_eq!(Crc64::default().then(Crc64::of(b"1234"), 4).then(Crc64::of(b"56789"), 5), Crc64::of(b"123456789"));
}

#[test]
fn names_decrypt_only_with_their_key() {
    let [names, other] = ["a", "b"].map(|letter| Names::new(letter.repeat(32)).unwrap());
    for name in ["x", "/a//ü/", "sixteen-bytes-16", "../\0"] {
        let stored = names.stored(name).unwrap();
        assert_eq!(names.plain(&stored).as_deref(), Some(name));
        assert_eq!(other.plain(&stored), None);
    }
    assert!(names.stored("a/b").unwrap().starts_with(&names.stored("a/").unwrap()));
    // Stored names must stay readable. The expected value was computed with Python's `cryptography`.
    assert_eq!(names.stored("taxes").unwrap(), "OJ8GjjIh1X720m0bKANf0Ynon9myjubatRkAc0k9AG4");
    assert!(Names::new("short").is_err());
}

#[tokio::test]
async fn listings_are_joined_until_one_fails_or_is_out_of_order() {
    fn entries(names: &str) -> Entries<'_> {
        let entry = |name: char| {
            anyhow::ensure!(name != '!');
            Ok(Entry::new(Kind::Object, name.into()))
        };
        stream::iter(names.chars().map(entry)).boxed_local()
    }
    let names = Names::default();
    for (source, target, joined) in
        [("abd", "bce", "<a=b>c<d>e"), ("a!c", "abc", "=a!"), ("ba", "b", "=b!"), ("", "", "")]
    {
        let signs = pair(entries(source), entries(target), &names).map(|pair| match pair {
            Ok(Pair::Source(entry)) => format!("<{}", entry.name),
            Ok(Pair::Target(entry)) => format!(">{}", entry.name),
            Ok(Pair::Both(entry, _)) => format!("={}", entry.name),
            Err(_) => "!".to_owned(),
        });
        assert_eq!(signs.collect::<String>().await, joined);
    }
}

#[tokio::test]
async fn a_stream_propagates_the_error_of_its_source() {
    let broken = stream::iter([Ok(Bytes::from("a")), Err(anyhow::anyhow!("lost"))]).boxed();
    let careless = pipe::transform(broken, |reader, writer| {
        let _ = std::io::copy(reader, writer);
        Ok(())
    });
    assert_eq!(careless.try_collect::<Vec<_>>().await.unwrap_err().to_string(), "lost");
    assert!(pipe::produce(|_| panic!("on purpose")).try_collect::<Vec<_>>().await.is_err());
}
