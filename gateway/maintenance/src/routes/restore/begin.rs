//! `POST restore/buckets/NAME`: creates the bucket of a restore, or takes over an unfinished one.

use crate::restore::key;
use crate::restore::wire::{BeginRestoreRequest, BeginRestoreResponse, RestoreOwner, SettingRestorePhase};
use bytes::Bytes;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_sse::{InheritKeysError, reseal_keys_for_other_bucket};
use cairn_storage_api::meta::record::{BucketRecord, BucketSetting, DirectoryEntry, DirectoryState};
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::{BucketId, GroupId, UserId};

use super::target::{BucketRestoreProgress, RestoreLookup, RestoringBucket, restore_rejection_to_s3};

/// The longest description of a restore's source, in bytes.
const MAX_SOURCE_LEN: usize = 512;

/// Begins a run of the restore into the bucket `name`. `root` is the id of the cluster's root user.
pub async fn begin_or_resume_bucket_restore(
    gateway: &Gateway,
    pass: AuthorizedPass,
    name: &str,
    root: UserId,
    request: BeginRestoreRequest,
) -> Result<BeginRestoreResponse, S3Error> {
    bucket_name::validate(name)?;
    if request.source.len() > MAX_SOURCE_LEN {
        return Err(S3Error::with_message(Code::InvalidArgument, "The description of the source is too long."));
    }
    if let Some(entry) = gateway.read_directory_entry(pass, name).await? {
        match RestoringBucket::load(gateway, pass, entry.clone()).await? {
            RestoreLookup::Restoring(target) => {
                return take_over_unfinished_restore(*target, pass, root, &request).await;
            }
            RestoreLookup::NotRestoring => return Err(bucket_exists_error(name)),
            // An interrupted deletion or creation still holds the name.
            RestoreLookup::Absent => release_bucket_name(gateway, pass, entry).await?,
        }
    }
    create_restore_bucket(gateway, pass, name, resolve_owner(gateway, &request.owner, root).await?, request).await
}

async fn take_over_unfinished_restore(
    mut target: RestoringBucket<'_>,
    pass: AuthorizedPass,
    root: UserId,
    request: &BeginRestoreRequest,
) -> Result<BeginRestoreResponse, S3Error> {
    if target.progress.source != request.source {
        let name = &target.entry.name;
        let source = &target.progress.source;
        let message = format!(
            "The bucket {name} has an unfinished restore of {source}. Repeat that restore with --backup, or give it \
             up with --abandon."
        );
        return Err(S3Error::with_message(Code::InvalidBucketState, message));
    }
    if let RestoreOwner::Named(user) = &request.owner
        && resolve_owner(target.gateway, &request.owner, root).await? != target.entry.owner
    {
        let name = &target.entry.name;
        let message = format!(
            "The unfinished restore of the bucket {name} gave it another owner than {user}. Repeat the restore without \
             --owner, or give it up with --abandon and delete the bucket."
        );
        return Err(S3Error::with_message(Code::InvalidBucketState, message));
    }
    if target.entry.state == DirectoryState::Creating {
        activate_bucket(target.gateway, pass, &target.entry).await?;
    }
    target.progress.run = target.progress.run.wrapping_add(1);
    target.save_progress().await?;
    target.abort_uploads().await?;
    let RestoringBucket { entry, progress, .. } = target;
    Ok(BeginRestoreResponse {
        run: progress.run,
        group: entry.group,
        owner: entry.owner,
        is_resumed: true,
        after: progress.after,
    })
}

async fn create_restore_bucket(
    gateway: &Gateway,
    pass: AuthorizedPass,
    name: &str,
    owner: UserId,
    request: BeginRestoreRequest,
) -> Result<BeginRestoreResponse, S3Error> {
    let cluster_keyring = &gateway.settings().keyring;
    let unsealing_keyring = request
        .key
        .as_ref()
        .map_or_else(|| Ok(cluster_keyring.clone()), |key| key::keyring_with_wrapped_key(cluster_keyring, key));
    let unsealing_keyring = unsealing_keyring.map_err(|error| {
        S3Error::with_message(Code::InvalidArgument, format!("The backup's master key cannot be unwrapped: {error}."))
    })?;
    // Find every reason to refuse before the name is reserved.
    initial_settings(&request, &unsealing_keyring, cluster_keyring, request.id)?;
    let group = choose_group(gateway, pass, request.group)?;
    let reserve = commands::ReserveBucket { name: name.to_owned(), owner, region: request.region.clone(), group };
    let entry = match gateway.submit_to_root(pass, reserve).await? {
        Ok(entry) => entry,
        Err(Rejection::BucketTaken(_)) => return Err(bucket_exists_error(name)),
        Err(rejection) => return Err(restore_rejection_to_s3(rejection)),
    };
    let DirectoryEntry { id, created_ms, .. } = entry;
    let settings = initial_settings(&request, &unsealing_keyring, cluster_keyring, id)?;
    let bucket = BucketRecord { id, name: name.to_owned(), owner, region: request.region, created_ms, sealed: false };
    gateway
        .client(pass)
        .submit(group, Command::CreateBucketWith { bucket, settings })
        .await?
        .map_err(restore_rejection_to_s3)?;
    // A CreateBucket of the same owner may have completed the reservation first, without the settings.
    let RestoreLookup::Restoring(_) = RestoringBucket::load(gateway, pass, entry.clone()).await? else {
        return Err(bucket_exists_error(name));
    };
    activate_bucket(gateway, pass, &entry).await?;
    tracing::info!(bucket = name, source = request.source, "restoring a bucket");
    Ok(BeginRestoreResponse { run: 0, group, owner, is_resumed: false, after: None })
}

/// Returns the first settings of the new bucket `id`.
fn initial_settings(
    request: &BeginRestoreRequest,
    unsealing_keyring: &Keyring,
    sealing_keyring: &Keyring,
    id: BucketId,
) -> Result<Vec<(BucketSetting, Bytes)>, S3Error> {
    let progress = BucketRestoreProgress { source: request.source.clone(), run: 0, after: None };
    let mut settings = vec![(BucketSetting::Fork, progress.encode()?)];
    for (setting, value) in &request.settings {
        let value = match setting {
            BucketSetting::Keys => {
                reseal_keys_for_other_bucket(unsealing_keyring, request.id, value, sealing_keyring, id)
                    .map_err(inherit_error_to_s3)?
            }
            _ if SettingRestorePhase::for_setting(*setting) == SettingRestorePhase::AtBegin => value.clone(),
            _ => {
                return Err(S3Error::with_message(
                    Code::InvalidArgument,
                    "The request has a bucket setting that cannot be applied at the start of a restore.",
                ));
            }
        };
        settings.push((*setting, value));
    }
    Ok(settings)
}

fn inherit_error_to_s3(error: InheritKeysError) -> S3Error {
    let InheritKeysError::Seal(cause) = error else { return error.into() };
    let message = format!(
        "The bucket's encryption keys cannot be opened: {cause}. Add the master key that the cluster had at the time \
         of the backup after this cluster's master keys, and restart its servers and gateways."
    );
    S3Error::with_message(Code::InvalidRequest, message)
}

async fn resolve_owner(gateway: &Gateway, owner: &RestoreOwner, root: UserId) -> Result<UserId, S3Error> {
    gateway.refresh_users().await;
    let message = match owner {
        RestoreOwner::Original { is_root: true, .. } => return Ok(root),
        RestoreOwner::Original { id, name, .. } => match gateway.user_by_id(*id).await? {
            Some(_) => return Ok(*id),
            None => format!("The bucket's owner, {name}, is not a user of this cluster. Choose one with --owner."),
        },
        RestoreOwner::Named(name) => match gateway.find_user_with_disabled_flag(name).await? {
            Some((user, _)) => return Ok(user.id),
            None => format!("There is no user {name}."),
        },
    };
    Err(S3Error::with_message(Code::NoSuchEntity, message))
}

/// Prefers the bucket's former group, in which chunks that the cluster still has are not stored a second time.
fn choose_group(gateway: &Gateway, pass: AuthorizedPass, former_group: GroupId) -> Result<GroupId, S3Error> {
    let groups: Vec<GroupId> = gateway.client(pass).map().metadata_groups().collect();
    let fallback_group = || groups.get((former_group.0 as usize).checked_rem(groups.len())?);
    groups
        .iter()
        .find(|group| **group == former_group)
        .or_else(fallback_group)
        .copied()
        .ok_or_else(|| Code::ServiceUnavailable.into())
}

async fn release_bucket_name(gateway: &Gateway, pass: AuthorizedPass, entry: DirectoryEntry) -> Result<(), S3Error> {
    let name = entry.name.clone();
    let bucket = entry.id;
    let command = match entry.state {
        DirectoryState::Active => return gateway.free_bucket_name(pass, &entry).await,
        DirectoryState::Undeleting { .. } => return Err(bucket_exists_error(&name)),
        DirectoryState::Creating => RootCommand::GiveUpBucket { name, bucket },
    };
    gateway.submit_to_root(pass, command).await?.map(drop).map_err(|_| bucket_exists_error(&entry.name))
}

async fn activate_bucket(gateway: &Gateway, pass: AuthorizedPass, entry: &DirectoryEntry) -> Result<(), S3Error> {
    let command = RootCommand::ActivateBucket { name: entry.name.clone(), bucket: entry.id };
    gateway.submit_to_root(pass, command).await?.map_err(|_| bucket_exists_error(&entry.name))?;
    gateway.invalidate_bucket(&entry.name);
    Ok(())
}

fn bucket_exists_error(name: &str) -> S3Error {
    let message = format!("The bucket {name} exists. Delete it first, or restore under another name with --as.");
    S3Error::with_message(Code::BucketAlreadyExists, message)
}
