//! Cluster formation at the first start, and the updates that every start commits: cluster map, garbage collection
//! grace time and root user.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::client::upgrade::commit_level;
use cairn_storage_api::client::{Disks, ServiceError};
use cairn_storage_api::cluster::space::weight_of_capacity;
use cairn_storage_api::cluster::{RootCredentials, StartError};
use cairn_storage_api::meta::record::UserRecord;
use cairn_storage_api::meta::{Command, Rejection, RootCommand, queries};
use cairn_storage_api::seal::SealError;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{
    ClusterMap, DataLayout, DiskEntry, DiskId, DiskState, Epoch, Form, GroupEntry, GroupId, Level, NodeEntry, NodeId,
    ROOT_GROUP, ReplicaId, UserId,
};
use cairn_storage_net::cluster::peers::SavedState;
use cairn_storage_net::cluster::recovery::Recovery;
use cairn_storage_net::cluster::{Identity, directory, survey};

use super::control;
use super::disk::LocalDisk;
use super::inner::View;
use super::options::NodeOptions;

/// The name of the root user.
const ROOT_USER: &str = "root";
/// Delay before retrying an operation that found no leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why an update of the cluster's metadata failed.
#[derive(Debug, thiserror::Error)]
pub enum SettleError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error("{0}")]
    Rejected(#[from] Rejection),
    #[error("{0}")]
    Change(#[from] cairn_storage_raft::ChangeError),
    #[error("failed to encrypt the root user's secret key: {0}")]
    Seal(#[from] SealError),
    #[error("unexpected response from a metadata group")]
    Answer,
}

/// Builds the map of a one-node cluster from a disk's identity file. `epoch` 0 marks a placeholder that is used until
/// the root group responds.
pub fn first_map(identity: &Identity, node: NodeEntry, epoch: Epoch, weight: impl Fn(DiskId) -> u32) -> ClusterMap {
    let mut groups: BTreeMap<GroupId, Vec<(ReplicaId, DiskId)>> = BTreeMap::new();
    for founder in &identity.founders {
        groups.entry(founder.group).or_default().push((founder.replica, founder.disk));
    }
    let disk = |id: &DiskId| DiskEntry { id: *id, node: node.id, weight: weight(*id), state: DiskState::Active };
    ClusterMap {
        cluster: identity.cluster,
        epoch,
        disks: identity.siblings.iter().map(|sibling| disk(&sibling.disk)).collect(),
        groups: groups.into_iter().map(|(id, replicas)| GroupEntry::new(id, replicas)).collect(),
        nodes: vec![node],
        ..ClusterMap::default()
    }
}

/// Checks that a single node with new directories can hold the scheme that it was given. Writes nothing, and blocks on
/// the file system.
pub fn check_redundancy(options: &NodeOptions) -> Result<(), StartError> {
    let Some(Form::Shards(scheme)) = options.redundancy else { return Ok(()) };
    if options.expects_peers() || survey(&options.directories)?.is_some() {
        return Ok(());
    }
    let node = NodeEntry { id: NodeId(1), address: String::new(), rack: options.rack.clone() };
    let disks = options.directories.iter().zip(1u128..).map(|(path, number)| DiskEntry {
        id: DiskId(number.to_be_bytes()),
        node: node.id,
        weight: weight_of_capacity(directory::capacity(path).unwrap_or(0)),
        state: DiskState::Active,
    });
    let disks = disks.collect();
    let map = ClusterMap { disks, nodes: vec![node], layout: options.layout(), ..ClusterMap::default() };
    cairn_storage_balance::check_scheme(&map, scheme).map_err(|refusal| {
        let refusal = refusal.0.trim_end_matches('.');
        let advice = match options.is_restoring {
            true => "If more nodes will join, add --metadata-only",
            false => "If more nodes will join this one, start it with --advertise",
        };
        StartError::Settings(format!("{refusal}. {advice}"))
    })
}

/// Initializes the Raft groups and forms the cluster. The cluster map is committed last, so its presence implies that
/// all other steps are done. Idempotent.
pub async fn form(
    view: &View,
    disks: &[Arc<LocalDisk>],
    node: NodeEntry,
    root: Option<&RootCredentials>,
) -> Result<(), SettleError> {
    let Some(identity) = disks.first().map(|disk| disk.identity()) else { return Ok(()) };
    let weight = |id| disks.iter().find(|disk| disk.id() == id).map_or(1, |disk| weight(disk));
    let settings = view.inner.options.settings.whole();
    let mut map = ClusterMap { settings, ..first_map(identity, node, Epoch(1), weight) };
    // The level is lower if an older release began the formation.
    if view.client.level() >= Level::V3 {
        let layout = view.inner.options.layout();
        map = cairn_storage_balance::initial(ClusterMap { layout: layout.clone(), ..map });
        if view.client.level() >= Level::V5 && cairn_storage_balance::match_copies_to_parity(&mut map) {
            let layout = DataLayout { extra_copies: map.layout.extra_copies, ..layout };
            map = cairn_storage_balance::initial(ClusterMap { layout, ..map });
        }
    }
    map.minio_defaults = view.inner.options.minio_defaults && view.client.level() >= Level::V5;
    for group in &map.groups {
        view.inner.replicas.initialize(group.id, group.replicas.iter().copied().collect()).await?;
    }
    commit_level(&view.client, &map, view.client.level()).await?;
    if let Some(root) = root {
        set_root_user(view, root).await?;
    }
    match view.client.submit(ROOT_GROUP, Command::Root(RootCommand::FormCluster { map })).await? {
        Ok(_) | Err(Rejection::Exists) => refresh_map(view).await.map(drop),
        Err(rejection) => Err(rejection.into()),
    }
}

/// Returns a disk's placement weight, which decides its share of the chunks: its size in GiB, at least 1.
fn weight(disk: &LocalDisk) -> u32 {
    weight_of_capacity(disk.store.usage().capacity)
}

/// Commits what every start updates: this node's part of the cluster map, the cluster level, the garbage collection
/// grace time and the root user. Retries until it succeeds, which needs a leader in every Raft group.
pub async fn settle(view: Arc<View>, root: Option<RootCredentials>) {
    let mut warned = false;
    let directories = view.inner.options.directories.clone();
    let mut recovery = runtime::spawn_blocking(move || Recovery::load(&directories)).await.ok().flatten();
    while let Err(error) = settle_once(&view, root.as_ref(), &mut recovery).await {
        if !warned {
            tracing::warn!(%error, "the metadata groups are not responding yet; retrying");
            warned = true;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// One attempt of [`settle`]. Takes `recovery` once the cluster map has it, even if a later step fails: applied again, it
/// would drop the voters that its groups have gained since, and with them their majority.
pub async fn settle_once(
    view: &View,
    root: Option<&RootCredentials>,
    recovery: &mut Option<Recovery>,
) -> Result<(), SettleError> {
    // Do not use the local cluster map: it may be a version that `cairn recover` has discarded.
    let roots = refresh_map(view).await?;
    let map = match recovery {
        Some(recovery) => recovery.apply(&roots, &view.inner.map()),
        None => roots.clone(),
    };
    let disks: Vec<(DiskId, u32)> = view.inner.local_disks().iter().map(|disk| (disk.id(), weight(disk))).collect();
    let mut new = reconciled(&map, &view.inner.entry, &disks);
    // Clusters of release 0.1.0 took these settings from each node's flags.
    new.settings = new.settings.or(&view.inner.options.settings).whole();
    if let Some(recovery) = recovery {
        recovery.leave_out(&mut new);
    }
    // `cairn recover` may have lost the log entry that allowed this map.
    if new.level() > roots.level() {
        view.client.submit(ROOT_GROUP, Command::SetLevel { level: new.level() }).await??;
    }
    if new != roots {
        control::replace_map(view, roots.epoch, new).await?;
    }
    if recovery.take().is_some() {
        wait_until_saved(view).await;
        let directories = view.inner.options.directories.clone();
        let _ = runtime::spawn_blocking(move || Recovery::forget(&directories)).await;
        view.inner.recovering.store(false, Ordering::Release);
        tracing::warn!("recovery is complete; the recovered cluster map is now in use");
    }
    let map = view.inner.map();
    let options = &view.inner.options;
    for name in map.settings.differing(&options.settings).into_iter().chain(options.differing_from(&map.layout)) {
        tracing::warn!("ignoring --{name} on this node: the cluster has a different value; see `cairn config`");
    }
    // `cairn recover` may have lost the log entries that raised a group's cluster level.
    commit_level(&view.client, &map, view.client.level()).await?;
    let grace_ms = cairn_storage_repair::fetch_grace(view).await?.chunks_ms();
    for group in map.metadata_groups() {
        view.client.submit(group, Command::SetGrace { grace_ms }).await??;
    }
    if let Some(root) = root
        && set_root_user(view, root).await?
    {
        tracing::info!("the root user's keys were set");
    }
    Ok(())
}

/// Waits until the current cluster map is saved in a data directory. Once the file that records the `cairn recover` run
/// is deleted, only the saved map tells which disks were excluded.
async fn wait_until_saved(view: &View) {
    let map = view.inner.map();
    let wait = async {
        loop {
            let directories = view.inner.options.directories.clone();
            let kept = runtime::spawn_blocking(move || SavedState::load(&directories)).await.ok().flatten();
            if kept.is_some_and(|kept| !map.supersedes(&kept.map)) {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    if tokio::time::timeout(SAVE_TIMEOUT, wait).await.is_err() {
        tracing::warn!("the recovered cluster map is not saved in any data directory yet");
    }
}

/// Returns `map` updated with this node's own entry (address, rack) and its open disks with their weights.
fn reconciled(map: &ClusterMap, node: &NodeEntry, disks: &[(DiskId, u32)]) -> ClusterMap {
    let mut map = map.clone();
    match map.nodes.iter_mut().find(|entry| entry.id == node.id) {
        Some(entry) => entry.clone_from(node),
        None => map.nodes.push(node.clone()),
    }
    for (id, weight) in disks {
        match map.disks.iter_mut().find(|disk| disk.id == *id) {
            Some(disk) if disk.state == DiskState::Removed => {
                tracing::warn!(disk = %id, "the disk was removed from the cluster; empty its directory to reuse it");
            }
            // The disk may have been moved here from another node.
            Some(disk) => disk.node = node.id,
            None => {
                let (id, node, weight) = (*id, node.id, *weight);
                map.disks.push(DiskEntry { id, node, weight, state: DiskState::Active });
            }
        }
    }
    map
}

/// Fetches the newest cluster map from the root group, adopts it, and returns it.
pub async fn refresh_map(view: &View) -> Result<ClusterMap, SettleError> {
    match view.client.read(ROOT_GROUP, queries::Map {}).await? {
        Some(map) if map.cluster == view.inner.cluster => {
            view.inner.set_map(map.clone());
            // Reject the response of a root group that predates the last `cairn recover`.
            if view.inner.map().generation != map.generation { Err(SettleError::Answer) } else { Ok(map) }
        }
        _ => Err(SettleError::Answer),
    }
}

/// Stores the root user's keys. Returns whether that changed them.
async fn set_root_user(view: &View, root: &RootCredentials) -> Result<bool, SettleError> {
    let (access_key, keyring) = (root.access_key.clone(), &view.inner.options.master_keys);
    if let Some(user) = view.client.read(ROOT_GROUP, queries::UserByAccessKey { access_key }).await?
        && user.root
    {
        match keyring.open_secret_key(&user.access_key, &user.secret_key) {
            Ok(secret_key) if secret_key == root.secret_key => return Ok(false),
            Err(SealError::OtherKey) => {
                // The secret key may be unchanged, and encrypting it with this node's master keys would protect it less
                // well.
                tracing::warn!(
                    "leaving the root user's secret key unchanged: this node lacks the master key that encrypts it"
                );
                return Ok(false);
            }
            _ => {}
        }
    }
    let user = UserRecord {
        id: UserId::random(),
        name: ROOT_USER.to_owned(),
        display_name: ROOT_USER.to_owned(),
        access_key: root.access_key.clone(),
        secret_key: keyring.seal_secret_key(&root.access_key, &root.secret_key)?,
        root: true,
        created_ms: cairn_storage_base::types::now_ms(),
    };
    view.client.submit(ROOT_GROUP, Command::Root(RootCommand::SetRootUser { user })).await??;
    Ok(true)
}
