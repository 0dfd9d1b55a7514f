//! Filters that select entries by glob, size and age.

use std::time::SystemTime;

use anyhow::Result;
use globset::{GlobBuilder, GlobMatcher};

use crate::arguments::{AgeAndSizeBounds, PatternArgs};
use crate::entry::{ListedEntry, ListedEntryKind};

/// A compiled glob pattern, in which `*` stops at a slash and `**` does not.
#[derive(Clone)]
pub struct PathGlob {
    matcher: GlobMatcher,
    only_folders: bool,
}

impl PathGlob {
    pub fn new(pattern: &str) -> Result<Self> {
        // Limit the pattern, because `globset` panics on one whose automaton is too large.
        anyhow::ensure!(
            pattern.len() <= 4096 && pattern.matches('{').count() <= 32,
            "a glob is too long or complex: the limits are 4096 bytes and 32 opening braces"
        );
        Ok(Self {
            matcher: GlobBuilder::new(pattern).literal_separator(true).build()?.compile_matcher(),
            only_folders: false,
        })
    }

    /// Compiles an `--include` or `--exclude` pattern. As in `.gitignore`, a pattern with no slash before its end
    /// matches at any depth, and one that ends with a slash matches only folders.
    fn from_filter_pattern(pattern: &str) -> Result<Self> {
        // An empty pattern, such as from an unset shell variable, must not match everything.
        let is_empty = pattern.split('/').all(|segment| matches!(segment, "" | "."));
        anyhow::ensure!(!is_empty, "a pattern of --include or --exclude is empty");
        let only_folders = pattern.ends_with('/');
        let pattern = pattern.trim_end_matches('/');
        let glob = if pattern.contains('/') {
            Self::new(pattern.trim_start_matches("./").trim_start_matches('/'))
        } else {
            Self::new(&format!("**/{pattern}"))
        };
        Ok(Self { only_folders, ..glob? })
    }

    pub fn matches(&self, name: &str) -> bool {
        self.matcher.is_match(name)
    }

    /// Returns whether the glob matches `name` or a folder that contains `name`.
    pub fn matches_name_or_parent(&self, name: &str) -> bool {
        if self.only_folders {
            return name.match_indices('/').any(|(slash, _)| self.matches(&name[..slash]));
        }
        let matches_parent = |(slash, _)| self.matches(&name[..slash]) || self.matches(&name[..=slash]);
        self.matches(name) || name.match_indices('/').any(matches_parent)
    }
}

/// The `--include` and `--exclude` patterns. They apply to names relative to the folder that a command was given.
#[derive(Clone, Default)]
pub struct NameFilter {
    include: Vec<PathGlob>,
    exclude: Vec<PathGlob>,
}

impl NameFilter {
    pub fn new(patterns: &PatternArgs) -> Result<Self> {
        let globs = |patterns: &[String]| {
            patterns.iter().map(|text| PathGlob::from_filter_pattern(text)).collect::<Result<_>>()
        };
        Ok(Self { include: globs(&patterns.include)?, exclude: globs(&patterns.exclude)? })
    }

    /// Returns whether a name is excluded. Everything under an excluded name is excluded too.
    pub fn excludes(&self, name: &str) -> bool {
        self.exclude.iter().any(|glob| glob.matches_name_or_parent(name))
    }

    pub fn selects(&self, name: &str) -> bool {
        !self.excludes(name)
            && (self.include.is_empty() || self.include.iter().any(|glob| glob.matches_name_or_parent(name)))
    }
}

/// Returns whether the age and size of `entry` are within `bounds`.
pub fn is_within_bounds(bounds: &AgeAndSizeBounds, entry: &ListedEntry, now: SystemTime) -> bool {
    let age = now.duration_since(entry.modified).unwrap_or_default();
    bounds.older_than.is_none_or(|bound| age > *bound)
            && bounds.newer_than.is_none_or(|bound| age < *bound)
            // Delete markers and uploads have no size, so a size bound excludes them.
            && (entry.kind == ListedEntryKind::Object || bounds.larger.or(bounds.smaller).is_none())
            && bounds.larger.is_none_or(|bound| entry.size > bound.as_u64())
            && bounds.smaller.is_none_or(|bound| entry.size < bound.as_u64())
}
