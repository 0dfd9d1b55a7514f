//! Slices and reads byte strings that are held in several buffers, without joining them.

use std::ops::Range;

use bytes::Bytes;

/// Returns the total length of `parts`.
pub(crate) fn total_len(parts: &[Bytes]) -> usize {
    parts.iter().map(Bytes::len).sum()
}

/// Returns a range of the concatenation of `parts`, without copying. The result is shorter if the parts end early.
pub(crate) fn slice(parts: &[Bytes], range: Range<usize>) -> Vec<Bytes> {
    let mut offset = 0;
    let slices = parts.iter().filter_map(|part| {
        let [from, to] = [range.start, range.end].map(|end| end.saturating_sub(offset).min(part.len()));
        offset += part.len();
        (from < to).then(|| part.slice(from..to))
    });
    slices.collect()
}

/// Reads the concatenation of several buffers from front to back.
pub(crate) struct PartsCursor<'a> {
    current: &'a [u8],
    rest: std::slice::Iter<'a, Bytes>,
}

impl<'a> PartsCursor<'a> {
    pub(crate) fn new(parts: &'a [Bytes]) -> Self {
        Self { current: &[], rest: parts.iter() }
    }

    /// Fills `out` with the next bytes, and with zeros past the end.
    pub(crate) fn copy_to(&mut self, mut out: &mut [u8]) {
        while !out.is_empty() {
            if self.current.is_empty() {
                let Some(part) = self.rest.next() else { return out.fill(0) };
                self.current = part;
            }
            let count = out.len().min(self.current.len());
            let (head, tail) = std::mem::take(&mut out).split_at_mut(count);
            head.copy_from_slice(&self.current[..count]);
            (out, self.current) = (tail, &self.current[count..]);
        }
    }

    /// Returns the next `len` bytes. They are copied into `scratch` only if they span several buffers.
    pub(crate) fn read_next<'b>(&mut self, len: usize, scratch: &'b mut Vec<u8>) -> &'b [u8]
    where
        'a: 'b,
    {
        if self.current.is_empty()
            && let Some(part) = self.rest.next()
        {
            self.current = part;
        }
        if let Some((head, tail)) = self.current.split_at_checked(len) {
            self.current = tail;
            return head;
        }
        scratch.resize(len, 0);
        self.copy_to(scratch);
        scratch
    }
}
