//! Opens or creates the repository of a new backup, unless the location is probably a mistake.
//!
//! From cluster level 5, the cluster remembers its last 256 destinations, so that an unmounted share is not mistaken
//! for a new one. If it has only backups from before that level, any new repository needs `--init`.

use anyhow::{Context, Result, ensure};
use cairn_cli_common::endpoint::{AdminEndpoint, parse_http_url};
use cairn_cli_common::{alias, errln};
use cairn_gateway_admin_types::routes;

use super::session::first_request_status;
use crate::arguments::CreateBackupArgs;
use crate::place::RepositoryAddress;
use crate::repository::{Repository, RepositoryLocation};
use crate::task::retry_transient;

pub(crate) struct DestinationRepository {
    pub repository: Repository,
    /// The absolute path or the URL.
    pub address: String,
    /// The hash of `address`, by which the cluster remembers the repository.
    pub(super) id: String,
    pub is_new: bool,
}

impl DestinationRepository {
    pub async fn open_or_create(arguments: &CreateBackupArgs) -> Result<Self> {
        let CreateBackupArgs { options, endpoint, .. } = arguments;
        let location = arguments.location.as_deref().context("DEST is required")?;
        let place = RepositoryAddress::parse(location, options.s3_endpoint.as_deref())?;
        let store = match place {
            RepositoryAddress::Directory(_) => None,
            RepositoryAddress::Bucket(_) => options.s3_endpoint.clone(),
            RepositoryAddress::Alias(name, _) => Some(alias::load_by_name(name)?.url),
        };
        // A gateway of an earlier release does not report its cluster's id.
        if let Some(store) = store {
            ensure!(
                parse_http_url(&store)? != parse_http_url(&endpoint.url)?,
                "the store of {location} and the cluster's endpoint are the same: a cluster cannot hold its own backup"
            );
        }
        let location = RepositoryLocation::read_key_and_header(place, options).await?;
        reject_backup_into_same_cluster(&location, endpoint).await?;
        let address = location.address()?;
        let is_new = !location.has_repository();
        let id = blake3::hash(address.as_bytes()).to_string();
        if is_new && !arguments.init {
            reject_vanished_repository(&address, &id, endpoint, place).await?;
        }
        if let Some(alias_warning) = place.unknown_alias_warning() {
            errln!("warning: {alias_warning}");
        }
        Ok(Self { repository: location.open_or_create_and_fix_header().await?, address, id, is_new })
    }
}

async fn reject_backup_into_same_cluster(location: &RepositoryLocation<'_>, endpoint: &AdminEndpoint) -> Result<()> {
    let Some(cluster) = location.fetch_hosting_cluster_id().await? else { return Ok(()) };
    let status = retry_transient(first_request_status, || endpoint.call(routes::status()))
        .await
        .context("cannot start a backup")?;
    ensure!(
        status.cluster != cluster,
        "{location} is in cluster {cluster}, which is the one to back up: a cluster cannot hold its own backup; choose \
         another store"
    );
    Ok(())
}

async fn reject_vanished_repository(
    address: &str,
    id: &str,
    endpoint: &AdminEndpoint,
    place: RepositoryAddress<'_>,
) -> Result<()> {
    const REMEDY: &str =
        "If it is on a drive or a share, check that it is mounted. To create a new repository, pass `--init`";
    let backups = retry_transient(first_request_status, || endpoint.call(routes::backups()))
        .await
        .context("cannot start a backup")?;
    ensure!(
        backups.destinations.iter().all(|known_id| known_id != id),
        "this cluster was backed up to {address} before, but that repository is gone. {REMEDY}"
    );
    ensure!(
        backups.last_completed.is_none() || !backups.destinations.is_empty(),
        "{address} holds no repository, but may have had one: this cluster was backed up before, and recorded no \
         destination, which needs cluster level 5. {REMEDY}"
    );
    // A job that was tried by hand may run as a user who lacks the alias.
    if let Some(alias_warning) = place.unknown_alias_warning() {
        ensure!(backups.destinations.is_empty(), "{alias_warning}");
    }
    Ok(())
}
