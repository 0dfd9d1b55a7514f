use std::collections::BTreeSet;

use super::*;

#[test]
fn every_operation_has_one_row() {
    let named: Vec<Operation> = ROWS.iter().map(|row| row.operation).collect();
    assert_eq!(named.len(), Operation::ALL.len());
    for operation in Operation::ALL {
        assert_eq!(named.iter().filter(|named| *named == operation).count(), 1, "{operation:?}");
    }
}

#[test]
fn no_row_hides_another() {
    for (at, row) in ROWS.iter().enumerate() {
        let before = ROWS[..at]
            .iter()
            .filter(|other| (other.method, other.level, other.subresource) == (row.method, row.level, row.subresource));
        for other in before {
            assert!(other.mark != Mark::Nothing && other.mark != row.mark, "{:?} {:?}", other.operation, row.operation);
        }
    }
}

#[test]
fn what_is_built_says_what_it_needs() {
    for row in ROWS.iter().filter(|row| row.is_built()) {
        for version in [Version::Current, Version::Null] {
            assert!(!row.actions(&version).is_empty(), "{:?}", row.operation);
            assert!(row.actions(&version).iter().all(|action| action.starts_with("s3:")), "{:?}", row.operation);
        }
        assert!(row.level != Level::Service || matches!(row.operation, O::ListBuckets | O::ListenNotification));
    }
    let versioned: BTreeSet<&str> = ROWS.iter().filter(|row| row.versioned).map(|row| row.operation.as_str()).collect();
    let expected = [
        "DeleteObject",
        "DeleteObjectAnnotation",
        "DeleteObjectTagging",
        "GetObject",
        "GetObjectAcl",
        "GetObjectAnnotation",
        "GetObjectAttributes",
        "GetObjectLegalHold",
        "GetObjectRetention",
        "GetObjectTagging",
        "HeadObject",
        "ListObjectAnnotations",
        "PutObject",
        "PutObjectAcl",
        "PutObjectAnnotation",
        "PutObjectLegalHold",
        "PutObjectRetention",
        "PutObjectTagging",
        "RestoreObject",
        "UpdateObjectEncryption",
    ];
    assert_eq!(versioned, BTreeSet::from(expected));
}

#[test]
fn the_readme_names_what_is_built_and_nothing_else() {
    let readme = include_str!("../../README.md");
    let list = readme.split_once("What is there, by S3's names:").unwrap().1.split_once('.').unwrap().0;
    let named: BTreeSet<&str> = list.split([',', '\n', ' ']).filter(|name| !name.is_empty()).collect();
    let built: BTreeSet<&str> = ROWS.iter().filter(|row| row.is_built()).map(|row| row.operation.as_str()).collect();
    assert_eq!(named, built);
}

/// What there is to say of an operation, besides that it is there.
const NOTES: &[(Operation, &str)] = &[
    (O::CopyObject, "within a metadata group no byte moves (if encrypted: within a bucket); up to 5 GiB"),
    (O::CreateBucket, "of any region, unless one was chosen; no directory buckets"),
    (O::GetObjectAcl, "where the bucket has ACLs"),
    (O::ListTagsForResource, "as TagResource"),
    (O::PostObject, "forms signed by version 4 or 2"),
    (O::PutBucketAccelerateConfiguration, "only `Suspended`, which is not kept"),
    (O::PutBucketRequestPayment, "only `BucketOwner`"),
    (O::PutBucketAcl, "where the bucket has ACLs; grantees are users by id, everybody, and whoever signs"),
    (O::PutBucketAnalyticsConfiguration, "kept and given back; nothing is analysed"),
    (O::PutBucketInventoryConfiguration, "reports in CSV and Parquet, not ORC"),
    (O::PutBucketMetricsConfiguration, "kept and given back; no metrics come of it"),
    (O::PutBucketLifecycleConfiguration, "transitions to the storage classes that are set up"),
    (O::PutBucketVersioning, "without MFA delete"),
    (O::PutBucketWebsite, "served at the hosts of `--website-domain`"),
    (
        O::PutObject,
        "storage classes STANDARD, REDUCED_REDUNDANCY and those that are set up; appends in buckets that were never versioned",
    ),
    (O::PutObjectAcl, "as PutBucketAcl"),
    (O::RenameObject, "in all buckets that were never versioned"),
    (O::TagResource, "of S3 Control, for buckets; its clients ask at `/v20180820/tags/ARN`"),
    (O::UntagResource, "as TagResource"),
];

/// How a request asks for the operation of a row.
fn request(row: &Row) -> String {
    let path = ["/", "/BUCKET", "/BUCKET/KEY"][row.level as usize];
    let marks = match row.mark {
        Mark::Parameter(name) => Some(name.to_owned()),
        Mark::Value(name, value) => Some(format!("{name}={value}")),
        Mark::Nothing | Mark::Header(_) => None,
    };
    let parameters = [row.subresource].into_iter().chain(row.required).filter(|name| !name.is_empty());
    let query: Vec<String> = parameters.map(str::to_owned).chain(marks).collect();
    let mark = if query.is_empty() { "" } else { "?" };
    let header = match row.mark {
        Mark::Header(name) => format!(" with `{name}`"),
        _ => String::new(),
    };
    format!("`{} {path}{mark}{}`{header}", row.method, query.join("&"))
}

/// `docs/s3-compatibility.md`.
fn page() -> String {
    let mut page = "# The operations of S3\n\n\
        Each that S3 has, and what Cairn does with it. This page is made from the table by which requests are routed \
        (`gateway/src/table.rs`); a test fails when it says something else.\n\n\
        [Ceph's S3 tests](ceph-s3-tests.md) lists every case of that suite that fails, with the reason.\n\n\
        | operation | request | Cairn |\n| --- | --- | --- |\n"
        .to_owned();
    let mut rows: Vec<&Row> = ROWS.iter().collect();
    rows.sort_by_key(|row| row.operation.as_str());
    for row in rows {
        // What can be asked for, and not be set.
        let is_set_by = |other: &&Row| (other.method, other.subresource) == ("PUT", row.subresource);
        let setter = ROWS.iter().filter(|other| other.level == row.level).find(is_set_by);
        let is_never_there = row.level == Level::Bucket && !row.subresource.is_empty();
        let is_never_there = is_never_there && setter.is_some_and(|setter| !setter.is_built());
        let note = NOTES.iter().find(|(operation, _)| *operation == row.operation).map(|(_, note)| *note);
        let said = match (row.is_built(), is_never_there, note) {
            (false, ..) => "`NotImplemented`".to_owned(),
            _ if row.operation == O::RestoreObject => "`InvalidObjectState`: no object is archived".to_owned(),
            _ if matches!(row.operation, O::SelectObjectContent | O::GetObjectTorrent) => {
                "`MethodNotAllowed`, as S3 answers new accounts".to_owned()
            }
            (true, true, _) => "as S3 does where none is set".to_owned(),
            (true, false, None) => "yes".to_owned(),
            (true, false, Some(note)) => format!("yes; {note}"),
        };
        page.push_str(&format!("| {} | {} | {said} |\n", row.operation.as_str(), request(row)));
    }
    page + WITHOUT_ROWS
}

/// The operations of botocore's model whose requests need no row.
const WITHOUT_ROWS: &str = "
These are older names of the same requests, or are signed for another service:

| operation | Cairn |
| --- | --- |
| GetBucketLifecycle | as GetBucketLifecycleConfiguration |
| GetBucketNotification | as GetBucketNotificationConfiguration |
| ListDirectoryBuckets | `AccessDenied`: nobody may use `s3express` |
| PutBucketLifecycle | as PutBucketLifecycleConfiguration |
| PutBucketNotification | as PutBucketNotificationConfiguration |
| WriteGetObjectResponse | `AccessDenied`: nobody may use `s3-object-lambda` |
";

#[test]
fn the_page_of_operations_says_what_the_table_says() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/s3-compatibility.md");
    if std::env::var_os("CAIRN_WRITE_DOCS").is_some() {
        std::fs::write(path, page()).unwrap();
    }
    let written = std::fs::read_to_string(path).unwrap();
    assert!(written == page(), "write it anew: CAIRN_WRITE_DOCS=1 scripts/cargo test -p cairn-gateway --lib table::");
}
