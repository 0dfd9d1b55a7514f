//! Creates the bucket of a fork in its source's metadata group, closed to S3 requests from its first moment.

use bytes::Bytes;
use cairn_gateway_core::gate::{AuthorizedPass, BucketAccess};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_gateway_sse::reseal_keys_for_other_bucket;
use cairn_storage_api::meta::history::{HistoryCommand, HistoryPoint};
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting, DirectoryEntry, DirectoryState};
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands, queries};

use super::state::ForkState;
use crate::snapshots;
use crate::step::{MAX_ATTEMPTS, history_rejection_to_s3};

/// Makes sure that `name` is an unfinished fork that the caller owns, by creating it if the name is free.
///
/// # Errors
/// `BucketAlreadyExists`, `BucketAlreadyOwnedByYou`, `NoSuchSnapshot`, `OutsideHistoryWindow`.
pub async fn ensure_fork_bucket(
    source: &BucketAccess,
    pass: AuthorizedPass,
    name: &str,
    point: &HistoryPoint,
) -> Result<(), S3Error> {
    let gateway = source.gateway();
    for attempt in 0..MAX_ATTEMPTS {
        match gateway.read_directory_entry(pass, name).await? {
            None => Box::pin(try_create_fork(source, pass, name, point)).await?,
            Some(entry) if entry.owner != source.caller().owner => return Err(Code::BucketAlreadyExists.into()),
            // Only the first attempt cancels an interrupted creation, so that two requests cannot livelock.
            Some(entry) if entry.state == DirectoryState::Creating && attempt == 0 => {
                give_up_reserved_bucket(gateway, pass, &entry).await?;
            }
            Some(entry) if entry.state == DirectoryState::Creating => break,
            Some(entry) => match load_fork_setting(gateway, pass, &entry).await? {
                Some(Some(_)) => return Ok(()),
                Some(None) => {
                    let message = format!("You already own a bucket named {name}. A fork needs a new name.");
                    return Err(S3Error::with_message(Code::BucketAlreadyOwnedByYou, message));
                }
                // An interrupted delete has left the name behind.
                None => gateway.free_bucket_name(pass, &entry).await?,
            },
        }
    }
    Err(Code::OperationAborted.into())
}

/// Makes one attempt to create the bucket. It has no effect if another request takes the name first.
async fn try_create_fork(
    source: &BucketAccess,
    pass: AuthorizedPass,
    name: &str,
    point: &HistoryPoint,
) -> Result<(), S3Error> {
    let gateway = source.gateway();
    let pin = snapshots::create_pin_snapshot(source, "fork", point).await?;
    let source_entry = source.loaded_bucket().entry.clone();
    let state = ForkState { source: source_entry.id, at: point.clone(), pin, after: None, is_aborted: false };
    let prepared = reserve_and_create(source, pass, name, &state).await;
    if let Ok(Some(entry)) = &prepared {
        // If this times out, the bucket may be active, so the pin must stay.
        let activate = RootCommand::ActivateBucket { name: name.to_owned(), bucket: entry.id };
        if gateway.submit_to_root(pass, activate).await?.is_ok() {
            gateway.invalidate_bucket(name);
            return Ok(());
        }
        begin_bucket_deletion(gateway, pass, entry).await;
    }
    snapshots::delete_pin_best_effort(gateway, pass, source_entry.group, source_entry.id, &state.pin).await;
    prepared.map(drop)
}

/// Reserves the name and creates the bucket in its group. Returns `None` if another request got in between.
async fn reserve_and_create(
    source: &BucketAccess,
    pass: AuthorizedPass,
    name: &str,
    state: &ForkState,
) -> Result<Option<DirectoryEntry>, S3Error> {
    let gateway = source.gateway();
    let reserve = commands::ReserveBucket {
        name: name.to_owned(),
        owner: source.caller().owner,
        region: gateway.settings().region.clone(),
        group: source.loaded_bucket().entry.group,
    };
    let entry = match gateway.submit_to_root(pass, reserve).await? {
        Ok(entry) => entry,
        Err(Rejection::BucketTaken(_)) => return Ok(None),
        Err(Rejection::NoSuchUser) => return Err(Code::AccessDenied.into()),
        Err(rejection) => return Err(log_unexpected_rejection(rejection)),
    };
    match try_create_fork_in_group(source, pass, &entry, state).await {
        Ok(is_created) => Ok(is_created.then_some(entry)),
        Err(error) => {
            // If this fails too, the next request for the name cancels the reservation.
            drop(give_up_reserved_bucket(gateway, pass, &entry).await);
            Err(error)
        }
    }
}

/// Returns false if a CreateBucket of the same owner has taken over the reservation.
async fn try_create_fork_in_group(
    source: &BucketAccess,
    pass: AuthorizedPass,
    entry: &DirectoryEntry,
    state: &ForkState,
) -> Result<bool, S3Error> {
    let gateway = source.gateway();
    let encoded_state = state.encode()?;
    // These settings are newer than the pin, so they have the keys of all its objects.
    let source_bucket = source.refresh_bucket().await?;
    let keyring = &gateway.settings().keyring;
    let keys = source_bucket
        .keys
        .as_ref()
        .map(|keys| reseal_keys_for_other_bucket(keyring, source_bucket.entry.id, keys, keyring, entry.id));
    let settings = [
        (BucketSetting::OwnershipControls, gateway.settings().object_ownership.encode_unless_default()),
        (BucketSetting::Encryption, source_bucket.encryption.as_ref().map(|default| default.encode()).transpose()?),
        (BucketSetting::Keys, keys.transpose()?),
        (BucketSetting::Fork, Some(encoded_state.clone())),
    ];
    let settings = settings.into_iter().filter_map(|(setting, value)| Some((setting, value?))).collect();
    let group = entry.group;
    let bucket = BucketRecord::from(entry.clone());
    let client = gateway.client(pass);
    match client.submit(group, Command::CreateBucketWith { bucket, settings }).await? {
        Ok(_) => {}
        Err(Rejection::UnknownBucket) => return Ok(false),
        Err(rejection) => return Err(history_rejection_to_s3(rejection)),
    }
    if load_fork_setting(gateway, pass, entry).await? != Some(Some(encoded_state)) {
        return Ok(false);
    }
    // The default window starts when the fork is finished, so that no rewind reaches a half-filled bucket.
    let no_window = HistoryCommand::SetWindow { bucket: entry.id, window_ms: Some(0) };
    match client.submit(group, Command::History(Box::new(no_window))).await? {
        Ok(_) => Ok(true),
        Err(Rejection::UnknownBucket) => Ok(false),
        Err(rejection) => Err(history_rejection_to_s3(rejection)),
    }
}

/// Fetches a bucket's `BucketSetting::Fork`. Returns `None` if the group has no such bucket.
async fn load_fork_setting(
    gateway: &Gateway,
    pass: AuthorizedPass,
    entry: &DirectoryEntry,
) -> Result<Option<Option<Bytes>>, S3Error> {
    let settings = gateway.client(pass).read(entry.group, queries::BucketSettings { bucket: entry.id }).await?;
    Ok(settings.epoch.map(|_| settings.get(BucketSetting::Fork).cloned()))
}

/// Cancels the reservation of a name, unless the bucket has become active.
async fn give_up_reserved_bucket(
    gateway: &Gateway,
    pass: AuthorizedPass,
    entry: &DirectoryEntry,
) -> Result<(), S3Error> {
    let command = RootCommand::GiveUpBucket { name: entry.name.clone(), bucket: entry.id };
    if gateway.submit_to_root(pass, command).await?.is_ok() {
        if let Some(state) =
            load_fork_setting(gateway, pass, entry).await?.flatten().and_then(|value| ForkState::decode(&value))
        {
            snapshots::delete_pin_best_effort(gateway, pass, entry.group, state.source, &state.pin).await;
        }
        begin_bucket_deletion(gateway, pass, entry).await;
    }
    Ok(())
}

/// Closes an empty bucket that has lost its name. If this fails, little space leaks.
async fn begin_bucket_deletion(gateway: &Gateway, pass: AuthorizedPass, entry: &DirectoryEntry) {
    drop(gateway.client(pass).submit(entry.group, Command::SealBucket { bucket: entry.id }).await);
}
