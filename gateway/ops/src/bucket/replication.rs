//! GetBucketReplication, PutBucketReplication and DeleteBucketReplication. The bucket's Raft group evaluates the rules
//! and queues versions, and the `replication` crate sends them.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected, unexpected_rejection};
use cairn_gateway_protocol::limits::check_setting;
use cairn_gateway_protocol::xml::{read_replication, write_replication};
use cairn_storage_api::meta::record::{Setting, Versioning};
use cairn_storage_api::meta::replication::Configuration;
use cairn_storage_api::meta::{Command, Rejection};
use http::Response;

use crate::no_content;
use crate::object::replica::require_level;
use crate::setting::setting;

/// Maximum attempts when the bucket's settings change concurrently.
const MAX_TRIES: usize = 5;

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetBucketReplication.html>
pub async fn get(access: Access, _: Request) -> Reply {
    let value = setting(&access, Setting::Replication).await?.ok_or(Code::ReplicationConfigurationNotFoundError)?;
    let configuration = Configuration::decode(&value).ok_or_else(|| unexpected("ReplicationConfiguration"))?;
    Ok(write_replication(&configuration).reply())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutBucketReplication.html>
///
/// The caller must be allowed to read the objects that the enabled rules cover, and to add any new destination.
/// The destinations are not contacted.
pub async fn put(access: Access, mut request: Request) -> Reply {
    let gateway = access.gateway();
    let mut found = access.settings().await?;
    require_level(gateway)?;
    let configuration = {
        let document = request.read_document(gateway).await?;
        read_replication(&document, &gateway.settings().replication.usable_by(access.bucket()))?
    };
    let feature = if configuration.rules.iter().any(|rule| rule.paused) {
        "Pausing replication".to_owned()
    } else {
        let extra = configuration.rules.iter().find_map(|rule| rule.extras.first());
        format!("This value of {}", extra.map_or("Rule", |(path, _)| path))
    };
    let allowed = gateway.level().require(configuration.level(), &feature);
    allowed.map_err(|error| S3Error::with(Code::InvalidRequest, error.to_string()))?;
    for _ in 0..MAX_TRIES {
        if found.versioning != Versioning::Enabled {
            let problem = "Versioning must be 'Enabled' on the bucket to apply a replication configuration";
            return Err(S3Error::with(Code::InvalidRequest, problem));
        }
        access.admit_to_replicate(&found, &configuration)?;
        // If these rules are newer than `found`, the command is rejected.
        let stored = setting(&access, Setting::Replication).await?.and_then(|value| Configuration::decode(&value));
        let value = access.admit_destinations(&found, &stored.unwrap_or_default(), &configuration)?.encode();
        check_setting(Some(&value))?;
        let command =
            |bucket| Command::SetBucketSetting { bucket, setting: Setting::Replication, value: Some(value.clone()) };
        match access.submit_under(&found, command).await? {
            Ok(_) => {
                gateway.forget_bucket(access.bucket());
                gateway.settings().replication.wake(found.entry.group);
                return Ok(Response::new(Body::empty()));
            }
            Err(Rejection::SettingsChanged) => found = access.found(),
            Err(Rejection::LimitExceeded) => {
                let problem = "The queues of removed destinations are still being emptied. Please try again later.";
                return Err(S3Error::with(Code::OperationAborted, problem));
            }
            Err(rejection) => return Err(unexpected_rejection(rejection)),
        }
    }
    Err(Code::OperationAborted.into())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_DeleteBucketReplication.html>
///
/// Versions that are still queued are not sent.
pub async fn delete(access: Access, _: Request) -> Reply {
    // Below cluster level 4 no bucket has the setting, and no command may name it.
    if access.settings().await?.replicates {
        access.set(Setting::Replication, None, |_| Ok(())).await?;
        access.gateway().settings().replication.wake(access.found().entry.group);
    }
    Ok(no_content())
}
