//! `POST restore/buckets/NAME`: creates the bucket of a restore, or takes over an unfinished one.

use bytes::Bytes;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_maintenance::restore::key;
use cairn_gateway_maintenance::restore::wire::{Begin, Begun, Owner, Restored};
use cairn_gateway_protocol::bucket_name;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_sse::{InheritError, inherit_keys};
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, DirectoryState, Setting};
use cairn_storage_api::meta::{Command, Rejection, RootCommand, commands};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::{BucketId, GroupId, UserId};

use super::target::{Found, Progress, Target, rejected};

/// The longest description of a restore's source, in bytes.
const MAX_SOURCE_LEN: usize = 512;

/// Begins a run of the restore into the bucket `name`. `root` is the id of the cluster's root user.
pub async fn begin(gateway: &Gateway, pass: Pass, name: &str, root: UserId, wanted: Begin) -> Result<Begun, S3Error> {
    if !bucket_name::is_valid(name) {
        return Err(S3Error::new(Code::InvalidBucketName).detail("BucketName", name));
    }
    if wanted.source.len() > MAX_SOURCE_LEN {
        return Err(S3Error::with(Code::InvalidArgument, "The description of the source is too long."));
    }
    if let Some(entry) = gateway.directory_entry(pass, name).await? {
        match Target::load(gateway, pass, entry.clone()).await? {
            Found::Restoring(target) => return resume(*target, pass, root, &wanted).await,
            Found::Other => return Err(exists(name)),
            // An interrupted deletion or creation still holds the name.
            Found::Absent => free_name(gateway, pass, entry).await?,
        }
    }
    create(gateway, pass, name, owner(gateway, &wanted.owner, root).await?, wanted).await
}

async fn resume(mut target: Target<'_>, pass: Pass, root: UserId, wanted: &Begin) -> Result<Begun, S3Error> {
    if target.progress.source != wanted.source {
        let (name, source) = (&target.entry.name, &target.progress.source);
        let problem = format!(
            "The bucket {name} has an unfinished restore of {source}. Repeat that restore with --backup, or give it \
             up with --abandon."
        );
        return Err(S3Error::with(Code::InvalidBucketState, problem));
    }
    if let Owner::Named(user) = &wanted.owner
        && owner(target.gateway, &wanted.owner, root).await? != target.entry.owner
    {
        let name = &target.entry.name;
        let problem = format!(
            "The unfinished restore of the bucket {name} gave it another owner than {user}. Repeat the restore without \
             --owner, or give it up with --abandon and delete the bucket."
        );
        return Err(S3Error::with(Code::InvalidBucketState, problem));
    }
    if target.entry.state == DirectoryState::Creating {
        activate(target.gateway, pass, &target.entry).await?;
    }
    target.progress.run = target.progress.run.wrapping_add(1);
    target.save_progress().await?;
    target.abort_uploads().await?;
    let Target { entry, progress, .. } = target;
    Ok(Begun { run: progress.run, group: entry.group, owner: entry.owner, is_resumed: true, after: progress.after })
}

async fn create(gateway: &Gateway, pass: Pass, name: &str, owner: UserId, wanted: Begin) -> Result<Begun, S3Error> {
    let own_keys = &gateway.settings().keyring;
    let opening = wanted.key.as_ref().map_or_else(|| Ok(own_keys.clone()), |key| key::unwrap_into(own_keys, key));
    let opening = opening.map_err(|error| {
        S3Error::with(Code::InvalidArgument, format!("The backup's master key cannot be unwrapped: {error}."))
    })?;
    // Find every reason to refuse before the name is reserved.
    settings(&wanted, (&opening, own_keys), wanted.id)?;
    let group = choose_group(gateway, pass, wanted.group)?;
    let reserve = commands::ReserveBucket { name: name.to_owned(), owner, region: wanted.region.clone(), group };
    let entry = match gateway.submit_to_root(pass, reserve).await? {
        Ok(entry) => entry,
        Err(Rejection::BucketTaken(_)) => return Err(exists(name)),
        Err(rejection) => return Err(rejected(rejection)),
    };
    let DirectoryEntry { id, created_ms, .. } = entry;
    let settings = settings(&wanted, (&opening, own_keys), id)?;
    let bucket = BucketRecord { id, name: name.to_owned(), owner, region: wanted.region, created_ms, sealed: false };
    gateway.client(pass).submit(group, Command::CreateBucketWith { bucket, settings }).await?.map_err(rejected)?;
    // A CreateBucket of the same owner may have completed the reservation first, without the settings.
    let Found::Restoring(_) = Target::load(gateway, pass, entry.clone()).await? else { return Err(exists(name)) };
    activate(gateway, pass, &entry).await?;
    tracing::info!(bucket = name, source = wanted.source, "restoring a bucket");
    Ok(Begun { run: 0, group, owner, is_resumed: false, after: None })
}

/// Returns the first settings of the new bucket `id`.
fn settings(
    wanted: &Begin,
    (opening, sealing): (&Keyring, &Keyring),
    id: BucketId,
) -> Result<Vec<(Setting, Bytes)>, S3Error> {
    let progress = Progress { source: wanted.source.clone(), run: 0, after: None };
    let mut settings = vec![(Setting::Fork, progress.encode()?)];
    for (setting, value) in &wanted.settings {
        let value = match setting {
            Setting::Keys => inherit_keys(opening, wanted.id, value, sealing, id).map_err(locked)?,
            _ if Restored::of(*setting) == Restored::AtBegin => value.clone(),
            _ => return Err(S3Error::with(Code::InvalidArgument, "A restore cannot begin with one of the settings.")),
        };
        settings.push((*setting, value));
    }
    Ok(settings)
}

fn locked(error: InheritError) -> S3Error {
    let InheritError::Seal(cause) = error else { return error.into() };
    let problem = format!(
        "The bucket's encryption keys cannot be opened: {cause}. Add the master key that the cluster had at the time \
         of the backup after this cluster's master keys, and restart its servers and gateways."
    );
    S3Error::with(Code::InvalidRequest, problem)
}

async fn owner(gateway: &Gateway, owner: &Owner, root: UserId) -> Result<UserId, S3Error> {
    gateway.refresh_users().await;
    let problem = match owner {
        Owner::Original { is_root: true, .. } => return Ok(root),
        Owner::Original { id, name, .. } => match gateway.user_by_id(*id).await? {
            Some(_) => return Ok(*id),
            None => format!("The bucket's owner, {name}, is not a user of this cluster. Choose one with --owner."),
        },
        Owner::Named(name) => match gateway.user_by_name(name).await? {
            Some((user, _)) => return Ok(user.id),
            None => format!("There is no user {name}."),
        },
    };
    Err(S3Error::with(Code::NoSuchEntity, problem))
}

/// Prefers the bucket's former group, in which chunks that the cluster still has are not stored a second time.
fn choose_group(gateway: &Gateway, pass: Pass, former: GroupId) -> Result<GroupId, S3Error> {
    let groups: Vec<GroupId> = gateway.client(pass).map().metadata_groups().collect();
    let other = || groups.get((former.0 as usize).checked_rem(groups.len())?);
    groups.iter().find(|group| **group == former).or_else(other).copied().ok_or_else(|| Code::ServiceUnavailable.into())
}

async fn free_name(gateway: &Gateway, pass: Pass, entry: DirectoryEntry) -> Result<(), S3Error> {
    let (name, bucket) = (entry.name.clone(), entry.id);
    let command = match entry.state {
        DirectoryState::Active => return gateway.free_bucket_name(pass, &entry).await,
        DirectoryState::Undeleting { .. } => return Err(exists(&name)),
        DirectoryState::Creating => RootCommand::GiveUpBucket { name, bucket },
    };
    gateway.submit_to_root(pass, command).await?.map(drop).map_err(|_| exists(&entry.name))
}

async fn activate(gateway: &Gateway, pass: Pass, entry: &DirectoryEntry) -> Result<(), S3Error> {
    let command = RootCommand::ActivateBucket { name: entry.name.clone(), bucket: entry.id };
    gateway.submit_to_root(pass, command).await?.map_err(|_| exists(&entry.name))?;
    gateway.forget_bucket(&entry.name);
    Ok(())
}

fn exists(name: &str) -> S3Error {
    let problem = format!("The bucket {name} exists. Delete it first, or restore under another name with --as.");
    S3Error::with(Code::BucketAlreadyExists, problem)
}
