//! Shows that the checks find planted violations, and that they ignore what is not one.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::imports::{CrateAnalysis, ROOT_MODULE, analyze_crate};
use super::workspace::CargoWorkspace;
use super::{
    client_libraries_elsewhere, files_beside_their_children, import_cycles, oversized_crates,
    storage_engines_in_gateway,
};

fn write_source_tree(files: &[(&str, &str)]) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (path, text) in files {
        let path = directory.path().join(path);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory can be created");
        fs::write(path, text).expect("a file can be written");
    }
    directory
}

fn analyze_files(files: &[(&str, &str)]) -> CrateAnalysis {
    analyze_crate(write_source_tree(files).path(), Path::new("lib.rs"))
}

/// Returns the cycles of a crate in which `b` uses `a`, and `a` consists of `source`.
fn cycles_with(source: &str) -> Vec<String> {
    let root = "mod a; mod b; mod c;
        pub use b::{Item, inner::Deep as Renamed};
        pub use self::b::inner::*;
        pub use crate::b::inner as alias;
        pub use c::Other;
        pub use std::fmt;";
    let b = "use crate::a::A;
        pub struct Item;
        pub mod inner { pub struct Deep; pub fn globbed() {} }
        #[macro_export] macro_rules! exported { () => {} }";
    analyze_files(&[("lib.rs", root), ("a.rs", source), ("b.rs", b), ("c.rs", "pub struct Other;")])
        .graph
        .describe_cycles()
}

#[test]
fn a_planted_cycle_is_found_in_every_form_of_path() {
    for source in [
        "use crate::b::Item;",
        "use crate::b;",
        "use super::b::*;",
        "pub(crate) use crate::{c::Other, b::{self, inner::{Deep}}};",
        "use {std::fmt, crate::{{b as other}}};",
        "fn f() { let _ = vec![crate::b::Item]; }",
        "fn f() { Vec::<super::b::Item>::new(); }",
        "fn f() { S { ..crate::b::Item } }",
        "impl <T as crate::b::Trait>::Output {}",
        "mod nested { use super::super::b::Item; }",
        "macro_rules! m { () => { $crate::b::Item } }",
        "#[serde(default)] #[arg(default_value = crate::b::DEFAULT)] struct S;",
        "use crate::Item;",
        "use crate::Renamed;",
        "use crate::alias::Deep;",
        "fn f() { crate::globbed() }",
        "fn f() { crate::exported!() }",
        "use super::*; fn f(_: Item) {}",
        "use crate::*; fn f() { b::inner::globbed() }",
        "#[cfg(not(test))] use crate::b;",
        "#[cfg(any(test, unix))] use crate::b;",
        "#[cfg(feature = \"other\")] use crate::b;",
        "#[cfg(test)] mod tests {} use crate::b;",
        "struct S { #[cfg(test)] x: u8, y: crate::b::Item }",
        "const A: [char; 3] = ['\"', '\\'', '}']; fn f<'a>(_: &'a crate::b::Item) {}",
        r###"const A: [&str; 4] = ["\\", "//", r"\", r#"""#]; use crate::b;"###,
    ] {
        assert_eq!(cycles_with(source), ["a -> b -> a (a.rs:1, b.rs:1)"], "{source}");
    }
}

#[test]
fn comments_strings_tests_and_other_namespaces_are_not_imports() {
    for source in [
        "// use crate::b;\n/// [`crate::b::Item`]\nstruct A;",
        "/* /* nested */ use crate::b; */",
        r###"const A: [&str; 2] = ["\" crate::b::Item", r#"" crate::b::Item"#];"###,
        "#[cfg(test)] use crate::b::Item;",
        "#[cfg(test)] #[path = \"absent.rs\"] mod tests;",
        "#[cfg(test)] mod tests { use crate::b; }",
        "#[cfg(any(test, feature = \"testing\"))] impl<A, B> crate::b::Trait for (A, B) {}",
        "#[cfg(all(unix, test))] pub(crate) fn f(a: u8, b: u8) { crate::b::Item; }",
        "mod b {} mod nested { use super::b; } use self::b::Item;",
        "use other::b::Item; fn f(b: u8) { b.b(); }",
        "use crate::{Other, fmt};",
        "use crate::*; fn f(b: Other) { x.b() }",
    ] {
        assert_eq!(cycles_with(source), [""; 0], "{source}");
    }
}

#[test]
fn a_long_cycle_through_child_files_is_reported_once_with_its_locations() {
    let analysis = analyze_files(&[
        ("lib.rs", "mod a; mod b; mod c; mod d;"),
        ("a/mod.rs", "mod child;"),
        ("a/child.rs", "/*\n*/ const A: &str = \"\n\";\nuse super::super::b;"),
        ("b.rs", "#[path = \"elsewhere.rs\"] mod child;"),
        ("elsewhere.rs", "use crate::{\n    d,\n    c,\n};"),
        ("c.rs", "use crate::{a, d};"),
        ("d.rs", ""),
    ]);
    assert_eq!(analysis.graph.describe_cycles(), ["a -> b -> c -> a (a/child.rs:4, elsewhere.rs:3, c.rs:1)"]);
}

#[test]
fn items_of_the_crate_root_count_as_a_module() {
    let cycles = |root| analyze_files(&[("lib.rs", root), ("a.rs", "use crate::helper;")]).graph.describe_cycles();
    let expected = [format!("{ROOT_MODULE} -> a -> {ROOT_MODULE} (lib.rs:1, a.rs:1)")];
    assert_eq!(cycles("mod a; fn helper() { a::run() }"), expected);
    assert_eq!(cycles("mod a; use a::run; fn helper() { run() }"), expected);
    assert_eq!(cycles("mod a; pub use a::run; fn helper() {}"), [""; 0]);
}

#[test]
fn test_code_does_not_count_toward_the_size() {
    let analysis = analyze_files(&[
        ("lib.rs", "//! Root.\nmod a;\n#[cfg(test)]\nmod a_test;\n"),
        ("a.rs", "fn f() {}\n\n#[cfg(test)]\nmod tests {\n    fn g() {}\n}\n"),
        ("a_test.rs", "fn h() {}\n"),
    ]);
    assert_eq!(analysis.lines, 4);
}

#[test]
fn each_rule_finds_its_violation_in_a_planted_workspace() {
    let root = r#"
        package.name = "cairn"
        workspace.members = ["gateway/*"]
        workspace.dependencies.client = { package = "cairn-cli-client", path = "client" }
        workspace.dependencies.db = { package = "rocksdb", version = "1" }
        dependencies = { client.workspace = true, age = "1", aws-lc-rs = "1" }"#;
    let ops = r#"
        package.name = "ops"
        dependencies = { store.path = "../../store", client.workspace = true }"#;
    let directory = write_source_tree(&[
        ("Cargo.toml", root),
        ("src/main.rs", "mod a;"),
        ("src/a.rs", "mod b;"),
        ("src/a/b.rs", ""),
        ("client/Cargo.toml", "package.name = 'cairn-cli-client'\ndependencies.aws-sdk-s3 = '1'"),
        ("client/src/lib.rs", ""),
        ("gateway/ops/Cargo.toml", ops),
        ("gateway/ops/src/lib.rs", ""),
        ("gateway/policy/Cargo.toml", "package.name = 'policy'\ndev-dependencies.openraft = '1'"),
        ("gateway/policy/src/lib.rs", ""),
        ("store/Cargo.toml", "package.name = 'store'\ntarget.'cfg(unix)'.dependencies.db.workspace = true"),
        ("store/src/lib.rs", "mod a { use crate::b; }\nmod b { use crate::a; }\n\n"),
    ]);
    let workspace = CargoWorkspace::load(directory.path());
    assert_eq!(import_cycles(&workspace), ["store: a -> b -> a (store/src/lib.rs:1, store/src/lib.rs:2)"]);
    assert_eq!(oversized_crates(&workspace, 2), ["store has 3 lines"]);
    assert_eq!(storage_engines_in_gateway(&workspace), ["ops -> store -> rocksdb"]);
    assert_eq!(client_libraries_elsewhere(&workspace), ["cairn -> age", "ops -> cairn-cli-client -> aws-sdk-s3"]);
    assert_eq!(files_beside_their_children(&workspace), ["src/a.rs"]);
}
