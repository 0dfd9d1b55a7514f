//! Determines which versions of a key the target lacks. No I/O.

use crate::list::Version;

/// The action that the import must take for one object key.
#[derive(Debug, PartialEq, Eq)]
pub enum Plan {
    /// The target already matches the source.
    Nothing,
    /// The target lacks the source's versions from this index on.
    From(usize),
    /// The target has a newer write, so nothing is copied.
    IsNewer,
}

/// Plans the copy of one key. Both lists are oldest first. Older versions that only the target has are kept.
///
/// A copy has the time of its original or, if that could not be kept, the later time of the copying.
pub fn plan(source: &[Version], target: &[Version], overwrite: bool) -> Plan {
    // Find the longest suffix of the target that is a prefix of the source. Lifecycle rules may have expired older
    // versions on either side.
    let fits = |len: &usize| {
        let end = &target[target.len() - len..];
        end.iter().zip(source).all(|(there, here)| is_same(here, there))
    };
    // Copies are as old as their originals, so the target may be the first to expire the oldest ones.
    let is_dated_copy = |(here, there): (&Version, &Version)| here.modified == there.modified && is_same(here, there);
    let after_expiry = || {
        target.first()?;
        let start = source.windows(target.len()).position(|run| run.iter().zip(target).all(is_dated_copy))?;
        Some(start + target.len())
    };
    let common = (1..=source.len().min(target.len())).rev().find(fits).or_else(after_expiry).unwrap_or(0);
    let newest = |versions: &[Version]| versions.last().map_or(i64::MIN, |version| version.modified);
    let is_newer = newest(target) > newest(source) && !overwrite;
    // The target has the source's entire history with something on top, which may be a restored version.
    let is_here = || {
        let all_same = |there: &[Version]| source.iter().zip(there).all(|(here, there)| is_same(here, there));
        !source.is_empty() && target.windows(source.len()).any(all_same)
    };
    // Where earlier copies have kept their times, a matching version with another time is a client's write.
    let is_rewritten = || {
        let (earlier, matched) = target.split_at(target.len().saturating_sub(common));
        let has_dated_copy = |here| earlier.iter().any(|there| is_dated_copy((here, there)));
        source.iter().zip(matched).any(|pair| !is_dated_copy(pair) && has_dated_copy(pair.0))
    };
    match common {
        all if all == source.len() => Plan::Nothing,
        // The newest version may be present even though older ones were not imported.
        0 if source.last().zip(target.last()).is_some_and(|(here, there)| is_same(here, there)) => Plan::Nothing,
        _ if is_newer && (is_here() || is_rewritten()) => Plan::IsNewer,
        0 if is_newer => Plan::IsNewer,
        common => Plan::From(common),
    }
}

/// Pairs each source version with the target version that should be its copy: newest with newest, the others in order,
/// each at most once. The caller must check whether the pairs really match.
pub fn copies<'a>(source: &[Version], mut target: &'a [Version]) -> Vec<Option<&'a Version>> {
    let mut found = Vec::new();
    for here in source.iter().rev() {
        let is_alike = |there: &Version| here.is_marker == there.is_marker && here.size == there.size;
        let next = target.len().checked_sub(1);
        let at = match found.is_empty() {
            true => next,
            false => target.iter().rposition(|there| is_same(here, there)).or(next.filter(|at| is_alike(&target[*at]))),
        };
        found.push(at.map(|at| &target[at]));
        target = &target[..at.unwrap_or(target.len())];
    }
    found.reverse();
    found
}

/// Returns whether the target's version `there` is a copy of the source's version `here`. If their ETags cannot be
/// compared, as when one store encrypts, the sizes must be equal and `there` must not be older.
pub fn is_same(here: &Version, there: &Version) -> bool {
    match (here.is_marker, there.is_marker) {
        (true, true) => true,
        (false, false) => {
            // An object too large for one PUT is copied in parts, which changes its ETag.
            let is_cut = here.etag.contains('-') != there.etag.contains('-');
            let is_hidden = is_cut || !is_md5(&here.etag) || !is_md5(&there.etag);
            here.size == there.size && (here.etag == there.etag || is_hidden && there.modified >= here.modified)
        }
        _ => false,
    }
}

/// Returns whether an ETag has the form of an MD5, of a single-part or a multipart object.
fn is_md5(etag: &str) -> bool {
    let hash = etag.split_once('-').map_or(etag, |(hash, _)| hash);
    hash.len() == 32 && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a3` is a version of size 1 that was modified at 3, `-3` a delete marker.
    fn versions(text: &str) -> Vec<Version> {
        let version = |word: &str| {
            let (name, modified) = word.split_at(1);
            Version {
                is_marker: name == "-",
                etag: name.repeat(32),
                size: 1,
                modified: modified.parse().unwrap(),
                ..Version::default()
            }
        };
        text.split_whitespace().map(version).collect()
    }

    #[test]
    fn versions_after_the_last_common_one_are_missing() {
        for (source, target, expected) in [
            ("a1", "", Plan::From(0)),
            ("a1", "a9", Plan::Nothing),
            ("a1 b2 -3", "a9", Plan::From(1)),
            ("a1 b2 -3", "a7 b8 -9", Plan::Nothing),
            // Older versions expired in the source, or were never imported.
            ("b2 c3", "a7 b8 c9", Plan::Nothing),
            ("b2 c3", "a7 b8", Plan::From(1)),
            ("a1 b2", "b9", Plan::Nothing),
            // The target has a different version that is older, then one that is newer.
            ("b5", "a3", Plan::From(0)),
            ("b5", "a9", Plan::IsNewer),
            ("a1 b5 a6", "a9", Plan::From(1)),
            // A version that was deleted or replaced in the source was restored in the target.
            ("a1 -2", "a7 -8 a9", Plan::IsNewer),
            ("a1 b2", "a7 b8 a9", Plan::IsNewer),
            ("b5", "b3 a4", Plan::From(0)),
            // The copies have kept their times.
            ("a1 b2 -3", "a1 b2", Plan::From(2)),
            ("a1 b2 c3", "b2", Plan::From(2)),
            ("a1 b2 c3", "b9", Plan::IsNewer),
            ("a1", "a1 b9 a1", Plan::Nothing),
            ("a1 b2", "a1 c3 a4", Plan::IsNewer),
            ("a1 b5", "a1 c3 a4", Plan::From(1)),
            ("a1", "a1 b2", Plan::IsNewer),
            // A multipart upload has the time of its start.
            ("a5 b3", "a5", Plan::From(1)),
        ] {
            assert_eq!(plan(&versions(source), &versions(target), false), expected, "{source} to {target}");
        }
        assert_eq!(plan(&versions("b5"), &versions("a9"), true), Plan::From(0));
    }

    #[test]
    fn encrypted_versions_are_compared_by_size_and_time() {
        let mut source = versions("a5");
        source[0].etag = "no MD5".to_owned();
        assert_eq!(plan(&source, &versions("b9"), false), Plan::Nothing);
        assert_eq!(plan(&source, &versions("b3"), false), Plan::From(0));
    }
}
