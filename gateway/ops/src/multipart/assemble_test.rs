use cairn_storage_api::meta::record::StoredBody;
use cairn_storage_base::types::ManifestId;
use http::{HeaderName, HeaderValue};
use md5::{Digest, Md5};
use proptest::prelude::*;

use super::*;

const TEST_MIN_PART_LEN: u64 = 5;

fn md5(bytes: &[u8]) -> [u8; 16] {
    Md5::digest(bytes).into()
}

fn uploaded_part(number: u16, bytes: &[u8], algorithm: Option<ChecksumAlgorithm>) -> PartRecord {
    PartRecord {
        number,
        id: ManifestId([u8::try_from(number % 251).unwrap(); 16]),
        modified_ms: 0,
        size: bytes.len() as u64,
        md5: md5(bytes),
        checksum: algorithm.map(|algorithm| checksum::compute(algorithm, bytes)),
        body: StoredBody::Empty,
    }
}

fn completed_part(record: &PartRecord) -> CompletedPart {
    let checksums = record
        .checksum
        .iter()
        .map(|stored| (stored.algorithm, checksum::format_checksum_base64(stored, None)))
        .collect();
    CompletedPart { number: record.number, etag: hex::encode(record.md5), checksums }
}

fn declared_object(pairs: &[(&'static str, &str)]) -> DeclaredObject {
    let mut headers = pairs
        .iter()
        .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::try_from(*value).unwrap()))
        .collect();
    DeclaredObject::take_from_headers(&mut headers).unwrap()
}

fn error_code<T: std::fmt::Debug>(result: Result<T, S3Error>) -> Code {
    result.unwrap_err().code
}

#[test]
fn an_object_is_made_of_its_parts_in_order() {
    let parts = [uploaded_part(1, b"hello", None), uploaded_part(3, b"world", None), uploaded_part(9, b"!", None)];
    let listed_parts = [completed_part(&parts[0]), completed_part(&parts[1]), completed_part(&parts[2])];
    let object =
        validate_and_combine_parts(&listed_parts, &parts, None, &DeclaredObject::default(), TEST_MIN_PART_LEN).unwrap();
    assert_eq!(object.size, 11);
    assert_eq!(object.parts.iter().map(|part| part.number).collect::<Vec<_>>(), [1, 3, 9]);
    let joined: Vec<u8> = parts.iter().flat_map(|part| part.md5).collect();
    assert_eq!(object.etag.to_string(), format!("{}-3", hex::encode(md5(&joined))));
    assert_eq!(object.checksum, None);
}

#[test]
fn parts_that_are_not_named_are_left_out() {
    let parts = [uploaded_part(1, b"hello", None), uploaded_part(2, b"cruel", None), uploaded_part(3, b"world", None)];
    let object = validate_and_combine_parts(
        &[completed_part(&parts[0]), completed_part(&parts[2])],
        &parts,
        None,
        &DeclaredObject::default(),
        TEST_MIN_PART_LEN,
    )
    .unwrap();
    assert_eq!((object.size, object.etag.parts), (10, Some(2)));
}

#[test]
fn an_upload_without_an_algorithm_uses_the_common_crc_of_its_parts() {
    use ChecksumAlgorithm::*;
    let checksum_for = |algorithms: [Option<ChecksumAlgorithm>; 2]| {
        let parts = [uploaded_part(1, b"hello", algorithms[0]), uploaded_part(2, b"world", algorithms[1])];
        let listed_parts = [completed_part(&parts[0]), completed_part(&parts[1])];
        validate_and_combine_parts(&listed_parts, &parts, None, &DeclaredObject::default(), TEST_MIN_PART_LEN)
            .map(|checksum_for| checksum_for.checksum)
            .map_err(|e| e.code)
    };
    for algorithm in [Crc64Nvme, Crc32, Crc32c] {
        assert_eq!(checksum_for([Some(algorithm); 2]), Ok(Some(checksum::compute(algorithm, b"helloworld"))));
    }
    // A part gets the default if the client sent no checksum, as with a copy or a presigned URL.
    let with_default = [[Some(Crc64Nvme), Some(Crc32)], [Some(Crc32), Some(Crc64Nvme)]];
    let without = [[Some(Sha256), Some(Sha256)], [Some(Crc64Nvme), None], [None, Some(Crc32)]];
    for algorithms in without.into_iter().chain(with_default) {
        assert_eq!(checksum_for(algorithms), Ok(None), "{algorithms:?}");
    }
    for algorithms in [[Crc32, Crc32c], [Crc32c, Crc32]] {
        assert_eq!(checksum_for(algorithms.map(Some)), Err(Code::InvalidRequest), "{algorithms:?}");
    }
}

#[test]
fn part_numbers_must_ascend() {
    let part = |number| CompletedPart { number, etag: String::new(), checksums: Vec::new() };
    assert!(check_part_order(&[part(1)]).is_ok());
    assert!(check_part_order(&[part(2), part(5), part(10_000)]).is_ok());
    assert_eq!(error_code(check_part_order(&[part(2), part(1)])), Code::InvalidPartOrder);
    assert_eq!(error_code(check_part_order(&[part(1), part(1)])), Code::InvalidPartOrder);
}

#[test]
fn a_missing_part_or_another_etag_is_an_invalid_part() {
    let parts = [uploaded_part(1, b"hello", None)];
    let complete = |part: CompletedPart| {
        error_code(validate_and_combine_parts(&[part], &parts, None, &DeclaredObject::default(), TEST_MIN_PART_LEN))
    };
    assert_eq!(complete(CompletedPart { number: 9_999, ..completed_part(&parts[0]) }), Code::InvalidPart);
    for etag in ["ffffffffffffffffffffffffffffffff", "", "1234", &format!("{}-1", hex::encode(parts[0].md5))] {
        assert_eq!(
            complete(CompletedPart { etag: etag.to_owned(), ..completed_part(&parts[0]) }),
            Code::InvalidPart,
            "{etag}"
        );
    }
}

#[test]
fn only_the_last_part_may_be_small() {
    let parts = [uploaded_part(1, b"hell", None), uploaded_part(2, b"o", None)];
    let both = [completed_part(&parts[0]), completed_part(&parts[1])];
    assert_eq!(
        error_code(validate_and_combine_parts(&both, &parts, None, &DeclaredObject::default(), TEST_MIN_PART_LEN)),
        Code::EntityTooSmall
    );
    assert!(
        validate_and_combine_parts(&both[1..], &parts, None, &DeclaredObject::default(), TEST_MIN_PART_LEN).is_ok()
    );
    assert!(validate_and_combine_parts(&both, &parts, None, &DeclaredObject::default(), 4).is_ok());
}

#[test]
fn the_declared_size_must_match_the_object_size() {
    let parts = [uploaded_part(1, b"hello", None)];
    let complete = |size| {
        validate_and_combine_parts(
            &[completed_part(&parts[0])],
            &parts,
            None,
            &declared_object(&[("x-amz-mp-object-size", size)]),
            TEST_MIN_PART_LEN,
        )
    };
    assert!(complete("5").is_ok());
    assert_eq!(error_code(complete("6")), Code::InvalidRequest);
}

#[test]
fn a_listed_part_checksum_must_match_the_stored_one() {
    let parts = [uploaded_part(1, b"hello", Some(ChecksumAlgorithm::Sha256))];
    let upload = Some((ChecksumAlgorithm::Sha256, ChecksumKind::Composite));
    let complete = |checksums| {
        let part = CompletedPart { checksums, ..completed_part(&parts[0]) };
        validate_and_combine_parts(&[part], &parts, upload, &DeclaredObject::default(), TEST_MIN_PART_LEN)
    };
    assert!(complete(completed_part(&parts[0]).checksums).is_ok());
    let other = checksum::format_checksum_base64(&checksum::compute(ChecksumAlgorithm::Sha256, b"x"), None);
    assert_eq!(error_code(complete(vec![(ChecksumAlgorithm::Sha256, other)])), Code::InvalidPart);
    assert_eq!(error_code(complete(vec![(ChecksumAlgorithm::Sha256, "bad".into())])), Code::InvalidPart);
    let crc = checksum::format_checksum_base64(&checksum::compute(ChecksumAlgorithm::Crc32, b"hello"), None);
    assert_eq!(error_code(complete(vec![(ChecksumAlgorithm::Crc32, crc)])), Code::InvalidPart);
    assert_eq!(error_code(complete(Vec::new())), Code::InvalidRequest);
}

/// Values of the Ceph suite: one part of 1,024 times `A`.
#[test]
fn a_composite_checksum_is_shown_and_compared_with_its_count() {
    let parts = [uploaded_part(1, &[b'A'; 1_024], Some(ChecksumAlgorithm::Sha256))];
    let upload = Some((ChecksumAlgorithm::Sha256, ChecksumKind::Composite));
    let encoded = "Ok6Cs5b96ux6+MWQkJO7UBT5sKPBeXBLwvj/hK89smg=-1";
    let complete = |value: &str, part| {
        validate_and_combine_parts(
            &[part],
            &parts,
            upload,
            &declared_object(&[("x-amz-checksum-sha256", value)]),
            TEST_MIN_PART_LEN,
        )
    };
    let object = complete(encoded, completed_part(&parts[0])).unwrap();
    assert_eq!(checksum::format_checksum_base64(&object.checksum.unwrap(), Some(1)), encoded);
    assert!(complete(encoded.trim_end_matches("-1"), completed_part(&parts[0])).is_ok());
    let other = checksum::format_checksum_base64(&checksum::compute(ChecksumAlgorithm::Sha256, b"other"), None);
    assert_eq!(error_code(complete(&other, completed_part(&parts[0]))), Code::BadDigest);
    // The object's checksum is checked before missing part checksums are reported.
    let without = CompletedPart { checksums: Vec::new(), ..completed_part(&parts[0]) };
    assert_eq!(error_code(complete(&other, without)), Code::BadDigest);
}

#[test]
fn the_type_of_the_checksum_must_be_the_uploads() {
    let parts = [uploaded_part(1, b"hello", Some(ChecksumAlgorithm::Crc32))];
    let upload = Some((ChecksumAlgorithm::Crc32, ChecksumKind::FullObject));
    let complete = |kind| {
        validate_and_combine_parts(
            &[completed_part(&parts[0])],
            &parts,
            upload,
            &declared_object(&[("x-amz-checksum-type", kind)]),
            TEST_MIN_PART_LEN,
        )
    };
    assert!(complete("FULL_OBJECT").is_ok());
    assert_eq!(error_code(complete("COMPOSITE")), Code::InvalidRequest);
}

#[test]
fn a_checksum_that_cannot_be_checked_is_refused() {
    let parts = [uploaded_part(1, b"hello", None)];
    let crc = checksum::format_checksum_base64(&checksum::compute(ChecksumAlgorithm::Crc32, b"hello"), None);
    let declared = declared_object(&[("x-amz-checksum-crc32", &crc)]);
    assert_eq!(
        error_code(validate_and_combine_parts(
            &[completed_part(&parts[0])],
            &parts,
            None,
            &declared,
            TEST_MIN_PART_LEN
        )),
        Code::InvalidRequest
    );
}

#[test]
fn the_object_checksum_header_is_removed_from_the_request() {
    let mut headers = HeaderMap::new();
    headers.insert("x-amz-checksum-crc32", HeaderValue::from_static("AAAAAA=="));
    assert!(DeclaredObject::take_from_headers(&mut headers).is_ok());
    assert!(headers.is_empty());
}

#[test]
fn several_checksums_of_the_object_are_refused() {
    let names = ["x-amz-checksum-crc32", "x-amz-checksum-crc32c"];
    let header = |name| (HeaderName::from_static(name), HeaderValue::from_static("AAAAAA=="));
    let mut headers = names.into_iter().map(header).collect();
    assert_eq!(DeclaredObject::take_from_headers(&mut headers).unwrap_err().code, Code::InvalidRequest);
}

#[test]
fn the_digest_of_a_request_is_that_of_its_parts_and_of_its_checks() {
    let part = |number, etag: &str| CompletedPart { number, etag: etag.to_owned(), checksums: Vec::new() };
    let plain = |parts: &[CompletedPart]| request_digest(parts, &DeclaredObject::default(), true);
    let one = plain(&[part(1, "a"), part(2, "b")]);
    assert_eq!(one, plain(&[part(1, "a"), part(2, "b")]));
    assert_ne!(one, plain(&[part(1, "a"), part(2, "c")]));
    assert_ne!(one, plain(&[part(1, "a")]));
    assert_ne!(plain(&[part(1, "ab"), part(2, "c")]), plain(&[part(1, "a"), part(2, "bc")]));
    let mut with_checksums = [part(1, "a"), part(2, "b")];
    with_checksums[1].checksums.push((ChecksumAlgorithm::Crc32, "AAAAAA==".to_owned()));
    assert_ne!(one, plain(&with_checksums));
    for expected in [
        DeclaredObject { size: Some(1), ..DeclaredObject::default() },
        DeclaredObject { kind: Some(ChecksumKind::FullObject), ..DeclaredObject::default() },
        DeclaredObject {
            checksum: Some((ChecksumAlgorithm::Crc32, "AAAAAA==".to_owned())),
            ..DeclaredObject::default()
        },
    ] {
        assert_ne!(one, request_digest(&[part(1, "a"), part(2, "b")], &expected, true));
    }
}

#[test]
fn ten_thousand_parts_are_assembled_with_the_checksum_of_the_whole() {
    let parts: Vec<_> = (1..=10_000)
        .map(|number| uploaded_part(number, &number.to_be_bytes(), Some(ChecksumAlgorithm::Crc64Nvme)))
        .collect();
    let listed_parts: Vec<_> = parts.iter().map(completed_part).collect();
    let upload = Some((ChecksumAlgorithm::Crc64Nvme, ChecksumKind::FullObject));
    let object = validate_and_combine_parts(&listed_parts, &parts, upload, &DeclaredObject::default(), 1).unwrap();
    assert_eq!((object.parts.len(), object.size), (10_000, 20_000));
    let whole: Vec<u8> = (1..=10_000u16).flat_map(u16::to_be_bytes).collect();
    assert_eq!(object.checksum, Some(checksum::compute(ChecksumAlgorithm::Crc64Nvme, &whole)));
}

proptest! {
    #[test]
    fn a_full_object_checksum_is_that_of_the_bytes(
        pieces in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..50), 1..8)
    ) {
        for algorithm in [ChecksumAlgorithm::Crc32, ChecksumAlgorithm::Crc32c, ChecksumAlgorithm::Crc64Nvme] {
            let parts: Vec<_> =
                (1u16..).zip(&pieces).map(|(number, bytes)| uploaded_part(number, bytes, Some(algorithm))).collect();
            let listed_parts: Vec<_> = parts.iter().map(completed_part).collect();
            let upload = Some((algorithm, ChecksumKind::FullObject));
            let object = validate_and_combine_parts(&listed_parts, &parts, upload, &DeclaredObject::default(), 0).unwrap();
            prop_assert_eq!(object.checksum, Some(checksum::compute(algorithm, &pieces.concat())));
        }
    }
}
