//! Creates the bucket of a fork in its source's metadata group, closed to S3 requests from its first moment.

use bytes::Bytes;
use cairn_gateway_core::gate::{Access, Pass};
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_gateway_sse::inherit_keys;
use cairn_storage_api::meta::history::{HistoryCommand, Point};
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, DirectoryState, Setting};
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands, queries};

use super::state::State;
use crate::snapshots;
use crate::step::{MAX_TRIES, rejected};

/// Makes sure that `name` is an unfinished fork that the caller owns, by creating it if the name is free.
///
/// # Errors
/// `BucketAlreadyExists`, `BucketAlreadyOwnedByYou`, `NoSuchSnapshot`, `OutsideHistoryWindow`.
pub async fn ensure(source: &Access, pass: Pass, name: &str, at: &Point) -> Result<(), S3Error> {
    let gateway = source.gateway();
    for attempt in 0..MAX_TRIES {
        match gateway.directory_entry(pass, name).await? {
            None => Box::pin(create(source, pass, name, at)).await?,
            Some(entry) if entry.owner != source.caller().owner => return Err(Code::BucketAlreadyExists.into()),
            // Only the first attempt cancels an interrupted creation, so that two requests cannot livelock.
            Some(entry) if entry.state == DirectoryState::Creating && attempt == 0 => {
                give_up(gateway, pass, &entry).await?;
            }
            Some(entry) if entry.state == DirectoryState::Creating => break,
            Some(entry) => match fork_setting(gateway, pass, &entry).await? {
                Some(Some(_)) => return Ok(()),
                Some(None) => {
                    let problem = format!("You already own a bucket named {name}. A fork needs a new name.");
                    return Err(S3Error::with(Code::BucketAlreadyOwnedByYou, problem));
                }
                // An interrupted delete has left the name behind.
                None => gateway.free_bucket_name(pass, &entry).await?,
            },
        }
    }
    Err(Code::OperationAborted.into())
}

/// Makes one attempt to create the bucket. It has no effect if another request takes the name first.
async fn create(source: &Access, pass: Pass, name: &str, at: &Point) -> Result<(), S3Error> {
    let gateway = source.gateway();
    let pin = snapshots::pin(source, "fork", at).await?;
    let from = source.found().entry.clone();
    let state = State { source: from.id, at: at.clone(), pin, after: None, is_aborted: false };
    let prepared = prepare(source, pass, name, &state).await;
    if let Ok(Some(entry)) = &prepared {
        // If this times out, the bucket may be active, so the pin must stay.
        let activate = RootCommand::ActivateBucket { name: name.to_owned(), bucket: entry.id };
        if gateway.submit_to_root(pass, activate).await?.is_ok() {
            gateway.forget_bucket(name);
            return Ok(());
        }
        seal(gateway, pass, entry).await;
    }
    snapshots::unpin(gateway, pass, (from.group, from.id), &state.pin).await;
    prepared.map(drop)
}

/// Reserves the name and creates the bucket in its group. Returns `None` if another request got in between.
async fn prepare(source: &Access, pass: Pass, name: &str, state: &State) -> Result<Option<DirectoryEntry>, S3Error> {
    let gateway = source.gateway();
    let reserve = commands::ReserveBucket {
        name: name.to_owned(),
        owner: source.caller().owner,
        region: gateway.settings().region.clone(),
        group: source.found().entry.group,
    };
    let entry = match gateway.submit_to_root(pass, reserve).await? {
        Ok(entry) => entry,
        Err(Rejection::BucketTaken(_)) => return Ok(None),
        Err(Rejection::NoSuchUser) => return Err(Code::AccessDenied.into()),
        Err(rejection) => return Err(unexpected_rejection(rejection)),
    };
    match create_in_group(source, pass, &entry, state).await {
        Ok(is_created) => Ok(is_created.then_some(entry)),
        Err(error) => {
            // If this fails too, the next request for the name cancels the reservation.
            drop(give_up(gateway, pass, &entry).await);
            Err(error)
        }
    }
}

/// Returns false if a CreateBucket of the same owner has taken over the reservation.
async fn create_in_group(source: &Access, pass: Pass, entry: &DirectoryEntry, state: &State) -> Result<bool, S3Error> {
    let (gateway, fork) = (source.gateway(), state.encode()?);
    // These settings are newer than the pin, so they have the keys of all its objects.
    let from = source.settings().await?;
    let keyring = &gateway.settings().keyring;
    let keys = from.keys.as_ref().map(|keys| inherit_keys(keyring, from.entry.id, keys, keyring, entry.id));
    let settings = [
        (Setting::OwnershipControls, gateway.settings().object_ownership.encode()),
        (Setting::Encryption, from.encryption.as_ref().map(|default| default.encode()).transpose()?),
        (Setting::Keys, keys.transpose()?),
        (Setting::Fork, Some(fork.clone())),
    ];
    let settings = settings.into_iter().filter_map(|(setting, value)| Some((setting, value?))).collect();
    let (group, bucket) = (entry.group, BucketRecord::from(entry.clone()));
    let client = gateway.client(pass);
    match client.submit(group, Command::CreateBucketWith { bucket, settings }).await? {
        Ok(_) => {}
        Err(Rejection::UnknownBucket) => return Ok(false),
        Err(rejection) => return Err(rejected(rejection)),
    }
    if fork_setting(gateway, pass, entry).await? != Some(Some(fork)) {
        return Ok(false);
    }
    // The default window starts when the fork is finished, so that no rewind reaches a half-filled bucket.
    let no_window = HistoryCommand::SetWindow { bucket: entry.id, window_ms: Some(0) };
    match client.submit(group, Command::History(Box::new(no_window))).await? {
        Ok(_) => Ok(true),
        Err(Rejection::UnknownBucket) => Ok(false),
        Err(rejection) => Err(rejected(rejection)),
    }
}

/// Fetches a bucket's `Setting::Fork`. Returns `None` if the group has no such bucket.
async fn fork_setting(gateway: &Gateway, pass: Pass, entry: &DirectoryEntry) -> Result<Option<Option<Bytes>>, S3Error> {
    let settings = gateway.client(pass).read(entry.group, queries::BucketSettings { bucket: entry.id }).await?;
    Ok(settings.epoch.map(|_| settings.get(Setting::Fork).cloned()))
}

/// Cancels the reservation of a name, unless the bucket has become active.
async fn give_up(gateway: &Gateway, pass: Pass, entry: &DirectoryEntry) -> Result<(), S3Error> {
    let command = RootCommand::GiveUpBucket { name: entry.name.clone(), bucket: entry.id };
    if gateway.submit_to_root(pass, command).await?.is_ok() {
        if let Some(state) = fork_setting(gateway, pass, entry).await?.flatten().and_then(|value| State::decode(&value))
        {
            snapshots::unpin(gateway, pass, (entry.group, state.source), &state.pin).await;
        }
        seal(gateway, pass, entry).await;
    }
    Ok(())
}

/// Closes an empty bucket that has lost its name. If this fails, little space leaks.
async fn seal(gateway: &Gateway, pass: Pass, entry: &DirectoryEntry) {
    drop(gateway.client(pass).submit(entry.group, Command::SealBucket { bucket: entry.id }).await);
}
