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

use super::layout::{self, SeriesKind};
use super::{BackupIndex, MAX_OBJECT_LEN, Repository, RepositoryFault};
use crate::sort::take_field;
use crate::task::run_blocking;

/// A part is full once it holds this many bytes.
const TARGET_PART_LEN: usize = 2 << 20;
const READ_AHEAD_PARTS: usize = 4;

const ENCODING_PLAIN: u8 = 0;
const ENCODING_DEFLATED: u8 = 1;

/// Bytes that are compressed to learn whether a part is worth compressing. Small objects are stored in the metadata,
/// and are often compressed or encrypted already.
const SAMPLE_LEN: usize = 32 << 10;

/// The description of a series in an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesDescriptor {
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
pub(crate) struct SeriesPart {
    name: String,
    items: Vec<u8>,
    is_shared: bool,
}

impl SeriesPart {
    /// A part that is named by its content, and that an earlier backup may have stored.
    pub(super) fn for_shared_block(name: String, items: Vec<u8>) -> Self {
        Self { name, items, is_shared: true }
    }
}

/// Packs items into parts.
pub(crate) struct SeriesWriter {
    prefix: String,
    series: SeriesDescriptor,
    digest: blake3::Hasher,
    pending: Vec<u8>,
}

impl SeriesWriter {
    pub fn new(backup: &str, group: GroupId, content: SeriesKind) -> Self {
        let prefix = layout::series_prefix(backup, group, content);
        Self { prefix, series: SeriesDescriptor::default(), digest: blake3::Hasher::new(), pending: Vec::new() }
    }

    /// Adds an item, and returns a part if that fills one.
    pub fn push_and_take_full_part(&mut self, item: &[u8]) -> Result<Option<SeriesPart>> {
        let len = u32::try_from(item.len()).ok().filter(|_| item.len() <= MAX_OBJECT_LEN / 2);
        self.pending.extend_from_slice(&len.context("a metadata frame is too large")?.to_be_bytes());
        self.pending.extend_from_slice(item);
        self.series.items += 1;
        self.series.bytes += item.len() as u64;
        Ok((self.pending.len() >= TARGET_PART_LEN).then(|| self.take_part()))
    }

    /// Returns the last part, unless it is empty, and the description of the series.
    pub fn finish(mut self) -> (Option<SeriesPart>, SeriesDescriptor) {
        let last = (!self.pending.is_empty()).then(|| self.take_part());
        (last, SeriesDescriptor { digest: self.digest.finalize().to_string(), ..self.series })
    }

    fn take_part(&mut self) -> SeriesPart {
        self.digest.update(&self.pending);
        let name = layout::part_path(&self.prefix, self.series.parts);
        self.series.parts += 1;
        SeriesPart { name, items: std::mem::take(&mut self.pending), is_shared: false }
    }
}

/// Decodes an item of a chunk list.
pub(crate) fn decode_chunk_entry(mut item: &[u8]) -> Result<ChunkEntry> {
    Ok(ChunkEntry::new(take_field(&mut item)?, u32::from_be_bytes(take_field(&mut item)?)))
}

impl Repository {
    /// Streams the chunks that a group references, each once, sorted by hash.
    pub fn stream_chunk_entries(&self, index: &BackupIndex, group: GroupId) -> BoxStream<'static, Result<ChunkEntry>> {
        self.stream_series_items(index, group, SeriesKind::Chunks).map(|item| decode_chunk_entry(&item?)).boxed()
    }

    pub(super) fn stream_series_items(
        &self,
        index: &BackupIndex,
        group: GroupId,
        content: SeriesKind,
    ) -> BoxStream<'static, Result<Bytes>> {
        let series = match (index.group(group), content) {
            (Ok(group), SeriesKind::Frames) => group.frames.clone(),
            (Ok(group), SeriesKind::Chunks) => group.chunks.clone(),
            (Err(error), _) => return stream::iter([Err(error)]).boxed(),
        };
        let prefix = layout::series_prefix(&index.name, group, content);
        let repository = self.clone();
        let parts_prefix = prefix.clone();
        let parts = stream::iter(0..series.parts)
            .map(move |number| repository.clone().read_part(layout::part_path(&parts_prefix, number)))
            .buffered(READ_AHEAD_PARTS)
            .boxed();
        let reader = SeriesReader { parts, part: Bytes::new(), digest: blake3::Hasher::new(), series, prefix };
        stream::try_unfold(reader, SeriesReader::next).boxed()
    }

    pub(super) async fn read_part(self, name: String) -> Result<Bytes> {
        let bytes = self.read_decrypted(name.clone()).await?;
        run_blocking(move || decode_part(bytes).ok_or_else(|| RepositoryFault::Damaged(name).into())).await
    }

    pub(crate) async fn write_part_unless_stored(
        &self,
        SeriesPart { name, items, is_shared }: SeriesPart,
    ) -> Result<()> {
        if is_shared {
            // Reading it back keeps a new backup from depending on a block that has rotted.
            match self.read_decrypted(name.clone()).await {
                Err(error) if error.is::<RepositoryFault>() => {}
                result => return result.map(drop),
            }
        }
        self.write_encrypted(name, run_blocking(move || encode_part(&items)).await?).await
    }
}

struct SeriesReader {
    parts: BoxStream<'static, Result<Bytes>>,
    /// The unread items of the current part.
    part: Bytes,
    digest: blake3::Hasher,
    series: SeriesDescriptor,
    prefix: String,
}

impl SeriesReader {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>> {
        while self.part.is_empty() {
            let Some(part) = self.parts.try_next().await? else {
                ensure!(
                    self.digest.finalize().to_string() == self.series.digest,
                    RepositoryFault::Damaged(self.prefix)
                );
                return Ok(None);
            };
            self.digest.update(&part);
            self.part = part;
        }
        match self.part.try_get_u32().map(|len| len as usize) {
            Ok(len) if len <= self.part.len() => Ok(Some((self.part.split_to(len), self))),
            _ => Err(RepositoryFault::Damaged(self.prefix).into()),
        }
    }
}

fn encode_part(items: &[u8]) -> Result<Vec<u8>> {
    let deflate = |bytes: &[u8]| {
        let mut encoder = DeflateEncoder::new(vec![ENCODING_DEFLATED], Compression::fast());
        encoder.write_all(bytes).and_then(|()| encoder.finish())
    };
    let sample = items.get(items.len() / 2..).and_then(|half| half.get(..SAMPLE_LEN)).unwrap_or(items);
    if deflate(sample)?.len() * 4 > sample.len() * 3 {
        return Ok([&[ENCODING_PLAIN], items].concat());
    }
    Ok(deflate(items)?)
}

fn decode_part(bytes: Vec<u8>) -> Option<Bytes> {
    match *bytes.first()? {
        ENCODING_PLAIN => Some(Bytes::from(bytes).slice(1..)),
        ENCODING_DEFLATED => {
            let mut items = Vec::new();
            DeflateDecoder::new(bytes.get(1..)?).take(MAX_OBJECT_LEN as u64).read_to_end(&mut items).ok()?;
            Some(items.into())
        }
        _ => None,
    }
}
