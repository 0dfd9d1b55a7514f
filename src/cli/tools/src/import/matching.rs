//! Finds the copies of a key's versions in a target that clients may have changed since the import. No I/O.

use std::collections::HashMap;
use std::hash::Hash;

use super::list::RemoteVersion;

/// An object version of the source, and the versions of the target that must have its bytes.
pub struct VersionCopies<'a> {
    pub version: &'a RemoteVersion,
    /// A second one comes from a repeated import, or from a client's copy of the object onto itself.
    pub copies: Vec<&'a RemoteVersion>,
}

/// Returns each object among `versions`, in order. A version of the target is the copy of at most one of them.
///
/// A copy has the size and the ETag of its original. One that could not keep the ETag is recognized by its size and its
/// time, which only its content can confirm.
pub fn find_copies<'a>(versions: &'a [RemoteVersion], target_versions: &'a [RemoteVersion]) -> Vec<VersionCopies<'a>> {
    let objects = |all: &'a [RemoteVersion]| all.iter().filter(|version| !version.is_marker);
    let mut matches = Vec::from_iter(objects(versions).map(|version| VersionCopies { version, copies: Vec::new() }));
    let mut unmatched = Vec::from_iter(objects(target_versions));
    match_one_each(&mut matches, &mut unmatched, |entry| (entry.size, &entry.etag, entry.modified));
    match_one_each(&mut matches, &mut unmatched, |entry| (entry.size, &entry.etag));
    let by_content: HashMap<_, _> =
        matches.iter().enumerate().map(|(index, found)| ((found.version.size, &found.version.etag), index)).collect();
    unmatched.retain(|copy| {
        by_content.get(&(copy.size, &copy.etag)).map(|index| matches[*index].copies.push(copy)).is_none()
    });
    match_one_each(&mut matches, &mut unmatched, |entry| (entry.size, entry.modified));
    matches
}

/// Gives each version that has no copy yet the oldest of the `unmatched` ones with the same identity.
fn match_one_each<'a, Identity: Eq + Hash>(
    matches: &mut [VersionCopies<'a>],
    unmatched: &mut Vec<&'a RemoteVersion>,
    identify: impl Fn(&'a RemoteVersion) -> Identity,
) {
    let mut waiting: HashMap<Identity, Vec<&mut VersionCopies<'a>>> = HashMap::new();
    for found in matches.iter_mut().rev().filter(|found| found.copies.is_empty()) {
        waiting.entry(identify(found.version)).or_default().push(found);
    }
    unmatched.retain(|copy| {
        let original = waiting.get_mut(&identify(copy)).and_then(Vec::pop);
        original.map(|found| found.copies.push(copy)).is_none()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes each version as its ETag and time, and returns the indexes of each source version's copies.
    fn copy_indexes(source: &[(&str, i64)], target: &[(&str, i64)]) -> Vec<Vec<usize>> {
        let to_versions = |entries: &[(&str, i64)]| {
            Vec::from_iter(entries.iter().enumerate().map(|(index, &(etag, modified))| RemoteVersion {
                id: index.to_string(),
                etag: etag.to_owned(),
                modified,
                ..RemoteVersion::default()
            }))
        };
        let indexes = |found: VersionCopies<'_>| found.copies.iter().map(|copy| copy.id.parse().unwrap()).collect();
        find_copies(&to_versions(source), &to_versions(target)).into_iter().map(indexes).collect()
    }

    #[test]
    fn a_later_write_is_never_taken_for_a_copy() {
        assert_eq!(copy_indexes(&[("a-2", 1)], &[("b-2", 9)]), [Vec::<usize>::new()]);
        assert_eq!(copy_indexes(&[("a", 1)], &[("b", 2)]), [Vec::<usize>::new()]);
    }

    #[test]
    fn versions_with_the_same_bytes_each_need_a_copy() {
        assert_eq!(copy_indexes(&[("a-2", 1), ("a-2", 2)], &[("a-2", 2)]), [vec![], vec![0]]);
        assert_eq!(copy_indexes(&[("a-2", 1), ("a-2", 2)], &[("a-2", 8), ("a-2", 9)]), [[0], [1]]);
    }

    #[test]
    fn repeated_copies_and_those_with_another_etag_are_found() {
        assert_eq!(copy_indexes(&[("a-2", 1)], &[("a-2", 1), ("b", 5), ("a-2", 9)]), [[0, 2]]);
        assert_eq!(copy_indexes(&[("random", 1), ("large", 2)], &[("md5", 1), ("c-6", 2)]), [[0], [1]]);
    }
}
