//! Reads postcard's wire format field by field, for listings: serde reads arrays bytewise and cannot skip fields.
//! See <https://postcard.jamesmunns.com/wire-format>.

use serde::Deserialize;

/// The unread bytes. Each method returns `None` if they do not start with a valid value of its type.
pub(super) struct PostcardReader<'a>(pub &'a [u8]);

impl<'a> PostcardReader<'a> {
    /// Reads any value through serde.
    #[inline]
    pub(super) fn read_value<T: Deserialize<'a>>(&mut self) -> Option<T> {
        let (value, rest) = postcard::take_from_bytes(self.0).ok()?;
        self.0 = rest;
        Some(value)
    }

    #[inline]
    pub(super) fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*array)
    }

    /// Reads a `bool`, or the tag of an `Option`.
    #[inline]
    pub(super) fn read_flag(&mut self) -> Option<bool> {
        let [byte] = self.read_array::<1>()?;
        (byte <= 1).then_some(byte == 1)
    }

    /// Reads an unsigned integer of 16 to 64 bits, or the length of a sequence.
    #[inline]
    pub(super) fn read_varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for index in 0..10_u32 {
            let [byte] = self.read_array::<1>()?;
            number |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                // The tenth byte holds only one bit.
                return (index < 9 || byte <= 1).then_some(number);
            }
        }
        None
    }

    /// Reads length-prefixed bytes, or a string without validating its UTF-8.
    #[inline]
    pub(super) fn read_bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.read_varint()?).ok()?;
        let (bytes, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(bytes)
    }
}
