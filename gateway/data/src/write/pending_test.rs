use std::sync::Arc;

use cairn_gateway_protocol::auth::PayloadEncoding;
use cairn_storage_api::client::DiskError;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::pending::PendingCommand;
use http::{HeaderMap, header};

use super::*;
use crate::fake::{FakeDataCluster, GROUP};
use crate::{DataPath, DataSettings, IncomingBody};

/// Three disks, of which the first two take 10 and 20 ms.
fn cluster_with_third_delay(third_ms: u64) -> (Arc<FakeDataCluster>, DataPath) {
    let fake = FakeDataCluster::new(3);
    for (disk, delay_ms) in (0..).zip([10, 20, third_ms]) {
        fake.set_faults(disk, |faults| faults.put_delay = Duration::from_millis(delay_ms));
    }
    let data_path = fake.data_path(DataSettings::default());
    (fake, data_path)
}

/// Returns the manifest of a pending write, and the milliseconds until the commit and until the response.
async fn timed_upload(data_path: &DataPath) -> (Option<ManifestId>, [u128; 2]) {
    let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, 20_000.into())]);
    let incoming = IncomingBody::from_headers(&headers, PayloadEncoding::Unsigned, vec![7u8; 20_000].into()).unwrap();
    let started = Instant::now();
    let (stored, _, pending) = data_path.store_to_quorum(GROUP, incoming).await.unwrap();
    let commit_ms = started.elapsed().as_millis();
    pending.wait_or_queue_repair().await;
    let NewBody::Chunks { id, is_pending, .. } = stored.body else { panic!("not in chunks") };
    (is_pending.then_some(id), [commit_ms, started.elapsed().as_millis()])
}

#[tokio::test(start_paused = true)]
async fn the_commit_follows_the_quorum_and_third_copies_are_confirmed_together() {
    let (fake, data_path) = cluster_with_third_delay(70);
    let mut manifests = Vec::new();
    for _ in 0..5 {
        let (manifest, times) = timed_upload(&data_path).await;
        assert_eq!(times, [20, 70]);
        manifests.push(manifest.unwrap());
    }
    sleep(CONFIRM_DELAY).await;
    assert_eq!(*fake.commands.lock(), [(GROUP, Command::Pending(PendingCommand::Confirm { manifests }))]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_fails_or_hangs_is_reported_before_the_response() {
    for (third_ms, error) in [(70, Some(DiskError::Full)), (5_000, None)] {
        let (fake, data_path) = cluster_with_third_delay(third_ms);
        fake.set_faults(2, |faults| faults.put_error = error);
        let manifest = timed_upload(&data_path).await.0.unwrap();
        for _ in 0..2 {
            assert_eq!(*fake.commands.lock(), [(GROUP, Command::Pending(PendingCommand::Fail { manifest }))]);
            sleep(Duration::from_secs(60)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_committed_write_does_not_wait_long_for_a_group_without_a_leader() {
    let (fake, data_path) = cluster_with_third_delay(70);
    fake.set_faults(2, |faults| faults.put_error = Some(DiskError::Full));
    *fake.command_delay.lock() = Duration::from_secs(60);
    assert_eq!(timed_upload(&data_path).await.1, [20, 2_070]);
}

#[tokio::test(start_paused = true)]
async fn once_a_disk_is_overdue_the_commit_itself_queues_the_repair() {
    let (fake, data_path) = cluster_with_third_delay(5_000);
    assert_eq!(timed_upload(&data_path).await.1, [20, 180]);
    assert_eq!(timed_upload(&data_path).await, (None, [40, 40]));
    assert_eq!(fake.commands.lock().len(), 1);
}
