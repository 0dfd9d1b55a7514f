//! Checks an object's bytes against what MinIO computed when they were uploaded. No I/O.
//!
//! Bitrot checksums show only that each shard is intact, and not that the shards and parts were joined in the right
//! order. The evidence for that is the ETag, or else an S3 checksum, or else parity.

use anyhow::{Result, ensure};
use cairn_gateway_protocol::checksum::{ChecksumHasher, algorithm_from_name};
use md5::{Digest, Md5};

use crate::layout::IMPORT_OVER_S3;
use crate::metadata::ObjectEncoding;
use crate::version::{Evidence, StoredObject, VerifiedContent};

/// Hashes an object's bytes, either whole or as S3 does for a multipart upload: each part, and then their digests.
pub struct ContentHasher {
    empty: ChecksumHasher,
    current: ChecksumHasher,
    /// The hash of the finished parts' digests, and the number of all parts. `None` for a hash of the whole.
    composite: Option<(ChecksumHasher, usize)>,
    /// The bytes that each unfinished part still lacks, the last part first.
    missing_lens: Vec<u64>,
}

impl ContentHasher {
    fn new(empty: ChecksumHasher, part_lens: Option<Vec<u64>>) -> Self {
        let composite = part_lens.as_ref().map(|lens| (empty.clone(), lens.len()));
        let missing_lens = part_lens.into_iter().flatten().rev().collect();
        Self { current: empty.clone(), empty, composite, missing_lens }
    }

    /// Computes the ETag that bytes have if they are uploaded as `object` was. If its ETag does not fit its parts, that
    /// is their MD5.
    pub fn for_etag(object: &StoredObject) -> Self {
        let part_lens = Vec::from_iter(object.part_sizes());
        let is_multipart = object.etag().ends_with(&format!("-{}", part_lens.len()));
        Self::new(ChecksumHasher::Md5(Md5::new()), is_multipart.then_some(part_lens))
    }

    pub fn update(&mut self, mut bytes: &[u8]) {
        while let Some((composite, _)) = &mut self.composite
            && let Some(missing) = self.missing_lens.last_mut()
        {
            let (taken, rest) = bytes.split_at((*missing).min(bytes.len() as u64) as usize);
            self.current.update(taken);
            *missing -= taken.len() as u64;
            if *missing > 0 {
                return;
            }
            composite.update(&std::mem::replace(&mut self.current, self.empty.clone()).finish().value);
            self.missing_lens.pop();
            bytes = rest;
        }
        self.current.update(bytes);
    }

    /// Returns the digest in hexadecimal, followed for parts by a dash and their number.
    pub fn finish(mut self) -> String {
        // Empty parts at the end receive no bytes.
        self.update(&[]);
        match self.composite {
            Some((composite, parts)) => format!("{}-{parts}", hex::encode(composite.finish().value)),
            None => hex::encode(self.current.finish().value),
        }
    }
}

/// Collects the evidence while an object is read from its start to its end.
pub struct EvidenceCheck {
    etag: ContentHasher,
    /// Whether the ETag has the form that the content's would have.
    has_comparable_etag: bool,
    /// The hash so far, and the result that MinIO has stored. Present only if the ETag may prove nothing.
    checksum: Option<(ContentHasher, String)>,
    /// The hash of the MD5s of the parts as they are stored, if they are compressed. That is the ETag of a multipart
    /// object once MinIO has moved it out of a decommissioned pool.
    compressed_parts: Option<Md5>,
    pub needs_parity: bool,
}

impl EvidenceCheck {
    pub fn new(object: &StoredObject) -> Self {
        let etag = ContentHasher::for_etag(object);
        let digits = if etag.composite.is_some() { object.etag().split('-').next() } else { Some(object.etag()) };
        let has_comparable_etag = hex::decode_to_slice(digits.unwrap_or_default(), &mut [0; 16]).is_ok();
        let needs_more = !has_comparable_etag || object.may_have_random_etag;
        let checksum = needs_more.then(|| start_checksum(object)).flatten();
        let is_compressed = object.layout.encoding == ObjectEncoding::S2;
        let compressed_parts = (is_compressed && etag.composite.is_some()).then(Md5::new);
        Self { etag, has_comparable_etag, needs_parity: needs_more && checksum.is_none(), checksum, compressed_parts }
    }

    pub fn needs_compressed_parts(&self) -> bool {
        self.compressed_parts.is_some()
    }

    /// Takes the hash of the next part's stored bytes.
    pub fn add_compressed_part(&mut self, part: Md5) {
        let digest = part.finalize();
        self.compressed_parts.iter_mut().for_each(|parts| parts.update(digest));
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.etag.update(bytes);
        self.checksum.iter_mut().for_each(|(hasher, _)| hasher.update(bytes));
    }

    /// # Errors
    /// The bytes contradict the evidence.
    pub fn finish(self, object: &StoredObject, is_confirmed_by_parity: bool) -> Result<VerifiedContent> {
        let computed_etag = self.etag.finish();
        let matches_compressed = self.compressed_parts.is_some_and(|mut parts| {
            // Only the last part can be empty, and it is never opened.
            object.layout.parts.iter().filter(|part| part.stored_len == 0).for_each(|_| parts.update(Md5::digest([])));
            object.etag().starts_with(&hex::encode(parts.finalize()))
        });
        if matches_compressed || computed_etag.eq_ignore_ascii_case(object.etag()) {
            return Ok(VerifiedContent { evidence: Evidence::ETag, computed_etag });
        }
        ensure!(
            !self.has_comparable_etag || object.may_have_random_etag || object.size() == 0,
            "its content does not match its ETag; if MinIO ran with --no-compat, pass that flag to Cairn too; \
             otherwise restore it from a backup, or {IMPORT_OVER_S3}"
        );
        let has_checksum = self.checksum.is_some();
        ensure!(
            self.checksum.is_none_or(|(hasher, stored)| hasher.finish() == stored),
            "its content does not match its checksum; restore it from a backup, or {IMPORT_OVER_S3}"
        );
        let evidence = match (self.has_comparable_etag, has_checksum, is_confirmed_by_parity) {
            // Only the operator's word excuses the mismatch.
            (true, ..) | (false, false, false) => Evidence::None,
            (false, true, _) => Evidence::Checksum,
            (false, false, true) => Evidence::Parity,
        };
        Ok(VerifiedContent { evidence, computed_etag })
    }
}

/// Returns a hasher for the object's S3 checksum and the stored result, unless it has none that fits its parts.
fn start_checksum(object: &StoredObject) -> Option<(ContentHasher, String)> {
    let checksum = object.checksum().ok()??;
    let digest = hex::encode(checksum.digest);
    let hasher = ChecksumHasher::new(algorithm_from_name(checksum.algorithm)?);
    let Some(parts) = checksum.composite_parts else { return Some((ContentHasher::new(hasher, None), digest)) };
    let part_lens = Some(Vec::from_iter(object.part_sizes())).filter(|lens| lens.len() as u64 == parts)?;
    Some((ContentHasher::new(hasher, Some(part_lens)), format!("{digest}-{parts}")))
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::metadata::{ObjectLayout, PartLayout, Uuid, VersionAttributes};

    /// Checks the content `hello`, stored in one part.
    fn check(etag: &str, checksum: &[u8], has_parity: bool, may_have_random_etag: bool) -> Option<Evidence> {
        let object = StoredObject {
            directory: "".into(),
            layout: ObjectLayout {
                data_directory: Uuid::default(),
                data_shards: 1,
                shard_of_slot: vec![0],
                parts: vec![PartLayout { number: 1, stored_len: 5, len: 5 }],
                encoding: ObjectEncoding::Plain,
            },
            attributes: VersionAttributes {
                headers: vec![("etag".to_owned(), etag.into())],
                checksum: checksum.to_vec(),
                ..VersionAttributes::default()
            },
            shards: Vec::new(),
            may_have_random_etag,
            verified: Default::default(),
        };
        let mut check = EvidenceCheck::new(&object);
        check.update(b"hello");
        let is_confirmed_by_parity = has_parity && check.needs_parity;
        check.finish(&object, is_confirmed_by_parity).ok().map(|verified| verified.evidence)
    }

    #[test]
    fn the_strongest_evidence_decides_and_only_the_operator_excuses_an_etag() {
        let (crc32, wrong_crc32) = (b"\x08\x36\x10\xa6\x86", b"\x08abcd");
        let random = "0".repeat(32);
        let of_two_parts = format!("{random}-2");
        for etag in ["5d41402abc4b2a76b9719d911017c592", "62109206880d38a4010a98e11243924a-1"] {
            assert_eq!(check(etag, b"", true, false), Some(Evidence::ETag));
        }
        assert_eq!(check(&of_two_parts, crc32, true, false), Some(Evidence::Checksum));
        assert_eq!(check(&of_two_parts, wrong_crc32, true, false), None);
        assert_eq!(check(&of_two_parts, b"", true, false), Some(Evidence::Parity));
        assert_eq!(check(&of_two_parts, b"", false, false), Some(Evidence::None));
        for etag in [random.clone(), format!("{random}-1")] {
            assert_eq!(check(&etag, crc32, true, false), None);
            assert_eq!(check(&etag, crc32, true, true), Some(Evidence::None));
            assert_eq!(check(&etag, wrong_crc32, true, true), None);
        }
    }

    #[test]
    fn the_digest_of_parts_does_not_depend_on_how_the_bytes_arrive() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let random_part = |rng: &mut StdRng| Vec::from_iter((0..rng.random_range(0..9)).map(|_| rng.random()));
            let parts: Vec<Vec<u8>> = (0..rng.random_range(1..5)).map(|_| random_part(&mut rng)).collect();
            let digests = Vec::from_iter(parts.iter().flat_map(Md5::digest));
            let part_lens = parts.iter().map(|part| part.len() as u64).collect();
            let mut hasher = ContentHasher::new(ChecksumHasher::Md5(Md5::new()), Some(part_lens));
            parts.concat().chunks(rng.random_range(1..20)).for_each(|bytes| hasher.update(bytes));
            assert_eq!(hasher.finish(), format!("{}-{}", hex::encode(Md5::digest(digests)), parts.len()));
        }
    }
}
