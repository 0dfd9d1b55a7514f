//! The console logins that were ended on this gateway before they expired.
//!
//! # Invariants
//! - A logout is never forgotten before its login expires.
//! - Each user has a bound of their own. Past it, more of that user's logins end, and never fewer.

use std::collections::{BTreeSet, HashMap};

use cairn_storage_base::types::{UnixMillis, UserId};
use parking_lot::RwLock;

/// The number of logouts that are recorded individually for one user.
const MAX_LOGOUTS_PER_USER: usize = 256;

/// How often the records of users whose ended logins have all expired are removed, in milliseconds.
const SWEEP_INTERVAL_MS: u64 = 60_000;

/// Identifies one console login. Ordered by expiry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginId {
    pub expires_ms: UnixMillis,
    pub random: [u8; 16],
}

/// The ended logins of all users.
#[derive(Default)]
pub struct Logouts(RwLock<State>);

#[derive(Default)]
struct State {
    by_user: HashMap<UserId, UserLogouts>,
    swept_ms: UnixMillis,
}

#[derive(Default)]
struct UserLogouts {
    logins: BTreeSet<LoginId>,
    /// All logins of the user that expire at or before this time have ended. It covers those that left `logins`.
    all_through_ms: UnixMillis,
}

impl Logouts {
    /// Ends a login of `user`.
    pub fn record(&self, user: UserId, login: LoginId, now_ms: UnixMillis) {
        let mut state = self.0.write();
        if state.swept_ms.abs_diff(now_ms) >= SWEEP_INTERVAL_MS {
            state.by_user.retain(|_, ended| ended.logins.last().is_some_and(|last| last.expires_ms > now_ms));
            state.swept_ms = now_ms;
        }
        let ended = state.by_user.entry(user).or_default();
        ended.logins.insert(login);
        if ended.logins.len() > MAX_LOGOUTS_PER_USER
            && let Some(oldest) = ended.logins.pop_first()
        {
            ended.all_through_ms = ended.all_through_ms.max(oldest.expires_ms);
        }
    }

    /// Whether an unexpired login of `user` has ended.
    pub fn contains(&self, user: UserId, login: LoginId) -> bool {
        let has_ended = |ended: &UserLogouts| login.expires_ms <= ended.all_through_ms || ended.logins.contains(&login);
        self.0.read().by_user.get(&user).is_some_and(has_ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANNA: UserId = UserId([1; 16]);
    const BEN: UserId = UserId([2; 16]);

    fn login(expires_ms: u64) -> LoginId {
        LoginId { expires_ms, random: [0; 16] }
    }

    #[test]
    fn past_the_bound_only_the_same_users_older_logins_end() {
        let logouts = Logouts::default();
        (10..1_000).for_each(|expires_ms| logouts.record(BEN, login(expires_ms), 0));
        assert_eq!(logouts.0.read().by_user[&BEN].logins.len(), MAX_LOGOUTS_PER_USER);
        assert!((1..1_000).all(|expires_ms| logouts.contains(BEN, login(expires_ms))));
        assert!(!logouts.contains(BEN, login(1_000)) && !logouts.contains(ANNA, login(10)));
    }

    #[test]
    fn a_user_is_forgotten_once_all_ended_logins_have_expired() {
        let logouts = Logouts::default();
        logouts.record(ANNA, login(SWEEP_INTERVAL_MS), 0);
        logouts.record(BEN, login(SWEEP_INTERVAL_MS + 1), 0);
        logouts.record(BEN, login(SWEEP_INTERVAL_MS + 2), SWEEP_INTERVAL_MS);
        assert_eq!(logouts.0.read().by_user.keys().collect::<Vec<_>>(), [&BEN]);
        assert!(logouts.contains(BEN, login(SWEEP_INTERVAL_MS + 1)));
    }
}
