//! Checks that data directories written by earlier releases open with all their data. `fixtures/` holds one single-disk
//! directory per release, with the test root user's keys. Fixtures are never modified.

use sha2::{Digest, Sha256};

use crate::harness::TestServer;

/// Generates the object contents that the fixtures were filled with.
fn fixture_contents(number: u32, length: usize) -> Vec<u8> {
    let blocks = (0..length.div_ceil(32)).flat_map(|block| Sha256::digest(format!("{number}/{block}")));
    blocks.take(length).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_of_release_0_1_0_opens() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/v0.1.0.tar.gz");
    let unpacked = std::process::Command::new("tar").arg("-xzf").arg(fixture).arg("-C").arg(directory.path()).status();
    assert!(unpacked.expect("tar runs").success());
    let disk = directory.path().join("disk");
    let mut server = TestServer::start_on(directory, vec![disk], &["--chunk-size", "64KiB"]).await;
    // The second start reads what this release has written.
    for _ in 0..2 {
        let s3 = server.s3();
        assert_eq!(s3.list("kept").await, ["chunks", "empty", "parts", "small/ü +"]);
        let parts = [vec![b'p'; 5 << 20], vec![b'p'; 1000]].concat();
        let expected_objects = [
            ("empty", Vec::new()),
            ("small%2F%C3%BC%20%2B", fixture_contents(1, 1000)),
            ("chunks", fixture_contents(2, 70_000)),
            ("parts", parts),
        ];
        for (key, bytes) in expected_objects {
            assert!(s3.get("kept", key).await == Some(bytes), "{key}");
        }
        let uploads = s3.send("GET", "/kept", "uploads=", Vec::new()).await.expect("a response");
        assert!(uploads.text().await.expect("text").contains("<Key>open</Key>"));
        s3.put("kept", "new", fixture_contents(4, 70_000)).await;
        s3.delete("kept", "new").await;
        server.kill();
        server.restart().await;
    }
}
