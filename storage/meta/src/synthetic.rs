//! Seeded synthetic load that resembles a gateway's, for tests and benchmarks of a store or a whole group.

use bytes::Bytes;
use cairn_storage_api::meta::command::{Command, CommandBatch, CommandEnvelope, NewBody, WriteCondition};
use cairn_storage_api::meta::record::{BucketRecord, ChunkEntry, ETag, ObjectAttributes};
use cairn_storage_base::types::{BucketId, DiskId, MAX_INLINE_LEN, ManifestId, OperationId, UnixMillis, UserId};

#[derive(Clone, Copy)]
struct ObjectShape {
    chunks: u64,
    chunk_len: u32,
}

const LARGE_OBJECT: ObjectShape = ObjectShape { chunks: 8, chunk_len: 8 << 20 };
const SMALL_OBJECT: ObjectShape = ObjectShape { chunks: 1, chunk_len: 10 << 10 };

/// An endless log of small-object puts. The same seed yields the same log.
#[derive(Debug, Clone)]
pub struct SyntheticLoad {
    bucket: BucketId,
    seed: u64,
    next_number: u64,
    /// How many keys of chunked objects were written.
    chunked_keys: u64,
    time_ms: UnixMillis,
}

impl SyntheticLoad {
    pub fn new(bucket: BucketId, seed: u64) -> Self {
        Self { bucket, seed, next_number: 0, chunked_keys: 0, time_ms: 1_700_000_000_000 }
    }

    /// Returns the log entry that creates the bucket. It must be applied before all others.
    pub fn bucket_creation_batch(&mut self) -> CommandBatch {
        let bucket = BucketRecord::new(self.bucket, format!("load-{}", self.bucket), UserId([1; 16]));
        let envelopes = vec![self.next_envelope(Command::CreateBucket { bucket })];
        CommandBatch { stamped_ms: self.time_ms, envelopes }
    }

    /// Returns an entry of `count` puts of `len` bytes each, at most 16 KiB. Every tenth overwrites an earlier key.
    pub fn next_inline_put_batch(&mut self, count: usize, len: usize) -> CommandBatch {
        self.time_ms += 1;
        let envelopes = (0..count).map(|_| self.next_inline_put_envelope(len.min(MAX_INLINE_LEN))).collect();
        CommandBatch { stamped_ms: self.time_ms, envelopes }
    }

    fn next_inline_put_envelope(&mut self, len: usize) -> CommandEnvelope {
        let sequence = self.next_number;
        let random = self.derive_random(sequence);
        let key = if sequence % 10 == 9 { self.derive_random(random % sequence) } else { random };
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.seed.to_be_bytes());
        id[8..].copy_from_slice(&sequence.to_be_bytes());
        let body = match len {
            0 => NewBody::Empty,
            _ => {
                let words = (0..len.div_ceil(8) as u64).flat_map(|word| (random ^ word).to_le_bytes());
                NewBody::Inline { id: ManifestId(id), bytes: words.take(len).collect::<Bytes>() }
            }
        };
        self.next_put_envelope(format!("{:02x}/{key:016x}", key % 256), len as u64, id, body)
    }

    /// Returns a log entry of `count` puts of objects of 64 MiB in eight chunks, under ten prefixes; see
    /// [`SyntheticLoad::object_key`].
    pub fn next_chunked_put_batch(&mut self, count: usize) -> CommandBatch {
        self.next_new_key_batch(count, LARGE_OBJECT)
    }

    /// Like [`SyntheticLoad::next_chunked_put_batch`], for objects of one chunk of 10 KiB.
    pub fn next_one_chunk_put_batch(&mut self, count: usize) -> CommandBatch {
        self.next_new_key_batch(count, SMALL_OBJECT)
    }

    /// Like [`SyntheticLoad::next_one_chunk_put_batch`], for random keys that it has written.
    pub fn next_overwrite_batch(&mut self, count: usize) -> CommandBatch {
        self.time_ms += 1;
        let overwrite = |_| {
            let key_number = 1 + self.derive_random(self.next_number) % self.chunked_keys.max(1);
            self.next_chunked_put_envelope(key_number, SMALL_OBJECT)
        };
        let envelopes = (0..count).map(overwrite).collect();
        CommandBatch { stamped_ms: self.time_ms, envelopes }
    }

    fn next_new_key_batch(&mut self, count: usize, shape: ObjectShape) -> CommandBatch {
        self.time_ms += 1;
        let envelopes =
            (1..=count as u64).map(|new| self.next_chunked_put_envelope(self.chunked_keys + new, shape)).collect();
        self.chunked_keys += count as u64;
        CommandBatch { stamped_ms: self.time_ms, envelopes }
    }

    fn next_chunked_put_envelope(&mut self, key_number: u64, shape: ObjectShape) -> CommandEnvelope {
        let sequence = self.next_number;
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.seed.to_be_bytes());
        id[8..].copy_from_slice(&sequence.to_be_bytes());
        let chunk = |number: u64| {
            let mut hash = [0; 32];
            for (word, bytes) in hash.chunks_exact_mut(8).enumerate() {
                bytes.copy_from_slice(&self.derive_random((sequence << 8) + (number << 3) + word as u64).to_be_bytes());
            }
            ChunkEntry::new(hash, shape.chunk_len)
        };
        let body = NewBody::Chunks {
            id: ManifestId(id),
            chunks: (0..shape.chunks).map(chunk).collect(),
            disks: (1..=3).map(|number| DiskId([number; 16])).collect(),
            acknowledged: vec![0b111; shape.chunks as usize],
            homes: vec![0b111; shape.chunks as usize],
            oldest_touch_age_ms: 0,
            round: 0,
            is_pending: false,
        };
        self.next_put_envelope(self.object_key(key_number), shape.chunks * u64::from(shape.chunk_len), id, body)
    }

    fn next_put_envelope(&mut self, key: String, size: u64, md5: [u8; 16], body: NewBody) -> CommandEnvelope {
        let attributes = ObjectAttributes {
            content_type: Some("application/octet-stream".to_owned()),
            ..ObjectAttributes::default()
        };
        let bucket = self.bucket;
        let condition = WriteCondition::Always;
        let owner = UserId([1; 16]);
        let etag = ETag { md5, parts: None };
        self.next_envelope(Command::PutObject {
            bucket,
            key,
            condition,
            owner,
            size,
            etag,
            checksum: None,
            attributes,
            body,
        })
    }

    /// Returns the key of the `sequence`th object, counting from 1.
    pub fn object_key(&self, sequence: u64) -> String {
        let random = self.derive_random(sequence);
        format!("prefix-{}/{random:016x}", random % 10)
    }

    fn next_envelope(&mut self, command: Command) -> CommandEnvelope {
        self.next_number += 1;
        CommandEnvelope {
            operation: OperationId { issued_ms: self.time_ms, random: self.derive_random(!self.next_number) },
            command,
            judged: Vec::new(),
            author: None,
        }
    }

    /// Derives a pseudo-random number from the seed and `input`, with SplitMix64 (Steele, Lea and Flood, "Fast splittable
    /// pseudorandom number generators", 2014).
    fn derive_random(&self, input: u64) -> u64 {
        let mut word = self.seed.wrapping_add(input.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ (word >> 31)
    }
}
