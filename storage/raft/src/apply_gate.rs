//! Pauses a state machine at one exact log entry: so that a replica with damaged metadata can read this replica's
//! state, or so that a backup can capture all groups at one moment. Each purpose has its own pause.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A pause of the state machine expires this long after the repair that needs it last renewed it.
pub(super) const PAUSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Decides which log entries a state machine may apply now, by holding back those after a pause.
#[derive(Default)]
pub(crate) struct ApplyGate {
    state: Mutex<ApplyGateState>,
    changed: Notify,
}

#[derive(Default)]
struct ApplyGateState {
    /// The index of the last entry that was allowed to be applied.
    last_allowed: u64,
    repair: Option<ApplyPause>,
    export: Option<ApplyPause>,
}

struct ApplyPause {
    holder: u64,
    /// The index of the last entry that may be applied during the pause.
    limit: u64,
    expires_at: Instant,
}

impl ApplyGate {
    /// Allows the entry at `index` to be applied, or returns the expiry time of the pause that blocks it.
    pub(crate) fn allow_apply_unless_paused(&self, index: u64) -> Result<(), Instant> {
        let mut state = self.state.lock();
        let mut pauses = state.repair.iter().chain(&state.export);
        if let Some(pause) = pauses.find(|pause| index > pause.limit && Instant::now() < pause.expires_at) {
            return Err(pause.expires_at);
        }
        state.last_allowed = index;
        Ok(())
    }

    /// Waits until the entry may be applied.
    pub(crate) async fn wait_until_apply_allowed(&self, index: u64) {
        loop {
            let changed = self.changed.notified();
            let Err(expires_at) = self.allow_apply_unless_paused(index) else { return };
            let _ = tokio::time::timeout_at(expires_at, changed).await;
        }
    }

    /// Starts or renews a pause after entry `limit`, or after the last admitted entry if that is later. `holder`
    /// identifies the repair that needs the pause. Returns the index of the last entry to be applied, or `None` while
    /// another holder has a pause.
    pub(super) fn pause_for_repair(&self, holder: u64, limit: u64) -> Option<u64> {
        let mut state = self.state.lock();
        let limit = limit.max(state.last_allowed);
        self.pause_unless_held_by_other(
            &mut state.repair,
            ApplyPause { holder, limit, expires_at: Instant::now() + PAUSE_TIMEOUT },
        )
    }

    /// Starts or renews the pause of an export, as [`Self::pause_for_repair`] does that of a repair.
    pub(crate) fn pause_for_export(&self, holder: u64, limit: u64, timeout: Duration) -> Option<u64> {
        let mut state = self.state.lock();
        let limit = limit.max(state.last_allowed);
        self.pause_unless_held_by_other(
            &mut state.export,
            ApplyPause { holder, limit, expires_at: Instant::now() + timeout },
        )
    }

    fn pause_unless_held_by_other(&self, slot: &mut Option<ApplyPause>, new: ApplyPause) -> Option<u64> {
        if slot.as_ref().is_some_and(|pause| pause.holder != new.holder && Instant::now() < pause.expires_at) {
            return None;
        }
        let limit = slot.insert(new).limit;
        self.changed.notify_waiters();
        Some(limit)
    }

    /// Whether an entry after `index` was allowed to be applied.
    pub(crate) fn has_allowed_entry_after(&self, index: u64) -> bool {
        self.state.lock().last_allowed > index
    }

    /// Ends the pause that the export `holder` started.
    pub(crate) fn resume_after_export(&self, holder: u64) {
        self.state.lock().export.take_if(|pause| holder == pause.holder);
        self.changed.notify_waiters();
    }

    /// Ends the pause that the repair `holder` started, or any pause if `holder` is `None`.
    pub(crate) fn resume(&self, holder: Option<u64>) {
        let mut state = self.state.lock();
        state.repair.take_if(|pause| holder.is_none_or(|holder| holder == pause.holder));
        state.export.take_if(|_| holder.is_none());
        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_has_one_holder_can_be_moved_and_expires() {
        let gate = ApplyGate::default();
        gate.wait_until_apply_allowed(5).await;
        assert_eq!((gate.pause_for_repair(1, 0), gate.pause_for_repair(2, 0)), (Some(5), None));
        assert!(gate.allow_apply_unless_paused(6).is_err());
        assert_eq!(gate.pause_for_repair(1, 6), Some(6));
        gate.resume(Some(2));
        assert!(gate.allow_apply_unless_paused(6).is_ok() && gate.allow_apply_unless_paused(7).is_err());
        let paused = Instant::now();
        gate.wait_until_apply_allowed(7).await;
        assert!(paused.elapsed() >= PAUSE_TIMEOUT);
        assert_eq!(gate.pause_for_repair(2, 0), Some(7));
        gate.resume(Some(2));
        assert!(gate.allow_apply_unless_paused(8).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn the_pauses_of_a_repair_and_an_export_neither_refuse_nor_end_each_other() {
        let gate = ApplyGate::default();
        let timeout = Duration::from_secs(1);
        gate.wait_until_apply_allowed(5).await;
        assert_eq!((gate.pause_for_repair(1, 6), gate.pause_for_export(1, 0, timeout)), (Some(6), Some(5)));
        assert_eq!(gate.pause_for_export(2, 0, timeout), None);
        gate.resume(Some(1));
        gate.resume_after_export(2);
        assert!(gate.allow_apply_unless_paused(6).is_err() && !gate.has_allowed_entry_after(5));
        assert_eq!(gate.pause_for_repair(1, 6), Some(6));
        gate.resume_after_export(1);
        assert!(
            gate.allow_apply_unless_paused(6).is_ok()
                && gate.allow_apply_unless_paused(7).is_err()
                && gate.has_allowed_entry_after(5)
        );
        assert_eq!(gate.pause_for_export(2, 0, timeout), Some(6));
        gate.resume(None);
        assert!(gate.allow_apply_unless_paused(7).is_ok());
    }
}
