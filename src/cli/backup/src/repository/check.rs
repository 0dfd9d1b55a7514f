//! Checks that backups are complete.

use anyhow::{Result, bail};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};

use super::chunks::{Needed, NeededChunk};
use super::{Fault, Index, PARALLEL_REQUESTS, Repository};
use crate::progress::Progress;

/// The most faults that a report names. It counts all of them.
const MAX_NAMED: usize = 20;

/// How closely to check chunks. The metadata is always read and authenticated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Each chunk exists and has the right size.
    Presence,
    /// Each chunk is also read and verified.
    Data,
}

/// The result of checking one backup.
#[derive(Debug, Clone, Default)]
pub struct Report {
    pub name: String,
    pub missing: u64,
    pub damaged: u64,
    /// Whether a fault is in the metadata, and not only in chunks.
    pub lacks_metadata: bool,
    /// The first faults that were found.
    pub faults: Vec<Fault>,
}

impl Report {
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

    pub(crate) fn add(&mut self, fault: Fault) {
        match fault {
            Fault::Missing(_) => self.missing += 1,
            Fault::Damaged(_) => self.damaged += 1,
        }
        if self.faults.len() < MAX_NAMED {
            self.faults.push(fault);
        }
    }

    /// Reads a series up to its end or its first fault.
    async fn read<T>(
        &mut self,
        mut items: BoxStream<'static, Result<T>>,
        mut each: impl FnMut(T) -> Result<()>,
    ) -> Result<()> {
        while let Some(item) = items.next().await {
            match item {
                Ok(item) => each(item)?,
                Err(error) => {
                    self.add(error.downcast()?);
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
    pub async fn check(&self, index: &Index, depth: Depth) -> Result<Report> {
        self.check_replacement(index, &[], depth).await
    }

    /// Checks a backup that is to outlive the backups in `replaced`. Does not read the chunks that all of those share
    /// with it, because damage there would affect them equally.
    pub(crate) async fn check_replacement(&self, index: &Index, replaced: &[&Index], depth: Depth) -> Result<Report> {
        match self.check_against(std::slice::from_ref(index), replaced, depth).await?.pop() {
            Some(report) => Ok(report),
            None => bail!("backup {} was not checked", index.name),
        }
    }

    /// Returns a report for each backup. A chunk that several backups share is checked once.
    pub(crate) async fn check_all(&self, indexes: &[Index], depth: Depth) -> Result<Vec<Report>> {
        self.check_against(indexes, &[], depth).await
    }

    async fn check_against(&self, indexes: &[Index], replaced: &[&Index], depth: Depth) -> Result<Vec<Report>> {
        let (mut reports, mut needed) = (Vec::new(), Needed::default());
        let total = indexes.iter().map(Index::metadata_bytes).fold(0, u64::saturating_add);
        let progress = Progress::new("Checking metadata", Some(total));
        for (owner, index) in (0..).zip(indexes) {
            let mut report = Report::new(&index.name);
            for group in &index.groups {
                let count = |frame: bytes::Bytes| {
                    progress.add(frame.len() as u64);
                    Ok(())
                };
                report.read(self.frames(index, group.group), count).await?;
                report.read(self.chunks(index, group.group), |entry| needed.add(self, &entry, owner)).await?;
            }
            reports.push(report);
        }
        let first_replaced = u32::try_from(indexes.len())?;
        for (owner, index) in (first_replaced..).zip(replaced) {
            // An unreadable list only causes more chunks to be read.
            let mut ignored = Report::default();
            for group in &index.groups {
                ignored.read(self.chunks(index, group.group), |entry| needed.add(self, &entry, owner)).await?;
            }
        }
        drop(progress);

        let is_relevant = |chunk: &Result<NeededChunk>| {
            let Ok(NeededChunk { owners, fault, .. }) = chunk else { return true };
            let sharing = owners.iter().filter(|owner| **owner >= first_replaced).count();
            sharing < owners.len() && (fault.is_some() || replaced.is_empty() || sharing < replaced.len())
        };
        let mut inventory = self.inventory().await?;
        let relevant = needed.compare(&mut inventory)?.filter(is_relevant);
        let total = relevant.map(|chunk| Ok(u64::from(chunk?.entry.len))).sum::<Result<_>>()?;
        let progress = Progress::new("Checking chunks", Some(total));
        let mut chunks = stream::iter(needed.compare(&mut inventory)?.filter(is_relevant))
            .map(|chunk| self.check_chunk(chunk, depth))
            .buffer_unordered(PARALLEL_REQUESTS)
            .boxed();
        while let Some(NeededChunk { entry, owners, fault }) = chunks.try_next().await? {
            progress.add(entry.len.into());
            let Some(fault) = fault else { continue };
            for owner in owners {
                if let Some(report) = reports.get_mut(owner as usize) {
                    report.add(fault.clone());
                }
            }
        }
        Ok(reports)
    }

    /// With [`Depth::Data`], reads a chunk that appears to be present, and records its fault if it has one.
    pub(crate) async fn check_chunk(&self, chunk: Result<NeededChunk>, depth: Depth) -> Result<NeededChunk> {
        let mut chunk = chunk?;
        if depth == Depth::Data
            && chunk.fault.is_none()
            && let Err(error) = self.read_chunk(&chunk.entry.hash).await
        {
            chunk.fault = Some(error.downcast()?);
        }
        Ok(chunk)
    }
}
