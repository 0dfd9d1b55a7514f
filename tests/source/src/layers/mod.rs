//! Checks the layering of every workspace crate: no import cycles among its top-level modules, a bound on its size, no
//! heavy dependencies outside the crates that need them, and one convention for module files.

mod graph;
mod imports;
mod layers_test;
mod tokens;
mod workspace;

use std::path::Path;

use self::imports::analyze_crate;
use self::workspace::CargoWorkspace;

/// Maximum size of a crate, without test code.
const MAX_CRATE_LINES: usize = 15_000;

const BINARY_CRATE: &str = "cairn";
const CLIENT_CRATE: &str = "cairn-cli-client";

fn load_workspace() -> CargoWorkspace {
    let workspace = CargoWorkspace::load(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")));
    for name in [BINARY_CRATE, CLIENT_CRATE, "cairn-gateway", "cairn-storage"] {
        assert!(workspace.crates.contains_key(name), "{name} was not found in the manifests");
    }
    workspace
}

fn assert_no_violations(rule: &str, violations: &[String]) {
    assert!(violations.is_empty(), "{rule}:\n  {}", violations.join("\n  "));
}

#[test]
fn the_top_level_modules_of_a_crate_form_no_cycle() {
    assert_no_violations("import cycles; move the shared items to a lower module", &import_cycles(&load_workspace()));
}

#[test]
fn no_crate_is_longer_than_15_000_lines() {
    assert_no_violations("crates that must be split", &oversized_crates(&load_workspace(), MAX_CRATE_LINES));
}

#[test]
fn no_gateway_crate_depends_on_rocksdb_or_openraft() {
    assert_no_violations("the gateway must use only the storage API", &storage_engines_in_gateway(&load_workspace()));
}

#[test]
fn only_the_client_depends_on_the_aws_sdk_and_age() {
    assert_no_violations(
        "other crates must not wait for these to compile",
        &client_libraries_elsewhere(&load_workspace()),
    );
}

#[test]
fn a_module_with_children_is_a_mod_rs_file() {
    assert_no_violations("move NAME.rs to NAME/mod.rs", &files_beside_their_children(&load_workspace()));
}

fn import_cycles(workspace: &CargoWorkspace) -> Vec<String> {
    let mut violations = Vec::new();
    for (name, member) in &workspace.crates {
        let cycles = member.roots.iter().flat_map(|root| analyze_crate(&workspace.base, root).graph.describe_cycles());
        violations.extend(cycles.map(|cycle| format!("{name}: {cycle}")));
    }
    violations
}

fn oversized_crates(workspace: &CargoWorkspace, max_lines: usize) -> Vec<String> {
    let oversized = workspace.crates.iter().filter_map(|(name, member)| {
        let lines: usize = member.roots.iter().map(|root| analyze_crate(&workspace.base, root).lines).sum();
        (lines > max_lines).then(|| format!("{name} has {lines} lines"))
    });
    oversized.collect()
}

fn storage_engines_in_gateway(workspace: &CargoWorkspace) -> Vec<String> {
    let is_engine = |package: &str| package.contains("rocksdb") || package.starts_with("openraft");
    // The test support crate runs the real state machines. `scripts/lint.d/check-features` keeps it out of the binary.
    let crates = workspace.crates.iter().filter(|(name, _)| *name != "cairn-gateway-testing");
    let gateway = crates.filter(|(_, member)| member.directory.starts_with("gateway"));
    gateway.filter_map(|(name, _)| workspace.dependency_chain(name, &is_engine)).collect()
}

/// The binary may depend on the client, but not on the client's libraries.
fn client_libraries_elsewhere(workspace: &CargoWorkspace) -> Vec<String> {
    let is_library = |package: &str| {
        (package.starts_with("aws-") && !package.starts_with("aws-lc-")) || matches!(package, "age" | "age-core")
    };
    let direct = workspace.crates[BINARY_CRATE].dependencies.iter().filter(|package| is_library(package));
    let others = workspace.crates.keys().filter(|name| ![BINARY_CRATE, CLIENT_CRATE].contains(&name.as_str()));
    let chains = others.filter_map(|name| workspace.dependency_chain(name, &is_library));
    direct.map(|package| format!("{BINARY_CRATE} -> {package}")).chain(chains).collect()
}

/// Finds each `NAME.rs` beside a directory `NAME` of Rust files, in test code too.
fn files_beside_their_children(workspace: &CargoWorkspace) -> Vec<String> {
    let rust_files = |directory: &Path| {
        let entries = walkdir::WalkDir::new(directory).sort_by_file_name().into_iter().flatten();
        let paths = entries.map(walkdir::DirEntry::into_path);
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect::<Vec<_>>()
    };
    let directories = workspace.crates.values().flat_map(|member| ["src", "tests"].map(|it| member.directory.join(it)));
    let mut violations: Vec<_> = directories
        .flat_map(|directory| rust_files(&workspace.base.join(directory)))
        .filter(|file| !rust_files(&file.with_extension("")).is_empty())
        .map(|file| file.strip_prefix(&workspace.base).expect("in the workspace").display().to_string())
        .collect();
    // Some crates are inside the `src` directory of another.
    violations.sort();
    violations.dedup();
    violations
}
