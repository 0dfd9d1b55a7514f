//! `POST /_cairn/admin/v1/replication/approve/BUCKET`: root approves the destination of an existing replication rule.

use cairn_gateway_admin_types::replication::DestinationApproval;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_core::routing::extract::PathParams;
use cairn_gateway_core::routing::response::no_content;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, no_such_bucket};
use cairn_gateway_protocol::limits::check_setting_size;
use cairn_storage_api::meta::record::{BucketSetting, DirectoryEntry};
use cairn_storage_api::meta::replication::{ReplicationConfig, ReplicationDestination};
use cairn_storage_api::meta::{Command, CommandEnvelope, Rejection, queries};
use cairn_storage_base::types::{ClusterLevel, OperationId};

use super::quota::require_active_bucket;

pub(super) async fn approve_destination(
    gateway: Gateway,
    pass: AuthorizedPass,
    PathParams([name]): PathParams<1>,
    mut request: GatewayRequest,
) -> HandlerResult {
    let name = name.as_str();
    request.trail.record_bucket_and_key(name, "");
    let DestinationApproval { target, destination } =
        serde_json::from_slice(&request.read_verified_body(&gateway).await?).map_err(|error| {
            S3Error::with_message(Code::InvalidArgument, format!("The request is not valid: {error}"))
        })?;
    let invalid = |message: String| S3Error::with_message(Code::InvalidRequest, message);
    let level_check = gateway.cluster_level().require(ClusterLevel::V5, "Storing an approval");
    level_check
        .map_err(|error| invalid(format!("{error}. Until then, add {target}={name} to --replication-allow.")))?;

    let client = gateway.client(pass);
    let DirectoryEntry { id: bucket, group, owner, .. } = require_active_bucket(client, name).await?;
    let settings = client.read(group, queries::BucketSettings { bucket }).await?;
    let epoch = settings.epoch.ok_or_else(|| no_such_bucket(name))?;
    let mut rules =
        settings.get(BucketSetting::Replication).and_then(|value| ReplicationConfig::decode(value)).unwrap_or_default();
    let approved = ReplicationDestination { target: target.clone(), bucket: destination.clone() };
    if !rules.destinations().contains(&approved) {
        return Err(invalid(format!("No replication rule of {name} names {target}/{destination}. Add one as root.")));
    }
    rules.approve((bucket, owner), &approved);
    let value = rules.encode();
    check_setting_size(Some(&value))?;

    let command = Command::SetBucketSetting { bucket, setting: BucketSetting::Replication, value: Some(value) };
    let envelope =
        CommandEnvelope { operation: OperationId::new(), command, judged: vec![(bucket, epoch)], author: None };
    client.submit_envelope(group, envelope).await?.map_err(|rejection| match rejection {
        Rejection::SettingsChanged | Rejection::UnknownBucket => {
            S3Error::with_message(Code::OperationAborted, "The bucket changed during the approval. Please try again.")
        }
        other => log_unexpected_rejection(other),
    })?;
    gateway.invalidate_bucket(name);
    tracing::info!(bucket = name, target, destination, "approved a replication destination");
    Ok(no_content())
}
