//! External sort of fixed-length records, so that memory does not grow with the number of chunks.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result};

/// Records that are held in memory before they are written to a temporary file as one sorted run.
const RECORDS_PER_RUN: usize = 1 << 16;

/// Runs of one level that are merged into a run of the next. Bounds the number of open files.
const MERGE_FAN_IN: usize = 64;

/// Collects records, and returns them in byte order without repeats.
pub(crate) struct ExternalSorter<const N: usize> {
    run_len: usize,
    buffer: Vec<[u8; N]>,
    /// In order of falling level.
    runs: Vec<SortedRun>,
}

struct SortedRun {
    file: File,
    records: u64,
    level: u32,
}

impl<const N: usize> Default for ExternalSorter<N> {
    fn default() -> Self {
        Self { run_len: RECORDS_PER_RUN, buffer: Vec::new(), runs: Vec::new() }
    }
}

impl<const N: usize> ExternalSorter<N> {
    /// Adds the record that consists of `fields`, whose lengths add up to `N`.
    pub fn push(&mut self, fields: &[&[u8]]) -> Result<()> {
        let record = fields.concat().try_into().ok().context("a record to sort has the wrong length")?;
        self.buffer.push(record);
        if self.buffer.len() < self.run_len {
            return Ok(());
        }
        self.spill().with_context(|| {
            format!("cannot write a temporary file in {}; set TMPDIR to use another", std::env::temp_dir().display())
        })
    }

    fn spill(&mut self) -> Result<()> {
        self.buffer.sort_unstable();
        self.runs.push(SortedRun::write(self.buffer.drain(..).map(Ok), 0)?);
        while let Some(first) = self.runs.len().checked_sub(MERGE_FAN_IN)
            && let Some([oldest, .., newest]) = self.runs.get(first..)
            && oldest.level == newest.level
        {
            let level = oldest.level + 1;
            let merged = self.runs.split_off(first);
            self.runs.push(SortedRun::write(MergedRecords::<N>::new(&[], &merged)?, level)?);
        }
        Ok(())
    }

    /// Returns all records added so far. May be called more than once.
    pub fn iter_sorted(&mut self) -> Result<MergedRecords<'_, N>> {
        self.buffer.sort_unstable();
        MergedRecords::new(&self.buffer, &self.runs)
    }
}

impl SortedRun {
    fn write<const N: usize>(sorted: impl Iterator<Item = Result<[u8; N]>>, level: u32) -> Result<Self> {
        let mut file = BufWriter::new(tempfile::tempfile()?);
        let mut records = 0;
        for record in sorted {
            file.write_all(&record?)?;
            records += 1;
        }
        Ok(Self { file: file.into_inner().map_err(io::IntoInnerError::into_error)?, records, level })
    }

    fn read<const N: usize>(&self) -> RecordSource<'_, N> {
        let mut reader = BufReader::new(PositionalReader { file: &self.file, offset: 0 });
        Box::new((0..self.records).map(move |_| {
            let mut record = [0; N];
            reader.read_exact(&mut record).context("cannot read a temporary file")?;
            Ok(record)
        }))
    }
}

/// Reads a file without moving its cursor.
struct PositionalReader<'a> {
    file: &'a File,
    offset: u64,
}

impl Read for PositionalReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.file.read_at(buffer, self.offset)?;
        self.offset += len as u64;
        Ok(len)
    }
}

type RecordSource<'a, const N: usize> = Box<dyn Iterator<Item = Result<[u8; N]>> + Send + 'a>;

/// The records of a [`ExternalSorter`], in order.
pub(crate) struct MergedRecords<'a, const N: usize> {
    sources: Vec<RecordSource<'a, N>>,
    /// The next record of each source, with the index of that source.
    heads: BinaryHeap<Reverse<([u8; N], usize)>>,
}

impl<'a, const N: usize> MergedRecords<'a, N> {
    fn new(memory: &'a [[u8; N]], runs: &'a [SortedRun]) -> Result<Self> {
        let mut sources: Vec<RecordSource<'a, N>> = runs.iter().map(SortedRun::read).collect();
        sources.push(Box::new(memory.iter().copied().map(Ok)));
        let mut merge = Self { sources, heads: BinaryHeap::new() };
        (0..merge.sources.len()).try_for_each(|source| merge.advance(source))?;
        Ok(merge)
    }

    fn advance(&mut self, source: usize) -> Result<()> {
        if let Some(record) = self.sources.get_mut(source).and_then(Iterator::next) {
            self.heads.push(Reverse((record?, source)));
        }
        Ok(())
    }

    /// Takes the next record if `accept` is true of it.
    pub fn take_if(&mut self, accept: impl FnOnce(&[u8; N]) -> bool) -> Result<Option<[u8; N]>> {
        let Some(record) = self.heads.peek().map(|head| head.0.0).filter(accept) else { return Ok(None) };
        while let Some(&Reverse((head, source))) = self.heads.peek()
            && head == record
        {
            self.heads.pop();
            self.advance(source)?;
        }
        Ok(Some(record))
    }

    /// Skips the records that sort before `prefix`, and takes the next one if it starts with `prefix`.
    pub fn skip_to_and_take(&mut self, prefix: &[u8]) -> Result<Option<[u8; N]>> {
        while self.take_if(|record| record.as_slice() < prefix)?.is_some() {}
        self.take_if(|record| record.starts_with(prefix))
    }
}

impl<const N: usize> Iterator for MergedRecords<'_, N> {
    type Item = Result<[u8; N]>;

    fn next(&mut self) -> Option<Self::Item> {
        self.take_if(|_| true).transpose()
    }
}

/// Takes a field from the start of a record.
pub(crate) fn take_field<const LEN: usize>(record: &mut &[u8]) -> Result<[u8; LEN]> {
    let (field, rest) = record.split_first_chunk().context("a record is too short")?;
    *record = rest;
    Ok(*field)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn records_come_back_as_from_a_sorted_set_with_few_open_files() {
        for (seed, count) in [0, 1, 2, 3, 127, 128, 129, 1000, 8300].into_iter().enumerate() {
            let mut random = StdRng::seed_from_u64(seed as u64);
            let mut sorter = ExternalSorter::<2> { run_len: 2, ..ExternalSorter::default() };
            let mut model = BTreeSet::new();
            for _ in 0..count {
                let record = random.random_range(0..5000u16).to_be_bytes();
                sorter.push(&[&record]).unwrap();
                model.insert(record);
                assert!(sorter.buffer.len() < 2 && sorter.runs.len() < 3 * MERGE_FAN_IN);
            }
            for _ in 0..2 {
                let sorted: Vec<_> = sorter.iter_sorted().unwrap().map(Result::unwrap).collect();
                assert!(sorted.iter().eq(&model), "{count} records");
            }
        }
    }

    #[test]
    fn advancing_finds_a_prefix_and_never_passes_a_later_record() {
        let mut sorter = ExternalSorter::<2>::default();
        [[5, 1], [1, 0], [3, 0]].iter().for_each(|record| sorter.push(&[record]).unwrap());
        let mut sorted = sorter.iter_sorted().unwrap();
        let records = [2, 3, 4, 5, 6].map(|prefix| sorted.skip_to_and_take(&[prefix]).unwrap());
        assert_eq!(records, [None, Some([3, 0]), None, Some([5, 1]), None]);
    }
}
