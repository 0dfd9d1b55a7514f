use cairn_storage_api::meta::record::{ObjectAttributes, StoredBody};
use cairn_storage_base::types::{UserId, VersionId};
use http::HeaderName;

use super::*;

const ETAG_HEX: &str = "37b51d194a7513e45b56f6524f2d51f2";
/// Half a second after `MODIFIED_DATE`.
const MODIFIED_MS: u64 = 784_111_777_500;
const MODIFIED_DATE: &str = "Sun, 06 Nov 1994 08:49:37 GMT";
const BEFORE: &str = "Sun, 06 Nov 1994 08:49:36 GMT";
const AFTER: &str = "Sun, 06 Nov 1994 08:49:38 GMT";
const FUTURE: &str = "Sat, 29 Oct 2100 19:43:31 GMT";
const NOW_MS: u64 = 1_767_225_600_000;

fn etag() -> ETag {
    parse_etag(ETAG_HEX).unwrap()
}

fn record() -> VersionRecord {
    VersionRecord {
        version: VersionId::default(),
        modified_ms: MODIFIED_MS,
        size: 3,
        etag: etag(),
        checksum: None,
        owner: UserId::default(),
        attributes: ObjectAttributes { cache_control: Some("no-cache".into()), ..ObjectAttributes::default() },
        body: StoredBody::Empty,
        null: true,
    }
}

fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
    pairs.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::try_from(*value).unwrap())).collect()
}

fn read_status(pairs: &[(&'static str, &str)]) -> u16 {
    match check_read_conditions(&headers(pairs), &record(), NOW_MS) {
        Ok(()) => 200,
        Err(error) => error.code.status().as_u16(),
    }
}

#[test]
fn etags_are_read_with_and_without_quotes() {
    for text in
        [ETAG_HEX.to_owned(), format!("\"{ETAG_HEX}\""), format!(" \"{ETAG_HEX}\" "), format!("W/\"{ETAG_HEX}\"")]
    {
        assert_eq!(parse_etag(&text), Some(etag()), "{text}");
    }
    let multipart = parse_etag(&format!("\"{ETAG_HEX}-17\"")).unwrap();
    assert_eq!(multipart.parts, Some(17));
    assert_eq!(quote_etag(&multipart), format!("\"{ETAG_HEX}-17\""));
    for text in ["", "badetag", "*", "\"\"", "37b5", &format!("{ETAG_HEX}-x"), &format!("{ETAG_HEX}00")] {
        assert_eq!(parse_etag(text), None, "{text}");
    }
}

#[test]
fn a_malformed_etag_matches_no_object() {
    let unmatchable = etag_or_unmatchable("badetag");
    assert_ne!(unmatchable, etag());
    assert_eq!(unmatchable.parts, Some(0), "an object has no parts or at least one");
}

#[test]
fn each_read_condition_works_on_its_own() {
    let good = format!("\"{ETAG_HEX}\"");
    assert_eq!(read_status(&[]), 200);
    assert_eq!(read_status(&[("if-match", &good)]), 200);
    assert_eq!(read_status(&[("if-match", ETAG_HEX)]), 200);
    assert_eq!(read_status(&[("if-match", "*")]), 200);
    assert_eq!(read_status(&[("if-match", "\"ABCORZ\"")]), 412);
    assert_eq!(read_status(&[("if-match", &format!("\"x\", {good}"))]), 200);
    assert_eq!(read_status(&[("if-match", &format!("W/{good}"))]), 412);
    assert_eq!(read_status(&[("if-none-match", &good)]), 304);
    assert_eq!(read_status(&[("if-none-match", "*")]), 304);
    assert_eq!(read_status(&[("if-none-match", &format!("\"x\",W/{good}"))]), 304);
    assert_eq!(read_status(&[("if-none-match", "ABCORZ")]), 200);
}

#[test]
fn a_non_text_condition_is_not_ignored() {
    let mut headers = HeaderMap::new();
    headers.insert(IF_MATCH, HeaderValue::from_bytes(b"\xff").unwrap());
    assert_eq!(check_read_conditions(&headers, &record(), NOW_MS).unwrap_err().code, Code::PreconditionFailed);
    assert_eq!(parse_write_condition(&headers).unwrap(), WriteCondition::ETag(UNMATCHABLE_ETAG));
}

#[test]
fn dates_compare_by_the_second() {
    assert_eq!(read_status(&[("if-modified-since", BEFORE)]), 200);
    assert_eq!(read_status(&[("if-modified-since", MODIFIED_DATE)]), 304);
    assert_eq!(read_status(&[("if-modified-since", AFTER)]), 304);
    assert_eq!(read_status(&[("if-unmodified-since", BEFORE)]), 412);
    assert_eq!(read_status(&[("if-unmodified-since", MODIFIED_DATE)]), 200);
    assert_eq!(read_status(&[("if-unmodified-since", AFTER)]), 200);
}

#[test]
fn future_and_invalid_dates_are_ignored() {
    assert_eq!(read_status(&[("if-modified-since", FUTURE)]), 200);
    assert_eq!(read_status(&[("if-modified-since", "soon")]), 200);
    assert_eq!(read_status(&[("if-unmodified-since", FUTURE)]), 200);
    assert_eq!(read_status(&[("if-unmodified-since", "soon")]), 200);
}

/// Covers every combination of the four conditions being absent, true or false.
#[test]
fn the_truth_table_of_all_four_conditions() {
    let tags = [None, Some(ETAG_HEX), Some("other")];
    let dates = [None, Some(BEFORE), Some(AFTER)];
    for matches in tags {
        for none_match in tags {
            for modified in dates {
                for unmodified in dates {
                    let pairs: Vec<_> = [
                        ("if-match", matches),
                        ("if-none-match", none_match),
                        ("if-modified-since", modified),
                        ("if-unmodified-since", unmodified),
                    ]
                    .into_iter()
                    .filter_map(|(name, value)| Some((name, value?)))
                    .collect();
                    let failed = match matches {
                        Some(tag) => tag != ETAG_HEX,
                        None => unmodified == Some(BEFORE),
                    };
                    let fresh = match none_match {
                        Some(tag) => tag == ETAG_HEX,
                        None => modified == Some(AFTER),
                    };
                    let expected = if failed {
                        412
                    } else if fresh {
                        304
                    } else {
                        200
                    };
                    assert_eq!(read_status(&pairs), expected, "{pairs:?}");
                }
            }
        }
    }
}

#[test]
fn the_documented_precedence_of_s3_holds() {
    assert_eq!(read_status(&[("if-match", ETAG_HEX), ("if-unmodified-since", BEFORE)]), 200);
    assert_eq!(read_status(&[("if-none-match", ETAG_HEX), ("if-modified-since", BEFORE)]), 304);
}

#[test]
fn a_304_carries_etag_date_and_cache_control() {
    let error = check_read_conditions(&headers(&[("if-none-match", ETAG_HEX)]), &record(), NOW_MS).unwrap_err();
    assert_eq!(error.code, Code::NotModified);
    let response_headers: HeaderMap = error.headers.into_iter().collect();
    assert_eq!(response_headers[ETAG], format!("\"{ETAG_HEX}\""));
    assert_eq!(response_headers[LAST_MODIFIED], MODIFIED_DATE);
    assert_eq!(response_headers[http::header::CACHE_CONTROL], "no-cache");
}

#[test]
fn every_failed_condition_of_a_copy_is_a_412() {
    let status = |pairs: &[(&'static str, &str)]| match check_copy_conditions(&headers(pairs), &record(), NOW_MS) {
        Ok(()) => 200,
        Err(error) => error.code.status().as_u16(),
    };
    assert_eq!(status(&[("x-amz-copy-source-if-match", ETAG_HEX)]), 200);
    assert_eq!(status(&[("x-amz-copy-source-if-match", "ABCORZ")]), 412);
    assert_eq!(status(&[("x-amz-copy-source-if-none-match", ETAG_HEX)]), 412);
    assert_eq!(status(&[("x-amz-copy-source-if-none-match", "ABCORZ")]), 200);
    assert_eq!(status(&[("x-amz-copy-source-if-modified-since", AFTER)]), 412);
    assert_eq!(status(&[("x-amz-copy-source-if-modified-since", BEFORE)]), 200);
    assert_eq!(status(&[("x-amz-copy-source-if-unmodified-since", BEFORE)]), 412);
    assert_eq!(
        status(&[("x-amz-copy-source-if-match", ETAG_HEX), ("x-amz-copy-source-if-unmodified-since", BEFORE)]),
        200
    );
    assert_eq!(
        status(&[("x-amz-copy-source-if-none-match", ETAG_HEX), ("x-amz-copy-source-if-modified-since", BEFORE)]),
        412
    );
}

#[test]
fn write_conditions_are_taken_from_the_headers() {
    let condition = |pairs: &[(&'static str, &str)]| parse_write_condition(&headers(pairs)).map_err(|error| error.code);
    assert_eq!(condition(&[]), Ok(WriteCondition::Always));
    assert_eq!(condition(&[("if-none-match", "*")]), Ok(WriteCondition::Absent));
    assert_eq!(condition(&[("if-match", "*")]), Ok(WriteCondition::Exists));
    assert_eq!(condition(&[("if-match", ETAG_HEX)]), Ok(WriteCondition::ETag(etag())));
    assert_eq!(condition(&[("if-match", "badetag")]), Ok(WriteCondition::ETag(UNMATCHABLE_ETAG)));
    assert_eq!(condition(&[("if-none-match", ETAG_HEX)]), Ok(WriteCondition::NotETag(etag())));
    for unclear in ["", "\"*\"", "a, b"] {
        assert_eq!(condition(&[("if-none-match", unclear)]), Err(Code::NotImplemented));
    }
    assert_eq!(condition(&[("if-none-match", "*"), ("if-match", ETAG_HEX)]), Err(Code::NotImplemented));
    assert_eq!(condition(&[("if-match", "\"a\", \"b\"")]), Err(Code::NotImplemented));
}

#[test]
fn a_delete_takes_no_if_none_match() {
    assert!(parse_delete_condition(&headers(&[("if-match", "*")])).is_ok());
    assert_eq!(parse_delete_condition(&headers(&[("if-none-match", "*")])).unwrap_err().code, Code::NotImplemented);
}

#[test]
fn a_range_is_ignored_unless_if_range_names_this_version() {
    let applies = |text: &str| range_applies(&headers(&[("if-range", text)]), &record());
    assert!(range_applies(&HeaderMap::new(), &record()));
    assert!(applies(&format!("\"{ETAG_HEX}\"")));
    assert!(applies(MODIFIED_DATE));
    assert!(!applies("\"other\""));
    assert!(!applies(&format!("W/\"{ETAG_HEX}\"")));
    assert!(!applies(BEFORE));
    assert!(!applies(AFTER));
}
