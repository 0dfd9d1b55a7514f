//! Determines which versions of a key the target lacks. No I/O.

use crate::list::RemoteVersion;

/// The action that the import must take for one object key.
#[derive(Debug, PartialEq, Eq)]
pub enum KeyCopyPlan {
    /// The target already matches the source.
    UpToDate,
    /// The target lacks the source's versions from this index on.
    CopyFrom(usize),
    /// The target has a newer write, so nothing is copied.
    TargetIsNewer,
}

/// Plans the copy of one key. Both lists are oldest first. Older versions that only the target has are kept.
///
/// A copy has the time of its original or, if that could not be kept, the later time of the copying.
pub fn plan_key_copy(source: &[RemoteVersion], target: &[RemoteVersion], overwrite: bool) -> KeyCopyPlan {
    // Find the longest suffix of the target that is a prefix of the source. Lifecycle rules may have expired older
    // versions on either side.
    let overlaps_by = |len: &usize| {
        let end = &target[target.len() - len..];
        end.iter().zip(source).all(|(copy, original)| is_copy_of_version(original, copy))
    };
    // Copies are as old as their originals, so the target may be the first to expire the oldest ones.
    let is_dated_copy = |(original, copy): (&RemoteVersion, &RemoteVersion)| {
        original.modified == copy.modified && is_copy_of_version(original, copy)
    };
    let after_expiry = || {
        target.first()?;
        let start = source.windows(target.len()).position(|window| window.iter().zip(target).all(is_dated_copy))?;
        Some(start + target.len())
    };
    let common = (1..=source.len().min(target.len())).rev().find(overlaps_by).or_else(after_expiry).unwrap_or(0);
    let newest = |versions: &[RemoteVersion]| versions.last().map_or(i64::MIN, |version| version.modified);
    let is_newer = newest(target) > newest(source) && !overwrite;
    // The target has the source's entire history with something on top, which may be a restored version.
    let has_full_history = || {
        let all_same =
            |copy: &[RemoteVersion]| source.iter().zip(copy).all(|(original, copy)| is_copy_of_version(original, copy));
        !source.is_empty() && target.windows(source.len()).any(all_same)
    };
    // Where earlier copies have kept their times, a matching version with another time is a client's write.
    let is_rewritten = || {
        let (earlier, matched) = target.split_at(target.len().saturating_sub(common));
        let has_dated_copy = |original| earlier.iter().any(|copy| is_dated_copy((original, copy)));
        source.iter().zip(matched).any(|pair| !is_dated_copy(pair) && has_dated_copy(pair.0))
    };
    match common {
        all if all == source.len() => KeyCopyPlan::UpToDate,
        // The newest version may be present even though older ones were not imported.
        0 if source.last().zip(target.last()).is_some_and(|(original, copy)| is_copy_of_version(original, copy)) => {
            KeyCopyPlan::UpToDate
        }
        _ if is_newer && (has_full_history() || is_rewritten()) => KeyCopyPlan::TargetIsNewer,
        0 if is_newer => KeyCopyPlan::TargetIsNewer,
        common => KeyCopyPlan::CopyFrom(common),
    }
}

/// Pairs each source version with the target version that should be its copy: newest with newest, the others in order,
/// each at most once. The caller must check whether the pairs really match.
pub fn pair_with_copies<'a>(
    source: &[RemoteVersion],
    mut target: &'a [RemoteVersion],
) -> Vec<Option<&'a RemoteVersion>> {
    let mut pairs = Vec::new();
    for original in source.iter().rev() {
        let is_alike = |copy: &RemoteVersion| original.is_marker == copy.is_marker && original.size == copy.size;
        let next = target.len().checked_sub(1);
        let index = match pairs.is_empty() {
            true => next,
            false => target
                .iter()
                .rposition(|copy| is_copy_of_version(original, copy))
                .or(next.filter(|index| is_alike(&target[*index]))),
        };
        pairs.push(index.map(|index| &target[index]));
        target = &target[..index.unwrap_or(target.len())];
    }
    pairs.reverse();
    pairs
}

/// Returns whether the target's version `copy` is a copy of the source's version `original`. If their ETags cannot be
/// compared, as when one store encrypts, the sizes must be equal and `copy` must not be older.
pub fn is_copy_of_version(original: &RemoteVersion, copy: &RemoteVersion) -> bool {
    match (original.is_marker, copy.is_marker) {
        (true, true) => true,
        (false, false) => {
            // An object too large for one PUT is copied in parts, which changes its ETag.
            let parts_differ = original.etag.contains('-') != copy.etag.contains('-');
            let etags_incomparable = parts_differ || !is_md5(&original.etag) || !is_md5(&copy.etag);
            original.size == copy.size
                && (original.etag == copy.etag || etags_incomparable && copy.modified >= original.modified)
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
    fn parse_versions(text: &str) -> Vec<RemoteVersion> {
        let version = |word: &str| {
            let (name, modified) = word.split_at(1);
            RemoteVersion {
                is_marker: name == "-",
                etag: name.repeat(32),
                size: 1,
                modified: modified.parse().unwrap(),
                ..RemoteVersion::default()
            }
        };
        text.split_whitespace().map(version).collect()
    }

    #[test]
    fn versions_after_the_last_common_one_are_missing() {
        for (source, target, expected) in [
            ("a1", "", KeyCopyPlan::CopyFrom(0)),
            ("a1", "a9", KeyCopyPlan::UpToDate),
            ("a1 b2 -3", "a9", KeyCopyPlan::CopyFrom(1)),
            ("a1 b2 -3", "a7 b8 -9", KeyCopyPlan::UpToDate),
            // Older versions expired in the source, or were never imported.
            ("b2 c3", "a7 b8 c9", KeyCopyPlan::UpToDate),
            ("b2 c3", "a7 b8", KeyCopyPlan::CopyFrom(1)),
            ("a1 b2", "b9", KeyCopyPlan::UpToDate),
            // The target has a different version that is older, then one that is newer.
            ("b5", "a3", KeyCopyPlan::CopyFrom(0)),
            ("b5", "a9", KeyCopyPlan::TargetIsNewer),
            ("a1 b5 a6", "a9", KeyCopyPlan::CopyFrom(1)),
            // A version that was deleted or replaced in the source was restored in the target.
            ("a1 -2", "a7 -8 a9", KeyCopyPlan::TargetIsNewer),
            ("a1 b2", "a7 b8 a9", KeyCopyPlan::TargetIsNewer),
            ("b5", "b3 a4", KeyCopyPlan::CopyFrom(0)),
            // The copies have kept their times.
            ("a1 b2 -3", "a1 b2", KeyCopyPlan::CopyFrom(2)),
            ("a1 b2 c3", "b2", KeyCopyPlan::CopyFrom(2)),
            ("a1 b2 c3", "b9", KeyCopyPlan::TargetIsNewer),
            ("a1", "a1 b9 a1", KeyCopyPlan::UpToDate),
            ("a1 b2", "a1 c3 a4", KeyCopyPlan::TargetIsNewer),
            ("a1 b5", "a1 c3 a4", KeyCopyPlan::CopyFrom(1)),
            ("a1", "a1 b2", KeyCopyPlan::TargetIsNewer),
            // A multipart upload has the time of its start.
            ("a5 b3", "a5", KeyCopyPlan::CopyFrom(1)),
        ] {
            assert_eq!(
                plan_key_copy(&parse_versions(source), &parse_versions(target), false),
                expected,
                "{source} to {target}"
            );
        }
        assert_eq!(plan_key_copy(&parse_versions("b5"), &parse_versions("a9"), true), KeyCopyPlan::CopyFrom(0));
    }

    #[test]
    fn encrypted_versions_are_compared_by_size_and_time() {
        let mut source = parse_versions("a5");
        source[0].etag = "no MD5".to_owned();
        assert_eq!(plan_key_copy(&source, &parse_versions("b9"), false), KeyCopyPlan::UpToDate);
        assert_eq!(plan_key_copy(&source, &parse_versions("b3"), false), KeyCopyPlan::CopyFrom(0));
    }
}
