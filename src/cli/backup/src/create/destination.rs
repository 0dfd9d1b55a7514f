//! Opens or creates the repository of a new backup, unless the location is probably a mistake.
//!
//! From cluster level 5, the cluster remembers its last 256 destinations, so that an unmounted share is not mistaken
//! for a new one. If it has only backups from before that level, any new repository needs `--init`.

use anyhow::{Context, Result, ensure};
use cairn_cli_common::endpoint::{Endpoint, parse};
use cairn_cli_common::{alias, errln};
use cairn_gateway_admin_types::routes;

use super::session::status_at_start;
use crate::arguments::Create;
use crate::place::Place;
use crate::repository::{Location, Repository};
use crate::task::retry;

pub(crate) struct Destination {
    pub repository: Repository,
    /// The absolute path or the URL.
    pub address: String,
    /// The hash of `address`, by which the cluster remembers the repository.
    pub(super) id: String,
    pub is_new: bool,
}

impl Destination {
    pub async fn open(arguments: &Create) -> Result<Self> {
        let Create { options, endpoint, .. } = arguments;
        let location = arguments.location.as_deref().context("DEST is required")?;
        let place = Place::parse(location, options.s3_endpoint.as_deref())?;
        let store = match place {
            Place::Directory(_) => None,
            Place::Bucket(_) => options.s3_endpoint.clone(),
            Place::Alias(name, _) => Some(alias::find(name)?.url),
        };
        // A gateway of an earlier release does not report its cluster's id.
        if let Some(store) = store {
            ensure!(
                parse(&store)? != parse(&endpoint.endpoint)?,
                "the store of {location} and the cluster's endpoint are the same: a cluster cannot hold its own backup"
            );
        }
        let location = Location::examine(place, options).await?;
        ensure_other_cluster(&location, endpoint).await?;
        let (address, is_new) = (location.address()?, !location.has_repository());
        let id = blake3::hash(address.as_bytes()).to_string();
        if is_new && !arguments.init {
            ensure_never_used(&address, &id, endpoint, place).await?;
        }
        if let Some(doubt) = place.unknown_alias() {
            errln!("warning: {doubt}");
        }
        Ok(Self { repository: location.open_or_create().await?, address, id, is_new })
    }
}

async fn ensure_other_cluster(location: &Location<'_>, endpoint: &Endpoint) -> Result<()> {
    let Some(cluster) = location.cluster().await? else { return Ok(()) };
    let status = retry(status_at_start, || endpoint.call(routes::status())).await.context("cannot start a backup")?;
    ensure!(
        status.cluster != cluster,
        "{location} is in cluster {cluster}, which is the one to back up: a cluster cannot hold its own backup; choose \
         another store"
    );
    Ok(())
}

async fn ensure_never_used(address: &str, id: &str, endpoint: &Endpoint, place: Place<'_>) -> Result<()> {
    const REMEDY: &str =
        "If it is on a drive or a share, check that it is mounted. To create a new repository, pass `--init`";
    let backups = retry(status_at_start, || endpoint.call(routes::backups())).await.context("cannot start a backup")?;
    ensure!(
        backups.destinations.iter().all(|known| known != id),
        "this cluster was backed up to {address} before, but that repository is gone. {REMEDY}"
    );
    ensure!(
        backups.last_completed.is_none() || !backups.destinations.is_empty(),
        "{address} holds no repository, but may have had one: this cluster was backed up before, and recorded no \
         destination, which needs cluster level 5. {REMEDY}"
    );
    // A job that was tried by hand may run as a user who lacks the alias.
    if let Some(doubt) = place.unknown_alias() {
        ensure!(backups.destinations.is_empty(), "{doubt}");
    }
    Ok(())
}
