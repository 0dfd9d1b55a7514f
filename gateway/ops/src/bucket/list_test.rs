use cairn_gateway_protocol::operation::parse_query;
use cairn_storage_api::meta::record::StoredBody;

use super::*;

pub fn list_params(query: &str) -> ListParams {
    ListParams::parse(&parse_query(query).unwrap()).unwrap()
}

/// A page of these names; those that end with `/` are common prefixes.
pub fn page_of(names: &[&str], more: bool) -> ObjectListPage {
    let entry = |name: &&str| match name.ends_with('/') {
        true => ListEntry::CommonPrefix((*name).to_owned()),
        false => ListEntry::Key((*name).to_owned(), sample_record()),
    };
    ObjectListPage { entries: names.iter().map(entry).collect(), more }
}

pub fn sample_record() -> VersionRecord {
    VersionRecord { modified_ms: 1_999, ..cairn_storage_testing::fixtures::null_version(7, StoredBody::Empty) }
}

fn parse_error_code(query: &str) -> Code {
    ListParams::parse(&parse_query(query).unwrap()).unwrap_err().code
}

#[test]
fn parameters_have_their_defaults_and_bounds() {
    let plain = ListParams { prefix: String::new(), delimiter: None, max_keys: 1_000, encoding: KeyEncoding::Plain };
    assert_eq!(list_params(""), plain);
    assert_eq!(list_params("delimiter=&prefix=&max-keys=&allow-unordered=true"), plain);
    assert_eq!(list_params("max-keys=0").max_keys, 0);
    assert_eq!(list_params("max-keys=7").max_keys, 7);
    assert_eq!(list_params("max-keys=1001").max_keys, 1_000);
    assert_eq!(list_params("max-keys=2147483647").max_keys, 1_000);
    assert_eq!(list_params("encoding-type=url").encoding, KeyEncoding::Url);
    for query in ["max-keys=x", "max-keys=-1", "max-keys=2147483648", "encoding-type=base64"] {
        assert_eq!(parse_error_code(query), Code::InvalidArgument, "{query}");
    }
}

#[test]
fn a_marker_that_is_a_common_prefix_skips_all_of_it() {
    let after_key = |marker: &str| ListFrom::AfterKey(marker.to_owned());
    let after_prefix = |marker: &str| ListFrom::AfterPrefix(marker.to_owned());
    assert_eq!(list_params("").position_after_marker(""), ListFrom::Start);
    assert_eq!(list_params("").position_after_marker("a/"), after_key("a/"));
    assert_eq!(list_params("delimiter=/").position_after_marker("a/"), after_prefix("a/"));
    assert_eq!(list_params("delimiter=/").position_after_marker("a/b"), after_key("a/b"));
    assert_eq!(list_params("delimiter=/").position_after_marker("a/b/"), after_key("a/b/"));
    assert_eq!(list_params("delimiter=/&prefix=a/").position_after_marker("a/b/"), after_prefix("a/b/"));
    assert_eq!(list_params("delimiter=/&prefix=a/").position_after_marker("a/"), after_key("a/"));
    assert_eq!(list_params("delimiter=/&prefix=x").position_after_marker("a/"), after_key("a/"));
}

#[test]
fn the_next_page_starts_after_the_last_entry() {
    assert_eq!(page_of(&["a"], true).next_position(), Some(ListFrom::AfterKey("a".to_owned())));
    assert_eq!(page_of(&["a", "b/"], true).next_position(), Some(ListFrom::AfterPrefix("b/".to_owned())));
    assert_eq!(page_of(&["a"], false).next_position(), None);
    assert_eq!(page_of(&[], true).next_position(), None);
}

#[test]
fn a_page_of_a_thousand_keys_is_written_whole() {
    let names: Vec<String> = (0..1_000).map(|number| format!("directory/file-{number:05}.bin")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let page = page_of(&names, false);
    let mut document = page.new_document("ListBucketResult");
    page.write_entries(&mut document, KeyEncoding::Plain, |document, key, record| {
        document.open("Contents").encoded_element("Key", key, KeyEncoding::Plain);
        write_version_fields(document, record);
        document.text_element("StorageClass", "STANDARD").close();
    });
    let text = document.finish();
    assert_eq!(text.matches("<Contents>").count(), 1_000);
}
