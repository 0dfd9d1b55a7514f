//! Elects the node that forms the cluster among identically started nodes. Each node grants the right to form the
//! cluster to one candidate, persists the grant before publishing it, and revokes it only after the candidate has
//! withdrawn. The candidate with the expected number of grants forms the cluster.
//!
//! If the expected number is a majority, two candidates cannot both win. Some node would have granted to both, and to
//! the second only after the first had withdrawn. A withdrawal is persisted before it is published, so the first cannot
//! win afterwards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cairn_storage_base::{durable, text_file};
use serde::{Deserialize, Serialize};

use super::identity;

/// Name of the ballot file, which is kept in one data directory of a node that waits for a cluster to form. A directory
/// with only this file counts as empty.
pub const BALLOT_FILE: &str = "cairn.json.ballot";
const BALLOT_FORMAT_VERSION: u32 = 1;

/// A node that may form the cluster. Its `round` increases each time it withdraws its candidacy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FounderCandidate {
    pub node: u64,
    pub round: u64,
}

/// The state that a waiting node publishes: its own candidacy, and the candidate to which it has granted the right to
/// form the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormationBallot {
    pub own: FounderCandidate,
    pub granted: Option<FounderCandidate>,
}

/// A node's next action after reading the others' ballots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BallotAction {
    Wait,
    /// Adopt this ballot. It must be persisted before it is published, so that a restart cannot undo what other nodes
    /// have seen.
    Change(FormationBallot),
    Form,
}

#[derive(Serialize, Deserialize)]
struct BallotFile {
    format: u32,
    ballot: FormationBallot,
}

impl FormationBallot {
    /// Creates a node's initial ballot, its vote on which node forms the cluster.
    pub fn new(node: u64) -> Self {
        Self { own: FounderCandidate { node, round: 0 }, granted: None }
    }

    /// Returns the data directory that holds the ballot file, or the first directory if none does.
    pub fn choose_directory(directories: &[PathBuf]) -> Option<&Path> {
        let with_ballot = directories.iter().find(|directory| directory.join(BALLOT_FILE).exists());
        with_ballot.or(directories.first()).map(PathBuf::as_path)
    }

    /// Loads the saved ballot, or creates and saves a new one. Blocks on the file system.
    ///
    /// # Errors
    /// An I/O error, or a file that is not a supported ballot.
    pub fn load_or_create(directory: &Path) -> std::io::Result<Self> {
        let text = match text_file::read(&directory.join(BALLOT_FILE)) {
            Err(error) if error.is_not_found() => {
                durable::create_dir(directory)?;
                let ballot = Self::new(rand::random());
                return ballot.save(directory).map(|()| ballot);
            }
            read => read.map_err(std::io::Error::other)?,
        };
        // A kill may have come before the last save was durable, and other nodes will rely on its vote.
        durable::sync_dir(directory)?;
        let file: BallotFile = serde_json::from_str(&text)?;
        let is_supported = file.format == BALLOT_FORMAT_VERSION;
        is_supported
            .then_some(file.ballot)
            .ok_or_else(|| std::io::Error::other(format!("{BALLOT_FILE} has a newer format")))
    }

    /// Writes the ballot file durably. Blocks on the file system.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, directory: &Path) -> std::io::Result<()> {
        let bytes = serde_json::to_vec(&BallotFile { format: BALLOT_FORMAT_VERSION, ballot: *self })?;
        durable::write_atomic(&directory.join(BALLOT_FILE), &bytes, durable::PRIVATE_MODE)
    }

    /// Deletes the ballot file. Called once the node belongs to a cluster, which [`identity::IDENTITY_FILE`] records.
    ///
    /// # Errors
    /// The file cannot be removed.
    pub fn remove_file(directory: &Path) -> std::io::Result<()> {
        debug_assert!(BALLOT_FILE.starts_with(identity::IDENTITY_FILE));
        durable::remove_if_exists(&directory.join(BALLOT_FILE))
    }

    /// Returns this node's next action. `received` has the ballots of the waiting nodes, which may include this one, and
    /// `expected` is the number of grants needed to form the cluster.
    pub fn next_action(&self, received: &[Self], expected: usize) -> BallotAction {
        let mut others: BTreeMap<u64, Self> = BTreeMap::new();
        for other in received.iter().filter(|other| other.own.node != self.own.node) {
            let newest = others.entry(other.own.node).or_insert(*other);
            if other.own.round >= newest.own.round {
                *newest = *other;
            }
        }
        let is_alive = |candidate: FounderCandidate| {
            others.get(&candidate.node).is_some_and(|other| other.own.round == candidate.round)
        };
        let has_withdrawn = |candidate: FounderCandidate| {
            others.get(&candidate.node).is_some_and(|other| other.own.round > candidate.round)
        };
        let all = || std::iter::once(self).chain(others.values());
        let grants = || all().filter_map(|ballot| ballot.granted);

        if self.granted == Some(self.own) && grants().filter(|granted| *granted == self.own).count() >= expected {
            return BallotAction::Form;
        }
        if self.granted.is_some_and(has_withdrawn) {
            return BallotAction::Change(Self { granted: None, ..*self });
        }
        // Of two candidates with grants, the one with the higher id withdraws.
        let granted_to_lower = grants().any(|granted| granted.node < self.own.node && is_alive(granted));
        if granted_to_lower && grants().any(|granted| granted == self.own) {
            let own = FounderCandidate { round: self.own.round + 1, ..self.own };
            return BallotAction::Change(Self { own, granted: self.granted.filter(|granted| *granted != self.own) });
        }
        if self.granted.is_none() && all().count() >= expected {
            return BallotAction::Change(Self { granted: all().map(|ballot| ballot.own).min(), ..*self });
        }
        BallotAction::Wait
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};

    use super::*;

    /// Simulated waiting nodes, the ballots that each received since its last step, and those that formed a cluster.
    struct ElectionSimulation {
        ballots: Vec<FormationBallot>,
        received: Vec<Vec<FormationBallot>>,
        formed: Vec<usize>,
        expected: usize,
    }

    impl ElectionSimulation {
        fn new(nodes: usize, expected: usize) -> Self {
            let ballots = (0..nodes).map(|node| FormationBallot::new(node as u64)).collect();
            Self { ballots, received: vec![Vec::new(); nodes], formed: Vec::new(), expected }
        }

        fn step(&mut self, node: usize, is_cut_off: bool) {
            match self.ballots[node].next_action(&std::mem::take(&mut self.received[node]), self.expected) {
                BallotAction::Wait => {}
                BallotAction::Change(ballot) => self.ballots[node] = ballot,
                // It was killed before it could begin.
                BallotAction::Form if is_cut_off => {}
                BallotAction::Form => self.formed.push(node),
            }
        }

        /// Every waiting node reads all current ballots and takes a step.
        fn run_round(&mut self) {
            for node in (0..self.ballots.len()).filter(|node| !self.formed.contains(node)).collect::<Vec<_>>() {
                let is_waiting = |other: &usize| !self.formed.contains(other);
                self.received[node] =
                    (0..self.ballots.len()).filter(is_waiting).map(|other| self.ballots[other]).collect();
                self.step(node, false);
            }
        }
    }

    #[test]
    fn exactly_one_node_forms_the_cluster_despite_delays_and_crashes() {
        for seed in 0..cairn_storage_testing::default_or_full(1_000, 4_000) {
            let random = &mut StdRng::seed_from_u64(seed);
            let nodes = random.random_range(2..=6);
            let mut world = ElectionSimulation::new(nodes, random.random_range(nodes / 2 + 1..=nodes));
            for _ in 0..random.random_range(0..80) {
                let waiting: Vec<usize> = (0..nodes).filter(|node| !world.formed.contains(node)).collect();
                let node = *waiting.choose(random).unwrap();
                let other = *waiting.choose(random).unwrap();
                match random.random_range(0..10) {
                    // The received ballots may be stale by the time the node acts.
                    0..6 => world.received[node].push(world.ballots[other]),
                    6..9 => world.step(node, random.random_bool(0.5)),
                    _ => world.received[node].clear(),
                }
                if waiting.len() == 1 {
                    break;
                }
            }
            for _ in 0..20 * nodes {
                world.run_round();
            }
            assert_eq!(world.formed.len(), 1, "seed {seed}: {:?}", world.ballots);
        }
    }

    #[test]
    fn a_grant_survives_a_restart_and_goes_to_one_candidate() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("disk");
        let mut ballot = FormationBallot::load_or_create(&directory).unwrap();
        assert_eq!(FormationBallot::load_or_create(&directory).unwrap(), ballot);
        let low = FormationBallot::new(1);
        let lower = FormationBallot::new(0);
        ballot.own.node = 2;
        let BallotAction::Change(granting) = ballot.next_action(&[low], 2) else { panic!("it grants nobody") };
        assert_eq!(granting.granted, Some(low.own));
        granting.save(&directory).unwrap();
        let after = FormationBallot::load_or_create(&directory).unwrap();
        assert_eq!((after, after.next_action(&[low, lower], 2)), (granting, BallotAction::Wait));
        let withdrawn = FormationBallot { own: FounderCandidate { node: 1, round: 1 }, granted: None };
        assert_eq!(
            after.next_action(&[withdrawn, lower], 2),
            BallotAction::Change(FormationBallot { granted: None, ..granting })
        );
        assert!(matches!(identity::inspect_directory(&directory).unwrap(), identity::DirectoryContents::Empty));
        FormationBallot::remove_file(&directory).unwrap();
        assert_ne!(FormationBallot::load_or_create(&directory).unwrap(), granting);
    }
}
