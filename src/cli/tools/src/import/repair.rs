//! `cairn import --repair`: finds versions that the target lists but cannot read, so that they are copied again.

use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::store::{Backoff, status_of};
use cairn_gateway_remote::plan::{copies, is_same};
use http::Method;

use super::Run;
use super::attributes::VersionRef;
use super::list::{Lister, Version};

/// A version is damaged if this many reads fail. One failure may be a dropped connection.
const READ_ATTEMPTS: u32 = 2;

/// The damaged versions that the target has of one object key.
#[derive(Default)]
pub(super) struct Damage {
    /// The damaged copies to replace, oldest first, as (index among the source's versions, the copy's version ID).
    replaceable: Vec<(usize, String)>,
    /// Whether a copy is damaged or could not be checked.
    pub is_found: bool,
}

impl Damage {
    /// The index of the first version that must be copied again.
    pub fn first(&self) -> Option<usize> {
        self.replaceable.first().map(|(index, _)| *index)
    }
}

impl Run {
    /// Reads the target's copies of `versions` and returns the damaged ones. A damaged copy that this run may not
    /// replace is counted as a failure.
    pub(super) async fn find_damage(&self, key: &str, versions: &[Version], known: &[Version]) -> Damage {
        let (bucket, mut damage) = (&self.way.bucket, Damage::default());
        for (index, (version, copy)) in versions.iter().zip(copies(versions, known)).enumerate() {
            let Some(copy) = copy.filter(|copy| !version.is_marker && is_same(version, copy)) else { continue };
            match read_failure(self.way.in_target(key, &copy.id), copy.size).await {
                Ok(None) => continue,
                // A new version always goes on top, so a recopied older version is the current object until the later
                // ones are copied again too. That needs `--overwrite`.
                Ok(Some(_)) if index + 1 == versions.len() || self.overwrite => {
                    damage.replaceable.push((index, copy.id.clone()));
                }
                Ok(Some(cause)) => self.counts.failed(format!(
                    "{bucket}/{key}: the earlier version {} is damaged ({cause:#}); \
                     --overwrite copies it and all later versions again",
                    copy.id
                )),
                Err(error) => self.counts.failed(format!("{bucket}/{key}: cannot check the copy: {error:#}")),
            }
            damage.is_found = true;
        }
        damage
    }

    /// Reads the replacements of the damaged copies, and counts them as repaired.
    ///
    /// # Errors
    /// A replacement is missing or unreadable.
    pub(super) async fn confirm_repair(&self, key: &str, versions: &[Version], damage: &Damage) -> Result<()> {
        if damage.replaceable.is_empty() {
            return Ok(());
        }
        if self.counts.planned.is_some() {
            self.counts.repaired.fetch_add(damage.replaceable.len() as u64, Relaxed);
            return Ok(());
        }
        let bucket = &self.way.bucket;
        let listed = Lister::below(&self.way.target, bucket, key.to_owned()).next().await?;
        let known = listed.filter(|(first, _)| first == key).unwrap_or_default().1;
        let copies = copies(versions, &known);
        for (index, damaged_id) in &damage.replaceable {
            let copy = copies.get(*index).copied().flatten().context("the damaged copy was not replaced")?;
            if let Some(cause) = read_failure(self.way.in_target(key, &copy.id), copy.size).await? {
                bail!("the object was copied again, and still cannot be read: {cause:#}");
            }
            self.counts.repaired.fetch_add(1, Relaxed);
            if copy.id != *damaged_id {
                self.counts.problem(format!(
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
async fn read_failure(place: VersionRef<'_>, size: u64) -> Result<Option<anyhow::Error>> {
    let (mut failures, mut backoff) = (0, Backoff::default());
    loop {
        let Err(error) = read(place, size).await else { return Ok(None) };
        if backoff.wait_if_throttled(&error).await {
            continue;
        }
        if status_of(&error).is_some_and(|status| !status.is_server_error())
            || cairn_cli_common::store::is_throttled(&error)
        {
            return Err(error);
        }
        failures += 1;
        if failures == READ_ATTEMPTS {
            return Ok(Some(error));
        }
    }
}

async fn read(place: VersionRef<'_>, size: u64) -> Result<()> {
    let mut response = place.store.read_once(&place.request(Method::GET, None), size).await?;
    let mut len = 0;
    while let Some(bytes) = response.chunk().await? {
        len += bytes.len() as u64;
    }
    ensure!(len == size, "the response had {len} bytes instead of {size}");
    Ok(())
}
