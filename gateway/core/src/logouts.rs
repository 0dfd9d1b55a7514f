//! The console logins that were ended on this gateway before they expired.
//!
//! # Invariants
//! - A logout is never forgotten before its login expires.
//! - Each user has a bound of their own. Past it, more of that user's logins end, and never fewer.

use std::collections::{BTreeSet, HashMap};

use cairn_storage_base::types::{UnixMillis, UserId};
use parking_lot::RwLock;

/// The number of logouts that are recorded individually for one user.
const MAX_REVOCATIONS_PER_USER: usize = 256;

/// How often the records of users whose ended logins have all expired are removed, in milliseconds.
const PRUNE_INTERVAL_MS: u64 = 60_000;

/// Identifies one console login. Ordered by expiry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginId {
    pub expires_ms: UnixMillis,
    pub random: [u8; 16],
}

/// The ended logins of all users.
#[derive(Default)]
pub struct RevokedLogins(RwLock<RevocationTable>);

#[derive(Default)]
struct RevocationTable {
    by_user: HashMap<UserId, UserRevocations>,
    pruned_at_ms: UnixMillis,
}

#[derive(Default)]
struct UserRevocations {
    logins: BTreeSet<LoginId>,
    /// All logins of the user that expire at or before this time have ended. It covers those that left `logins`.
    revoked_through_ms: UnixMillis,
}

impl RevokedLogins {
    /// Ends a login of `user`.
    pub fn revoke(&self, user: UserId, login: LoginId, now_ms: UnixMillis) {
        let mut state = self.0.write();
        if state.pruned_at_ms.abs_diff(now_ms) >= PRUNE_INTERVAL_MS {
            state.by_user.retain(|_, revoked| revoked.logins.last().is_some_and(|last| last.expires_ms > now_ms));
            state.pruned_at_ms = now_ms;
        }
        let revoked = state.by_user.entry(user).or_default();
        revoked.logins.insert(login);
        if revoked.logins.len() > MAX_REVOCATIONS_PER_USER
            && let Some(oldest) = revoked.logins.pop_first()
        {
            revoked.revoked_through_ms = revoked.revoked_through_ms.max(oldest.expires_ms);
        }
    }

    /// Whether an unexpired login of `user` has ended.
    pub fn is_revoked(&self, user: UserId, login: LoginId) -> bool {
        let is_revoked = |revoked: &UserRevocations| {
            login.expires_ms <= revoked.revoked_through_ms || revoked.logins.contains(&login)
        };
        self.0.read().by_user.get(&user).is_some_and(is_revoked)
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
    fn exceeding_the_limit_revokes_only_the_same_users_older_logins() {
        let revoked_logins = RevokedLogins::default();
        (10..1_000).for_each(|expires_ms| revoked_logins.revoke(BEN, login(expires_ms), 0));
        assert_eq!(revoked_logins.0.read().by_user[&BEN].logins.len(), MAX_REVOCATIONS_PER_USER);
        assert!((1..1_000).all(|expires_ms| revoked_logins.is_revoked(BEN, login(expires_ms))));
        assert!(!revoked_logins.is_revoked(BEN, login(1_000)) && !revoked_logins.is_revoked(ANNA, login(10)));
    }

    #[test]
    fn a_user_is_forgotten_once_all_ended_logins_have_expired() {
        let revoked_logins = RevokedLogins::default();
        revoked_logins.revoke(ANNA, login(PRUNE_INTERVAL_MS), 0);
        revoked_logins.revoke(BEN, login(PRUNE_INTERVAL_MS + 1), 0);
        revoked_logins.revoke(BEN, login(PRUNE_INTERVAL_MS + 2), PRUNE_INTERVAL_MS);
        assert_eq!(revoked_logins.0.read().by_user.keys().collect::<Vec<_>>(), [&BEN]);
        assert!(revoked_logins.is_revoked(BEN, login(PRUNE_INTERVAL_MS + 1)));
    }
}
