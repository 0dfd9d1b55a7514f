//! Finds the workspace's crates and their normal dependencies in the Cargo manifests.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use toml::Value;

pub struct CargoWorkspace {
    pub base: PathBuf,
    /// By package name.
    pub crates: BTreeMap<String, WorkspaceCrate>,
}

/// Paths are relative to the workspace.
pub struct WorkspaceCrate {
    pub directory: PathBuf,
    /// Its `lib.rs` and `main.rs`, if it has them.
    pub roots: Vec<PathBuf>,
    /// Package names of its normal dependencies, for any target, including optional ones.
    pub dependencies: BTreeSet<String>,
}

impl CargoWorkspace {
    /// Reads the root package, the listed members and, as Cargo does, the packages that they depend on by path.
    pub fn load(base: &Path) -> Self {
        let base = base.canonicalize().expect("the workspace exists");
        let root = read_manifest(&base);
        let workspace = &root["workspace"];
        let mut pending = vec![base.clone()];
        for member in workspace["members"].as_array().expect("members is an array").iter().filter_map(Value::as_str) {
            match member.strip_suffix("/*") {
                Some(parent) => pending.extend(packages_in(&base.join(parent))),
                None => pending.push(base.join(member)),
            }
        }
        let mut crates = BTreeMap::new();
        while let Some(directory) = pending.pop() {
            let directory = directory.canonicalize().expect("a member exists");
            let manifest = read_manifest(&directory);
            let name = manifest["package"]["name"].as_str().expect("a package has a name").to_owned();
            if crates.contains_key(&name) {
                continue;
            }
            let mut dependencies = BTreeSet::new();
            for kind in ["dependencies", "dev-dependencies", "build-dependencies"] {
                for (key, entry) in dependency_entries(&manifest, kind) {
                    let (entry, origin) = match entry.get("workspace") {
                        Some(_) => (&workspace["dependencies"][key.as_str()], &base),
                        None => (entry, &directory),
                    };
                    pending.extend(string_value(entry, "path").map(|path| origin.join(path)));
                    if kind == "dependencies" {
                        dependencies.insert(string_value(entry, "package").unwrap_or(key).to_owned());
                    }
                }
            }
            let directory = directory.strip_prefix(&base).expect("a member is in the workspace").to_owned();
            let library = manifest.get("lib").and_then(|library| string_value(library, "path")).unwrap_or("src/lib.rs");
            let roots = [library, "src/main.rs"].map(|root| directory.join(root));
            let roots: Vec<_> = roots.into_iter().filter(|root| base.join(root).exists()).collect();
            assert!(!roots.is_empty(), "{name} has neither a lib.rs nor a main.rs");
            crates.insert(name, WorkspaceCrate { directory, roots, dependencies });
        }
        Self { base, crates }
    }

    /// Returns a chain of normal dependencies, such as `a -> b -> c`, that leads from the crate `name` through other
    /// workspace crates to a package for which `is_target` holds.
    pub fn dependency_chain(&self, name: &str, is_target: &dyn Fn(&str) -> bool) -> Option<String> {
        let rest = self.crates.get(name)?.dependencies.iter().find_map(|dependency| {
            if is_target(dependency) { Some(dependency.clone()) } else { self.dependency_chain(dependency, is_target) }
        })?;
        Some(format!("{name} -> {rest}"))
    }
}

fn read_manifest(directory: &Path) -> Value {
    let text = fs::read_to_string(directory.join("Cargo.toml")).expect("a manifest can be read");
    Value::Table(text.parse().expect("a manifest is valid TOML"))
}

fn packages_in(parent: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(parent).expect("a directory of members can be read");
    let paths = entries.map(|entry| entry.expect("a directory entry can be read").path());
    paths.filter(|path| path.join("Cargo.toml").exists()).collect()
}

/// Returns the entries of the table `kind` and of its variants under `[target]`.
fn dependency_entries<'a>(manifest: &'a Value, kind: &str) -> Vec<(&'a String, &'a Value)> {
    let targets = manifest.get("target").and_then(Value::as_table).into_iter().flat_map(|targets| targets.values());
    targets.chain([manifest]).filter_map(|section| section.get(kind)?.as_table()).flatten().collect()
}

fn string_value<'a>(table: &'a Value, key: &str) -> Option<&'a str> {
    table.get(key)?.as_str()
}
