//! Pins version 1 of the stored format. Every release must read these bytes: never regenerate them.

use cairn_storage_base::types::{ClusterLevel, GroupId};
use futures::TryStreamExt;

use super::CheckDepth;
use super::testing::{RepositoryFixture, chunk_entry_for};

const HEADER: &str = r#"{
  "version": 1,
  "salt": "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
  "key_check": "f1796c5ea68cd53591d9fad3c864d4bfa4e200d12dc643e47d81c90649115d79",
  "checksum": "5929149ad996c76ba53232e5f2662a5ca4e8287f040545688480915894c6851e"
}
"#;

const OBJECTS: [(&str, &str); 5] = [
    (
        "chunks/89/319c802305b280dfc6eaea4943fdacfad734d6485ace2f5884240e526b0857",
        "7551c2c818572b3f2bf9757a991560c5ef001e1f002a7901010101010101010101010101010101010101010101010101",
    ),
    (
        "metadata/20261227T101500Z-1f4abc/1-frames-0",
        "207a21c4212bc0f38c5004c0183dc7becd41262273f48bbe16224cc61329a9fc957ffbd0020202020202020202020202020202020202\
         02020202020201",
    ),
    (
        "metadata/20261227T101500Z-1f4abc/1-frames-1",
        "4e033bd937fa8d4a787e940f5799d3faffd5d0c2f9d1f824df4f03030303030303030303030303030303030303030303030301",
    ),
    (
        "metadata/20261227T101500Z-1f4abc/1-chunks-0",
        "dc0e4d2617a57dc68d5963cf3dcb650fcb265d1bd0a26e782465b4a24cac4a57a62dd35db7162b0f004ce6f6c01d138acd93a7bc8935\
         0f77ba04040404040404040404040404040404040404040404040401",
    ),
    (
        "backups/20261227T101500Z-1f4abc",
        "1596f1225c20980c0a2618c2263b582c78c0bd2fc1fa35d61848b3789d853863c11e02ee9c4e730ce4e456a3c6d0240f81e1b5dfc788\
         6a098905bd974abea9fd279d8071c9feec5be7735a4a03a0200e49a9048dc833ef1e200f2a95ff8d211dfafe44470bc437ec96ae9771\
         49495eddd69e3502720877c849c769cb117e7b0b6a2fa9cd104c2dcf00d316af17719d39991f4440f681ed935f9871190306acb943a0\
         dbe8abeb902a2abbc6f270c7675241c0e8c8b49a2e40c2f7796ea27fe8246b88aedf2e21329a35cc4de4c651557d14e42d0cc85ba037\
         142f92dbcdb06c2c3e1d4d75698228955598442aaf51a97dcf843f9a7683fd8bee4becd9e01aa99ad93cb617546ed539833b26154286\
         1a55f1a65db7e52802c39dcc37f735503c18bf5e222a02b8494e9d9ea90527f6c6ebf31a7c6a68ed02801864ca02b3cf881854eae13f\
         6c34e8eee04f682faa646f2eca9b522d6e681b9dc0b6f162a58ad0a914942b6581444d56785cb5561a77b7fbefe8caac98042378881d\
         cd9a23828bf6d02c589ae0d656825ecd0ca54eb9d2740b547c16ae81b6b90530b22589cd1d2a0a256cfa1693c72d52b41f3c3ae8b2f3\
         1c2bb7d26c05050505050505050505050505050505050505050505050501",
    ),
];

#[tokio::test]
async fn a_repository_of_format_1_opens() {
    let mut files = OBJECTS.map(|(name, bytes)| (name, hex::decode(bytes).unwrap())).to_vec();
    files.push(("cairn-backup.json", HEADER.into()));
    let fixture = RepositoryFixture::with_files(&files).await.unwrap();
    let repository = &fixture.repository;
    assert_eq!(std::fs::read_to_string(fixture.path("cairn-backup.copy.json")).unwrap(), HEADER);

    let index = repository.read_index_or_newest(None).await.unwrap();
    assert_eq!(
        [&index.name, &index.cluster, &index.formatted_time()],
        ["20261227T101500Z-1f4abc", "cluster", "2026-12-27T10:15:00Z"]
    );
    assert_eq!((index.level, index.chunks, index.chunk_bytes, index.metadata_bytes()), (ClusterLevel::V4, 1, 7, 111));
    assert_eq!(index.portable_key(), [1, 2, 3]);
    repository.check_backup(&index, CheckDepth::Data).await.unwrap().ensure_complete().unwrap();

    let frames: Vec<_> = repository.stream_frames(&index, GroupId(1)).try_collect().await.unwrap();
    assert_eq!(frames, [&b"first"[..], b"second", &[b'z'; 100]]);
    let chunks: Vec<_> = repository.stream_chunk_entries(&index, GroupId(1)).try_collect().await.unwrap();
    assert_eq!(chunks, [chunk_entry_for(b"a chunk")]);
    assert_eq!(repository.read_chunk(&chunks[0].hash).await.unwrap(), "a chunk");
}
