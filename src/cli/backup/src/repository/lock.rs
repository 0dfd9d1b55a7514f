//! Locks that keep a prune from running together with any other command.
//!
//! A lock is an empty object called `PURPOSE-MACHINE-PID-RANDOM`, so that a full disk can still be locked and pruned. A
//! process writes its lock and then lists the others; of two that race, at least one sees the other. The holder writes
//! its lock again at intervals. A lock's age is measured by the store's clock alone, so machines need not agree on the
//! time, and a holder stops long before others regard its lock as expired.

use cairn_cli_common::errln;
use cairn_storage_base::runtime;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use futures::TryStreamExt;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use tokio_util::task::AbortOnDropHandle;

use super::Repository;
use super::layout::LOCKS_DIR;
use super::medium::{MediumEntry, RepositoryMedium, is_unwritable};

const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// A holder stops if it has not refreshed its lock for this long.
const MAX_UNREFRESHED_TIME: Duration = Duration::from_secs(4 * 60);
/// Other processes remove a lock of this age.
const LOCK_EXPIRY_AGE: Duration = Duration::from_secs(10 * 60);
const LOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The reason for a lock. [`LockPurpose::Prune`] excludes all others, which may run together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LockPurpose {
    Backup,
    Verify,
    Restore,
    Prune,
}

impl LockPurpose {
    fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Verify => "verify",
            Self::Restore => "restore",
            Self::Prune => "prune",
        }
    }

    /// A purpose that only a later release knows excludes all others.
    fn excludes(self, other: &str) -> bool {
        self == Self::Prune || ![Self::Backup, Self::Verify, Self::Restore].map(Self::name).contains(&other)
    }
}

/// A lock on a repository. If it is dropped without [`RepositoryLock::release`], it expires.
pub struct RepositoryLock {
    /// `None` for a reader that cannot write to the repository.
    held: Option<(Arc<HeldLock>, AbortOnDropHandle<()>)>,
}

struct HeldLock {
    medium: RepositoryMedium,
    name: String,
    /// When the last successful refresh began; `None` once the lock was removed. Both clocks are kept, because the
    /// monotonic one stops while a machine is suspended.
    refreshed_at: Mutex<Option<(Instant, SystemTime)>>,
}

/// The fields of a lock's name.
struct LockOwner<'a> {
    purpose: &'a str,
    machine: &'a str,
    pid: i32,
}

impl<'a> LockOwner<'a> {
    fn parse(name: &'a str) -> Option<Self> {
        let [purpose, machine, pid, _] = name.split('-').collect::<Vec<_>>().try_into().ok()?;
        let pid = pid.parse().ok().filter(|pid| *pid > 0)?;
        purpose.bytes().all(|byte| byte.is_ascii_lowercase()).then_some(Self { purpose, machine, pid })
    }

    fn has_exited(&self, this_machine: &str) -> bool {
        self.machine == this_machine
            && Pid::from_raw(self.pid).is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH))
    }
}

impl Repository {
    /// Locks the repository. A verification or a restore that cannot write to it warns and proceeds without a lock,
    /// which is safe because it authenticates everything that it reads.
    ///
    /// # Errors
    /// Another process holds a lock that excludes this one.
    pub async fn lock(&self, purpose: LockPurpose) -> Result<RepositoryLock> {
        let machine = self.machine_id();
        let name = format!("{}-{machine}-{}-{:08x}", purpose.name(), std::process::id(), rand::random::<u32>());
        let held = Arc::new(HeldLock {
            medium: self.medium.clone(),
            name,
            refreshed_at: Mutex::new(Some(read_both_clocks())),
        });
        match self.medium.create_empty_or_touch(&held.object_name()).await {
            Ok(()) => {}
            Err(error) if matches!(purpose, LockPurpose::Verify | LockPurpose::Restore) && is_unwritable(&error) => {
                errln!("warning: {self} is not writable, so it is read without a lock; do not prune it meanwhile");
                return Ok(RepositoryLock { held: None });
            }
            Err(error) => return Err(error.context(format!("cannot lock {self}"))),
        }
        let conflict_check = self.reap_locks_and_reject_conflicts(purpose, &held.name, &machine).await;
        let refresh_task = AbortOnDropHandle::new(runtime::spawn(held.clone().refresh_periodically()));
        let lock = RepositoryLock { held: Some((held, refresh_task)) };
        if let Err(error) = conflict_check {
            lock.release().await;
            return Err(error);
        }
        Ok(lock)
    }

    /// Removes abandoned locks, and fails if a live one excludes `purpose`.
    async fn reap_locks_and_reject_conflicts(&self, purpose: LockPurpose, own_name: &str, machine: &str) -> Result<()> {
        let locks: Vec<MediumEntry> = self.medium.list(LOCKS_DIR).try_collect().await?;
        let own_entry = locks.iter().find(|lock| lock.name == own_name);
        let now_ms =
            own_entry.with_context(|| format!("{self} does not list a lock that was just written"))?.modified_ms;
        for lock in locks.iter().filter(|lock| lock.name != own_name) {
            let Some(holder) = LockOwner::parse(&lock.name) else { continue };
            let age = Duration::from_millis(now_ms.saturating_sub(lock.modified_ms));
            if age >= LOCK_EXPIRY_AGE || holder.has_exited(machine) {
                // Credentials that may not delete can still back up.
                let _ = self.medium.delete(&format!("{LOCKS_DIR}/{}", lock.name)).await;
            } else if purpose.excludes(holder.purpose) {
                bail!(
                    "{self} is locked by a running {} (process {} on {} machine); try again when it has finished. If \
                     it has crashed, its lock expires in {}",
                    holder.purpose,
                    holder.pid,
                    if holder.machine == machine { "this" } else { "another" },
                    humantime::format_duration(Duration::from_secs(LOCK_EXPIRY_AGE.saturating_sub(age).as_secs())),
                );
            }
        }
        Ok(())
    }

    /// Identifies the scope in which this process's id is meaningful: one boot of one kernel, and one PID namespace.
    fn machine_id(&self) -> String {
        let scope = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
            .and_then(|boot| Ok(format!("{boot} {}", std::fs::read_link("/proc/self/ns/pid")?.display())))
            .unwrap_or_else(|_| rand::random::<u128>().to_string());
        hex::encode(&self.keys.keyed_hash(scope.as_bytes())[..8])
    }
}

impl RepositoryLock {
    /// Runs `work`, and stops it if the lock is lost.
    pub async fn run_while_held<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let lost = async {
            loop {
                if let Err(error) = self.ensure_not_lost() {
                    break error;
                }
                tokio::time::sleep(LOCK_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            error = lost => Err(error),
            result = work => result,
        }
    }

    /// Fails if the lock is known to be lost. Sends no request.
    pub(super) fn ensure_not_lost(&self) -> Result<()> {
        self.held.as_ref().map_or(Ok(()), |(held, _)| held.ensure_not_lost())
    }

    /// Fails unless the lock has been held without interruption, and extends it.
    pub(crate) async fn verify_and_extend(&self) -> Result<()> {
        self.held.as_ref().context("the repository is not locked")?.0.refresh().await
    }

    /// Removes the lock. If that fails, it warns, and the lock expires.
    pub async fn release(self) {
        let Some((held, refresh_task)) = self.held else { return };
        drop(refresh_task);
        if let Err(error) = held.medium.delete(&held.object_name()).await {
            errln!("warning: {error:#}; the lock expires in {}", humantime::format_duration(LOCK_EXPIRY_AGE));
        }
    }
}

impl HeldLock {
    fn object_name(&self) -> String {
        format!("{LOCKS_DIR}/{}", self.name)
    }

    fn ensure_not_lost(&self) -> Result<()> {
        let refreshed_at = *self.refreshed_at.lock();
        let (monotonic, wall) =
            refreshed_at.with_context(|| format!("lost the lock on {}: it was removed", self.medium))?;
        ensure!(
            monotonic.elapsed().max(wall.elapsed().unwrap_or_default()) < MAX_UNREFRESHED_TIME,
            "lost the lock on {}: it could not be refreshed for {}",
            self.medium,
            humantime::format_duration(MAX_UNREFRESHED_TIME)
        );
        Ok(())
    }

    async fn refresh(&self) -> Result<()> {
        let started_at = read_both_clocks();
        let locks: Vec<MediumEntry> = self.medium.list(LOCKS_DIR).try_collect().await?;
        if !locks.iter().any(|lock| lock.name == self.name) {
            *self.refreshed_at.lock() = None;
        }
        self.ensure_not_lost()?;
        self.medium.create_empty_or_touch(&self.object_name()).await?;
        // A write that took too long may have come after the lock expired.
        self.ensure_not_lost()?;
        if let Some(refreshed_at) = self.refreshed_at.lock().as_mut() {
            *refreshed_at = started_at;
        }
        Ok(())
    }

    async fn refresh_periodically(self: Arc<Self>) {
        while self.ensure_not_lost().is_ok() {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            // After a failure the next round tries again, until `ensure_not_lost` reports the lock as lost.
            let _ = self.refresh().await;
        }
    }
}

fn read_both_clocks() -> (Instant, SystemTime) {
    (Instant::now(), SystemTime::now())
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::super::testing::RepositoryFixture;
    use super::*;

    #[tokio::test]
    async fn a_prune_excludes_every_other_lock_and_the_others_share() {
        let fixture = RepositoryFixture::new().await;
        let all = [LockPurpose::Backup, LockPurpose::Verify, LockPurpose::Restore, LockPurpose::Prune];
        for (first, second) in all.into_iter().flat_map(|first| all.map(|second| (first, second))) {
            let held = fixture.repository.lock(first).await.unwrap();
            let other = fixture.repository.lock(second).await;
            assert_eq!(other.is_err(), [first, second].contains(&LockPurpose::Prune), "{first:?} {second:?}");
            if let Ok(other) = other {
                other.release().await;
            }
            held.release().await;
            assert!(fixture.list_files(LOCKS_DIR).is_empty());
        }
    }

    #[tokio::test]
    async fn a_lock_of_another_machine_holds_until_it_expires() {
        let fixture = RepositoryFixture::new().await;
        std::fs::create_dir(fixture.path(LOCKS_DIR)).unwrap();
        let file = File::create(fixture.path("locks/backup-0000-2147483647-00")).unwrap();
        let refusal = fixture.repository.lock(LockPurpose::Prune).await.err().unwrap().to_string();
        assert!(refusal.contains("running backup") && refusal.contains("another machine"), "{refusal}");
        file.set_modified(SystemTime::now() - LOCK_EXPIRY_AGE - Duration::from_secs(5)).unwrap();
        fixture.repository.lock(LockPurpose::Prune).await.unwrap().release().await;
        assert!(fixture.list_files(LOCKS_DIR).is_empty());
    }

    #[tokio::test]
    async fn a_holder_stops_once_its_lock_is_removed_or_was_not_refreshed() {
        let fixture = RepositoryFixture::new().await;
        let lock = fixture.repository.lock(LockPurpose::Backup).await.unwrap();
        lock.verify_and_extend().await.unwrap();
        std::fs::remove_file(fixture.path(&fixture.list_files(LOCKS_DIR)[0])).unwrap();
        assert!(lock.verify_and_extend().await.unwrap_err().to_string().contains("it was removed"));
        assert!(fixture.list_files(LOCKS_DIR).is_empty());

        let lock = fixture.repository.lock(LockPurpose::Backup).await.unwrap();
        *lock.held.as_ref().unwrap().0.refreshed_at.lock() =
            Some((Instant::now(), SystemTime::now() - MAX_UNREFRESHED_TIME));
        let error = lock.run_while_held(std::future::pending::<Result<()>>()).await.unwrap_err();
        assert!(error.to_string().contains("could not be refreshed"));
        assert!(lock.verify_and_extend().await.is_err());
    }
}
