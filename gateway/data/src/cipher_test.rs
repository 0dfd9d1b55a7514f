use axum::body::Body;
use cairn_gateway_protocol::auth::Payload;
use cairn_gateway_protocol::checksum;
use cairn_storage_api::meta::command::NewBody;
use futures::StreamExt;
use proptest::prelude::*;

use super::super::fake::{Fake, GROUP};
use super::super::{DataPath, DataSettings, Intake, ReadPlan, Stored};
use super::*;

fn key(byte: u8) -> DataKey {
    DataKey::new(Zeroizing::new([byte; 32]), false).unwrap()
}

fn cut(bytes: &[u8], at: &[usize]) -> Vec<Bytes> {
    let mut at: Vec<usize> = at.iter().map(|at| at % (bytes.len() + 1)).chain([0, bytes.len()]).collect();
    at.sort_unstable();
    at.windows(2).map(|ends| Bytes::copy_from_slice(&bytes[ends[0]..ends[1]])).collect()
}

#[test]
fn text_len_is_the_longest_plaintext_that_fits() {
    for room in [0, 1, OVERHEAD, OVERHEAD + 1, SEGMENT - 1, SEGMENT, SEGMENT + 1, SEGMENT + 29, 4 << 20, (4 << 20) + 77]
    {
        let text = plaintext_len(room);
        assert!(sealed_len(text) <= room && sealed_len(text + 1) > room, "{room}");
    }
    assert_eq!(sealed_len(PLAINTEXT_PER_SEGMENT), SEGMENT);
}

#[test]
fn modified_or_moved_ciphertext_and_wrong_keys_fail_to_decrypt() {
    let mut sealed = vec![7; 2 * PLAINTEXT_PER_SEGMENT];
    let text_len = sealed.len();
    sealed.resize(sealed_len(text_len), 0);
    assert!(key(1).seal_segments(3, &mut sealed, text_len));
    let open = |key: DataKey, first, bytes: &[u8]| key.open_segments(first, cut(bytes, &[])).is_ok();
    assert!(open(key(1), 3, &sealed));
    assert!(!open(key(2), 3, &sealed));
    assert!(!open(key(1), 2, &sealed));
    assert!(open(key(1), 4, &sealed[SEGMENT..]));
    assert!(!open(key(1), 3, &sealed[SEGMENT..]));
    for at in [0, NONCE_LEN, SEGMENT - 1, SEGMENT, 2 * SEGMENT - 1] {
        let mut changed = sealed.clone();
        changed[at] ^= 1;
        assert!(!open(key(1), 3, &changed), "byte {at}");
    }
    let mut inline = *b"text";
    let seal = key(1).seal_inline(&mut inline).unwrap();
    assert_eq!(key(1).open_inline(&inline, &seal).unwrap(), b"text");
    assert_eq!(key(2).open_inline(&inline, &seal), None);
    let apart = key(1).seal_apart(b"text".to_vec()).unwrap();
    assert_eq!(key(1).open_apart(&apart).unwrap(), b"text");
    assert_eq!(key(1).open_apart(&apart[1..]), None);
    assert_eq!(key(1).open_apart(b"short"), None);
}

#[test]
fn an_etag_is_the_md5_or_reveals_nothing_about_it() {
    let open = DataKey::random(true).unwrap();
    assert_eq!(open.etag([7; 16]), [7; 16]);
    let hidden = [key(1).etag([7; 16]), key(2).etag([7; 16]), key(1).etag([8; 16]), [7; 16]];
    assert_eq!(hidden.iter().collect::<std::collections::HashSet<_>>().len(), 4);
    assert_eq!(hidden[0], key(1).etag([7; 16]));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn ciphertext_decrypts_however_it_is_split(
        len in 1..10 * PLAINTEXT_PER_SEGMENT, first in 0..100usize, at in proptest::collection::vec(any::<usize>(), 0..6)
    ) {
        let text: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        let mut sealed = text.clone();
        let text_len = sealed.len();
        sealed.resize(sealed_len(text_len), 0);
        prop_assert!(key(9).seal_segments(first, &mut sealed, text_len));
        prop_assert_eq!(sealed.len(), sealed_len(len));
        prop_assert!(!sealed.windows(32).any(|part| text.windows(32).next() == Some(part)));
        prop_assert_eq!(key(9).open_segments(first, cut(&sealed, &at)).unwrap().concat(), text);
    }
}

async fn store(path: &DataPath, text: &[u8], key: &DataKey) -> Stored {
    let intake = Intake {
        limit: None,
        body: Body::from(text.to_vec()),
        payload: Payload::Unsigned,
        length: text.len() as u64,
        content_md5: None,
        checksum: checksum::RequestedChecksum::default(),
        may_inline: true,
        key: Some(key.clone()),
    };
    path.store(GROUP, intake).await.unwrap()
}

async fn read(
    path: &DataPath,
    stored: &Stored,
    key: &DataKey,
    (first, last): (u64, u64),
) -> Result<Vec<u8>, ReadError> {
    let spans = Fake::spans(&stored.body);
    let spans = spans.into_iter().filter(|span| span.offset + u64::from(span.len) > first).collect();
    let plan = ReadPlan { manifest: Default::default(), spans, first, last, key: Some(key.clone()) };
    let pieces: Vec<_> = path.read(GROUP, plan).collect().await;
    Ok(pieces.into_iter().collect::<Result<Vec<_>, _>>()?.concat())
}

#[tokio::test]
async fn encrypted_bodies_store_no_plaintext_and_every_range_needs_the_key() {
    let fake = Fake::new(3);
    let path = fake.path(DataSettings { chunk_size: 1 << 20, ..DataSettings::default() });
    let text: Vec<u8> = (0..3_000_000u32).flat_map(|at| at.to_le_bytes()).take(3_000_000).collect();
    let stored = store(&path, &text, &key(1)).await;
    assert_eq!((stored.size, stored.seal), (3_000_000, None));
    assert_ne!(stored.md5, <[u8; 16]>::from(<md5::Md5 as md5::Digest>::digest(&text)));
    let NewBody::Chunks { chunks, .. } = &stored.body else { panic!("{:?}", stored.body) };
    assert_eq!(chunks[0].len as usize, plaintext_len(1 << 20), "an encrypted chunk has the normal chunk size");
    for (id, chunk) in fake.disks[0].chunks.lock().iter() {
        assert!(chunk.len() <= 1 << 20 && blake3::hash(chunk) == id.hash);
        assert!(!chunk.windows(16).any(|part| part == &text[..16] || part == &text[2_000_000..2_000_016]));
    }
    let (edge, end) = (plaintext_len(1 << 20) as u64, text.len() as u64 - 1);
    for (first, last) in [
        (0, end),
        (0, 0),
        (edge - 1, edge),
        (PLAINTEXT_PER_SEGMENT as u64 - 1, PLAINTEXT_PER_SEGMENT as u64),
        (70_000, 2_500_000),
        (end, end),
    ] {
        let range = &text[first as usize..=last as usize];
        assert!(read(&path, &stored, &key(1), (first, last)).await.unwrap() == range, "{first} to {last}");
    }
    assert!(matches!(read(&path, &stored, &key(2), (0, end)).await, Err(ReadError::Sealed)));
    let anew = store(&path, &text, &key(1)).await;
    let NewBody::Chunks { chunks: again, .. } = &anew.body else { panic!("{:?}", anew.body) };
    assert_ne!(chunks[0].hash, again[0].hash, "equal plaintexts must not give equal chunks");
}

#[tokio::test]
async fn a_short_body_is_encrypted_inline_and_an_empty_one_is_not_encrypted() {
    let fake = Fake::new(3);
    let path = fake.path(DataSettings::default());
    let stored = store(&path, b"a short secret", &key(1)).await;
    let (NewBody::Inline { bytes, .. }, Some(seal)) = (&stored.body, &stored.seal) else { panic!("{:?}", stored.body) };
    assert!(bytes.len() == 14 && **bytes != *b"a short secret");
    assert_eq!(key(1).open_inline(bytes, seal).unwrap(), b"a short secret");
    let stored = store(&path, b"", &key(1)).await;
    assert_eq!((stored.body, stored.seal), (NewBody::Empty, None));
}
