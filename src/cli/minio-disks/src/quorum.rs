//! Decides which versions of a key exist when the drives of an erasure set disagree. No I/O.
//!
//! MinIO acknowledges a change once more than half of the drives have it, and reads an object once as many drives agree
//! as it has data shards, which is at least half. So drives that missed a deletion are always fewer than half. A version
//! that at least half of the drives have is therefore never dropped, even if they are too few to read it.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use crate::metadata::{DriveVersion, VersionAttributes, WriteRecord, WrittenContent};

/// The votes of the drives of one set.
#[derive(Default)]
pub struct VersionTally {
    writes: HashMap<WriteRecord, WriteVotes>,
}

#[derive(Default)]
struct WriteVotes {
    holders: Vec<ShardHolder>,
    attributes: Vec<(VersionAttributes, usize)>,
    /// The number of older versions on the first drive, which orders versions of the same time.
    position: usize,
}

/// A drive that has a version.
#[derive(Debug, Clone)]
pub struct ShardHolder {
    /// The drive's index among the members of its set.
    pub member: usize,
    /// See [`DriveVersion::inline`].
    pub inline: Option<Range<u64>>,
}

/// A version that exists, or that a client may have been told exists.
pub struct ElectedVersion {
    pub write: WriteRecord,
    pub holders: Vec<ShardHolder>,
    /// `None` if too few drives agree on the version.
    pub attributes: Option<VersionAttributes>,
    pub position: usize,
}

impl VersionTally {
    /// Counts the versions of one drive, which come newest first.
    pub fn add_drive(&mut self, member: usize, versions: Vec<DriveVersion>) {
        for (position, version) in versions.into_iter().rev().enumerate() {
            let DriveVersion { write, attributes, inline } = version;
            let votes = self.writes.entry(write).or_insert_with(|| WriteVotes { position, ..WriteVotes::default() });
            if votes.holders.last().is_some_and(|holder| holder.member == member) {
                continue;
            }
            votes.holders.push(ShardHolder { member, inline });
            match votes.attributes.iter_mut().find(|(other, _)| *other == attributes) {
                Some((_, count)) => *count += 1,
                None => votes.attributes.push((attributes, 1)),
            }
        }
    }

    /// Returns the versions in any order; an id may repeat. `silent_members` are the drives whose lack of a version
    /// proves nothing, and `missing_drives` counts those that are not members at all.
    pub fn elect(self, width: usize, missing_drives: usize, silent_members: &HashSet<usize>) -> Vec<ElectedVersion> {
        let half = width.div_ceil(2);
        let majority = width / 2 + 1;
        let mut elected = Vec::new();
        for (write, WriteVotes { holders, attributes, position }) in self.writes {
            let read_quorum = match &write.content {
                WrittenContent::Object(layout) => layout.data_shards.max(half),
                WrittenContent::DeleteMarker | WrittenContent::UnknownFormat => half,
            };
            let certain_holders = holders.iter().filter(|holder| !silent_members.contains(&holder.member)).count();
            let may_be_acknowledged = certain_holders + silent_members.len() + missing_drives >= majority;
            if holders.len() >= half || may_be_acknowledged {
                let attributes = attributes.into_iter().max_by_key(|(_, count)| *count);
                let attributes = attributes.filter(|(_, count)| *count >= half && holders.len() >= read_quorum);
                let attributes = attributes.map(|(attributes, _)| attributes);
                elected.push(ElectedVersion { write, holders, attributes, position });
            }
        }
        elected
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::index::sample;
    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::metadata::{ObjectEncoding, ObjectLayout, Uuid};

    fn object_version(time: u64, data_shards: usize, parity_shards: usize) -> DriveVersion {
        let layout = ObjectLayout {
            data_directory: Uuid::default(),
            data_shards,
            shard_of_slot: (0..(data_shards + parity_shards) as u8).collect(),
            parts: Vec::new(),
            encoding: ObjectEncoding::Plain,
        };
        let write = WriteRecord { id: Uuid::default(), modified_ns: time, content: WrittenContent::Object(layout) };
        DriveVersion { write, attributes: VersionAttributes::default(), inline: None }
    }

    #[test]
    fn a_version_on_at_least_half_of_the_drives_is_named_even_if_it_cannot_be_read() {
        for (holders, expected) in [(3, None), (4, Some(false)), (5, Some(false)), (6, Some(true))] {
            let mut tally = VersionTally::default();
            (0..holders).for_each(|member| tally.add_drive(member, vec![object_version(1, 6, 2)]));
            let elected = tally.elect(8, 0, &HashSet::new());
            assert_eq!(elected.first().map(|version| version.attributes.is_some()), expected, "{holders}");
        }
    }

    /// Applies overwrites, changes of tags and deletions to just enough drives, and then loses some of them.
    #[test]
    fn the_last_acknowledged_state_is_elected_or_named_as_undecided() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut decided = 0;
        for _ in 0..5_000 {
            let width = rng.random_range(1..=16);
            let parity = rng.random_range(0..=width / 2);
            let majority = width / 2 + 1;
            let write_quorum = (width - parity).max(majority);
            let mut drives: Vec<Option<DriveVersion>> = vec![None; width];
            let mut current: Option<DriveVersion> = None;
            for time in 0..rng.random_range(1..5) {
                current = match (rng.random_range(0..3), current) {
                    (0, _) => None,
                    (1, Some(mut version)) => {
                        version.attributes.checksum = vec![time];
                        Some(version)
                    }
                    _ => Some(object_version(time.into(), width - parity, parity)),
                };
                let reached = rng.random_range(if current.is_some() { write_quorum } else { majority }..=width);
                sample(&mut rng, width, reached).iter().for_each(|drive| drives[drive].clone_from(&current));
            }
            let missing = rng.random_range(0..=width / 2);
            let mut tally = VersionTally::default();
            for (member, version) in drives[missing..].iter().enumerate() {
                tally.add_drive(member, version.iter().cloned().collect());
            }
            let elected = tally.elect(width, missing, &HashSet::new());
            for version in elected.iter().filter(|version| version.attributes.is_some()) {
                let current = current.as_ref().expect("a deleted object came back");
                assert_eq!((&version.write, version.attributes.as_ref()), (&current.write, Some(&current.attributes)));
                decided += 1;
            }
            if let Some(current) = current {
                assert!(elected.iter().any(|version| version.write == current.write), "an object vanished");
            }
            assert!(missing > 0 || elected.iter().all(|version| version.attributes.is_some()));
        }
        assert!(decided > 1_000, "{decided}");
    }
}
