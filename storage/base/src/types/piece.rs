//! The forms in which a chunk is stored, and the ids of its pieces. A *piece* is a full copy or one erasure-coded shard.
//!
//! Disks identify every piece by a [`ChunkId`]. A copy has the id of its chunk. A shard has the same hash, and a tag in
//! the high half of the group number, which real groups never use:
//!
//! | Bits | 31-28 | 27-24 | 23-20 | 19-16 | 15-0 |
//! | --- | --- | --- | --- | --- | --- |
//! | Field | codec (1) | data shards | parity shards | shard index | group |
//!
//! Call [`ChunkId::chunk_id`] on an id that a disk listed before using its `group`. This format needs cluster level 3.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{ChunkId, GroupId};

/// The codec number in a shard's id. Another codec would produce other parity bytes, and so needs another number.
const CODEC_ID: u32 = 1;
const GROUP_MASK: u32 = 0xffff;
/// The fewest bytes of a chunk for each data shard. Readers rely on it to know the form of a chunk, so it is frozen.
const MIN_SHARD_LEN: usize = 64 << 10;

/// An erasure coding scheme, written `k+m`: a chunk is split into k data shards, and m parity shards are added. Any k
/// shards restore it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "(u8, u8)", into = "(u8, u8)")]
pub struct ErasureScheme {
    data: u8,
    parity: u8,
}

/// Text or numbers that describe no supported form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected `copies` or DATA+PARITY, such as `4+2`, with at least 2 data shards, 1 parity shard, and at most 16 shards in all"
)]
pub struct InvalidForm;

impl ErasureScheme {
    /// The largest number of shards of one chunk.
    pub const MAX_WIDTH: usize = 16;

    /// # Errors
    /// Fewer than two data shards, no parity shard, or more than [`Self::MAX_WIDTH`] shards.
    pub fn new(data: u8, parity: u8) -> Result<Self, InvalidForm> {
        let scheme = Self { data, parity };
        if data >= 2 && parity >= 1 && scheme.width() <= Self::MAX_WIDTH { Ok(scheme) } else { Err(InvalidForm) }
    }

    #[inline]
    pub fn data_shards(self) -> usize {
        self.data.into()
    }

    #[inline]
    pub fn parity_shards(self) -> usize {
        self.parity.into()
    }

    /// The number of data and parity shards together.
    #[inline]
    pub fn width(self) -> usize {
        self.data_shards() + self.parity_shards()
    }

    /// Whether a chunk of `stored_len` bytes (after encryption) is coded. Shorter chunks stay copies.
    #[inline]
    pub fn is_long_enough_to_shard(self, stored_len: u32) -> bool {
        stored_len as usize >= self.data_shards() * MIN_SHARD_LEN
    }

    /// Returns the shards in index order, data shards first.
    pub fn shards(self) -> impl Iterator<Item = Shard> + Clone {
        (0..self.data + self.parity).map(move |index| Shard { scheme: self, index })
    }

    /// Returns the shard with this index, if the scheme has one.
    pub fn shard(self, index: usize) -> Option<Shard> {
        self.shards().nth(index)
    }

    /// The span of ids that contains all shards of this scheme and no other piece.
    pub fn id_span(self) -> RangeInclusive<ChunkId> {
        let first = Shard { scheme: self, index: 0 }.tag();
        ChunkId { group: GroupId(first), hash: [0; 32] }..=ChunkId {
            group: GroupId(first | 0xf_ffff),
            hash: [0xff; 32],
        }
    }
}

impl TryFrom<(u8, u8)> for ErasureScheme {
    type Error = InvalidForm;

    fn try_from((data, parity): (u8, u8)) -> Result<Self, InvalidForm> {
        Self::new(data, parity)
    }
}

impl From<ErasureScheme> for (u8, u8) {
    fn from(scheme: ErasureScheme) -> Self {
        (scheme.data, scheme.parity)
    }
}

impl fmt::Display for ErasureScheme {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}+{}", self.data, self.parity)
    }
}

/// One shard of a scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Shard {
    scheme: ErasureScheme,
    index: u8,
}

impl Shard {
    #[inline]
    pub fn scheme(self) -> ErasureScheme {
        self.scheme
    }

    /// The shard's position, less than the scheme's width. Data shards come first.
    #[inline]
    pub fn index(self) -> usize {
        self.index.into()
    }

    fn tag(self) -> u32 {
        let ErasureScheme { data, parity } = self.scheme;
        CODEC_ID << 28 | u32::from(data) << 24 | u32::from(parity) << 20 | u32::from(self.index) << 16
    }
}

/// How a chunk is stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StorageForm {
    #[default]
    Copies,
    Shards(ErasureScheme),
}

impl fmt::Display for StorageForm {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copies => formatter.write_str("copies"),
            Self::Shards(scheme) => scheme.fmt(formatter),
        }
    }
}

impl FromStr for StorageForm {
    type Err = InvalidForm;

    fn from_str(text: &str) -> Result<Self, InvalidForm> {
        if text.trim().eq_ignore_ascii_case("copies") {
            return Ok(Self::Copies);
        }
        let (data, parity) = text.split_once('+').ok_or(InvalidForm)?;
        let number = |text: &str| text.trim().parse().map_err(|_| InvalidForm);
        ErasureScheme::new(number(data)?, number(parity)?).map(Self::Shards)
    }
}

impl ChunkId {
    /// Returns the id of a shard of this chunk.
    #[inline]
    pub fn with_shard(self, shard: Shard) -> Self {
        Self { group: GroupId(self.group.0 & GROUP_MASK | shard.tag()), ..self }
    }

    /// Returns the id of this chunk's piece at `position` of a row: a shard, or the copy.
    #[inline]
    pub fn piece_id(self, form: StorageForm, position: usize) -> Option<Self> {
        match form {
            StorageForm::Copies => Some(self.chunk_id()),
            StorageForm::Shards(scheme) => Some(self.with_shard(scheme.shard(position)?)),
        }
    }

    /// Returns which shard this id names; `None` for a copy.
    #[inline]
    pub fn shard(self) -> Option<Shard> {
        let field = |shift: u32| (self.group.0 >> shift & 0xf) as u8;
        if u32::from(field(28)) != CODEC_ID {
            return None;
        }
        ErasureScheme::new(field(24), field(20)).ok()?.shard(field(16).into())
    }

    /// Returns the form to which this piece belongs.
    #[inline]
    pub fn form(self) -> StorageForm {
        self.shard().map_or(StorageForm::Copies, |shard| StorageForm::Shards(shard.scheme))
    }

    /// Returns the id of the chunk to which this piece belongs.
    #[inline]
    pub fn chunk_id(self) -> Self {
        if self.shard().is_some() { Self { group: GroupId(self.group.0 & GROUP_MASK), ..self } } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_id_names_its_chunk_and_shard_and_parses_back() {
        let chunk = ChunkId::from_content(GroupId(0xffff), b"x");
        assert_eq!((chunk.shard(), chunk.chunk_id(), chunk.form()), (None, chunk, StorageForm::Copies));
        let schemes: Vec<_> =
            (0..=17).flat_map(|k| (0..=17).filter_map(move |m| ErasureScheme::new(k, m).ok())).collect();
        assert_eq!(schemes.len(), 105);
        for shard in schemes.iter().flat_map(|scheme| scheme.shards()) {
            let id = chunk.with_shard(shard);
            assert_eq!((id.shard(), id.chunk_id()), (Some(shard), chunk));
            assert_eq!(id.to_string().parse(), Ok(id));
            let spans = schemes.iter().filter(|scheme| scheme.id_span().contains(&id));
            assert_eq!(spans.collect::<Vec<_>>(), [&shard.scheme()]);
        }
    }

    #[test]
    fn the_shard_id_format_is_frozen() {
        let shard = ErasureScheme::new(4, 2).unwrap().shard(5).unwrap();
        let id = ChunkId { group: GroupId(3), hash: [0; 32] }.with_shard(shard);
        assert_eq!(id.to_bytes()[..4], [0x14, 0x25, 0, 3]);
        assert_eq!(id.to_string(), format!("3-{}.4.2.5", "0".repeat(64)));
    }

    #[test]
    fn a_form_is_copies_or_a_supported_scheme() {
        for text in ["copies", "2+1", "4+2", "12+4"] {
            assert_eq!(text.parse::<StorageForm>().unwrap().to_string(), text);
        }
        for text in ["", "3", "1+2", "4+0", "13+4", "4+2+1", "200+200", "EC:2"] {
            assert_eq!(text.parse::<StorageForm>(), Err(InvalidForm), "{text}");
        }
    }
}
