//! GetBucketReplication, PutBucketReplication and DeleteBucketReplication. The bucket's Raft group evaluates the rules
//! and queues versions, and the `replication` crate sends them.

use axum::body::Body;
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_core::request::{GatewayRequest, HandlerResult};
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection, log_unexpected_state};
use cairn_gateway_protocol::limits::check_setting_size;
use cairn_gateway_protocol::xml::{parse_replication_xml, replication_to_xml};
use cairn_storage_api::meta::record::{BucketSetting, Versioning};
use cairn_storage_api::meta::replication::ReplicationConfig;
use cairn_storage_api::meta::{Command, Rejection};
use http::Response;

use crate::no_content;
use crate::object::replica::require_replication_level;
use crate::setting::load_bucket_setting;

/// Maximum attempts when the bucket's settings change concurrently.
const MAX_ATTEMPTS: usize = 5;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketReplication.html>
pub async fn get(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    let value = load_bucket_setting(&access, BucketSetting::Replication)
        .await?
        .ok_or(Code::ReplicationConfigurationNotFoundError)?;
    let configuration =
        ReplicationConfig::decode(&value).ok_or_else(|| log_unexpected_state("ReplicationConfiguration"))?;
    Ok(replication_to_xml(&configuration).into_response())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketReplication.html>
///
/// The caller must be allowed to read the objects that the enabled rules cover, and to add any new destination.
/// The destinations are not contacted.
pub async fn put(access: BucketAccess, mut request: GatewayRequest) -> HandlerResult {
    let gateway = access.gateway();
    let mut bucket_state = access.refresh_bucket().await?;
    require_replication_level(gateway)?;
    let configuration = {
        let document = request.read_verified_body(gateway).await?;
        parse_replication_xml(&document, &gateway.settings().replication.names_usable_by(access.bucket_name()))?
    };
    let feature = if configuration.rules.iter().any(|rule| rule.paused) {
        "Pausing replication".to_owned()
    } else {
        let extra = configuration.rules.iter().find_map(|rule| rule.extras.first());
        format!("This value of {}", extra.map_or("Rule", |(path, _)| path))
    };
    let level_check = gateway.cluster_level().require(configuration.required_level(), &feature);
    level_check.map_err(|error| S3Error::with_message(Code::InvalidRequest, error.to_string()))?;
    for _ in 0..MAX_ATTEMPTS {
        if bucket_state.versioning != Versioning::Enabled {
            let problem = "Versioning must be 'Enabled' on the bucket to apply a replication configuration";
            return Err(S3Error::with_message(Code::InvalidRequest, problem));
        }
        access.authorize_reads_covered_by_rules(&bucket_state, &configuration)?;
        // If these rules are newer than `bucket_state`, the command is rejected.
        let stored = load_bucket_setting(&access, BucketSetting::Replication)
            .await?
            .and_then(|value| ReplicationConfig::decode(&value));
        let value = access
            .authorize_and_approve_destinations(&bucket_state, &stored.unwrap_or_default(), &configuration)?
            .encode();
        check_setting_size(Some(&value))?;
        let command = |bucket| Command::SetBucketSetting {
            bucket,
            setting: BucketSetting::Replication,
            value: Some(value.clone()),
        };
        match access.submit_unless_settings_changed(&bucket_state, command).await? {
            Ok(_) => {
                gateway.invalidate_bucket(access.bucket_name());
                gateway.settings().replication.wake_sender(bucket_state.entry.group);
                return Ok(Response::new(Body::empty()));
            }
            Err(Rejection::SettingsChanged) => bucket_state = access.loaded_bucket(),
            Err(Rejection::LimitExceeded) => {
                let problem = "The queues of removed destinations are still being emptied. Please try again later.";
                return Err(S3Error::with_message(Code::OperationAborted, problem));
            }
            Err(rejection) => return Err(log_unexpected_rejection(rejection)),
        }
    }
    Err(Code::OperationAborted.into())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketReplication.html>
///
/// Versions that are still queued are not sent.
pub async fn delete(access: BucketAccess, _: GatewayRequest) -> HandlerResult {
    // Below cluster level 4 no bucket has the setting, and no command may name it.
    if access.refresh_bucket().await?.replicates {
        access.set_bucket_setting(BucketSetting::Replication, None, |_| Ok(())).await?;
        access.gateway().settings().replication.wake_sender(access.loaded_bucket().entry.group);
    }
    Ok(no_content())
}
