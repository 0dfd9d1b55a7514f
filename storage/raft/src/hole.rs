//! A key range of the metadata database that cannot be read.

/// A key range of a column family that contains unreadable records: from `from`, inclusive, to `to`, exclusive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreadableRange {
    pub family: &'static str,
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

impl UnreadableRange {
    /// Returns the part of the hole whose keys start with `prefix`, with the prefix stripped from both bounds. An upper
    /// bound of `None` means that the hole extends past the last such key.
    pub(crate) fn within_prefix(&self, prefix: &[u8]) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        let from = match self.from.strip_prefix(prefix) {
            Some(suffix) => suffix.to_vec(),
            None if self.from.as_slice() < prefix => Vec::new(),
            None => return None,
        };
        match self.to.strip_prefix(prefix) {
            Some(to) => (from.as_slice() < to).then(|| (from, Some(to.to_vec()))),
            None => (self.to.as_slice() > prefix).then_some((from, None)),
        }
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.from.as_slice() <= key && key < self.to.as_slice()
    }
}
