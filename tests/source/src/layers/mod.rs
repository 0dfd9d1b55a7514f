//! Checks the layering of every workspace crate: no import cycles among its top-level modules, a bound on its size, no
//! heavy dependencies outside the crates that need them, and one convention for module files.

mod graph;
mod imports;
mod layers_test;
mod tokens;
mod workspace;

use std::path::Path;

use self::imports::analyze;
use self::workspace::Workspace;

/// Maximum size of a crate, without test code.
const MAX_CRATE_LINES: usize = 15_000;

const BINARY: &str = "cairn";
const CLIENT: &str = "cairn-cli-client";

fn workspace() -> Workspace {
    let workspace = Workspace::load(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")));
    for name in [BINARY, CLIENT, "cairn-gateway", "cairn-storage"] {
        assert!(workspace.crates.contains_key(name), "{name} was not found in the manifests");
    }
    workspace
}

fn assert_none(rule: &str, violations: &[String]) {
    assert!(violations.is_empty(), "{rule}:\n  {}", violations.join("\n  "));
}

#[test]
fn the_top_level_modules_of_a_crate_form_no_cycle() {
    assert_none("import cycles; move the shared items to a lower module", &import_cycles(&workspace()));
}

#[test]
fn no_crate_is_longer_than_15_000_lines() {
    assert_none("crates that must be split", &oversized_crates(&workspace(), MAX_CRATE_LINES));
}

#[test]
fn no_gateway_crate_depends_on_rocksdb_or_openraft() {
    assert_none("the gateway must use only the storage API", &storage_engines_in_gateway(&workspace()));
}

#[test]
fn only_the_client_depends_on_the_aws_sdk_and_age() {
    assert_none("other crates must not wait for these to compile", &client_libraries_elsewhere(&workspace()));
}

#[test]
fn a_module_with_children_is_a_mod_rs_file() {
    assert_none("move NAME.rs to NAME/mod.rs", &files_beside_their_children(&workspace()));
}

fn import_cycles(workspace: &Workspace) -> Vec<String> {
    let mut found = Vec::new();
    for (name, member) in &workspace.crates {
        let cycles = member.roots.iter().flat_map(|root| analyze(&workspace.base, root).graph.cycles());
        found.extend(cycles.map(|cycle| format!("{name}: {cycle}")));
    }
    found
}

fn oversized_crates(workspace: &Workspace, max_lines: usize) -> Vec<String> {
    let oversized = workspace.crates.iter().filter_map(|(name, member)| {
        let lines: usize = member.roots.iter().map(|root| analyze(&workspace.base, root).lines).sum();
        (lines > max_lines).then(|| format!("{name} has {lines} lines"))
    });
    oversized.collect()
}

fn storage_engines_in_gateway(workspace: &Workspace) -> Vec<String> {
    let is_engine = |package: &str| package.contains("rocksdb") || package.starts_with("openraft");
    // The test support crate runs the real state machines. `scripts/lint.d/check-features` keeps it out of the binary.
    let crates = workspace.crates.iter().filter(|(name, _)| *name != "cairn-gateway-testing");
    let gateway = crates.filter(|(_, member)| member.directory.starts_with("gateway"));
    gateway.filter_map(|(name, _)| workspace.dependency_chain(name, &is_engine)).collect()
}

/// The binary may depend on the client, but not on the client's libraries.
fn client_libraries_elsewhere(workspace: &Workspace) -> Vec<String> {
    let is_library = |package: &str| {
        (package.starts_with("aws-") && !package.starts_with("aws-lc-")) || matches!(package, "age" | "age-core")
    };
    let direct = workspace.crates[BINARY].dependencies.iter().filter(|package| is_library(package));
    let others = workspace.crates.keys().filter(|name| ![BINARY, CLIENT].contains(&name.as_str()));
    let chains = others.filter_map(|name| workspace.dependency_chain(name, &is_library));
    direct.map(|package| format!("{BINARY} -> {package}")).chain(chains).collect()
}

/// Finds each `NAME.rs` beside a directory `NAME` of Rust files, in test code too.
fn files_beside_their_children(workspace: &Workspace) -> Vec<String> {
    let rust_files = |directory: &Path| {
        let entries = walkdir::WalkDir::new(directory).sort_by_file_name().into_iter().flatten();
        let paths = entries.map(walkdir::DirEntry::into_path);
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect::<Vec<_>>()
    };
    let directories = workspace.crates.values().flat_map(|member| ["src", "tests"].map(|it| member.directory.join(it)));
    let mut found: Vec<_> = directories
        .flat_map(|directory| rust_files(&workspace.base.join(directory)))
        .filter(|file| !rust_files(&file.with_extension("")).is_empty())
        .map(|file| file.strip_prefix(&workspace.base).expect("in the workspace").display().to_string())
        .collect();
    // Some crates are inside the `src` directory of another.
    found.sort();
    found.dedup();
    found
}
