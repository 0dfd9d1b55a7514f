//! Reads the non-test source of a crate by following its `mod` declarations, and finds which top-level module uses
//! which. Items that the crate root defines itself count as one more module, [`ROOT_MODULE`].

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::graph::ImportGraph;
use super::tokens::{SourceToken, SourceTokenKind, tokenize};

pub const ROOT_MODULE: &str = "(crate root)";

/// Cargo features that only tests and fuzz targets enable.
const TEST_FEATURES: [&str; 2] = ["testing", "fuzzing"];

/// Keywords that are followed by the name of the item that they define.
const DEFINITION_KEYWORDS: [&str; 8] = ["const", "enum", "fn", "mod", "static", "struct", "trait", "type"];

pub struct CrateAnalysis {
    pub graph: ImportGraph,
    /// Lines of source, including comments and blank lines, but not test code.
    pub lines: usize,
}

/// Analyzes the crate whose `lib.rs` or `main.rs` is `root`, a path relative to `base`.
pub fn analyze_crate(base: &Path, root: &Path) -> CrateAnalysis {
    let mut scanner = ImportScanner { base: base.to_owned(), ..ImportScanner::default() };
    scanner.scan_file(root, Vec::new(), parent_directory(root).to_owned());
    let mut graph = ImportGraph::default();
    let words = scanner.unqualified_names.iter().filter(|word| scanner.root_aware_modules.contains(&word.module));
    for reference in scanner.references.iter().chain(words) {
        for target in scanner.defining_modules(&reference.name) {
            graph.add_import(top_level_module(&reference.module), target, &reference.location);
        }
    }
    CrateAnalysis { graph, lines: scanner.lines }
}

/// The module that is being read.
struct ModuleScope<'a> {
    file: &'a Path,
    /// Its path below the crate root.
    module: Vec<String>,
    /// The directory of its children's files.
    directory: PathBuf,
}

/// A use of a name in the crate root's namespace.
struct NameReference {
    module: Vec<String>,
    name: String,
    location: String,
}

#[derive(Default)]
struct ImportScanner {
    base: PathBuf,
    lines: usize,
    top_level_modules: BTreeSet<String>,
    /// Names that the root imports or re-exports, each with the first segment of its path.
    root_imports: BTreeMap<String, String>,
    /// Modules whose items the root imports with `*`.
    root_globs: BTreeSet<String>,
    /// The names that each top-level module defines or imports, at any depth.
    names: BTreeMap<String, BTreeSet<String>>,
    references: Vec<NameReference>,
    /// Unqualified names. They are references only in the modules of `root_aware_modules`.
    unqualified_names: Vec<NameReference>,
    /// The root, and the modules that import `crate::*`.
    root_aware_modules: BTreeSet<Vec<String>>,
}

impl ImportScanner {
    fn scan_file(&mut self, file: &Path, module: Vec<String>, directory: PathBuf) {
        let source = fs::read_to_string(self.base.join(file));
        let source = source.unwrap_or_else(|error| panic!("cannot read {}: {error}", file.display()));
        self.lines += source.lines().count();
        if module.is_empty() {
            self.root_aware_modules.insert(Vec::new());
        }
        self.scan_tokens(&ModuleScope { file, module, directory }, &tokenize(&source));
    }

    fn scan_tokens(&mut self, scope: &ModuleScope<'_>, mut tokens: &[SourceToken]) {
        // The value of a `#[path]` attribute, until its module is declared.
        let mut path = None;
        while let [first, rest @ ..] = tokens {
            let attribute = rest.first().and_then(|next| next.as_group('[')).filter(|_| first.is_punctuation('#'));
            let len = match (&first.kind, rest) {
                _ if attribute.is_some_and(is_test_only) => {
                    let len = item_len(tokens);
                    self.lines = self.lines.saturating_sub(tokens[len - 1].last_line - first.line + 1);
                    path = None;
                    len
                }
                _ if attribute.is_some() => {
                    path = path.or(attribute.and_then(|attribute| attribute_value("path", attribute)));
                    1
                }
                (SourceTokenKind::Word(word), [name, body, ..]) if word == "mod" && name.as_word().is_some() => {
                    self.scan_module(scope, name.as_word().unwrap_or_default(), body, path.take());
                    3
                }
                (SourceTokenKind::Word(word), _) if word == "use" => 1 + self.scan_paths(scope, rest, true),
                (SourceTokenKind::Word(_), [next, ..]) if next.kind == SourceTokenKind::PathSeparator => {
                    self.scan_paths(scope, tokens, false)
                }
                (SourceTokenKind::Word(word), _) => {
                    self.scan_word(scope, word, first.line, rest);
                    1
                }
                // A field or a method.
                (SourceTokenKind::Punctuation('.'), [name, ..]) if name.as_word().is_some() && !starts_path(rest) => 2,
                (SourceTokenKind::Group(_, inner), _) => {
                    self.scan_tokens(scope, inner);
                    1
                }
                _ => 1,
            };
            tokens = &tokens[len..];
        }
    }

    /// Reads a child module. `body` is its block or a semicolon.
    fn scan_module(&mut self, scope: &ModuleScope<'_>, name: &str, body: &SourceToken, path: Option<&str>) {
        // The list of a crate's old names is not a layer: it refers to every module, and they re-export it.
        if scope.module.is_empty() && name == "deprecated" {
            return;
        }
        if scope.module.is_empty() {
            self.top_level_modules.insert(name.to_owned());
        }
        self.record_definition(scope, name);
        let module = [scope.module.as_slice(), &[name.to_owned()]].concat();
        let directory = scope.directory.join(name);
        if let Some(tokens) = body.as_group('{') {
            self.scan_tokens(&ModuleScope { file: scope.file, module, directory }, tokens);
        } else if let Some(path) = path {
            let file = parent_directory(scope.file).join(path);
            self.scan_file(&file, module, parent_directory(&file).to_owned());
        } else {
            let flat = directory.with_extension("rs");
            let file = if self.base.join(&flat).exists() { flat } else { directory.join("mod.rs") };
            self.scan_file(&file, module, directory);
        }
    }

    fn scan_word(&mut self, scope: &ModuleScope<'_>, word: &str, line: usize, rest: &[SourceToken]) {
        match rest {
            [name, ..] if DEFINITION_KEYWORDS.contains(&word) => {
                self.record_definition(scope, name.as_word().unwrap_or_default())
            }
            // `#[macro_export]` puts a macro in the root's namespace.
            [_, name, ..] if word == "macro_rules" => {
                let name = name.as_word().unwrap_or_default();
                self.record_definition(scope, name);
                if let Some(module) = scope.module.first() {
                    self.root_imports.entry(name.to_owned()).or_insert_with(|| module.clone());
                }
            }
            // The name of a field or a parameter.
            [next, ..] if next.is_punctuation(':') => {}
            _ => self.unqualified_names.push(new_reference(scope, word, line)),
        }
    }

    /// Records the path or `use` tree at the start of `tokens`, and returns its length.
    fn scan_paths(&mut self, scope: &ModuleScope<'_>, tokens: &[SourceToken], is_import: bool) -> usize {
        let mut paths = Vec::new();
        let len = expand_use_tree(tokens, Vec::new(), &mut paths);
        for ExpandedPath { segments, name, line } in paths {
            if is_import && !scope.module.is_empty() {
                self.record_definition(scope, name);
            }
            let Some(absolute) = to_absolute_path(&scope.module, &segments) else {
                self.unqualified_names.push(new_reference(scope, segments[0], line));
                continue;
            };
            let Some(first) = absolute.first().copied() else { continue };
            match (is_import && scope.module.is_empty(), first, name) {
                (true, _, "*") => drop(self.root_globs.insert(first.to_owned())),
                (true, _, _) => drop(self.root_imports.insert(name.to_owned(), first.to_owned())),
                (false, "*", _) => drop(self.root_aware_modules.insert(scope.module.clone())),
                (false, _, _) => self.references.push(new_reference(scope, first, line)),
            }
        }
        len
    }

    fn record_definition(&mut self, scope: &ModuleScope<'_>, name: &str) {
        self.names.entry(top_level_module(&scope.module).to_owned()).or_default().insert(name.to_owned());
    }

    /// Returns the top-level modules that may define a name in the root's namespace: none if another crate does.
    fn defining_modules<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let defines = |module: &str| self.names.get(module).is_some_and(|names| names.contains(name));
        if self.top_level_modules.contains(name) {
            vec![name]
        } else if let Some(source) = self.root_imports.get(name) {
            if source == name { Vec::new() } else { self.defining_modules(source) }
        } else if defines(ROOT_MODULE) {
            vec![ROOT_MODULE]
        } else {
            self.root_globs.iter().map(String::as_str).filter(|module| defines(module)).collect()
        }
    }
}

/// A path in an expression or a type, or one leaf of a `use` tree.
struct ExpandedPath<'a> {
    segments: Vec<&'a str>,
    /// The name that an import binds, or `*`.
    name: &'a str,
    line: usize,
}

/// Appends each path of the tree at the start of `tokens` to `paths`, and returns the length of the tree.
fn expand_use_tree<'a>(
    tokens: &'a [SourceToken],
    mut segments: Vec<&'a str>,
    paths: &mut Vec<ExpandedPath<'a>>,
) -> usize {
    let mut len = 0;
    while let Some(token) = tokens.get(len) {
        if let Some(branches) = token.as_group('{') {
            for branch in branches.split(|token| token.is_punctuation(',')) {
                expand_use_tree(branch, segments.clone(), paths);
            }
            return len + 1;
        }
        let Some(segment) = token.as_word().or(token.is_punctuation('*').then_some("*")) else { break };
        if segment != "self" || segments.is_empty() {
            segments.push(segment);
        }
        if !starts_path(&tokens[len..]) {
            len += 1;
            break;
        }
        len += 2;
    }
    if let Some(last) = segments.last().copied().filter(|_| len > 0) {
        let alias = match &tokens[len..] {
            [keyword, rest @ ..] if keyword.as_word() == Some("as") && !starts_path(rest) => {
                rest.first().and_then(SourceToken::as_word)
            }
            _ => None,
        };
        len += if alias.is_some() { 2 } else { 0 };
        paths.push(ExpandedPath { segments, name: alias.unwrap_or(last), line: tokens[0].line });
    }
    len
}

fn starts_path(tokens: &[SourceToken]) -> bool {
    tokens.get(1).is_some_and(|next| next.kind == SourceTokenKind::PathSeparator)
}

/// Returns a path's segments below the crate root, unless it begins with a name in the scope of a non-root module.
fn to_absolute_path<'a>(module: &'a [String], segments: &[&'a str]) -> Option<Vec<&'a str>> {
    if !module.is_empty() && !matches!(segments[0], "crate" | "self" | "super") {
        return None;
    }
    let mut absolute: Vec<_> = module.iter().map(String::as_str).collect();
    for &segment in segments {
        match segment {
            "crate" => absolute.clear(),
            "super" => drop(absolute.pop()),
            "self" => {}
            _ => absolute.push(segment),
        }
    }
    Some(absolute)
}

/// Returns whether an attribute is a `cfg` that only holds in tests.
fn is_test_only(attribute: &[SourceToken]) -> bool {
    matches!(attribute, [name, predicate]
        if name.as_word() == Some("cfg") && predicate.as_group('(').and_then(evaluate_cfg) == Some(false))
}

/// Evaluates a `cfg` predicate for a build without tests. Returns `None` if the result depends on anything else.
fn evaluate_cfg(predicate: &[SourceToken]) -> Option<bool> {
    if let [operator, operands] = predicate {
        let operands =
            operands.as_group('(')?.split(|token| token.is_punctuation(',')).filter(|operand| !operand.is_empty());
        let values: Vec<_> = operands.map(evaluate_cfg).collect();
        // One true operand decides `any`, and one false operand decides `all`.
        let decided_by = |value: bool| {
            if values.contains(&Some(value)) { Some(value) } else { (!values.contains(&None)).then_some(!value) }
        };
        return match operator.as_word()? {
            "any" => decided_by(true),
            "all" => decided_by(false),
            _not => values[0].map(|value| !value),
        };
    }
    let is_test_feature = attribute_value("feature", predicate).is_some_and(|feature| TEST_FEATURES.contains(&feature));
    (is_test_feature || predicate.first()?.as_word() == Some("test")).then_some(false)
}

/// Returns the string in `key = "string"`.
fn attribute_value<'a>(key: &str, tokens: &'a [SourceToken]) -> Option<&'a str> {
    match tokens {
        [name, _, value] if name.as_word() == Some(key) => value.as_string_literal(),
        _ => None,
    }
}

/// Returns the length of the item, statement, field or match arm at the start of `tokens`, with its attributes.
fn item_len(tokens: &[SourceToken]) -> usize {
    // Commas end fields and arms, but also occur in the generics of an item.
    let mut is_item = false;
    let end = tokens.iter().position(|token| {
        is_item |=
            token.as_word().is_some_and(|word| DEFINITION_KEYWORDS.contains(&word) || matches!(word, "impl" | "let"));
        token.is_punctuation(';') || token.as_group('{').is_some() || (token.is_punctuation(',') && !is_item)
    });
    end.map_or(tokens.len(), |end| end + 1)
}

fn new_reference(scope: &ModuleScope<'_>, name: &str, line: usize) -> NameReference {
    let location = format!("{}:{line}", scope.file.display());
    NameReference { module: scope.module.clone(), name: name.to_owned(), location }
}

fn top_level_module(module: &[String]) -> &str {
    module.first().map_or(ROOT_MODULE, String::as_str)
}

fn parent_directory(file: &Path) -> &Path {
    file.parent().expect("a file is in a directory")
}
