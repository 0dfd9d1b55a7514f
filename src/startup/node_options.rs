//! Builds a storage node's options from the settings, and loads its secrets.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use cairn_storage::memory::{self, MemoryPart};
use cairn_storage::node::NodeOptions;
use cairn_storage::types::ClusterSettings;

use crate::options::ProcessSettings;
use crate::secrets::credentials;

pub(super) async fn build_node_options(directories: Vec<PathBuf>, settings: &ProcessSettings) -> Result<NodeOptions> {
    let mut options = NodeOptions {
        directories,
        rpc: settings.rpc_address.to_string(),
        advertise: settings.advertise.clone(),
        join: settings.join.clone(),
        mdns: settings.mdns,
        bootstrap_expect: settings.bootstrap_expect,
        settings: ClusterSettings {
            gc_grace_ms: settings.gc_grace.map(saturating_millis),
            out_after_ms: settings.out_after.map(saturating_millis),
        },
        failures: settings.failures,
        redundancy: settings.redundancy,
        minio_defaults: settings.compatibility.initial_minio_defaults(),
        metadata_groups: settings.metadata_groups,
        protocol: settings.rpc_settings.protocol,
        certificates: settings.rpc_settings.certificates.clone(),
        rack: settings.rack.clone(),
        secret: credentials::cluster_secret_from_env()?,
        root: credentials::root_keys_from_env()?.map(|root| root.credentials),
        master_keys: settings.master_keys.load().await?,
        metadata_directories: settings.metadata_directories.clone(),
        cache_bytes: memory::limit(MemoryPart::BlockCache) + memory::limit(MemoryPart::WriteBuffers),
        write_buffer_bytes: memory::limit(MemoryPart::WriteBuffers),
        ..NodeOptions::default()
    };
    options.raft.queued_bytes = memory::scale_to_budget(options.raft.queued_bytes, 4 << 20);
    options.raft.leases = settings.lease_settings.leases;
    options.raft.election_min_ms = settings.lease_settings.election_timeout_ms;
    options.raft.election_max_ms = settings.lease_settings.election_timeout_ms * 3 / 2;
    options.repair.rate = settings.repair_rate;
    options.repair.lifecycle_day = settings.lifecycle_day;
    Ok(options)
}

fn saturating_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
