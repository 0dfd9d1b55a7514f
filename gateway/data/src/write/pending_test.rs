use std::sync::Arc;

use cairn_gateway_protocol::auth::Payload;
use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::pending::PendingCommand;
use http::{HeaderMap, header};

use super::*;
use crate::fake::{Fake, GROUP};
use crate::{DataPath, DataSettings, Intake};

/// Three disks, of which the first two take 10 and 20 ms.
fn cluster(third_ms: u64) -> (Arc<Fake>, DataPath) {
    let fake = Fake::new(3);
    for (disk, delay_ms) in (0..).zip([10, 20, third_ms]) {
        fake.faults(disk, |faults| faults.put_delay = Duration::from_millis(delay_ms));
    }
    let path = fake.path(DataSettings::default());
    (fake, path)
}

/// Returns the manifest of a pending write, and the milliseconds until the commit and until the response.
async fn upload(path: &DataPath) -> (Option<ManifestId>, [u128; 2]) {
    let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, 20_000.into())]);
    let intake = Intake::from_headers(&headers, Payload::Unsigned, vec![7u8; 20_000].into()).unwrap();
    let began = Instant::now();
    let (stored, _, pending) = path.store_to_quorum(GROUP, intake).await.unwrap();
    let commit_ms = began.elapsed().as_millis();
    pending.finish().await;
    let NewBody::Chunks { id, is_pending, .. } = stored.body else { panic!("not in chunks") };
    (is_pending.then_some(id), [commit_ms, began.elapsed().as_millis()])
}

#[tokio::test(start_paused = true)]
async fn the_commit_follows_the_quorum_and_third_copies_are_confirmed_together() {
    let (fake, path) = cluster(70);
    let mut manifests = Vec::new();
    for _ in 0..5 {
        let (manifest, times) = upload(&path).await;
        assert_eq!(times, [20, 70]);
        manifests.push(manifest.unwrap());
    }
    sleep(CONFIRM_DELAY).await;
    assert_eq!(*fake.commands.lock(), [(GROUP, Command::Pending(PendingCommand::Confirm { manifests }))]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_fails_or_hangs_is_reported_before_the_response() {
    for (third_ms, error) in [(70, Some(DiskError::Full)), (5_000, None)] {
        let (fake, path) = cluster(third_ms);
        fake.faults(2, |faults| faults.put_error = error);
        let manifest = upload(&path).await.0.unwrap();
        for _ in 0..2 {
            assert_eq!(*fake.commands.lock(), [(GROUP, Command::Pending(PendingCommand::Fail { manifest }))]);
            sleep(Duration::from_secs(60)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_committed_write_does_not_wait_long_for_a_group_without_a_leader() {
    let (fake, path) = cluster(70);
    fake.faults(2, |faults| faults.put_error = Some(DiskError::Full));
    *fake.command_delay.lock() = Duration::from_secs(60);
    assert_eq!(upload(&path).await.1, [20, 2_070]);
}

#[tokio::test(start_paused = true)]
async fn once_a_disk_is_overdue_the_commit_itself_queues_the_repair() {
    let (fake, path) = cluster(5_000);
    assert_eq!(upload(&path).await.1, [20, 180]);
    assert_eq!(upload(&path).await, (None, [40, 40]));
    assert_eq!(fake.commands.lock().len(), 1);
}
