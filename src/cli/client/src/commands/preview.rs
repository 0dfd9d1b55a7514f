//! Counts what a command would remove, and keeps the list, so that it removes only what the user has confirmed.

use std::fmt;
use std::fs::File;
use std::io::{BufReader, BufWriter, Seek};

use anyhow::{Context, Result};
use cairn_cli_common::confirm::count;
use futures::{StreamExt, TryStreamExt, stream};

use crate::entry::{Entry, Kind};
use crate::listing::Entries;
use crate::output::size;

/// A temporary file of entries.
pub struct Spool(pub File);

impl Spool {
    pub fn create_file() -> Result<File> {
        tempfile::tempfile().context("cannot create a temporary file; set TMPDIR")
    }

    /// Streams the entries from the start.
    pub fn entries(&self) -> Result<Entries<'_>> {
        let mut file = &self.0;
        file.rewind()?;
        let entries = serde_json::Deserializer::from_reader(BufReader::new(file)).into_iter::<Entry>();
        Ok(stream::iter(entries).err_into().boxed_local())
    }
}

#[derive(Default, PartialEq, Eq)]
pub struct Totals {
    objects: u64,
    versions: u64,
    markers: u64,
    uploads: u64,
    bytes: u64,
}

impl Totals {
    pub fn add(&mut self, entry: &Entry) {
        match entry.kind {
            Kind::Object if entry.id.is_some() => self.versions += 1,
            Kind::Object | Kind::Folder => self.objects += 1,
            Kind::DeleteMarker => self.markers += 1,
            Kind::Upload => self.uploads += 1,
        }
        self.bytes = self.bytes.saturating_add(entry.size);
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [
            (self.objects, "object"),
            (self.versions, "version"),
            (self.markers, "delete marker"),
            (self.uploads, "incomplete upload"),
        ];
        let counts: Vec<_> = kinds.iter().filter(|kind| kind.0 > 0).map(|kind| count(kind.0, kind.1)).collect();
        if counts.is_empty() {
            return formatter.write_str("no objects");
        }
        formatter.write_str(&counts.join(", "))?;
        // A listing has no sizes of uploads.
        if self.objects + self.versions > 0 {
            write!(formatter, " ({})", size(self.bytes))?;
        }
        Ok(())
    }
}

/// A [`Spool`] that is being written.
pub struct Preview {
    file: BufWriter<File>,
    totals: Totals,
}

impl Preview {
    pub fn new() -> Result<Self> {
        Ok(Self { file: BufWriter::new(Spool::create_file()?), totals: Totals::default() })
    }

    /// Appends `entries`, and returns their number.
    pub async fn add(&mut self, mut entries: Entries<'_>) -> Result<usize> {
        let mut added = 0;
        while let Some(entry) = entries.try_next().await? {
            serde_json::to_writer(&mut self.file, &entry)?;
            self.totals.add(&entry);
            added += 1;
        }
        Ok(added)
    }

    pub fn finish(self) -> Result<(Spool, Totals)> {
        Ok((Spool(self.file.into_inner()?), self.totals))
    }
}
