//! Checks that some code reads each header that the gateway lists as supported.

const HEADER_SUPPORT_SOURCE: &str = include_str!("../../../gateway/server/src/api/s3/header_support.rs");

/// Also covers the few headers without the `x-amz-` prefix that imply a check.
#[test]
fn every_header_listed_as_read_appears_in_the_code() {
    let mut code = String::new();
    let mut directories = vec![std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../gateway")];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let name = entry.to_string_lossy().into_owned();
            if entry.ends_with("testing") || entry.ends_with("tests") {
                continue;
            }
            if entry.is_dir() {
                directories.push(entry);
            } else if name.ends_with(".rs") && !name.ends_with("_test.rs") && !name.ends_with("header_support.rs") {
                let text = std::fs::read_to_string(&entry).unwrap();
                code.push_str(text.split("#[cfg(test)]").next().unwrap());
            }
        }
    }
    let (list, _) = HEADER_SUPPORT_SOURCE.split_once("const SUPPORTED_HEADERS:").unwrap().1.split_once("];").unwrap();
    let listed_headers: Vec<_> = list.split('"').skip(1).step_by(2).collect();
    assert!(listed_headers.contains(&"x-amz-acl"), "the list was not understood");
    let exempt_headers = ["x-amz-bucket-namespace", "x-amz-storage-class"];
    for name in listed_headers.iter().filter(|name| !exempt_headers.contains(name)) {
        assert!(code.contains(&format!("\"{name}\"")), "{name} is listed in SUPPORTED_HEADERS, but no code reads it");
    }
    for name in ["IF_MATCH", "IF_NONE_MATCH", "IF_MODIFIED_SINCE", "IF_UNMODIFIED_SINCE", "RANGE", "\"content-md5\""] {
        assert!(code.contains(name), "{name}");
    }
}
