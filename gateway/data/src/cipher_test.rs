use axum::body::Body;
use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_gateway_protocol::checksum;
use cairn_storage_api::meta::command::NewBody;
use futures::StreamExt;
use proptest::prelude::*;

use super::super::fake::{FakeDataCluster, GROUP};
use super::super::{DataPath, DataSettings, IncomingBody, ReadPlan, UploadedBody};
use super::*;

fn key(byte: u8) -> DataKey {
    DataKey::new(Zeroizing::new([byte; 32]), false).unwrap()
}

fn split_at_offsets(bytes: &[u8], at: &[usize]) -> Vec<Bytes> {
    let mut at: Vec<usize> = at.iter().map(|at| at % (bytes.len() + 1)).chain([0, bytes.len()]).collect();
    at.sort_unstable();
    at.windows(2).map(|ends| Bytes::copy_from_slice(&bytes[ends[0]..ends[1]])).collect()
}

#[test]
fn max_plaintext_len_is_the_longest_plaintext_that_fits() {
    for capacity in [
        0,
        1,
        NONCE_AND_TAG_LEN,
        NONCE_AND_TAG_LEN + 1,
        CIPHER_SEGMENT_LEN - 1,
        CIPHER_SEGMENT_LEN,
        CIPHER_SEGMENT_LEN + 1,
        CIPHER_SEGMENT_LEN + 29,
        4 << 20,
        (4 << 20) + 77,
    ] {
        let text = max_plaintext_len(capacity);
        assert!(encrypted_len(text) <= capacity && encrypted_len(text + 1) > capacity, "{capacity}");
    }
    assert_eq!(encrypted_len(PLAINTEXT_PER_SEGMENT), CIPHER_SEGMENT_LEN);
}

#[test]
fn modified_or_moved_ciphertext_and_wrong_keys_fail_to_decrypt() {
    let mut ciphertext = vec![7; 2 * PLAINTEXT_PER_SEGMENT];
    let text_len = ciphertext.len();
    ciphertext.resize(encrypted_len(text_len), 0);
    assert!(key(1).encrypt_segments(3, &mut ciphertext, text_len));
    let open = |key: DataKey, first, bytes: &[u8]| key.decrypt_segments(first, split_at_offsets(bytes, &[])).is_ok();
    assert!(open(key(1), 3, &ciphertext));
    assert!(!open(key(2), 3, &ciphertext));
    assert!(!open(key(1), 2, &ciphertext));
    assert!(open(key(1), 4, &ciphertext[CIPHER_SEGMENT_LEN..]));
    assert!(!open(key(1), 3, &ciphertext[CIPHER_SEGMENT_LEN..]));
    for at in [0, NONCE_LEN, CIPHER_SEGMENT_LEN - 1, CIPHER_SEGMENT_LEN, 2 * CIPHER_SEGMENT_LEN - 1] {
        let mut changed = ciphertext.clone();
        changed[at] ^= 1;
        assert!(!open(key(1), 3, &changed), "byte {at}");
    }
    let mut inline = *b"text";
    let seal = key(1).encrypt_inline(&mut inline).unwrap();
    assert_eq!(key(1).decrypt_inline(&inline, &seal).unwrap(), b"text");
    assert_eq!(key(2).decrypt_inline(&inline, &seal), None);
    let sealed_metadata = key(1).seal_metadata(b"text".to_vec()).unwrap();
    assert_eq!(key(1).unseal_metadata(&sealed_metadata).unwrap(), b"text");
    assert_eq!(key(1).unseal_metadata(&sealed_metadata[1..]), None);
    assert_eq!(key(1).unseal_metadata(b"short"), None);
}

#[test]
fn an_etag_is_the_md5_or_reveals_nothing_about_it() {
    let open = DataKey::random(true).unwrap();
    assert_eq!(open.etag_digest([7; 16]), [7; 16]);
    let hidden = [key(1).etag_digest([7; 16]), key(2).etag_digest([7; 16]), key(1).etag_digest([8; 16]), [7; 16]];
    assert_eq!(hidden.iter().collect::<std::collections::HashSet<_>>().len(), 4);
    assert_eq!(hidden[0], key(1).etag_digest([7; 16]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn ciphertext_decrypts_however_it_is_split(
        len in 1..10 * PLAINTEXT_PER_SEGMENT, first in 0..100usize, at in proptest::collection::vec(any::<usize>(), 0..6)
    ) {
        let text: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let mut ciphertext = text.clone();
        let text_len = ciphertext.len();
        ciphertext.resize(encrypted_len(text_len), 0);
        prop_assert!(key(9).encrypt_segments(first, &mut ciphertext, text_len));
        prop_assert_eq!(ciphertext.len(), encrypted_len(len));
        prop_assert!(!ciphertext.windows(32).any(|part| text.windows(32).next() == Some(part)));
        prop_assert_eq!(key(9).decrypt_segments(first, split_at_offsets(&ciphertext, &at)).unwrap().concat(), text);
    }
}

async fn store(data_path: &DataPath, text: &[u8], key: &DataKey) -> UploadedBody {
    let intake = IncomingBody {
        limit: None,
        body: Body::from(text.to_vec()),
        payload: PayloadEncoding::Unsigned,
        length: text.len() as u64,
        content_md5: None,
        checksum: checksum::RequestedChecksum::default(),
        may_inline: true,
        key: Some(key.clone()),
    };
    data_path.store_body(GROUP, intake).await.unwrap()
}

async fn read(
    data_path: &DataPath,
    stored: &UploadedBody,
    key: &DataKey,
    (first, last): (u64, u64),
) -> Result<Vec<u8>, ReadError> {
    let spans = FakeDataCluster::spans_of_body(&stored.body);
    let spans = spans.into_iter().filter(|span| span.offset + u64::from(span.len) > first).collect();
    let plan = ReadPlan { manifest: Default::default(), spans, first, last, key: Some(key.clone()) };
    let buffers: Vec<_> = data_path.read_stream(GROUP, plan).collect().await;
    Ok(buffers.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

#[tokio::test]
async fn encrypted_bodies_store_no_plaintext_and_every_range_needs_the_key() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings { chunk_size: 1 << 20, ..DataSettings::default() });
    let text: Vec<u8> = (0..3_000_000u32).flat_map(|at| at.to_le_bytes()).take(3_000_000).collect();
    let stored = store(&data_path, &text, &key(1)).await;
    assert_eq!((stored.size, stored.seal), (3_000_000, None));
    assert_ne!(stored.md5, <[u8; 16]>::from(<md5::Md5 as md5::Digest>::digest(&text)));
    let NewBody::Chunks { chunks, .. } = &stored.body else { panic!("{:?}", stored.body) };
    assert_eq!(chunks[0].len as usize, max_plaintext_len(1 << 20), "an encrypted chunk has the normal chunk size");
    for (id, chunk) in fake.disks[0].chunks.lock().iter() {
        assert!(chunk.len() <= 1 << 20 && blake3::hash(chunk) == id.hash);
        assert!(!chunk.windows(16).any(|part| part == &text[..16] || part == &text[2_000_000..2_000_016]));
    }
    let edge = max_plaintext_len(1 << 20) as u64;
    let end = text.len() as u64 - 1;
    for (first, last) in [
        (0, end),
        (0, 0),
        (edge - 1, edge),
        (PLAINTEXT_PER_SEGMENT as u64 - 1, PLAINTEXT_PER_SEGMENT as u64),
        (70_000, 2_500_000),
        (end, end),
    ] {
        let range = &text[first as usize..=last as usize];
        assert!(read(&data_path, &stored, &key(1), (first, last)).await.unwrap() == range, "{first} to {last}");
    }
    assert!(matches!(read(&data_path, &stored, &key(2), (0, end)).await, Err(ReadError::Sealed)));
    let second_upload = store(&data_path, &text, &key(1)).await;
    let NewBody::Chunks { chunks: second_chunks, .. } = &second_upload.body else { panic!("{:?}", second_upload.body) };
    assert_ne!(chunks[0].hash, second_chunks[0].hash, "equal plaintexts must not give equal chunks");
}

#[tokio::test]
async fn a_short_body_is_encrypted_inline_and_an_empty_one_is_not_encrypted() {
    let fake = FakeDataCluster::new(3);
    let data_path = fake.data_path(DataSettings::default());
    let stored = store(&data_path, b"a short secret", &key(1)).await;
    let (NewBody::Inline { bytes, .. }, Some(seal)) = (&stored.body, &stored.seal) else { panic!("{:?}", stored.body) };
    assert!(bytes.len() == 14 && **bytes != *b"a short secret");
    assert_eq!(key(1).decrypt_inline(bytes, seal).unwrap(), b"a short secret");
    let stored = store(&data_path, b"", &key(1)).await;
    assert_eq!((stored.body, stored.seal), (NewBody::Empty, None));
}
