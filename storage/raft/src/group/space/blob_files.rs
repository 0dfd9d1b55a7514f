//! RocksDB's blob files, how many of them can be rewritten within a budget, and which keys refer to them. No I/O.

use std::collections::HashSet;
use std::ops::RangeInclusive;

/// The keys of a table file.
pub struct TableSpan<'a> {
    pub first_key: &'a [u8],
    pub last_key: &'a [u8],
    pub is_selected: bool,
}

/// One blob file of a column family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobFile {
    pub number: u64,
    pub bytes: u64,
    /// The bytes of blobs whose keys a compaction has dropped.
    pub garbage_bytes: u64,
}

impl BlobFile {
    pub fn live_bytes(&self) -> u64 {
        self.bytes.saturating_sub(self.garbage_bytes)
    }
}

/// Parses the blob files from RocksDB's `rocksdb.sstables` property, oldest first. The C API exposes these figures
/// nowhere else.
pub fn parse_listing(listing: &str) -> Vec<BlobFile> {
    let file = |line: &str| {
        let field = |name| line.split_whitespace().skip_while(|word| *word != name).nth(1)?.parse().ok();
        Some(BlobFile {
            number: field("blob_file_number:")?,
            bytes: field("total_blob_bytes:")?,
            garbage_bytes: field("garbage_blob_bytes:")?,
        })
    };
    listing.lines().filter(|line| line.starts_with("blob_file_number:")).filter_map(file).collect()
}

/// Returns the numbers of the table files in that listing that refer to a blob file up to number `last_blob_file`.
pub fn tables_referring_up_to(listing: &str, last_blob_file: u64) -> HashSet<u64> {
    let table = |line: &str| {
        let oldest = line.rsplit_once(" blob_file:")?.1.split('(').next()?;
        let number = line.split_once(':')?.0.trim().parse().ok()?;
        (oldest.parse::<u64>().ok()? <= last_blob_file).then_some(number)
    };
    listing.lines().filter_map(table).collect()
}

/// Returns the key ranges that cover the selected tables, each from its first key to its last. Neighbours form one
/// range, unless another table begins between them.
pub fn cover_tables<'a>(tables: &[TableSpan<'a>]) -> Vec<RangeInclusive<&'a [u8]>> {
    let mut tables: Vec<_> = tables.iter().collect();
    tables.sort_unstable_by_key(|table| table.first_key);
    let mut ranges: Vec<RangeInclusive<&[u8]>> = Vec::new();
    let mut is_adjacent = false;
    for table in tables {
        let overlaps = ranges.last().is_some_and(|last| table.first_key <= *last.end());
        match ranges.last_mut() {
            Some(last) if table.is_selected && (overlaps || is_adjacent) => {
                *last = *last.start()..=table.last_key.max(last.end());
            }
            _ if table.is_selected => ranges.push(table.first_key..=table.last_key),
            _ => {}
        }
        is_adjacent = table.is_selected;
    }
    ranges
}

/// How many of the oldest files to rewrite, so that at most `budget` bytes are moved.
///
/// RocksDB can only rewrite the oldest files. Files without garbage are therefore included if garbage follows them.
pub fn count_oldest_that_fit(files: &[BlobFile], budget: u64) -> usize {
    let count_fitting = |sizes: &[u64], limit: u64| {
        let sums = sizes.iter().scan(0, |sum: &mut u64, size| {
            *sum = sum.saturating_add(*size);
            Some(*sum)
        });
        sums.take_while(|sum| *sum <= limit).count()
    };
    let mut sizes: Vec<u64> = files.iter().map(BlobFile::live_bytes).collect();
    let oldest = count_fitting(&sizes, budget);
    // RocksDB runs a long compaction in parts. Once one part has removed these files, the next part rewrites the same
    // number of later files, so limit the count by the largest files too.
    sizes.sort_unstable_by(|left, right| right.cmp(left));
    let largest_fitting = count_fitting(&sizes, budget.saturating_mul(2)).max(1);
    let useful = files.iter().rposition(|file| file.garbage_bytes > 0).map_or(0, |last| last + 1);
    oldest.min(largest_fitting).min(useful)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn blob_files_with_live_bytes(live: &[u64]) -> Vec<BlobFile> {
        live.iter().map(|live| BlobFile { number: 0, bytes: 100, garbage_bytes: 100 - live }).collect()
    }

    #[test]
    fn the_oldest_files_are_chosen_within_the_budget() {
        assert_eq!(count_oldest_that_fit(&blob_files_with_live_bytes(&[10, 10, 10, 10]), 35), 3);
        assert_eq!(count_oldest_that_fit(&blob_files_with_live_bytes(&[40, 10]), 35), 0);
        assert_eq!(
            count_oldest_that_fit(&blob_files_with_live_bytes(&[100, 10, 100]), 1000),
            2,
            "only up to the last garbage"
        );
        assert_eq!(
            count_oldest_that_fit(&blob_files_with_live_bytes(&[1, 1, 1, 100, 100, 100]), 100),
            2,
            "any two files fit twice the budget"
        );
        assert_eq!(count_oldest_that_fit(&blob_files_with_live_bytes(&[1, 100]), 10), 1);
        assert_eq!(count_oldest_that_fit(&blob_files_with_live_bytes(&[100]), 1000), 0);
        assert_eq!(count_oldest_that_fit(&[], 1000), 0);
    }
}
