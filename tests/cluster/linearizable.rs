//! Linearizability checker: decides whether a key's history can be explained by requests that took effect one at a
//! time, each between its call and its response. Uses the search of Wing and Gong with Lowe's memoization: each pair of
//! a set of applied requests and the resulting value is visited once.

use std::collections::HashSet;
use std::hash::Hash;
use std::time::Duration;

use super::history::{KeyAction, KeyActionOutcome, KeyEvent};

/// Maximum number of memoized states. A history that needs more fails the test.
const MAX_STATES: usize = 4_000_000;

/// A request, as the search sees it.
pub trait LinearizableRequest {
    /// The state of a key. The default is an absent key.
    type State: Clone + Default + Eq + Hash;

    fn called_at(&self) -> Duration;

    /// Returns the response time, or `None` if no response arrived.
    fn returned_at(&self) -> Option<Duration>;

    /// Returns the state after applying the request to `before`, or `None` if its outcome is impossible in that state.
    fn apply_to(&self, before: &Self::State) -> Option<Self::State>;
}

impl LinearizableRequest for KeyEvent {
    type State = u64;

    fn called_at(&self) -> Duration {
        self.called_at
    }

    fn returned_at(&self) -> Option<Duration> {
        (self.outcome != KeyActionOutcome::Unknown).then_some(self.returned_at)
    }

    fn apply_to(&self, &value: &u64) -> Option<u64> {
        let is_condition_met = match self.action {
            KeyAction::Create(_) => value == 0,
            KeyAction::Replace(expected, _) => value == expected,
            KeyAction::Read | KeyAction::Write(_) | KeyAction::Delete => true,
        };
        let after = match self.action {
            KeyAction::Read => value,
            KeyAction::Write(new) | KeyAction::Create(new) | KeyAction::Replace(_, new) => new,
            KeyAction::Delete => 0,
        };
        match self.outcome {
            KeyActionOutcome::Observed(seen) => (seen == value).then_some(value),
            KeyActionOutcome::Listed => (value != 0).then_some(value),
            KeyActionOutcome::Succeeded | KeyActionOutcome::Unknown => is_condition_met.then_some(after),
            KeyActionOutcome::ConditionFailed => (!is_condition_met).then_some(value),
        }
    }
}

/// A bit set of request indexes.
#[derive(Clone, PartialEq, Eq, Hash)]
struct RequestSet(Vec<u64>);

impl RequestSet {
    fn contains(&self, number: usize) -> bool {
        self.0[number / 64] >> (number % 64) & 1 == 1
    }

    fn with_request(&self, number: usize) -> Self {
        let mut set = self.clone();
        set.0[number / 64] |= 1 << (number % 64);
        set
    }
}

/// Returns `Ok` if the history is linearizable, otherwise the largest number of events that could be explained.
pub fn check_key_history(events: &[KeyEvent]) -> Result<(), usize> {
    // A read without a response carries no information.
    let is_informative =
        |event: &&KeyEvent| !(event.outcome == KeyActionOutcome::Unknown && event.action == KeyAction::Read);
    let mut events: Vec<KeyEvent> = events.iter().filter(is_informative).copied().collect();
    events.sort_by_key(|event| event.called_at);
    // First assume that unacknowledged writes that no one observed never happened, which is usually true. Each one
    // would double the search space, and a fault can leave many.
    let likely: Vec<KeyEvent> = events.iter().filter(|event| is_observed(event, &events)).copied().collect();
    find_linearization(&likely).or_else(|_| find_linearization(&events))
}

/// Returns whether an event is known to have happened, or its value was observed.
fn is_observed(event: &KeyEvent, events: &[KeyEvent]) -> bool {
    let (KeyAction::Write(written) | KeyAction::Create(written) | KeyAction::Replace(_, written)) = event.action else {
        return true;
    };
    let observes = |other: &KeyEvent| match (other.action, other.outcome) {
        (_, KeyActionOutcome::Observed(seen)) => seen == written,
        (KeyAction::Replace(expected, _), KeyActionOutcome::Succeeded) => expected == written,
        _ => false,
    };
    event.outcome != KeyActionOutcome::Unknown || events.iter().any(observes)
}

/// Like [`check_key_history`], for any kind of request. `events` must be sorted by call time.
pub fn find_linearization<E: LinearizableRequest>(events: &[E]) -> Result<(), usize> {
    let completed = events.iter().filter_map(E::returned_at).count();
    let mut visited = HashSet::new();
    let mut max_explained = 0;
    let mut stack = vec![(RequestSet(vec![0; events.len() / 64 + 1]), E::State::default(), 0usize, 0usize)];
    while let Some((applied, state, first, explained)) = stack.pop() {
        max_explained = max_explained.max(explained);
        assert!(visited.len() < MAX_STATES, "the search exceeded its state limit after {explained} events");
        if explained == completed {
            return Ok(());
        }
        // Any request called before the earliest pending response may be next.
        let mut earliest = Duration::MAX;
        for (number, event) in events.iter().enumerate().skip(first).filter(|(number, _)| !applied.contains(*number)) {
            if event.called_at() > earliest {
                break;
            }
            earliest = earliest.min(event.returned_at().unwrap_or(Duration::MAX));
            let has_response = event.returned_at().is_some();
            // A request without a response that changes nothing here can be treated as not applied yet.
            let Some(after) = event.apply_to(&state).filter(|after| has_response || *after != state) else { continue };
            let next = applied.with_request(number);
            let from = (first..events.len()).find(|number| !next.contains(*number)).unwrap_or(events.len());
            if visited.insert((next.clone(), after.clone())) {
                stack.push((next, after, from, explained + usize::from(has_response)));
            }
        }
    }
    Err(max_explained)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn event(called_at: u64, returned_at: u64, action: KeyAction, outcome: KeyActionOutcome) -> KeyEvent {
        let called_at = Duration::from_millis(called_at);
        let returned_at = Duration::from_millis(returned_at);
        KeyEvent { action, outcome, called_at, returned_at }
    }

    #[test]
    fn a_stale_read_is_detected() {
        let write = event(0, 1, KeyAction::Write(1), KeyActionOutcome::Succeeded);
        let newer = event(2, 3, KeyAction::Write(2), KeyActionOutcome::Succeeded);
        assert!(
            check_key_history(&[write, newer, event(4, 5, KeyAction::Read, KeyActionOutcome::Observed(2))]).is_ok()
        );
        assert_eq!(
            check_key_history(&[write, newer, event(4, 5, KeyAction::Read, KeyActionOutcome::Observed(1))]),
            Err(2)
        );
        // While the newer write is in flight either value is valid, but not the older one after the newer.
        let slow = event(2, 9, KeyAction::Write(2), KeyActionOutcome::Succeeded);
        let old = |at| event(at, at, KeyAction::Read, KeyActionOutcome::Observed(1));
        let new = |at| event(at, at, KeyAction::Read, KeyActionOutcome::Observed(2));
        assert!(check_key_history(&[write, slow, old(4), new(5)]).is_ok());
        assert!(check_key_history(&[write, slow, new(4), old(5)]).is_err());
    }

    #[test]
    fn a_lost_write_is_detected() {
        let write = event(0, 1, KeyAction::Write(1), KeyActionOutcome::Succeeded);
        assert!(check_key_history(&[write, event(2, 3, KeyAction::Read, KeyActionOutcome::Observed(0))]).is_err());
        let delete = event(1, 4, KeyAction::Delete, KeyActionOutcome::Unknown);
        assert!(
            check_key_history(&[write, delete, event(2, 3, KeyAction::Read, KeyActionOutcome::Observed(0))]).is_ok()
        );
    }

    #[test]
    fn two_successful_creates_of_one_key_are_detected() {
        let first = event(0, 5, KeyAction::Create(1), KeyActionOutcome::Succeeded);
        assert!(
            check_key_history(&[first, event(0, 5, KeyAction::Create(2), KeyActionOutcome::ConditionFailed)]).is_ok()
        );
        assert!(check_key_history(&[first, event(0, 5, KeyAction::Create(2), KeyActionOutcome::Succeeded)]).is_err());
        assert!(
            check_key_history(&[first, event(6, 7, KeyAction::Replace(1, 3), KeyActionOutcome::Succeeded)]).is_ok()
        );
        assert!(
            check_key_history(&[first, event(6, 7, KeyAction::Replace(2, 3), KeyActionOutcome::Succeeded)]).is_err()
        );
    }

    #[test]
    fn a_write_without_a_response_may_take_effect_late_or_never() {
        let unknown = event(0, 1, KeyAction::Write(1), KeyActionOutcome::Unknown);
        let reads = [
            event(2, 3, KeyAction::Read, KeyActionOutcome::Observed(0)),
            event(4, 5, KeyAction::Read, KeyActionOutcome::Observed(1)),
            event(6, 7, KeyAction::Read, KeyActionOutcome::Observed(1)),
        ];
        assert!(check_key_history(&[unknown, reads[0], reads[1], reads[2]]).is_ok());
        assert!(check_key_history(&[unknown, reads[0]]).is_ok());
        assert!(
            check_key_history(&[
                unknown,
                event(2, 3, KeyAction::Read, KeyActionOutcome::Observed(1)),
                event(4, 5, KeyAction::Read, KeyActionOutcome::Observed(0))
            ])
            .is_err()
        );
    }

    #[test]
    fn an_unobserved_write_counts_if_another_outcome_implies_it() {
        let unknown = event(0, 1, KeyAction::Create(1), KeyActionOutcome::Unknown);
        let refused = event(2, 3, KeyAction::Create(2), KeyActionOutcome::ConditionFailed);
        let rest = [
            event(4, 5, KeyAction::Delete, KeyActionOutcome::Succeeded),
            event(6, 7, KeyAction::Read, KeyActionOutcome::Observed(0)),
        ];
        assert!(check_key_history(&[unknown, refused, rest[0], rest[1]]).is_ok());
        assert!(check_key_history(&[refused, rest[0], rest[1]]).is_err());
    }

    #[test]
    fn many_unobserved_writes_do_not_blow_up_the_search() {
        let unknown = (1..=200).map(|value| event(0, 1, KeyAction::Write(value), KeyActionOutcome::Unknown));
        let known = (0..50).flat_map(|number| {
            let at = 10 * number;
            let value = 1000 + number;
            [
                event(at, at + 4, KeyAction::Write(value), KeyActionOutcome::Succeeded),
                event(at + 1, at + 5, KeyAction::Read, KeyActionOutcome::Observed(value)),
                event(at + 2, at + 3, KeyAction::Create(2000 + number), KeyActionOutcome::ConditionFailed),
            ]
        });
        let before = event(0, 1, KeyAction::Write(999), KeyActionOutcome::Succeeded);
        assert_eq!(check_key_history(&unknown.chain([before]).chain(known).collect::<Vec<_>>()), Ok(()));
    }

    proptest! {
        /// A sequential history is linearizable, however widely its calls and responses overlap.
        #[test]
        fn a_sequential_history_is_linearizable(
            steps in proptest::collection::vec((0u8..5, 0u64..30, 0u64..30, 0u8..10), 1..60)
        ) {
            let mut value = 0;
            let mut events = Vec::new();
            for (number, (kind, before, behind, unknown)) in steps.into_iter().enumerate() {
                let new = number as u64 + 1;
                let at = 100 + number as u64 * 10;
                let action = match kind {
                    0 => KeyAction::Read,
                    1 => KeyAction::Write(new),
                    2 => KeyAction::Create(new),
                    3 => KeyAction::Replace(value.max(1), new),
                    _ => KeyAction::Delete,
                };
                let (outcome, after) = match action {
                    KeyAction::Read => (KeyActionOutcome::Observed(value), value),
                    KeyAction::Create(_) if value != 0 => (KeyActionOutcome::ConditionFailed, value),
                    KeyAction::Replace(expected, _) if value != expected => (KeyActionOutcome::ConditionFailed, value),
                    KeyAction::Delete => (KeyActionOutcome::Succeeded, 0),
                    _ => (KeyActionOutcome::Succeeded, new),
                };
                value = after;
                let outcome = if unknown == 0 && outcome != KeyActionOutcome::ConditionFailed { KeyActionOutcome::Unknown } else { outcome };
                events.push(event(at - before, at + behind, action, outcome));
            }
            prop_assert_eq!(check_key_history(&events), Ok(()));
        }
    }
}
