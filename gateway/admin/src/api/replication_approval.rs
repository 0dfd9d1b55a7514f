//! `POST /_cairn/admin/v1/replication/approve/BUCKET`: root approves the destination of an existing replication rule.

use cairn_gateway_admin_types::replication::DestinationApproval;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_core::routing::extract::Path;
use cairn_gateway_core::routing::response::no_content;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket, unexpected_rejection};
use cairn_gateway_protocol::limits::check_setting;
use cairn_storage_api::meta::record::{DirectoryEntry, Setting};
use cairn_storage_api::meta::replication::{Configuration, Destination};
use cairn_storage_api::meta::{Command, Envelope, Rejection, queries};
use cairn_storage_base::types::{Level, OperationId};

use super::quota::entry;

pub(super) async fn approve(gateway: Gateway, pass: Pass, Path([name]): Path<1>, mut request: Request) -> Reply {
    let name = name.as_str();
    request.trail.place(name, "");
    let DestinationApproval { target, destination } =
        serde_json::from_slice(&request.read_document(&gateway).await?)
            .map_err(|error| S3Error::with(Code::InvalidArgument, format!("The request is not valid: {error}")))?;
    let invalid = |problem: String| S3Error::with(Code::InvalidRequest, problem);
    let available = gateway.level().require(Level::V5, "Storing an approval");
    available.map_err(|error| invalid(format!("{error}. Until then, add {target}={name} to --replication-allow.")))?;

    let client = gateway.client(pass);
    let DirectoryEntry { id: bucket, group, owner, .. } = entry(client, name).await?;
    let settings = client.read(group, queries::BucketSettings { bucket }).await?;
    let epoch = settings.epoch.ok_or_else(|| no_such_bucket(name))?;
    let mut rules =
        settings.get(Setting::Replication).and_then(|value| Configuration::decode(value)).unwrap_or_default();
    let to = Destination { target: target.clone(), bucket: destination.clone() };
    if !rules.destinations().contains(&to) {
        return Err(invalid(format!("No replication rule of {name} names {target}/{destination}. Add one as root.")));
    }
    rules.approve((bucket, owner), &to);
    let value = rules.encode();
    check_setting(Some(&value))?;

    let command = Command::SetBucketSetting { bucket, setting: Setting::Replication, value: Some(value) };
    let envelope = Envelope { operation: OperationId::new(), command, judged: vec![(bucket, epoch)], author: None };
    client.send(group, envelope).await?.map_err(|rejection| match rejection {
        Rejection::SettingsChanged | Rejection::UnknownBucket => {
            S3Error::with(Code::OperationAborted, "The bucket changed during the approval. Please try again.")
        }
        other => unexpected_rejection(other),
    })?;
    gateway.forget_bucket(name);
    tracing::info!(bucket = name, target, destination, "approved a replication destination");
    Ok(no_content())
}
