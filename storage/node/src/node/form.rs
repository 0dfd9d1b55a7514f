//! Cluster formation at the first start, and the updates that every start commits: cluster map, garbage collection
//! grace time and root user.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_storage_api::client::upgrade::commit_level;
use cairn_storage_api::client::{ClusterDisks, ServiceError};
use cairn_storage_api::cluster::space::weight_for_capacity;
use cairn_storage_api::cluster::{RootCredentials, StartError};
use cairn_storage_api::meta::record::UserRecord;
use cairn_storage_api::meta::{Command, Rejection, RootCommand, queries};
use cairn_storage_api::seal::SealError;
use cairn_storage_base::runtime;
use cairn_storage_base::types::{
    ClusterLevel, ClusterMap, DataLayout, DiskEntry, DiskId, DiskState, Epoch, GroupEntry, GroupId, NodeEntry, NodeId,
    ROOT_GROUP, ReplicaId, StorageForm, UserId,
};
use cairn_storage_net::cluster::peers::SavedClusterState;
use cairn_storage_net::cluster::recovery::RecoveryRecord;
use cairn_storage_net::cluster::{DiskIdentity, directory, find_cluster_id};

use super::control;
use super::disk::LocalDisk;
use super::options::NodeOptions;
use super::state::NodeContext;

/// The name of the root user.
const ROOT_USER: &str = "root";
/// Delay before retrying an operation that found no leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why an update of the cluster's metadata failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterUpdateError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error("{0}")]
    Rejected(#[from] Rejection),
    #[error("{0}")]
    Membership(#[from] cairn_storage_raft::MembershipChangeError),
    #[error("failed to encrypt the root user's secret key: {0}")]
    Seal(#[from] SealError),
    #[error("unexpected response from a metadata group")]
    UnexpectedResponse,
}

/// Builds the map of a one-node cluster from a disk's identity file. `epoch` 0 marks a placeholder that is used until
/// the root group responds.
pub fn initial_map(
    identity: &DiskIdentity,
    node: NodeEntry,
    epoch: Epoch,
    weight: impl Fn(DiskId) -> u32,
) -> ClusterMap {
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
    let Some(StorageForm::Shards(scheme)) = options.redundancy else { return Ok(()) };
    if options.expects_peers() || find_cluster_id(&options.directories)?.is_some() {
        return Ok(());
    }
    let node = NodeEntry { id: NodeId(1), address: String::new(), rack: options.rack.clone() };
    let disks = options.directories.iter().zip(1u128..).map(|(path, number)| DiskEntry {
        id: DiskId(number.to_be_bytes()),
        node: node.id,
        weight: weight_for_capacity(directory::file_system_capacity(path).unwrap_or(0)),
        state: DiskState::Active,
    });
    let disks = disks.collect();
    let map = ClusterMap { disks, nodes: vec![node], layout: options.requested_layout(), ..ClusterMap::default() };
    cairn_storage_balance::check_scheme_fits(&map, scheme).map_err(|refusal| {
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
pub async fn form_cluster(
    context: &NodeContext,
    disks: &[Arc<LocalDisk>],
    node: NodeEntry,
    root_credentials: Option<&RootCredentials>,
) -> Result<(), ClusterUpdateError> {
    let Some(identity) = disks.first().map(|disk| disk.identity()) else { return Ok(()) };
    let weight = |id| disks.iter().find(|disk| disk.id() == id).map_or(1, |disk| disk_weight(disk));
    let settings = context.state.options.settings.with_defaults();
    let mut map = ClusterMap { settings, ..initial_map(identity, node, Epoch(1), weight) };
    // The level is lower if an older release began the formation.
    if context.client.level() >= ClusterLevel::V3 {
        let layout = context.state.options.requested_layout();
        map = cairn_storage_balance::with_initial_tables(ClusterMap { layout: layout.clone(), ..map });
        if context.client.level() >= ClusterLevel::V5 && cairn_storage_balance::match_copies_to_parity(&mut map) {
            let layout = DataLayout { extra_copies: map.layout.extra_copies, ..layout };
            map = cairn_storage_balance::with_initial_tables(ClusterMap { layout, ..map });
        }
    }
    map.minio_defaults = context.state.options.minio_defaults && context.client.level() >= ClusterLevel::V5;
    for group in &map.groups {
        context.state.replicas.initialize_group(group.id, group.replicas.iter().copied().collect()).await?;
    }
    commit_level(&context.client, &map, context.client.level()).await?;
    if let Some(root_credentials) = root_credentials {
        set_root_user_if_changed(context, root_credentials).await?;
    }
    match context.client.submit(ROOT_GROUP, Command::Root(RootCommand::FormCluster { map })).await? {
        Ok(_) | Err(Rejection::Exists) => refresh_map(context).await.map(drop),
        Err(rejection) => Err(rejection.into()),
    }
}

/// Returns a disk's placement weight, which decides its share of the chunks: its size in GiB, at least 1.
fn disk_weight(disk: &LocalDisk) -> u32 {
    weight_for_capacity(disk.store.usage().capacity)
}

/// Commits what every start updates: this node's part of the cluster map, the cluster level, the garbage collection
/// grace time and the root user. Retries until it succeeds, which needs a leader in every Raft group.
pub async fn register_node_until_success(context: Arc<NodeContext>, root_credentials: Option<RootCredentials>) {
    let mut has_warned = false;
    let directories = context.state.options.directories.clone();
    let mut recovery = runtime::spawn_blocking(move || RecoveryRecord::load(&directories)).await.ok().flatten();
    while let Err(error) = try_register_node(&context, root_credentials.as_ref(), &mut recovery).await {
        if !has_warned {
            tracing::warn!(%error, "failed to register this node in the cluster; retrying");
            has_warned = true;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// One attempt of [`register_node_until_success`]. Takes `recovery` once the cluster map has it, even if a later step fails: applied again, it
/// would drop the voters that its groups have gained since, and with them their majority.
pub async fn try_register_node(
    context: &NodeContext,
    root_credentials: Option<&RootCredentials>,
    recovery: &mut Option<RecoveryRecord>,
) -> Result<(), ClusterUpdateError> {
    // Do not use the local cluster map: it may be a version that `cairn recover` has discarded.
    let root_map = refresh_map(context).await?;
    let map = match recovery {
        Some(recovery) => recovery.build_recovered_map(&root_map, &context.state.map()),
        None => root_map.clone(),
    };
    let disks: Vec<(DiskId, u32)> =
        context.state.open_local_disks().iter().map(|disk| (disk.id(), disk_weight(disk))).collect();
    let mut new = with_node_and_disks(&map, &context.state.node_entry, &disks);
    // Clusters of release 0.1.0 took these settings from each node's flags.
    new.settings = new.settings.with_fallback(&context.state.options.settings).with_defaults();
    if let Some(recovery) = recovery {
        recovery.remove_lost_disks_and_empty_nodes(&mut new);
    }
    // `cairn recover` may have lost the log entry that allowed this map.
    if new.required_level() > root_map.required_level() {
        context.client.submit(ROOT_GROUP, Command::SetLevel { level: new.required_level() }).await??;
    }
    if new != root_map {
        control::replace_map(context, root_map.epoch, new).await?;
    }
    if recovery.take().is_some() {
        wait_briefly_for_saved_map(context).await;
        let directories = context.state.options.directories.clone();
        let _ = runtime::spawn_blocking(move || RecoveryRecord::remove_files(&directories)).await;
        context.state.is_recovering.store(false, Ordering::Release);
        tracing::warn!("recovery is complete; the recovered cluster map is now in use");
    }
    let map = context.state.map();
    let options = &context.state.options;
    for name in
        map.settings.differing_names(&options.settings).into_iter().chain(options.flags_differing_from(&map.layout))
    {
        tracing::warn!("ignoring --{name} on this node: the cluster has a different value; see `cairn config`");
    }
    // `cairn recover` may have lost the log entries that raised a group's cluster level.
    commit_level(&context.client, &map, context.client.level()).await?;
    let grace_ms = cairn_storage_repair::refresh_pressure_and_get_grace(context).await?.chunk_grace_ms();
    for group in map.metadata_groups() {
        context.client.submit(group, Command::SetGrace { grace_ms }).await??;
    }
    if let Some(root_credentials) = root_credentials
        && set_root_user_if_changed(context, root_credentials).await?
    {
        tracing::info!("the root user's keys were set");
    }
    Ok(())
}

/// Waits until the current cluster map is saved in a data directory. Once the file that records the `cairn recover` run
/// is deleted, only the saved map tells which disks were excluded.
async fn wait_briefly_for_saved_map(context: &NodeContext) {
    let map = context.state.map();
    let wait = async {
        loop {
            let directories = context.state.options.directories.clone();
            let saved = runtime::spawn_blocking(move || SavedClusterState::load(&directories)).await.ok().flatten();
            if saved.is_some_and(|saved| !map.supersedes(&saved.map)) {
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
fn with_node_and_disks(map: &ClusterMap, node: &NodeEntry, disks: &[(DiskId, u32)]) -> ClusterMap {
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
                let id = *id;
                let node = node.id;
                let weight = *weight;
                map.disks.push(DiskEntry { id, node, weight, state: DiskState::Active });
            }
        }
    }
    map
}

/// Fetches the newest cluster map from the root group, adopts it, and returns it.
pub async fn refresh_map(context: &NodeContext) -> Result<ClusterMap, ClusterUpdateError> {
    match context.client.read(ROOT_GROUP, queries::Map {}).await? {
        Some(map) if map.cluster == context.state.cluster => {
            context.state.adopt_map_if_newer(map.clone());
            // Reject the response of a root group that predates the last `cairn recover`.
            if context.state.map().generation != map.generation {
                Err(ClusterUpdateError::UnexpectedResponse)
            } else {
                Ok(map)
            }
        }
        _ => Err(ClusterUpdateError::UnexpectedResponse),
    }
}

/// Stores the root user's keys. Returns whether that changed them.
async fn set_root_user_if_changed(
    context: &NodeContext,
    root_credentials: &RootCredentials,
) -> Result<bool, ClusterUpdateError> {
    let access_key = root_credentials.access_key.clone();
    let keyring = &context.state.options.master_keys;
    if let Some(user) = context.client.read(ROOT_GROUP, queries::UserByAccessKey { access_key }).await?
        && user.root
    {
        match keyring.unseal_secret_key(&user.access_key, &user.secret_key) {
            Ok(secret_key) if secret_key == root_credentials.secret_key => return Ok(false),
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
        access_key: root_credentials.access_key.clone(),
        secret_key: keyring.seal_secret_key(&root_credentials.access_key, &root_credentials.secret_key)?,
        root: true,
        created_ms: cairn_storage_base::types::now_ms(),
    };
    context.client.submit(ROOT_GROUP, Command::Root(RootCommand::SetRootUser { user })).await??;
    Ok(true)
}
