//! Counts what a command would remove, and keeps the list, so that it removes only what the user has confirmed.

use std::fmt;
use std::fs::File;
use std::io::{BufReader, BufWriter, Seek};

use anyhow::{Context, Result};
use cairn_cli_common::confirm::format_count;
use futures::{StreamExt, TryStreamExt, stream};

use crate::entry::{ListedEntry, ListedEntryKind};
use crate::listing::EntryStream;
use crate::output::format_size;

/// A temporary file of entries.
pub struct EntrySpool(pub File);

impl EntrySpool {
    pub fn create_temp_file() -> Result<File> {
        tempfile::tempfile().context("cannot create a temporary file; set TMPDIR")
    }

    /// Streams the entries from the start.
    pub fn stream_entries(&self) -> Result<EntryStream<'_>> {
        let mut file = &self.0;
        file.rewind()?;
        let entries = serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter::<ListedEntry>();
        Ok(stream::iter(entries).err_into().boxed_local())
    }
}

#[derive(Default, PartialEq, Eq)]
pub struct EntryTotals {
    objects: u64,
    versions: u64,
    markers: u64,
    uploads: u64,
    bytes: u64,
}

impl EntryTotals {
    pub fn add(&mut self, entry: &ListedEntry) {
        match entry.kind {
            ListedEntryKind::Object if entry.id.is_some() => self.versions += 1,
            ListedEntryKind::Object | ListedEntryKind::Folder => self.objects += 1,
            ListedEntryKind::DeleteMarker => self.markers += 1,
            ListedEntryKind::Upload => self.uploads += 1,
        }
        self.bytes = self.bytes.saturating_add(entry.size);
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for EntryTotals {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [
            (self.objects, "object"),
            (self.versions, "version"),
            (self.markers, "delete marker"),
            (self.uploads, "incomplete upload"),
        ];
        let counts: Vec<_> =
            kinds.iter().filter(|(count, _)| *count > 0).map(|&(count, noun)| format_count(count, noun)).collect();
        if counts.is_empty() {
            return formatter.write_str("no objects");
        }
        formatter.write_str(&counts.join(", "))?;
        // A listing has no sizes of uploads.
        if self.objects + self.versions > 0 {
            write!(formatter, " ({})", format_size(self.bytes))?;
        }
        Ok(())
    }
}

/// A [`EntrySpool`] that is being written.
pub struct RemovalPreview {
    file: BufWriter<File>,
    totals: EntryTotals,
}

impl RemovalPreview {
    pub fn new() -> Result<Self> {
        Ok(Self { file: BufWriter::new(EntrySpool::create_temp_file()?), totals: EntryTotals::default() })
    }

    /// Appends `entries`, and returns their number.
    pub async fn add_entries(&mut self, mut entries: EntryStream<'_>) -> Result<usize> {
        let mut added = 0;
        while let Some(entry) = entries.try_next().await? {
            serde_json::to_writer(&mut self.file, &entry)?;
            self.totals.add(&entry);
            added += 1;
        }
        Ok(added)
    }

    pub fn finish(self) -> Result<(EntrySpool, EntryTotals)> {
        Ok((EntrySpool(self.file.into_inner()?), self.totals))
    }
}
