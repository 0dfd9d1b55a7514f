//! Compares the console's table of translations with the texts in its source.

use std::collections::BTreeSet;
use std::path::Path;

/// The directory of the gateway crates. The server's middleware shows texts of the console too.
const GATEWAY_DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../gateway");
const TRANSLATIONS_TSV: &str = include_str!("../../../gateway/console/src/texts.tsv");

/// Consumes a leading string literal and the comma after it.
fn take_string_literal(source: &mut &str) -> Option<String> {
    let mut stream = serde_json::Deserializer::from_str(source).into_iter::<String>();
    let text = stream.next()?.ok()?;
    *source = source.split_at(stream.byte_offset()).1.trim_start_matches(',');
    Some(text)
}

/// Collects the translatable texts in the console's sources below `path`.
fn collect_texts(path: &Path, texts: &mut BTreeSet<String>) {
    let name = path.strip_prefix(GATEWAY_DIRECTORY).unwrap().to_str().unwrap();
    if path.is_dir() {
        path.read_dir().unwrap().for_each(|entry| collect_texts(&entry.unwrap().path(), texts));
    } else if name.contains("console") && name.ends_with(".rs") && !name.ends_with("_test.rs") {
        let source = std::fs::read_to_string(path).unwrap();
        for (index, _) in source.match_indices('(') {
            let (before, after) = source.split_at(index);
            let function = before.rsplit(|letter: char| !letter.is_alphanumeric() && letter != '_').next();
            if matches!(function, Some("t" | "tf" | "tn" | "msg")) {
                let mut arguments = after.strip_prefix('(').unwrap();
                texts.extend(std::iter::from_fn(|| take_string_literal(&mut arguments)));
                assert!(!arguments.trim_start().starts_with('"'), "{name}: a text must stand on one line");
            }
        }
    }
}

#[test]
fn each_text_has_a_row_and_each_row_is_used() {
    let mut used = BTreeSet::new();
    collect_texts(Path::new(GATEWAY_DIRECTORY), &mut used);
    let rows: BTreeSet<String> =
        TRANSLATIONS_TSV.lines().filter_map(|line| Some(line.split_once('\t')?.0.to_owned())).collect();
    let missing: Vec<_> = used.difference(&rows).collect();
    let unused: Vec<_> = rows.difference(&used).collect();
    assert!(missing.is_empty() && unused.is_empty(), "without a row: {missing:#?}\nnot used: {unused:#?}");
}
