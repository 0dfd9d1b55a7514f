//! The [checker](crate::cluster::linearizable)'s model of a key in a versioned bucket with Object Lock: a stack of
//! versions, each with a tag and a legal hold, all under `GOVERNANCE` retention.

use std::time::Duration;

use crate::cluster::linearizable::{LinearizableRequest, find_linearization};

/// The value of delete markers. Every other version is identified by its value, which is unique within a history.
pub const DELETE_MARKER: u64 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionAction {
    Put(u64),
    /// Adds a delete marker if this version is current.
    DeleteIf(u64),
    Remove {
        value: u64,
        bypass: bool,
    },
    Hold {
        value: u64,
        on: bool,
    },
    /// Tags are unique in a history; 0 is none.
    Tag {
        value: u64,
        tag: u64,
    },
    ReadCurrent,
    Read(u64),
    ReadTag(u64),
    List,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionOutcome {
    Succeeded,
    /// A value, or a tag.
    Observed(u64),
    /// Newest first.
    Listed(Vec<u64>),
    /// The version does not exist, or the condition failed.
    Missing,
    Locked,
}

/// One request. Without a response it may take effect at any time after its call, or never.
#[derive(Debug, Clone)]
pub struct VersionEvent {
    pub action: VersionAction,
    pub called_at: Duration,
    pub response: Option<(Duration, VersionOutcome)>,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct LockableVersion {
    value: u64,
    tag: u64,
    is_held: bool,
}

impl VersionAction {
    /// `versions` are oldest first.
    fn apply(self, versions: &mut Vec<LockableVersion>) -> VersionOutcome {
        let current = versions.last().map(|version| version.value).filter(|value| *value != DELETE_MARKER);
        let index = self.target_version().and_then(|value| versions.iter().position(|version| version.value == value));
        match (self, index) {
            (Self::Put(value), _) => versions.push(LockableVersion { value, ..LockableVersion::default() }),
            (Self::DeleteIf(value), _) if current == Some(value) => versions.push(LockableVersion::default()),
            (Self::Remove { bypass, .. }, Some(index)) if versions[index].is_held || !bypass => {
                return VersionOutcome::Locked;
            }
            (Self::Remove { value, .. }, _) => versions.retain(|version| version.value != value),
            (Self::Hold { on, .. }, Some(index)) => versions[index].is_held = on,
            (Self::Tag { tag, .. }, Some(index)) => versions[index].tag = tag,
            (Self::ReadCurrent, _) => return current.map_or(VersionOutcome::Missing, VersionOutcome::Observed),
            (Self::Read(value), Some(_)) => return VersionOutcome::Observed(value),
            (Self::ReadTag(_), Some(index)) => return VersionOutcome::Observed(versions[index].tag),
            (Self::List, _) => {
                return VersionOutcome::Listed(versions.iter().rev().map(|version| version.value).collect());
            }
            _ => return VersionOutcome::Missing,
        }
        VersionOutcome::Succeeded
    }

    /// Returns the version that the action addresses by id, if any.
    pub fn target_version(self) -> Option<u64> {
        match self {
            Self::Remove { value, .. } | Self::Hold { value, .. } | Self::Tag { value, .. } => Some(value),
            Self::Read(value) | Self::ReadTag(value) => Some(value),
            Self::Put(_) | Self::DeleteIf(_) | Self::ReadCurrent | Self::List => None,
        }
    }
}

impl LinearizableRequest for VersionEvent {
    type State = Vec<LockableVersion>;

    fn called_at(&self) -> Duration {
        self.called_at
    }

    fn returned_at(&self) -> Option<Duration> {
        self.response.as_ref().map(|(returned, _)| *returned)
    }

    fn apply_to(&self, before: &Self::State) -> Option<Self::State> {
        let mut versions = before.clone();
        let outcome = self.action.apply(&mut versions);
        self.response.as_ref().is_none_or(|(_, observed)| *observed == outcome).then_some(versions)
    }
}

/// Returns `Ok` if the history is linearizable, otherwise the largest number of events that could be explained. The
/// last event must be a listing.
pub fn check_version_history(events: &[VersionEvent]) -> Result<(), usize> {
    let is_observed = |written: u64| {
        events.iter().any(|event| match &event.response {
            Some((_, VersionOutcome::Observed(seen))) => *seen == written,
            Some((_, VersionOutcome::Listed(seen))) => seen.contains(&written),
            _ => false,
        })
    };
    // A version or a tag that was neither acknowledged nor ever seen explains nothing, and would double the search.
    let matters = |event: &&VersionEvent| match event.action {
        VersionAction::Put(written) | VersionAction::Tag { tag: written, .. } => {
            event.response.is_some() || is_observed(written)
        }
        _ => true,
    };
    let mut events: Vec<VersionEvent> = events.iter().filter(matters).cloned().collect();
    events.sort_by_key(|event| event.called_at);
    find_linearization(&events)
}

#[cfg(test)]
mod tests {
    use super::VersionAction::*;
    use super::VersionOutcome::*;
    use super::*;

    /// Checks a history of two puts followed by `steps`, all sequential.
    fn is_linearizable(steps: &[(VersionAction, Option<VersionOutcome>)]) -> bool {
        let steps = [(Put(1), Some(Succeeded)), (Put(2), Some(Succeeded))].into_iter().chain(steps.iter().cloned());
        let event = |((action, outcome), at): ((VersionAction, Option<VersionOutcome>), u64)| {
            let called_at = Duration::from_secs(at);
            VersionEvent { action, called_at, response: outcome.map(|outcome| (called_at, outcome)) }
        };
        check_version_history(&steps.zip(0..).map(event).collect::<Vec<_>>()).is_ok()
    }

    #[test]
    fn lost_duplicated_or_reordered_versions_are_detected() {
        assert!(is_linearizable(&[(List, Some(Listed(vec![2, 1])))]));
        for listing in [vec![2], vec![1, 2], vec![2, 2, 1], vec![DELETE_MARKER, 2, 1]] {
            assert!(!is_linearizable(&[(List, Some(Listed(listing)))]));
        }
    }

    #[test]
    fn the_deletion_of_a_locked_version_is_detected() {
        let hold = Hold { value: 2, on: true };
        let remove = Remove { value: 2, bypass: true };
        assert!(is_linearizable(&[(remove, Some(Succeeded)), (ReadCurrent, Some(Observed(1)))]));
        assert!(!is_linearizable(&[(Remove { value: 2, bypass: false }, Some(Succeeded))]));
        assert!(!is_linearizable(&[(hold, Some(Succeeded)), (remove, Some(Succeeded))]));
        assert!(!is_linearizable(&[(hold, Some(Succeeded)), (remove, None), (Read(2), Some(Missing))]));
    }

    #[test]
    fn a_stale_tag_and_an_ignored_delete_condition_are_detected() {
        assert!(!is_linearizable(&[(Tag { value: 1, tag: 9 }, Some(Succeeded)), (ReadTag(1), Some(Observed(0)))]));
        assert!(!is_linearizable(&[(DeleteIf(1), Some(Succeeded))]));
        assert!(is_linearizable(&[(DeleteIf(2), Some(Succeeded)), (ReadCurrent, Some(Missing))]));
    }

    #[test]
    fn a_put_without_a_response_creates_at_most_one_version() {
        let listed = |values| is_linearizable(&[(Put(3), None), (List, Some(Listed(values)))]);
        assert!(listed(vec![2, 1]) && listed(vec![3, 2, 1]) && !listed(vec![3, 3, 2, 1]));
    }
}
