//! External merge sort. Its temporary files are unnamed, so they disappear when the process exits.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Lines, Seek, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Collects items in any order. Each run of `run_len` items is sorted into a temporary file that stays open. The rest
/// stays in memory, so fewer items need no file.
pub struct JsonSpillSorter<T> {
    run_len: usize,
    directory: PathBuf,
    buffer: Vec<T>,
    merger: JsonRunMerger<T>,
}

impl<T: Ord + Serialize + DeserializeOwned> JsonSpillSorter<T> {
    /// Creates a sorter whose files are in `TMPDIR`.
    pub fn new(run_len: usize) -> Self {
        Self::in_directory(run_len, std::env::temp_dir())
    }

    pub fn in_directory(run_len: usize, directory: PathBuf) -> Self {
        let merger = JsonRunMerger { runs: Vec::new(), heads: BinaryHeap::new() };
        Self { run_len, directory, buffer: Vec::new(), merger }
    }

    pub fn push(&mut self, item: T) -> Result<()> {
        self.buffer.push(item);
        if self.buffer.len() < self.run_len { Ok(()) } else { self.spill() }
    }

    pub fn finish(mut self) -> JsonRunMerger<T> {
        self.merger.heads.extend(self.buffer.into_iter().map(|item| Reverse((item, None))));
        self.merger
    }

    fn spill(&mut self) -> Result<()> {
        let file = self.write_sorted_run().with_context(|| {
            format!("cannot sort the listing in a temporary file in {}; check TMPDIR", self.directory.display())
        })?;
        self.merger.runs.push(BufReader::new(file).lines());
        self.merger.advance(self.merger.runs.len() - 1)
    }

    fn write_sorted_run(&mut self) -> Result<File> {
        self.buffer.sort_unstable();
        let mut out = BufWriter::new(tempfile::tempfile_in(&self.directory)?);
        for item in self.buffer.drain(..) {
            writeln!(out, "{}", serde_json::to_string(&item)?)?;
        }
        let mut file = out.into_inner()?;
        file.rewind()?;
        Ok(file)
    }
}

/// Merges the sorted runs of a [`JsonSpillSorter`], and yields the items in ascending order.
pub struct JsonRunMerger<T> {
    runs: Vec<Lines<BufReader<File>>>,
    /// The smallest remaining item of each run, with the run's index in `runs`, and the items that are in no run.
    heads: BinaryHeap<Reverse<(T, Option<usize>)>>,
}

impl<T: Ord + DeserializeOwned> JsonRunMerger<T> {
    pub fn peek(&self) -> Option<&T> {
        self.heads.peek().map(|Reverse((item, _))| item)
    }

    pub fn pop(&mut self) -> Result<Option<T>> {
        let Some(Reverse((item, run))) = self.heads.pop() else { return Ok(None) };
        run.map(|run| self.advance(run)).transpose()?;
        Ok(Some(item))
    }

    fn advance(&mut self, run: usize) -> Result<()> {
        if let Some(line) = self.runs[run].next() {
            self.heads.push(Reverse((serde_json::from_str(&line?)?, Some(run))));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_any_length_are_merged_in_byte_order() {
        for run_len in 1..8 {
            let mut sorter = JsonSpillSorter::<String>::new(run_len);
            for key in ["a/b", "ä", "a-b", "a\n", "a.txt", "a-b"] {
                sorter.push(key.to_owned()).unwrap();
                assert!(sorter.buffer.len() < run_len);
            }
            let mut sorted = sorter.finish();
            let keys: Vec<String> = std::iter::from_fn(|| sorted.pop().unwrap()).collect();
            assert_eq!(keys, ["a\n", "a-b", "a-b", "a.txt", "a/b", "ä"]);
        }
    }
}
