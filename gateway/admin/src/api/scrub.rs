//! Shows or starts the scrub, which reads every piece to find corruption.

use cairn_gateway_admin_types::chunks::{DiskScrubReport, ScrubReport};
use cairn_gateway_protocol::xml::format_iso_8601;
use cairn_storage_api::client::Client;
use cairn_storage_base::types::{DiskEntry, DiskState};

pub async fn query_or_start_scrubs(client: &Client, start_scrub: bool) -> ScrubReport {
    let map = client.map();
    let disks = map.disks.iter().filter(|disk| disk.state != DiskState::Removed);
    let scrubs = disks.map(|entry: &DiskEntry| async move {
        let service = client.repair_service(entry.id).filter(|_| client.is_up(entry.id));
        let status = match service {
            Some(service) => service.scrub(start_scrub).await.ok(),
            None => None,
        };
        let status = status.as_ref();
        DiskScrubReport {
            disk: entry.id.to_string(),
            node: entry.node.0,
            reached: status.is_some(),
            running: status.map(|status| status.started_ms.is_some()),
            started: status.and_then(|status| status.started_ms).map(format_iso_8601),
            finished: status.and_then(|status| status.finished_ms).map(format_iso_8601),
            checked: status.map(|status| status.checked),
            corrupt: status.map(|status| status.corrupt),
            chunks: status.map(|status| status.chunks),
        }
    });
    ScrubReport { disks: futures::future::join_all(scrubs).await }
}
