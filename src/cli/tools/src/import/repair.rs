//! Finds the copies that an import cannot leave as they are: those with wrong bytes, which get the right ones, and with
//! `--repair` those that the target cannot read, which are copied again.

use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::store::{ThrottleBackoff, error_status};
use cairn_gateway_remote::plan::{is_copy_of_version, pair_with_copies};
use http::Method;

use super::attributes::VersionRef;
use super::content::{CheckDepth, CopyVerdict, UnreadableCopy};
use super::dry_run::ImportAction;
use super::list::RemoteVersion;
use super::matching::{VersionCopies, find_copies};
use super::objects::BucketImport;

/// A version is damaged if this many reads fail. One failure may be a dropped connection.
const MAX_READ_ATTEMPTS: u32 = 2;

/// The damaged versions that the target has of one object key.
#[derive(Default)]
pub(super) struct DamagedCopies {
    /// The damaged copies to replace, oldest first, as (index among the source's versions, the copy's version ID).
    replaceable: Vec<(usize, String)>,
    /// Whether a copy is damaged or could not be checked.
    pub has_damage: bool,
}

impl DamagedCopies {
    /// The index of the first version that must be copied again.
    pub fn first_index_to_recopy(&self) -> Option<usize> {
        self.replaceable.first().map(|(index, _)| *index)
    }
}

impl BucketImport {
    /// Checks the copies that were written in parts, and repairs the wrong ones. Returns the versions of the target that
    /// the import of the key continues from.
    pub(super) async fn repair_wrong_copies(
        &self,
        key: &str,
        versions: &[RemoteVersion],
        target_versions: Vec<RemoteVersion>,
    ) -> Vec<RemoteVersion> {
        let pair = &self.pair;
        if !self.repair && (self.quick || pair.disks.is_none()) {
            return target_versions;
        }
        for VersionCopies { version, copies } in find_copies(versions, &target_versions) {
            for copy in copies.into_iter().filter(|copy| copy.etag.contains('-')) {
                let is_repaired = match pair.check_copy(key, version, copy, CheckDepth::Digests).await {
                    Ok(CopyVerdict::Matches(_) | CopyVerdict::NoCopy | CopyVerdict::Incomparable) => Ok(false),
                    // A kept volume whose import began below level 8 must not serve these bytes while it waits for that.
                    Ok(CopyVerdict::Wrong) if self.owns_target && pair.ensure_can_repair().is_err() => {
                        self.delete_unlocked_versions(key, &target_versions).await;
                        return Vec::new();
                    }
                    Ok(CopyVerdict::Wrong) if self.record_if_dry_run(ImportAction::Repair, key) => {
                        pair.ensure_can_repair().map(|()| true)
                    }
                    Ok(CopyVerdict::Wrong) => pair.repair_copy(key, version, copy).await,
                    // The search for unreadable copies deals with this one.
                    Err(error) if self.repair && error.is::<UnreadableCopy>() => Ok(false),
                    Err(error) => Err(error),
                };
                match is_repaired {
                    Ok(true) => self.counts.record_repair(&pair.bucket, key, &copy.id),
                    Ok(false) => {}
                    Err(error) => {
                        self.counts.record_failure(format!("{}/{key}: version {}: {error:#}", pair.bucket, copy.id));
                    }
                }
            }
        }
        target_versions
    }

    /// Reads the target's copies of `versions` and returns the damaged ones. A damaged copy that this run may not
    /// replace is counted as a failure.
    pub(super) async fn read_copies_and_record_damage(
        &self,
        key: &str,
        versions: &[RemoteVersion],
        target_versions: &[RemoteVersion],
    ) -> DamagedCopies {
        let bucket = &self.pair.bucket;
        let mut damage = DamagedCopies::default();
        for (index, (version, copy)) in versions.iter().zip(pair_with_copies(versions, target_versions)).enumerate() {
            let Some(copy) = copy.filter(|copy| !version.is_marker && is_copy_of_version(version, copy)) else {
                continue;
            };
            match download_to_detect_damage(self.pair.target_version(key, &copy.id), copy.size).await {
                Ok(None) => continue,
                // A new version always goes on top, so a recopied older version is the current object until the later
                // ones are copied again too. That needs `--overwrite`.
                Ok(Some(_)) if index + 1 == versions.len() || self.overwrite => {
                    damage.replaceable.push((index, copy.id.clone()));
                }
                Ok(Some(cause)) => self.counts.record_failure(format!(
                    "{bucket}/{key}: the earlier version {} is damaged ({cause:#}); \
                     --overwrite copies it and all later versions again",
                    copy.id
                )),
                Err(error) => self.counts.record_failure(format!("{bucket}/{key}: cannot check the copy: {error:#}")),
            }
            damage.has_damage = true;
        }
        damage
    }

    /// Reads the replacements of the damaged copies, and counts them as repaired.
    ///
    /// # Errors
    /// A replacement is missing or unreadable.
    pub(super) async fn verify_and_count_repairs(
        &self,
        key: &str,
        versions: &[RemoteVersion],
        damage: &DamagedCopies,
    ) -> Result<()> {
        if damage.replaceable.is_empty() {
            return Ok(());
        }
        if self.counts.dry_run_plan.is_some() {
            self.counts.repaired.fetch_add(damage.replaceable.len() as u64, Relaxed);
            return Ok(());
        }
        let bucket = &self.pair.bucket;
        let target_versions = self.list_target_key(key).await?;
        let copies = pair_with_copies(versions, &target_versions);
        for (index, damaged_id) in &damage.replaceable {
            let copy = copies.get(*index).copied().flatten().context("the damaged copy was not replaced")?;
            if let Some(cause) = download_to_detect_damage(self.pair.target_version(key, &copy.id), copy.size).await? {
                bail!("the object was copied again, and still cannot be read: {cause:#}");
            }
            self.counts.repaired.fetch_add(1, Relaxed);
            if copy.id != *damaged_id {
                self.counts.record_problem(format!(
                    "{bucket}/{key}: version {} replaces the damaged version {damaged_id}, which you can delete",
                    copy.id
                ));
            }
        }
        Ok(())
    }
}

/// Reads a version to its end. Returns the cause if the store fails to deliver it, and `None` if the read succeeds.
///
/// # Errors
/// The store rejects or throttles the request, which does not show whether the version is damaged.
async fn download_to_detect_damage(version: VersionRef<'_>, size: u64) -> Result<Option<anyhow::Error>> {
    let mut failures = 0;
    let mut backoff = ThrottleBackoff::default();
    loop {
        let Err(error) = download_and_check_len(version, size).await else { return Ok(None) };
        if backoff.wait_if_throttled(&error).await {
            continue;
        }
        if error_status(&error).is_some_and(|status| !status.is_server_error())
            || cairn_cli_common::store::is_throttled(&error)
        {
            return Err(error);
        }
        failures += 1;
        if failures == MAX_READ_ATTEMPTS {
            return Ok(Some(error));
        }
    }
}

async fn download_and_check_len(version: VersionRef<'_>, size: u64) -> Result<()> {
    let mut response = version.store.get_once(&version.build_request(Method::GET, None), size).await?;
    let mut len = 0;
    while let Some(bytes) = response.chunk().await? {
        len += bytes.len() as u64;
    }
    ensure!(len == size, "the response had {len} bytes instead of {size}");
    Ok(())
}
