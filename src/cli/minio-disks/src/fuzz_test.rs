use std::io::Cursor;

use cairn_storage_testing::inputs::{FuzzTarget, run_fuzz_target};
use rmpv::Value;

use crate::buckets::BucketSettings;
use crate::checksum::StoredChecksum;
use crate::metadata::{self, BLOCK_LEN, DriveVersion, UnknownFormat, WrittenContent};
use crate::{ContentReader, MinioDisks, VersionState, s2};

/// The bitrot hash that MinIO wrote for the shard `hello`, and the shard.
const INLINE_SHARD: &[u8] = b"\x7c\xa8\x9f\x8f\xe6\xfe\x30\x6d\x58\x99\x92\xf0\x52\x6c\x4b\x36\
    \xc4\x68\x4f\x43\xf7\xc7\x38\x3d\xa2\xed\x0b\xc5\x99\xb7\x59\x5fhello";

fn encode(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    rmpv::encode::write_value(&mut bytes, value).unwrap();
    bytes
}

fn map<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Map(fields.map(|(name, value)| (name.into(), value)).into())
}

/// Returns the header and the record of an inline object without the inline flag, as a copy may leave it.
/// `id` fills its version id.
fn object_entry(id: u8, flags: u8, block_len: u64, internal: (&str, &str)) -> [Value; 2] {
    let five = || Value::Array(vec![5.into()]);
    let object = map([
        ("DDir", vec![9u8; 16].into()),
        ("EcAlgo", 1.into()),
        ("EcM", 1.into()),
        ("EcN", 0.into()),
        ("EcBSize", block_len.into()),
        ("EcDist", Value::Array(vec![1.into()])),
        ("CSumAlgo", 1.into()),
        ("PartNums", Value::Array(vec![1.into()])),
        ("PartSizes", five()),
        ("PartASizes", five()),
        ("Size", 5.into()),
        ("MetaSys", map([(internal.0, internal.1.as_bytes().into())])),
        ("MetaUsr", map([("etag", "5d41402abc4b2a76b9719d911017c592".into())])),
    ]);
    let header = vec![vec![id; 16].into(), u64::from(id).into(), vec![0u8; 4].into(), 1.into(), flags.into()];
    [Value::Array(header), map([("Type", 1.into()), ("V2Obj", object)])]
}

fn version_list(entries: &[[Value; 2]]) -> Vec<u8> {
    let values = entries.iter().flatten().map(|value| encode(&encode(value).into()));
    [vec![3, 3, entries.len() as u8]].into_iter().chain(values).flatten().collect()
}

fn metadata_file(list: &[u8]) -> Vec<u8> {
    let checksum = xxhash_rust::xxh64::xxh64(list, 0) as u32;
    let inline = map([("null", INLINE_SHARD.into())]);
    [b"XL2 \x01\x00\x03\x00".into(), encode(&list.into()), encode(&checksum.into()), vec![1], encode(&inline)].concat()
}

fn plain_list() -> Vec<u8> {
    version_list(&[object_entry(0, 6, BLOCK_LEN, ("x-minio-internal-crc", "\x08abcd"))])
}

/// Puts `file` on a drive of its own, and reads every version. An unreadable one yields its error.
fn read_from_drive(file: &[u8]) -> Vec<Result<Vec<u8>, String>> {
    let drive = tempfile::tempdir().unwrap();
    let format = r#"{"version":"1","format":"xl-single","xl":{"version":"3","this":"a","sets":[["a"]]}}"#;
    for (folder, name, bytes) in [(".minio.sys", "format.json", format.as_bytes()), ("bucket/key", "xl.meta", file)] {
        std::fs::create_dir_all(drive.path().join(folder)).unwrap();
        std::fs::write(drive.path().join(folder).join(name), bytes).unwrap();
    }
    let disks = MinioDisks::open(&[drive.path().to_owned()], std::env::temp_dir(), false).unwrap();
    let read = |state| match state {
        VersionState::Object(object) => {
            drop(object.checksum());
            let size = object.size();
            Ok(ContentReader::new(object, 0..size)?.read_next_block()?.unwrap_or_default())
        }
        VersionState::DeleteMarker => Ok(Vec::new()),
        VersionState::Unreadable(reason) => anyhow::bail!(reason),
    };
    let versions = disks.read_versions("bucket", "key").into_iter();
    versions.map(|version| read(version.state).map_err(|error| format!("{error:#}"))).collect()
}

fn fuzz(name: &'static str, run: fn(&[u8]) -> bool, seeds: fn() -> Vec<Vec<u8>>) {
    run_fuzz_target(&FuzzTarget { name, run, seeds, words: &[] });
}

#[test]
fn a_version_that_only_minio_can_read_is_refused_with_its_cause() {
    assert_eq!(read_from_drive(&metadata_file(&plain_list())), [Ok(b"hello".to_vec())]);
    for (block_len, internal, cause) in [
        (BLOCK_LEN, ("X-Minio-Internal-Server-Side-Encryption-Iv", "a"), "it is encrypted"),
        (BLOCK_LEN, ("x-minio-internal-transition-status", "complete"), "remote tier"),
        (BLOCK_LEN, ("X-Minio-Internal-compression", "golang/snappy/LZ77"), "compressed in an unknown format"),
        (10 * BLOCK_LEN, ("", ""), "a MinIO release that Cairn cannot read"),
    ] {
        let file = metadata_file(&version_list(&[object_entry(0, 6, block_len, internal)]));
        let [Err(error)] = &read_from_drive(&file)[..] else { panic!("{cause} was not refused") };
        assert!(error.contains(cause) && error.contains("MinIO's URL"), "{error}");
    }
    let mut older = metadata_file(&plain_list());
    older[6] = 2;
    assert_eq!(read_from_drive(&older), [Err(UnknownFormat.to_string())]);
}

#[test]
fn deleted_versions_that_minio_still_records_are_left_out() {
    let free_version = object_entry(1, 1, BLOCK_LEN, ("", ""));
    let purged = object_entry(2, 6, BLOCK_LEN, ("x-minio-internal-purgestatus", "arn:minio:replication::a:b=PENDING;"));
    assert_eq!(read_from_drive(&metadata_file(&version_list(&[purged, free_version]))), []);
}

#[test]
fn a_damaged_file_never_yields_other_bytes() {
    let run = |file: &[u8]| {
        let versions = read_from_drive(file);
        assert!(matches!(&versions[..], [Err(_)]) || versions == [Ok(b"hello".to_vec())], "{versions:?}");
        versions[0].is_ok()
    };
    fuzz("minio_metadata_file", run, || vec![metadata_file(&plain_list())]);
}

/// Gives each list a valid checksum, which would otherwise stop nearly all of them.
#[test]
fn any_list_of_versions_is_read_or_refused() {
    let run = |list: &[u8]| {
        let file = metadata_file(list);
        let is_object = |version: &DriveVersion| matches!(version.write.content, WrittenContent::Object(_));
        metadata::read_versions(Cursor::new(&file)).is_ok_and(|versions| versions.iter().any(is_object))
            && !read_from_drive(&file).is_empty()
    };
    let seeds = || {
        let compressed = object_entry(0, 6, BLOCK_LEN, ("X-Minio-Internal-compression", "klauspost/compress/s2"));
        vec![plain_list(), version_list(&[object_entry(1, 6, BLOCK_LEN, ("", "")), compressed])]
    };
    fuzz("minio_version_list", run, seeds);
}

#[test]
fn any_compressed_stream_is_read_or_refused() {
    // As MinIO wrote it: the stream's identifier, and a mebibyte of a repeated text.
    const STREAM: &str = "ff06000053327354774f001b00000f1d8ff48080402c68656c6c6f20776f726c6420110c1d00e8ff0e";
    let run =
        |mut stream: &[u8]| s2::read_next_block(&mut stream).is_ok_and(|block| block.starts_with(b"hello world "));
    fuzz("minio_s2", run, || vec![hex::decode(STREAM).unwrap()]);
}

#[test]
fn any_checksum_is_parsed_or_refused() {
    const COMPOSITE: &[u8] = b"\xc8\x01\xeb\xf4\xbd\x8e\x02\xd5\xf9\x9d\xd3\x60\x53\x9b\x03";
    let checksum = StoredChecksum::parse(COMPOSITE).unwrap();
    assert_eq!((checksum.algorithm, checksum.composite_parts), ("crc32", Some(2)));
    assert_eq!((checksum.part_digest(1), checksum.part_digest(2)), (Some(&COMPOSITE[11..]), None));
    let run = |bytes: &[u8]| StoredChecksum::parse(bytes).is_ok_and(|checksum| checksum.part_digest(99).is_none());
    fuzz("minio_checksum", run, || vec![COMPOSITE.to_vec(), b"\x08abcd".to_vec()]);
}

#[test]
fn any_bucket_settings_are_parsed_or_refused() {
    let seeds = || {
        let lifecycle = "<LifecycleConfiguration><ExpiryUpdatedAt>1</ExpiryUpdatedAt></LifecycleConfiguration>";
        let record = map([("Name", "bucket".into()), ("LifecycleConfigXML", lifecycle.as_bytes().into())]);
        vec![[vec![1, 0, 1, 0], encode(&record)].concat()]
    };
    let settings = BucketSettings::parse(&seeds()[0]).unwrap();
    assert_eq!(settings.document("lifecycle"), Some("<LifecycleConfiguration></LifecycleConfiguration>"));
    fuzz("minio_bucket_settings", |bytes| BucketSettings::parse(bytes).is_ok(), seeds);
}
