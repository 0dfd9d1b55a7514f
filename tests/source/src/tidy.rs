//! Project rules that can be checked by reading the source: file length, module dependencies, module docs, and which
//! modules may use which APIs.

use std::fs;
use std::path::{Path, PathBuf};

const MAX_FILE_LINES: usize = 600;

struct RustSourceFile {
    path: PathBuf,
    text: String,
}

impl RustSourceFile {
    fn is_in(&self, module: &str) -> bool {
        self.path.starts_with(module)
    }

    fn is_test(&self) -> bool {
        self.path.starts_with("tests") || self.path.to_string_lossy().ends_with("_test.rs")
    }
}

fn read_sources() -> Vec<RustSourceFile> {
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    let mut files = Vec::new();
    for module in ["src", "gateway", "storage", "tests"] {
        // cargo-fuzz builds inside the tree.
        let is_source = |entry: &walkdir::DirEntry| !entry.path().ends_with("tests/fuzz/target");
        for entry in walkdir::WalkDir::new(root.join(module)).into_iter().filter_entry(is_source) {
            let path = entry.expect("the tree can be read").into_path();
            if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).expect("a source file can be read");
                files.push(RustSourceFile { path: path.strip_prefix(root).expect("below the root").to_owned(), text });
            }
        }
    }
    assert!(files.len() > 40, "the tree was not found: {} files", files.len());
    files
}

/// Fails if there are any offenders, listing all of them.
fn assert_no_offenders(rule: &str, offenders: Vec<String>) {
    assert!(offenders.is_empty(), "{rule}:\n  {}", offenders.join("\n  "));
}

#[test]
fn no_file_is_longer_than_600_lines() {
    let too_long = read_sources()
        .iter()
        // A crate keeps all of its old names in this one file, which is only a list.
        .filter(|source| !source.path.ends_with("src/deprecated.rs"))
        .map(|source| (source.text.lines().count(), &source.path))
        .filter(|(lines, _)| *lines > MAX_FILE_LINES)
        .map(|(lines, path)| format!("{} has {lines} lines", path.display()))
        .collect();
    assert_no_offenders("files that must be split", too_long);
}

#[test]
fn every_module_has_a_doc_comment() {
    let undocumented = read_sources()
        .iter()
        // A sibling `_test.rs` file belongs to the module it is named after.
        .filter(|source| !source.path.to_string_lossy().ends_with("_test.rs") && !source.text.starts_with("//!"))
        .map(|source| source.path.display().to_string())
        .collect();
    assert_no_offenders("files without a //! line at their top", undocumented);
}

/// Forbidden dependencies: (module path, strings that its code must not contain, reason).
const FORBIDDEN_DEPENDENCIES: &[(&str, &[&str], &str)] = &[
    ("storage/base/src/placement", &["tokio"], "placement is a pure function"),
    ("gateway/protocol/src/auth", &["cairn_storage_api", "cairn_storage_base", "tokio", "SystemTime"], "auth is pure"),
];

#[test]
fn module_dependencies_go_one_way() {
    let sources = read_sources();
    let mut offenders = Vec::new();
    for (module, words, why) in FORBIDDEN_DEPENDENCIES {
        for source in sources.iter().filter(|source| source.is_in(module) && !source.is_test()) {
            for (number, line) in source.text.lines().enumerate() {
                let code = line.split("//").next().unwrap_or_default();
                for word in words.iter().filter(|word| code.contains(**word)) {
                    offenders.push(format!("{}:{}: {word} ({why})", source.path.display(), number + 1));
                }
            }
        }
    }
    assert_no_offenders("imports that cross a module boundary", offenders);
}

/// Paths that may read files without `cairn_storage::text_file`, and why.
const OTHER_READERS: &[(&str, &str)] = &[
    ("storage/base/src/descriptors.rs", "holds descriptors, and reads nothing"),
    ("storage/base/src/text_file.rs", "the reader itself"),
    ("storage/chunk", "segments and their format marker"),
    ("storage/raft", "binary state and snapshots"),
    ("storage/meta", "binary state"),
    ("storage/node/src", "binary state"),
    ("storage/net/src/cluster/peers.rs", "binary state"),
    ("storage/net/src/cluster/recovery.rs", "binary state"),
    ("storage/repair/src/scrub.rs", "progress that only Cairn writes"),
    ("storage/base/src/direct.rs", "object data"),
    ("storage/base/src/durable.rs", "opens directories to sync them"),
    ("gateway/core/src/audit", "seeks in its own log"),
    ("src/cli/tools/src/bench/cost.rs", "/proc"),
    ("src/cli/backup/src/repository/lock.rs", "/proc"),
    ("src/cli/backup/src/repository/medium/directory.rs", "the encrypted files of a backup"),
    ("src/cli/restore/src/cluster/directories.rs", "opens a directory to lock it"),
    ("src/cli/client/src/alias.rs", "opens a directory to lock it"),
    ("src/cli/client/src/local.rs", "object data"),
    ("src/cli/client/src/upload.rs", "its own locked note of an upload"),
];

#[test]
fn text_files_are_read_by_one_reader() {
    let calls = ["fs::read(", "fs::read)", "read_to_string", "File::open(", "from_pem_file", "pem_file_iter"];
    let mut offenders = Vec::new();
    for source in read_sources() {
        if source.is_test() || OTHER_READERS.iter().any(|(path, _)| source.is_in(path)) {
            continue;
        }
        for (number, line) in (1..).zip(source.text.lines().take_while(|line| *line != "mod tests {")) {
            let code = line.split("//").next().unwrap_or_default().replace("TextFile::open(", "");
            let matching_calls = calls.iter().filter(|call| code.contains(**call));
            offenders.extend(matching_calls.map(|call| format!("{}:{number}: {call}", source.path.display())));
        }
    }
    assert_no_offenders(
        "reads that bypass cairn_storage::text_file (for binary files, extend OTHER_READERS)",
        offenders,
    );
}

/// The operation handlers, which report failures as an `S3Error`.
const HANDLER_PATHS: &[&str] = &["gateway/ops/src", "gateway/iam/src/grants.rs"];

#[test]
fn every_path_in_a_rule_exists() {
    let sources = read_sources();
    let paths = FORBIDDEN_DEPENDENCIES
        .iter()
        .map(|rule| &rule.0)
        .chain(OTHER_READERS.iter().map(|rule| &rule.0))
        .chain(HANDLER_PATHS);
    let missing = paths.filter(|path| !sources.iter().any(|source| source.is_in(path)));
    assert_no_offenders("rules that apply to no file", missing.map(|path| (*path).to_owned()).collect());
}

#[test]
fn only_the_error_table_knows_s3_status_codes() {
    let offenders = read_sources()
        .iter()
        .filter(|source| HANDLER_PATHS.iter().any(|path| source.is_in(path)) && !source.is_test())
        .flat_map(|source| {
            source.text.lines().enumerate().filter_map(move |(number, line)| {
                let code = line.split("//").next().unwrap_or_default();
                ["BAD_REQUEST", "FORBIDDEN", "NOT_FOUND", "CONFLICT", "PRECONDITION_FAILED", "RANGE_NOT_SATISFIABLE"]
                    .iter()
                    .find(|status| code.contains(**status))
                    .map(|status| format!("{}:{}: {status}", source.path.display(), number + 1))
            })
        })
        .collect();
    assert_no_offenders("statuses outside gateway/protocol/src/error.rs", offenders);
}

#[test]
fn the_source_has_no_markers_of_unfinished_work() {
    let words = ["todo!(", "unimplemented!(", "FIXME", "XXX", "#[ignore]"];
    let offenders = read_sources()
        .iter()
        .filter(|source| source.path != Path::new("tests/source/src/tidy.rs"))
        .flat_map(|source| {
            source.text.lines().enumerate().filter_map(move |(number, line)| {
                words
                    .iter()
                    .find(|word| line.contains(**word))
                    .map(|word| format!("{}:{}: {word}", source.path.display(), number + 1))
            })
        })
        .collect();
    assert_no_offenders("markers of unfinished work", offenders);
}
