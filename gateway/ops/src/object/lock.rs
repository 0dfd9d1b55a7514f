//! GetObjectRetention, PutObjectRetention, GetObjectLegalHold and PutObjectLegalHold. Retention and legal hold are
//! stored together in one field of the version (`Label::Lock`), which the state machine updates and enforces.
//!
//! A retain-until date keeps its milliseconds. It is rounded up to a second at cluster level 1, and if the version
//! already has the rounded date, so that repeating a request from level 1 does not count as shortening the retention.

use axum::body::Body;
use cairn_gateway_core::gate::Access;
use cairn_gateway_core::request::{Reply, Request};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lock::{
    Asked, format_until, hold_name, mode_name, read_legal_hold, read_retention, wants_bypass,
};
use cairn_gateway_protocol::xml::Document;
use cairn_storage_api::meta::command::LockChange;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{Label, Lock, Retention};
use cairn_storage_api::meta::replication::{Metadata, ReplicationCommand};
use cairn_storage_api::meta::{Command, Rejection};
use cairn_storage_base::types::{Level, now_ms};
use http::Response;

use super::{group, replica, version};

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectRetention.html>
pub async fn get_retention(access: Access, _: Request) -> Reply {
    let retention = get(&access).await?.retention.ok_or(Code::NoSuchObjectLockConfiguration)?;
    let mut document = Document::new("Retention");
    document.text("Mode", mode_name(retention.mode)).text("RetainUntilDate", &format_until(retention.until_ms));
    Ok(document.reply())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_GetObjectLegalHold.html>
pub async fn get_legal_hold(access: Access, _: Request) -> Reply {
    let legal_hold = get(&access).await?.legal_hold.ok_or(Code::NoSuchObjectLockConfiguration)?;
    let mut document = Document::new("LegalHold");
    document.text("Status", hold_name(legal_hold));
    Ok(document.reply())
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectRetention.html>
pub async fn put_retention(access: Access, mut request: Request) -> Reply {
    let retention = {
        let document = request.read_document(access.gateway()).await?;
        read_retention(&document, now_ms())?
    };
    let access = access.with_lock(Asked { retention, legal_hold: None }).await?;
    change(&access, &request, LockChange::Retention(retention)).await
}

/// <https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObjectLegalHold.html>
pub async fn put_legal_hold(access: Access, mut request: Request) -> Reply {
    let legal_hold = {
        let document = request.read_document(access.gateway()).await?;
        read_legal_hold(&document)?
    };
    let access = access.with_lock(Asked { retention: None, legal_hold: Some(legal_hold) }).await?;
    change(&access, &request, LockChange::LegalHold(legal_hold)).await
}

async fn get(access: &Access) -> Result<Lock, S3Error> {
    let (_, object) = group::get(access, Wanted::Nothing).await?;
    access.found().check_lockable()?;
    Ok(Lock::decode(object.record.attributes.label(Label::Lock)))
}

async fn change(access: &Access, request: &Request, change: LockChange) -> Reply {
    let revision = replica::lineage_of_change(access, request)?.map(|lineage| lineage.legal_hold);
    if revision.is_some() {
        access.also(replica::REPLICATE_OBJECT, access.key()).await?;
    }
    let bypass = wants_bypass(&request.headers);
    if bypass {
        access.also("s3:BypassGovernanceRetention", access.key()).await?;
    }
    let (_, object) = group::get(access, Wanted::Nothing).await?;
    access.found().check_lockable()?;
    let change = match change {
        LockChange::Retention(Some(asked)) => {
            let current = Lock::decode(object.record.attributes.label(Label::Lock)).retention;
            LockChange::Retention(Some(retention_to_store(asked, current, access.gateway().level())))
        }
        other => other,
    };
    let version = object.record.version;
    let command = |bucket| {
        let key = access.key().to_owned();
        let (Some(revision), LockChange::LegalHold(is_on)) = (revision, change) else {
            return Command::SetLock { bucket, key, version, change, bypass };
        };
        let value = Metadata::LegalHold(is_on);
        Command::Replication(Box::new(ReplicationCommand::Merge { bucket, key, version, revision, value }))
    };
    match access.submit(command).await?.1 {
        Ok(_) => Ok(Response::new(Body::empty())),
        Err(Rejection::SourceChanged) => Err(version::missing(access, None).await),
        Err(rejection) => Err(group::rejected(rejection, access.key())),
    }
}

/// Returns the retention to store when `asked` replaces `current`. The date is rounded up to a whole second in two
/// cases:
///
/// - at cluster level 1, because a gateway of release 0.2.0 shows only whole seconds, and the date that it shows must
///   be the one that is enforced;
/// - if rounding gives `current`'s date, because 0.2.0 rounded every date, and repeating a request must not count as
///   shortening the retention.
pub(super) fn retention_to_store(asked: Retention, current: Option<Retention>, level: Level) -> Retention {
    let until_ms = asked.until_ms.div_ceil(1000).saturating_mul(1000);
    let is_repeated = current.is_some_and(|current| current.until_ms == until_ms);
    if is_repeated || level < Level::V2 { Retention { until_ms, ..asked } } else { asked }
}

#[cfg(test)]
mod tests {

    use cairn_storage_api::meta::record::LockMode;

    use super::*;

    #[test]
    fn a_date_is_rounded_up_only_at_level_1_or_to_the_current_date() {
        let until = |until_ms: u64| Retention { mode: LockMode::Compliance, until_ms };
        for (asked, current, level, stored) in [
            (5_123, None, Level::V1, 6_000),
            (5_000, None, Level::V1, 5_000),
            (5_123, None, Level::V2, 5_123),
            (5_123, Some(6_000), Level::V2, 6_000),
            (5_000, Some(6_000), Level::V2, 5_000),
            (5_123, Some(5_500), Level::V2, 5_123),
            (6_123, Some(6_000), Level::V2, 6_123),
        ] {
            assert_eq!(retention_to_store(until(asked), current.map(until), level), until(stored));
        }
    }
}
