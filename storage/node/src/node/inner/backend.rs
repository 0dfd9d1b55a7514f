//! Implements the internal HTTP server's `Backend` trait for the node.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use cairn_storage_api::client::{Disks, MetaService, RepairService, ServiceError};
use cairn_storage_api::cluster::report::NodeReport;
use cairn_storage_api::status::{LevelReport, Overview};
use cairn_storage_base::types::{DiskId, Level, Levels};
use cairn_storage_net::cluster::formation::Formation;
use cairn_storage_net::server::Backend;
use cairn_storage_net::wire::beat::Beat;
use cairn_storage_net::wire::map_delta::{MapRequest, MapUpdate};
use cairn_storage_net::wire::{Context, Hello, Place, Stale};
use futures::FutureExt;
use futures::future::BoxFuture;

use super::View;
use crate::node::groups::PeerGroups;
use crate::node::{heartbeat, level, report};

impl Backend for View {
    fn meta(&self) -> Arc<dyn MetaService> {
        Arc::new(PeerGroups(self.inner.clone()))
    }

    fn disks(&self) -> Arc<dyn Disks> {
        self.inner.clone()
    }

    fn local_disk(&self, id: DiskId) -> Option<Arc<dyn RepairService>> {
        let up = self.inner.open_disk(id).filter(|disk| disk.is_up());
        let disk = up.or_else(|| self.inner.read_only.read().get(&id).cloned())?;
        Some(disk)
    }

    fn places(&self) -> Vec<Place> {
        self.inner.peers.lock().places()
    }

    fn admit(&self, context: &Context) -> Result<(), Stale> {
        let inner = &self.inner;
        let map = inner.map();
        context.check(inner.cluster, &map.generation)?;
        if let Some((disk, life)) = context.from {
            // Reject a removed disk, whose replicas may not have learned of their removal yet.
            if inner.is_removed(disk) {
                return Err(Stale::Removed(disk));
            }
            inner.peers.lock().admit(disk, life)?;
        }
        let Some((disk, life)) = context.to else { return Ok(()) };
        let admitted = inner.peers.lock().admit_to(disk, life);
        admitted.inspect_err(|_| inner.check_all_incarnations())
    }

    fn admit_release(&self, supported: Level, gateway: Option<IpAddr>) -> Result<(), Level> {
        self.inner.levels.admit(supported, gateway)
    }

    fn own_levels(&self, raise_to: Option<Levels>) -> BoxFuture<'_, Result<LevelReport, ServiceError>> {
        level::report(&self.inner, raise_to).boxed()
    }

    fn before_hello<'a>(&'a self, hello: &'a Hello) -> BoxFuture<'a, ()> {
        heartbeat::check_previous_address(&self.inner, hello.cluster, &hello.node, hello.session).boxed()
    }

    fn hello(&self, hello: Hello) -> Result<Hello, (&'static str, String)> {
        let taken = self.inner.hear(&hello, false);
        if let Err((_, why)) = &taken {
            tracing::warn!(node = %hello.node.id, address = hello.node.address, %why, "rejected a heartbeat");
        }
        taken?;
        self.inner.reachability.note_call(hello.node.id);
        Ok(self.inner.own_hello())
    }

    fn beat(&self, beat: Beat) -> BoxFuture<'_, Result<Beat, (&'static str, String)>> {
        async move {
            heartbeat::check_previous_address(&self.inner, beat.cluster, &beat.node, beat.version.session).await;
            self.inner.hear_beat(&beat, false).inspect_err(|(_, why)| {
                tracing::warn!(node = %beat.node.id, address = beat.node.address, %why, "rejected a heartbeat");
            })?;
            self.inner.reachability.note_call(beat.node.id);
            let own = self.inner.own_state();
            Ok(self.inner.peers.lock().response(&own, &beat))
        }
        .boxed()
    }

    fn map_update(&self, request: MapRequest) -> BoxFuture<'_, Result<MapUpdate, ServiceError>> {
        self.inner.map_update(request).boxed()
    }

    fn formation(&self) -> Formation {
        self.inner.formation.current()
    }

    fn own_overview(&self) -> Option<Overview> {
        Some(self.inner.own_overview())
    }

    fn own_reports(&self) -> BoxFuture<'_, Vec<NodeReport>> {
        report::collect_directly(&self.inner).boxed()
    }

    fn raft(&self, message: Bytes) -> BoxFuture<'_, Bytes> {
        self.inner.replicas.handle(message).boxed()
    }

    fn is_ready(&self) -> bool {
        self.inner.is_ready()
    }

    fn is_caught_up(&self) -> BoxFuture<'_, bool> {
        let (inner, mut checks) = (&*self.inner, Vec::new());
        let map = inner.map();
        for group in &map.groups {
            for (replica, disk) in &group.replicas {
                if map.disk(*disk).is_some_and(|entry| entry.node == inner.node) {
                    checks.push(inner.replicas.is_caught_up(group.id, *replica));
                }
            }
        }
        futures::future::join_all(checks).map(|all| all.into_iter().all(|is_current| is_current)).boxed()
    }
}
