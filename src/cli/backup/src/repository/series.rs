//! A series is a sequence of byte strings, such as the frames of a group, stored in numbered parts.
//!
//! A part is an encoding byte followed by its items, which may be deflated. Each item follows its length (32 bits, big
//! endian). An item of a chunk list is the chunk's hash and its length (32 bits, big endian).

use std::io::{Read, Write};

use anyhow::{Context, Result, ensure};
use bytes::{Buf, Bytes};
use cairn_storage_api::meta::record::ChunkEntry;
use cairn_storage_base::types::GroupId;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use super::layout::{self, Content};
use super::{Fault, Index, MAX_OBJECT_LEN, Repository};
use crate::sort::field;
use crate::task::blocking;

/// A part is full once it holds this many bytes.
const PART_LEN: usize = 2 << 20;
const READ_AHEAD: usize = 4;

const PLAIN: u8 = 0;
const DEFLATED: u8 = 1;

/// Bytes that are compressed to learn whether a part is worth compressing. Small objects are stored in the metadata,
/// and are often compressed or encrypted already.
const SAMPLE_LEN: usize = 32 << 10;

/// The description of a series in an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series {
    pub items: u64,
    /// The sum of the items' lengths.
    pub bytes: u64,
    parts: u64,
    /// The BLAKE3 hash of all parts before compression, without their encoding bytes.
    digest: String,
    /// Whether the parts list shared blocks. `items` and `bytes` then describe the frames that they yield.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) shared: bool,
}

/// A full part that has yet to be stored.
pub(crate) struct Part {
    name: String,
    items: Vec<u8>,
    is_shared: bool,
}

impl Part {
    /// A part that is named by its content, and that an earlier backup may have stored.
    pub(super) fn shared(name: String, items: Vec<u8>) -> Self {
        Self { name, items, is_shared: true }
    }
}

/// Packs items into parts.
pub(crate) struct SeriesWriter {
    prefix: String,
    series: Series,
    digest: blake3::Hasher,
    pending: Vec<u8>,
}

impl SeriesWriter {
    pub fn new(backup: &str, group: GroupId, content: Content) -> Self {
        let prefix = layout::series(backup, group, content);
        Self { prefix, series: Series::default(), digest: blake3::Hasher::new(), pending: Vec::new() }
    }

    /// Adds an item, and returns a part if that fills one.
    pub fn push(&mut self, item: &[u8]) -> Result<Option<Part>> {
        let len = u32::try_from(item.len()).ok().filter(|_| item.len() <= MAX_OBJECT_LEN / 2);
        self.pending.extend_from_slice(&len.context("a metadata frame is too large")?.to_be_bytes());
        self.pending.extend_from_slice(item);
        self.series.items += 1;
        self.series.bytes += item.len() as u64;
        Ok((self.pending.len() >= PART_LEN).then(|| self.take_part()))
    }

    /// Returns the last part, unless it is empty, and the description of the series.
    pub fn finish(mut self) -> (Option<Part>, Series) {
        let last = (!self.pending.is_empty()).then(|| self.take_part());
        (last, Series { digest: self.digest.finalize().to_string(), ..self.series })
    }

    fn take_part(&mut self) -> Part {
        self.digest.update(&self.pending);
        let name = layout::part(&self.prefix, self.series.parts);
        self.series.parts += 1;
        Part { name, items: std::mem::take(&mut self.pending), is_shared: false }
    }
}

/// Decodes an item of a chunk list.
pub(crate) fn chunk_entry(mut item: &[u8]) -> Result<ChunkEntry> {
    Ok(ChunkEntry::new(field(&mut item)?, u32::from_be_bytes(field(&mut item)?)))
}

impl Repository {
    /// Streams the chunks that a group references, each once, sorted by hash.
    pub fn chunks(&self, index: &Index, group: GroupId) -> BoxStream<'static, Result<ChunkEntry>> {
        self.items(index, group, Content::Chunks).map(|item| chunk_entry(&item?)).boxed()
    }

    pub(super) fn items(&self, index: &Index, group: GroupId, content: Content) -> BoxStream<'static, Result<Bytes>> {
        let series = match (index.group(group), content) {
            (Ok(group), Content::Frames) => group.frames.clone(),
            (Ok(group), Content::Chunks) => group.chunks.clone(),
            (Err(error), _) => return stream::iter([Err(error)]).boxed(),
        };
        let prefix = layout::series(&index.name, group, content);
        let (repository, parts_prefix) = (self.clone(), prefix.clone());
        let parts = stream::iter(0..series.parts)
            .map(move |number| repository.clone().read_part(layout::part(&parts_prefix, number)))
            .buffered(READ_AHEAD)
            .boxed();
        let reader = Reader { parts, part: Bytes::new(), digest: blake3::Hasher::new(), series, prefix };
        stream::try_unfold(reader, Reader::next).boxed()
    }

    pub(super) async fn read_part(self, name: String) -> Result<Bytes> {
        let bytes = self.read(name.clone()).await?;
        blocking(move || decode(bytes).ok_or_else(|| Fault::Damaged(name).into())).await
    }

    pub(crate) async fn write_part(&self, Part { name, items, is_shared }: Part) -> Result<()> {
        if is_shared {
            // Reading it back keeps a new backup from depending on a block that has rotted.
            match self.read(name.clone()).await {
                Err(error) if error.is::<Fault>() => {}
                result => return result.map(drop),
            }
        }
        self.write(name, blocking(move || encode(&items)).await?).await
    }
}

struct Reader {
    parts: BoxStream<'static, Result<Bytes>>,
    /// The unread items of the current part.
    part: Bytes,
    digest: blake3::Hasher,
    series: Series,
    prefix: String,
}

impl Reader {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>> {
        while self.part.is_empty() {
            let Some(part) = self.parts.try_next().await? else {
                ensure!(self.digest.finalize().to_string() == self.series.digest, Fault::Damaged(self.prefix));
                return Ok(None);
            };
            self.digest.update(&part);
            self.part = part;
        }
        match self.part.try_get_u32().map(|len| len as usize) {
            Ok(len) if len <= self.part.len() => Ok(Some((self.part.split_to(len), self))),
            _ => Err(Fault::Damaged(self.prefix).into()),
        }
    }
}

fn encode(items: &[u8]) -> Result<Vec<u8>> {
    let deflate = |bytes: &[u8]| {
        let mut encoder = DeflateEncoder::new(vec![DEFLATED], Compression::fast());
        encoder.write_all(bytes).and_then(|()| encoder.finish())
    };
    let sample = items.get(items.len() / 2..).and_then(|half| half.get(..SAMPLE_LEN)).unwrap_or(items);
    if deflate(sample)?.len() * 4 > sample.len() * 3 {
        return Ok([&[PLAIN], items].concat());
    }
    Ok(deflate(items)?)
}

fn decode(bytes: Vec<u8>) -> Option<Bytes> {
    match *bytes.first()? {
        PLAIN => Some(Bytes::from(bytes).slice(1..)),
        DEFLATED => {
            let mut items = Vec::new();
            DeflateDecoder::new(bytes.get(1..)?).take(MAX_OBJECT_LEN as u64).read_to_end(&mut items).ok()?;
            Some(items.into())
        }
        _ => None,
    }
}
