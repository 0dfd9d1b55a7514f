//! Tests of content-defined chunking and compression, from an upload to a read.

use std::collections::HashSet;
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_protocol::checksum::RequestedChecksum;
use cairn_storage_api::meta::record::ChunkSpan;
use cairn_storage_base::types::{
    AverageChunkSize, ChunkId, Compression, DedupMode, MAX_CHUNK_LEN, MAX_CHUNKS_PER_BODY, ManifestId, StorageRule,
};
use cairn_storage_testing::fixtures::pseudorandom_bytes;
use futures::{TryStreamExt, stream};
use md5::Digest;
use proptest::prelude::*;

use crate::boundaries::can_afford_short_chunk;
use crate::compression::{COMPRESSION_FRAME_LEN, FrameDecompressor, FrameIndex, looks_compressible};
use crate::fake::{FakeDataCluster, GROUP};
use crate::store::next_chunk_len;
use crate::{DataKey, DataPath, DataSettings, ReadError, ReadPlan, encrypted_len};

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// Bytes that do not repeat, and shrink to about half.
fn compressible_bytes(len: usize, seed: u8) -> Vec<u8> {
    pseudorandom_bytes(len, seed).into_iter().map(|byte| b'a' + byte % 16).collect()
}

fn content_defined_rule(average: AverageChunkSize) -> StorageRule {
    StorageRule { dedup: DedupMode::Content, average_chunk: average, ..StorageRule::default() }
}

fn zstd_rule() -> StorageRule {
    StorageRule { compression: Compression::Zstd, ..StorageRule::default() }
}

fn span_lens(spans: &[ChunkSpan]) -> Vec<u32> {
    spans.iter().map(|span| span.len).collect()
}

struct StorageRuleRig {
    fake: Arc<FakeDataCluster>,
    path: DataPath,
    key: Option<DataKey>,
}

impl StorageRuleRig {
    fn new(rule: StorageRule) -> Self {
        let fake = FakeDataCluster::new(1);
        Self { path: fake.data_path(DataSettings::default()).with_storage_rule(rule), fake, key: None }
    }

    /// Uploads `body` in pieces of `piece` bytes.
    async fn store(&self, body: &[u8], piece: usize) -> Vec<ChunkSpan> {
        let pieces =
            stream::iter(body.chunks(piece).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect::<Vec<_>>());
        let len = body.len() as u64;
        let checksum = RequestedChecksum::default();
        let stored = self.path.store_stream(GROUP, pieces, len, checksum, false, self.key.clone()).await.unwrap();
        assert_eq!((stored.size, stored.md5), (len, md5::Md5::digest(body).into()));
        FakeDataCluster::spans_of_body(&stored.body)
    }

    async fn read(&self, spans: &[ChunkSpan], range: Range<usize>) -> Result<Vec<u8>, ReadError> {
        let first = range.start as u64;
        let last = range.end as u64 - 1;
        let plan =
            ReadPlan { manifest: ManifestId::random(), spans: spans.to_vec(), first, last, key: self.key.clone() };
        Ok(self.path.read_stream(GROUP, plan).try_collect::<Vec<_>>().await?.concat())
    }

    fn stored_bytes(&self) -> usize {
        self.fake.disks[0].chunks.lock().values().map(Vec::len).sum()
    }
}

/// A difference means that new uploads no longer share chunks with stored ones.
#[tokio::test]
async fn the_boundaries_are_frozen_however_the_body_arrives() {
    let body = pseudorandom_bytes(12 * MIB, 1);
    let mut actual_lens = Vec::new();
    for average in AverageChunkSize::ALL {
        let rig = StorageRuleRig::new(content_defined_rule(average));
        let body = &body[..6 * average.bytes()];
        let spans = rig.store(body, 7_001).await;
        assert_eq!(spans, rig.store(body, MIB).await);
        actual_lens.push(span_lens(&spans));
    }
    let frozen_lens: [&[u32]; 6] = [
        &[65_856, 36_180, 68_588, 58_570, 66_883, 80_636, 16_503],
        &[172_855, 123_222, 91_172, 53_165, 112_431, 101_108, 132_479],
        &[296_077, 91_172, 266_704, 165_135, 210_577, 448_075, 95_124],
        &[387_249, 548_210, 542_281, 620_262, 1_047_726],
        &[387_249, 642_416, 1_068_337, 1_086_228, 1_314_926, 1_018_344, 773_956],
        &[1_029_665, 1_068_337, 3_171_608, 1_146_237, 2_581_961, 2_098_734, 1_486_370],
    ];
    assert_eq!(actual_lens, frozen_lens);
}

#[tokio::test]
async fn nearly_all_boundaries_are_those_of_a_search_without_windows() {
    let body = pseudorandom_bytes(16 * MIB, 2);
    let spans = StorageRuleRig::new(content_defined_rule(AverageChunkSize::ALL[0])).store(&body, MIB).await;
    let reference = fastcdc::v2020::FastCDC::new(&body, 16 * KIB, 64 * KIB, 256 * KIB);
    let reference: HashSet<_> = reference.map(|chunk| chunk.offset as u64).collect();
    let common = spans.iter().filter(|span| reference.contains(&span.offset)).count();
    assert!(common * 100 >= 97 * spans.len().max(reference.len()), "{common} of {}", spans.len());
    assert!(span_lens(&spans[..spans.len() - 1]).iter().all(|len| (16 * KIB..=256 * KIB).contains(&(*len as usize))));
}

#[tokio::test]
async fn inserted_bytes_change_only_the_chunks_around_them() {
    for compression in Compression::ALL {
        let rig = StorageRuleRig::new(StorageRule { compression, ..content_defined_rule(AverageChunkSize::ALL[0]) });
        let body = compressible_bytes(4 * MIB, 3);
        rig.store(&body, MIB).await;
        let before = rig.stored_bytes();
        rig.store(&[b"x", &body[..2 * MIB], &compressible_bytes(5_000, 4), &body[2 * MIB..]].concat(), 50_000).await;
        assert!(rig.stored_bytes() - before < before / 8, "{before}, then {}", rig.stored_bytes());
    }
}

#[test]
fn the_longest_put_fits_in_a_command_even_if_every_boundary_comes_at_once() {
    let mut remaining = 5u64 << 30;
    let mut chunks = 0;
    while remaining > 0 {
        let len = match can_afford_short_chunk(remaining, chunks) {
            true => 16 * KIB,
            false => next_chunk_len(256 * KIB, MAX_CHUNK_LEN, remaining, chunks).unwrap(),
        };
        (remaining, chunks) = (remaining.saturating_sub(len as u64), chunks + 1);
    }
    assert!((15_000..=MAX_CHUNKS_PER_BODY).contains(&chunks), "{chunks}");
}

#[tokio::test]
async fn data_that_does_not_shrink_is_stored_as_without_the_rule() {
    // The probe passes the second body, whose first 64 bytes in every 4 KiB are letters, but zstd saves too little.
    let random = pseudorandom_bytes(3 * MIB + 5, 5);
    let mut nearly_random = pseudorandom_bytes(MIB, 6);
    nearly_random.chunks_mut(4 * KIB).for_each(|run| run[..64].iter_mut().for_each(|byte| *byte %= 16));
    assert!(!looks_compressible(&random[..3 * MIB]) && looks_compressible(&nearly_random));
    for body in [random, nearly_random, vec![0; 200]] {
        assert_eq!(
            StorageRuleRig::new(zstd_rule()).store(&body, MIB).await,
            StorageRuleRig::new(StorageRule::default()).store(&body, MIB).await
        );
    }
}

#[tokio::test]
async fn encrypted_bodies_ignore_the_rule() {
    let rule = StorageRule { compression: Compression::Zstd, ..content_defined_rule(AverageChunkSize::ALL[0]) };
    let rig = StorageRuleRig { key: DataKey::random(true), ..StorageRuleRig::new(rule) };
    let body = compressible_bytes(MIB, 7);
    let spans = rig.store(&body, MIB).await;
    assert_eq!((span_lens(&spans), rig.stored_bytes()), (vec![MIB as u32], encrypted_len(MIB)));
    assert_eq!(rig.read(&spans, 0..MIB).await.unwrap(), body);
}

#[tokio::test]
async fn a_range_read_fetches_the_index_once_and_only_its_own_frames() {
    let rig = StorageRuleRig::new(zstd_rule());
    let body = compressible_bytes(4 * MIB, 8);
    let spans = rig.store(&body, MIB).await;
    let fetched = || std::mem::take(&mut *rig.fake.disks[0].gets.lock()).into_iter().map(|(_, range)| range.len());
    assert_eq!(rig.read(&spans, MIB + 5..MIB + 9).await.unwrap(), body[MIB + 5..MIB + 9]);
    assert!(fetched().sum::<usize>() < COMPRESSION_FRAME_LEN);
    assert_eq!(rig.read(&spans, 0..4 * MIB).await.unwrap(), body);
    assert_eq!(fetched().sum::<usize>(), rig.stored_bytes());
}

#[tokio::test]
async fn an_upload_of_a_compressed_chunks_bytes_shares_it_and_reads_back_unchanged() {
    let rig = StorageRuleRig::new(zstd_rule());
    let body = compressible_bytes(MIB, 9);
    let spans = rig.store(&body, MIB).await;
    let stored = rig.fake.disks[0].chunks.lock()[&ChunkId { group: GROUP, hash: spans[0].hash }].clone();
    let plain =
        StorageRuleRig { path: rig.path.with_storage_rule(StorageRule::default()), fake: rig.fake.clone(), key: None };
    let plain_spans = plain.store(&stored, MIB).await;
    assert_eq!(plain_spans[0].hash, spans[0].hash);
    assert_eq!(rig.read(&plain_spans, 0..stored.len()).await.unwrap(), stored);
    assert_eq!(rig.read(&spans, 0..MIB).await.unwrap(), body);
}

#[tokio::test]
async fn a_frame_of_another_length_than_the_recorded_one_is_an_error() {
    let rig = StorageRuleRig::new(zstd_rule());
    for actual in [999, 1_000, 1_001, 16 * MIB] {
        let frame = zstd::bulk::compress(&vec![7; actual], 1).unwrap();
        let chunk = [&frame[..], &(frame.len() as u32).to_le_bytes(), &[1]].concat();
        let span = rig.fake.store_manifest(&[chunk]).1.remove(0);
        let span = ChunkSpan { len: 1_000, compressed_len: NonZeroU32::new(span.len), ..span };
        match rig.read(&[span], 0..1_000).await {
            Ok(read) => assert_eq!((actual, read), (1_000, vec![7; 1_000])),
            Err(error) => assert!(actual != 1_000 && matches!(error, ReadError::Compressed)),
        }
    }
}

/// A body of runs that shrink well, a little and not at all.
fn mixed_body() -> impl Strategy<Value = Vec<u8>> {
    let len = prop_oneof![1..600usize, 1..3 * COMPRESSION_FRAME_LEN, Just(COMPRESSION_FRAME_LEN), Just(MIB)];
    let run = (0..3u8, len, any::<u8>()).prop_map(|(kind, len, seed)| match kind {
        0 => vec![seed; len],
        1 => compressible_bytes(len, seed),
        _ => pseudorandom_bytes(len, seed),
    });
    prop::collection::vec(run, 1..7).prop_map(|runs| runs.concat()).no_shrink()
}

fn any_rule() -> impl Strategy<Value = StorageRule> {
    let settings =
        (prop::sample::select(&DedupMode::ALL[..]), prop::sample::select(&AverageChunkSize::ALL[..4]), 0..4u8);
    settings.prop_map(|(dedup, average_chunk, compression)| {
        let compression = if compression == 0 { Compression::Off } else { Compression::Zstd };
        StorageRule { dedup, average_chunk, compression }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn any_range_reads_back_byte_for_byte(
        body in mixed_body(),
        rule in any_rule(),
        piece in 1_000..2 * MIB,
        ranges in prop::collection::vec((any::<prop::sample::Index>(), prop_oneof![1..10usize, 1..3 * MIB]), 8),
    ) {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let rig = StorageRuleRig::new(rule);
            let spans = rig.store(&body, piece).await;
            assert!(spans.iter().all(|span| span.compressed_len.is_none_or(|len| len.get() < span.len)));
            let ranges = ranges.iter().map(|(start, len)| (start.index(body.len()), *len));
            let at_frames = (COMPRESSION_FRAME_LEN - 1..body.len()).step_by(3 * COMPRESSION_FRAME_LEN).map(|start| (start, 2));
            for (start, len) in ranges.chain(at_frames).chain([(0, body.len())]) {
                let range = start..body.len().min(start + len);
                assert!(rig.read(&spans, range.clone()).await.unwrap() == body[range.clone()], "{range:?}");
            }
        });
    }

    #[test]
    fn arbitrary_bytes_give_the_recorded_length_or_an_error(
        frames in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..4),
        last_len in 1..50usize,
        version in 0..3u8,
    ) {
        let lengths = frames.iter().flat_map(|frame| (frame.len() as u32).to_le_bytes());
        let chunk: Vec<u8> = frames.concat().into_iter().chain(lengths).chain([version]).collect();
        let len = (frames.len() - 1) * COMPRESSION_FRAME_LEN + last_len;
        prop_assert!(FrameIndex::parse(&chunk, len, chunk.len() + 1).is_err());
        if let Ok(index) = FrameIndex::parse(&chunk, len, chunk.len()) {
            prop_assert_eq!(version, 1);
            for frame in index.frames_covering(&(0..len)) {
                let data = FrameDecompressor::new().unwrap().decompress_frame_range(frame, &chunk[frame.stored.clone()], &(0..len));
                prop_assert!(data.ok().is_none_or(|data| data.len() == frame.data.len()));
            }
        }
    }
}
