//! Crash test: writers journal every acknowledged write while the server is killed repeatedly.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_storage_testing::default_or_full;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::harness::{TestS3Client, TestServer, env_number, seeded_body};

/// The values that a key may hold: the last acknowledged write, or a later write whose outcome is unknown.
#[derive(Debug, Clone, Default)]
pub struct PossibleValues {
    pub acknowledged: Option<WrittenObject>,
    pub unknown: Option<Option<WrittenObject>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WrittenObject {
    pub seed: u64,
    pub length: usize,
}

pub type WriteJournal = BTreeMap<String, PossibleValues>;

pub const BUCKET: &str = "crash";
const WRITERS: u64 = 4;
const KEYS_PER_WRITER: u64 = 40;

/// Returns the number of rounds, which `CAIRN_CRASH_ROUNDS` overrides.
fn round_count() -> u64 {
    env_number("CAIRN_CRASH_ROUNDS").unwrap_or(default_or_full(5, 50))
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_at_any_moment_nothing_acknowledged_is_lost() {
    let mut rng = StdRng::seed_from_u64(7);
    let mut server = TestServer::start(3, &["--gc-grace", "20s", "--chunk-size", "1MiB"]).await;
    server.s3().create_bucket(BUCKET).await;
    let mut journals: Vec<WriteJournal> = vec![WriteJournal::new(); WRITERS as usize];

    for round in 0..round_count() {
        let writers: Vec<_> = journals
            .into_iter()
            .enumerate()
            .map(|(writer, journal)| {
                tokio::spawn(write_until_failure(server.s3(), round * WRITERS + writer as u64, writer as u64, journal))
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(rng.random_range(20..700))).await;
        server.kill();
        journals = Vec::new();
        for writer in writers {
            journals.push(writer.await.expect("the writer ends when the server does"));
        }
        server.restart().await;
        for journal in &mut journals {
            verify_journal(&server.s3(), journal, round).await;
        }
        verify_listing(&server.s3(), &journals, round).await;
    }
}

async fn write_until_failure(s3: TestS3Client, seed: u64, writer: u64, mut journal: WriteJournal) -> WriteJournal {
    let mut rng = StdRng::seed_from_u64(seed);
    loop {
        let key = format!("w{writer}/{:03}", rng.random_range(0..KEYS_PER_WRITER));
        let possible = journal.entry(key.clone()).or_default();
        let written = (rng.random_range(0..10) > 0).then(|| WrittenObject {
            seed: rng.random(),
            length: match rng.random_range(0..20) {
                0 => rng.random_range(1 << 20..4 << 20),
                1..5 => rng.random_range(16 << 10..300 << 10),
                _ => rng.random_range(0..16 << 10),
            },
        });
        let result = match written {
            Some(WrittenObject { seed, length }) => s3.try_put(BUCKET, &key, seeded_body(seed, length)).await,
            None => s3.try_delete(BUCKET, &key).await,
        };
        match result {
            Ok(status) if status.is_success() => possible.acknowledged = written,
            Ok(status) if status.is_server_error() => {
                possible.unknown = Some(written);
                return journal;
            }
            Ok(status) => panic!("{key}: {status}"),
            Err(_) => {
                possible.unknown = Some(written);
                return journal;
            }
        }
    }
}

/// Checks every key in the journal, and treats the value it finds as acknowledged from then on.
pub async fn verify_journal(s3: &TestS3Client, journal: &mut WriteJournal, round: u64) {
    for (key, possible) in journal.iter_mut() {
        let stored = s3.get(BUCKET, key).await;
        let is_stored = |written: &Option<WrittenObject>| match (written, &stored) {
            (None, None) => true,
            (Some(written), Some(bytes)) => *bytes == seeded_body(written.seed, written.length),
            _ => false,
        };
        if !is_stored(&possible.acknowledged) {
            let unknown = possible.unknown.filter(|unknown| is_stored(unknown));
            let Some(written) = unknown else {
                panic!("round {round}: {key} holds {:?} bytes, known is {possible:?}", stored.map(|bytes| bytes.len()));
            };
            possible.acknowledged = written;
        }
        possible.unknown = None;
    }
}

pub async fn verify_listing(s3: &TestS3Client, journals: &[WriteJournal], round: u64) {
    let expected: Vec<&String> =
        journals.iter().flatten().filter(|(_, possible)| possible.acknowledged.is_some()).map(|(key, _)| key).collect();
    let listed = s3.list(BUCKET).await;
    assert_eq!(listed.iter().collect::<Vec<_>>(), expected, "round {round}: the list");
}
