//! Admin routes for scrubbing (reading every copy to find corruption): `GET /_cairn/admin/v1/scrub`, and `POST
//! /_cairn/admin/v1/scrub/start`, which starts a new round on each disk. Both return `{"disks": [{"disk", "node",
//! "reached", "running", "started", "finished", "checked", "corrupt", "chunks"}]}`; the last six fields are `null` if
//! the disk was not reached.

use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::xml::iso_8601;
use cairn_storage_base::types::{DiskEntry, DiskState};
use serde_json::{Value, json};

pub async fn scrub(gateway: &Gateway, pass: Pass, start: bool) -> Value {
    let client = gateway.client(pass);
    let map = client.map();
    let disks = map.disks.iter().filter(|disk| disk.state != DiskState::Removed);
    let asked = disks.map(|entry: &DiskEntry| async move {
        let service = client.repair_disk(entry.id).filter(|_| client.is_up(entry.id));
        let status = match service {
            Some(service) => service.scrub(start).await.ok(),
            None => None,
        };
        let status = status.as_ref();
        json!({
            "disk": entry.id.to_string(),
            "node": entry.node.0,
            "reached": status.is_some(),
            "running": status.map(|status| status.started_ms.is_some()),
            "started": status.and_then(|status| status.started_ms).map(iso_8601),
            "finished": status.and_then(|status| status.finished_ms).map(iso_8601),
            "checked": status.map(|status| status.checked),
            "corrupt": status.map(|status| status.corrupt),
            "chunks": status.map(|status| status.chunks),
        })
    });
    json!({ "disks": futures::future::join_all(asked).await })
}
