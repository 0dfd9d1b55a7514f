use cairn_storage_base::types::GroupId;
use proptest::prelude::*;

use super::*;

/// Returns a chunk of `len` reproducible bytes, in parts of `part` bytes.
fn sample_chunk(len: usize, part: usize) -> (ChunkId, Vec<Bytes>) {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    (ChunkId::from_content(GroupId(1), &bytes), bytes.chunks(part).map(Bytes::copy_from_slice).collect())
}

fn scheme(data: u8, parity: u8) -> ErasureScheme {
    ErasureScheme::new(data, parity).unwrap()
}

/// Returns the shards whose bit is not set in `lost`, parity first.
fn surviving_shards(shards: &[Vec<Bytes>], lost: u32) -> Vec<(usize, Vec<Bytes>)> {
    shards.iter().cloned().enumerate().rev().filter(|(index, _)| lost >> index & 1 == 0).collect()
}

#[test]
fn the_bytes_of_shards_are_frozen() {
    let golden = [
        (2, 1, "adbac23571d508fd237fc232"),
        (2, 2, "37f6d6b11caf51292bf7aa67"),
        (4, 2, "8f87e7c3507a758c9e87df1e"),
        (8, 3, "f8fef7737ae209545e8f333d"),
        (3, 5, "17e3b152733611c2c7f6fe41"),
        (12, 4, "1aec05862fd99f44dd7a5f9e"),
    ];
    let (id, data) = sample_chunk(1_000_003, 70_001);
    let actual = golden.map(|(k, m, _)| {
        let shards = encode_shards(id, scheme(k, m), &data).unwrap();
        (k, m, hex::encode(&blake3::hash(&shards.concat().concat()).as_bytes()[..12]))
    });
    assert_eq!(actual, golden.map(|(k, m, hash)| (k, m, hash.to_owned())));
}

#[test]
fn every_scheme_has_the_parity_of_the_library_and_survives_the_loss_of_its_first_shards() {
    for scheme in (2..16).flat_map(|k| (1..15).filter_map(move |m| ErasureScheme::new(k, m).ok())) {
        let (id, data) = sample_chunk(scheme.data_shards() * 36_000 + 1, 50_001);
        let shards = encode_shards(id, scheme, &data).unwrap();
        let payloads: Vec<_> = shards.iter().map(|shard| shard[..shard.len() - 1].concat()).collect();
        let (original, parity) = payloads.split_at(scheme.data_shards());
        assert!(
            reed_solomon_simd::encode(scheme.data_shards(), scheme.parity_shards(), original).unwrap() == parity,
            "{scheme}"
        );
        assert!(
            decode_and_verify_chunk(id, scheme, &surviving_shards(&shards, 0)).unwrap().concat() == data.concat(),
            "{scheme}"
        );
    }
}

#[test]
fn data_shards_are_slices_of_the_input() {
    let (id, data) = sample_chunk(1 << 20, 1 << 20);
    let shards = encode_shards(id, scheme(4, 2), &data).unwrap();
    let decoded = decode_and_verify_chunk(id, scheme(4, 2), &surviving_shards(&shards, 0b11_0000)).unwrap();
    for index in 0..4 {
        assert_eq!([shards[index][0].as_ptr(), decoded[index].as_ptr()], [data[0][index << 18..].as_ptr(); 2]);
    }
}

#[test]
fn restored_blocks_are_verified() {
    let scheme = scheme(4, 2);
    let (id, data) = sample_chunk(600_001, 99_999);
    let shards = encode_shards(id, scheme, &data).unwrap();
    let trailer = ShardTrailer::decode(scheme, shards[0].last().unwrap()).unwrap();
    let block = CHECKSUM_BLOCK_LEN as u32;
    let end = shard_payload_len(scheme, 600_001);
    let cut = |shard: &[Bytes], range: &Range<u32>| parts::slice(shard, range.start as usize..range.end as usize);
    let sources = |lost_index: usize, range: &Range<u32>| -> Vec<_> {
        surviving_shards(&shards, 1 << lost_index)
            .into_iter()
            .map(|(index, shard)| (index, cut(&shard, range)))
            .collect()
    };
    for (lost_index, range) in [(0, 0..block), (1, block..end), (3, 2 * block..end), (2, 0..end)] {
        let mut sources = sources(lost_index, &range);
        let restored = restore_and_verify_blocks(scheme, &trailer, &sources, lost_index, range.clone()).unwrap();
        assert!(restored == cut(&shards[lost_index], &range).concat());
        let mut damaged = sources[0].1.concat();
        *damaged.last_mut().unwrap() ^= 1;
        sources[0].1 = vec![damaged.into()];
        assert_eq!(
            restore_and_verify_blocks(scheme, &trailer, &sources, lost_index, range),
            Err(StripeError::Mismatch)
        );
    }
    for (lost_index, range) in [(0, 1..block), (0, 0..100), (0, 0..3 * block), (0, 0..0), (5, 0..block)] {
        assert!(restore_and_verify_blocks(scheme, &trailer, &sources(lost_index, &range), lost_index, range).is_err());
    }
}

#[test]
fn an_empty_or_oversized_chunk_is_refused() {
    for len in [0, MAX_CHUNK_LEN + 1] {
        assert!(encode_shards(sample_chunk(1, 1).0, scheme(2, 1), &[vec![0; len].into()]).is_err());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_loss_of_up_to_m_shards_is_survived(k in 2..6u8, m in 1..4u8, len in 1..150_000usize, part in 999..99_999usize) {
        let scheme = scheme(k, m);
        let (id, data) = sample_chunk(len, part);
        let shards = encode_shards(id, scheme, &data).unwrap();
        for (shard, bytes) in scheme.shards().zip(&shards) {
            prop_assert!(is_piece_intact(&id.with_shard(shard), bytes));
            prop_assert_eq!(parts::total_len(bytes), shard_len(scheme, len as u32) as usize);
        }
        for lost in 0..1u32 << scheme.width() {
            match decode_and_verify_chunk(id, scheme, &surviving_shards(&shards, lost)) {
                Ok(decoded) => prop_assert!(decoded.concat() == data.concat()),
                Err(_) => prop_assert!(lost.count_ones() > m.into()),
            }
        }
    }

    #[test]
    fn damaged_shards_give_an_error_or_the_chunk(
        changes in prop::collection::vec((0..3usize, 0..4u8, any::<usize>()), 1..4),
    ) {
        let scheme = scheme(3, 2);
        let (id, data) = sample_chunk(20_000, 7_000);
        let mut shards = surviving_shards(&encode_shards(id, scheme, &data).unwrap(), 0);
        for (shard, kind, number) in changes {
            let mut bytes = shards[shard].1.concat();
            let len = bytes.len();
            match kind {
                0 => shards[shard].0 = number % 7,
                1 => bytes.truncate(number % (len + 1)),
                2 => bytes.iter_mut().rev().skip(number % 60).take(1).for_each(|byte| *byte ^= 0x81),
                _ => bytes.iter_mut().skip(number % (len + 1)).take(1).for_each(|byte| *byte ^= 1),
            }
            shards[shard].1 = vec![bytes.into()];
            prop_assert!(decode_and_verify_chunk(id, scheme, &shards).ok().is_none_or(|decoded| decoded.concat() == data.concat()));
        }
    }
}
