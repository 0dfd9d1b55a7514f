//! Checks that backups are complete.

use anyhow::{Result, bail};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use super::chunks::{NeededChunk, NeededChunkSet};
use super::{BackupIndex, PARALLEL_REQUESTS, Repository, RepositoryFault};
use crate::progress::ByteProgress;

/// The most faults that a report names. It counts all of them.
const MAX_LISTED_FAULTS: usize = 20;

/// How closely to check chunks. The metadata is always read and authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckDepth {
    /// Each chunk exists and has the right size.
    Presence,
    /// Each chunk is also read and verified.
    Data,
}

/// The result of checking one backup.
#[derive(Debug, Clone, Default)]
pub struct BackupCheckReport {
    pub name: String,
    pub missing: u64,
    pub damaged: u64,
    /// Whether a fault is in the metadata, and not only in chunks.
    pub lacks_metadata: bool,
    /// The first faults that were found.
    pub faults: Vec<RepositoryFault>,
}

impl BackupCheckReport {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    pub fn is_complete(&self) -> bool {
        self.faults.is_empty()
    }

    /// # Errors
    /// The backup is not complete. The message lists what is missing or damaged.
    pub fn ensure_complete(&self) -> Result<()> {
        if self.is_complete() {
            return Ok(());
        }
        let mut lines: String = self.faults.iter().map(|fault| format!("\n  {fault}")).collect();
        if let more @ 1.. = (self.missing + self.damaged).saturating_sub(self.faults.len() as u64) {
            lines += &format!("\n  and {more} more");
        }
        bail!("backup {} is incomplete: {} missing, {} damaged{lines}", self.name, self.missing, self.damaged)
    }

    pub(crate) fn count_and_list_fault(&mut self, fault: RepositoryFault) {
        match fault {
            RepositoryFault::Missing(_) => self.missing += 1,
            RepositoryFault::Damaged(_) => self.damaged += 1,
        }
        if self.faults.len() < MAX_LISTED_FAULTS {
            self.faults.push(fault);
        }
    }

    /// Reads a series up to its end or its first fault.
    async fn read_and_record_first_fault<T>(
        &mut self,
        mut items: BoxStream<'static, Result<T>>,
        mut on_item: impl FnMut(T) -> Result<()>,
    ) -> Result<()> {
        while let Some(item) = items.next().await {
            match item {
                Ok(item) => on_item(item)?,
                Err(error) => {
                    self.count_and_list_fault(error.downcast()?);
                    self.lacks_metadata = true;
                    break;
                }
            }
        }
        Ok(())
    }
}

impl Repository {
    /// Checks one backup, and shows progress on standard error.
    ///
    /// # Errors
    /// The repository cannot be read. Missing and damaged objects are in the report instead.
    pub async fn check_backup(&self, index: &BackupIndex, depth: CheckDepth) -> Result<BackupCheckReport> {
        self.check_replacement(index, &[], depth).await
    }

    /// Checks a backup that is to outlive the backups in `replaced`. Does not read the chunks that all of those share
    /// with it, because damage there would affect them equally.
    pub(crate) async fn check_replacement(
        &self,
        index: &BackupIndex,
        replaced: &[&BackupIndex],
        depth: CheckDepth,
    ) -> Result<BackupCheckReport> {
        match self.check_against(std::slice::from_ref(index), replaced, depth).await?.pop() {
            Some(report) => Ok(report),
            None => bail!("backup {} was not checked", index.name),
        }
    }

    /// Returns a report for each backup. A chunk that several backups share is checked once.
    pub(crate) async fn check_backups(
        &self,
        indexes: &[BackupIndex],
        depth: CheckDepth,
    ) -> Result<Vec<BackupCheckReport>> {
        self.check_against(indexes, &[], depth).await
    }

    async fn check_against(
        &self,
        indexes: &[BackupIndex],
        replaced: &[&BackupIndex],
        depth: CheckDepth,
    ) -> Result<Vec<BackupCheckReport>> {
        let mut reports = Vec::new();
        let mut needed = NeededChunkSet::default();
        let total = indexes.iter().map(BackupIndex::metadata_bytes).fold(0, u64::saturating_add);
        let progress = ByteProgress::new("Checking metadata", Some(total));
        for (owner, index) in (0..).zip(indexes) {
            let mut report = BackupCheckReport::new(&index.name);
            for group in &index.groups {
                let record_progress = |frame: bytes::Bytes| {
                    progress.add_bytes(frame.len() as u64);
                    Ok(())
                };
                report.read_and_record_first_fault(self.stream_frames(index, group.group), record_progress).await?;
                report
                    .read_and_record_first_fault(self.stream_chunk_entries(index, group.group), |entry| {
                        needed.add(self, &entry, owner)
                    })
                    .await?;
            }
            reports.push(report);
        }
        let first_replaced = u32::try_from(indexes.len())?;
        for (owner, index) in (first_replaced..).zip(replaced) {
            // An unreadable list only causes more chunks to be read.
            let mut scratch_report = BackupCheckReport::default();
            for group in &index.groups {
                scratch_report
                    .read_and_record_first_fault(self.stream_chunk_entries(index, group.group), |entry| {
                        needed.add(self, &entry, owner)
                    })
                    .await?;
            }
        }
        drop(progress);

        let is_relevant = |chunk: &Result<NeededChunk>| {
            let Ok(NeededChunk { owners, fault, .. }) = chunk else { return true };
            let replaced_owners = owners.iter().filter(|owner| **owner >= first_replaced).count();
            replaced_owners < owners.len()
                && (fault.is_some() || replaced.is_empty() || replaced_owners < replaced.len())
        };
        let mut inventory = self.list_stored_chunks().await?;
        let relevant = needed.compare_with(&mut inventory)?.filter(is_relevant);
        let total = relevant.map(|chunk| Ok(u64::from(chunk?.entry.len))).sum::<Result<_>>()?;
        let progress = ByteProgress::new("Checking chunks", Some(total));
        let mut chunks = stream::iter(needed.compare_with(&mut inventory)?.filter(is_relevant))
            .map(|chunk| self.verify_chunk_if_deep_check(chunk, depth))
            .buffer_unordered(PARALLEL_REQUESTS)
            .boxed();
        while let Some(NeededChunk { entry, owners, fault }) = chunks.try_next().await? {
            progress.add_bytes(entry.len.into());
            let Some(fault) = fault else { continue };
            for owner in owners {
                if let Some(report) = reports.get_mut(owner as usize) {
                    report.count_and_list_fault(fault.clone());
                }
            }
        }
        Ok(reports)
    }

    /// With [`CheckDepth::Data`], reads a chunk that appears to be present, and records its fault if it has one.
    pub(crate) async fn verify_chunk_if_deep_check(
        &self,
        chunk: Result<NeededChunk>,
        depth: CheckDepth,
    ) -> Result<NeededChunk> {
        let mut chunk = chunk?;
        if depth == CheckDepth::Data
            && chunk.fault.is_none()
            && let Err(error) = self.read_chunk(&chunk.entry.hash).await
        {
            chunk.fault = Some(error.downcast()?);
        }
        Ok(chunk)
    }
}
