//! Compares the console's table of translations with the texts in its source.

use std::collections::BTreeSet;
use std::path::Path;

/// The directory of the gateway crates. The server's middleware shows texts of the console too.
const GATEWAY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../gateway");
const TEXTS: &str = include_str!("../../../gateway/console/src/texts.tsv");

/// Consumes a leading string literal and the comma after it.
fn literal(source: &mut &str) -> Option<String> {
    let mut stream = serde_json::Deserializer::from_str(source).into_iter::<String>();
    let text = stream.next()?.ok()?;
    *source = source.split_at(stream.byte_offset()).1.trim_start_matches(',');
    Some(text)
}

/// Collects the translatable texts in the console's sources below `path`.
fn collect(path: &Path, found: &mut BTreeSet<String>) {
    let name = path.strip_prefix(GATEWAY).unwrap().to_str().unwrap();
    if path.is_dir() {
        path.read_dir().unwrap().for_each(|entry| collect(&entry.unwrap().path(), found));
    } else if name.contains("console") && name.ends_with(".rs") && !name.ends_with("_test.rs") {
        let source = std::fs::read_to_string(path).unwrap();
        for (at, _) in source.match_indices('(') {
            let (before, after) = source.split_at(at);
            let function = before.rsplit(|letter: char| !letter.is_alphanumeric() && letter != '_').next();
            if matches!(function, Some("t" | "tf" | "tn" | "msg")) {
                let mut arguments = after.strip_prefix('(').unwrap();
                found.extend(std::iter::from_fn(|| literal(&mut arguments)));
                assert!(!arguments.trim_start().starts_with('"'), "{name}: a text must stand on one line");
            }
        }
    }
}

#[test]
fn each_text_has_a_row_and_each_row_is_used() {
    let mut used = BTreeSet::new();
    collect(Path::new(GATEWAY), &mut used);
    let rows: BTreeSet<String> = TEXTS.lines().filter_map(|line| Some(line.split_once('\t')?.0.to_owned())).collect();
    let (missing, unused): (Vec<_>, Vec<_>) = (used.difference(&rows).collect(), rows.difference(&used).collect());
    assert!(missing.is_empty() && unused.is_empty(), "without a row: {missing:#?}\nnot used: {unused:#?}");
}
