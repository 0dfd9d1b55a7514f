//! Routes this node's own commands and queries to the metadata groups through its replicas. Object lookups and small
//! writes for a remote leader are batched and bypass the Raft transport, like those of a separate gateway.

use std::sync::Arc;

use cairn_storage_api::client::{ClusterDisks, CommandResult, MetaService, ServiceError};
use cairn_storage_api::meta::query::ObjectQuery;
use cairn_storage_api::meta::{CommandEnvelope, Query, QueryResponse};
use cairn_storage_base::types::{ClusterLevel, DiskId, GroupId};
use cairn_storage_net::wire::message::MAX_LOOKUP_KEY_LEN;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::formation;
use super::state::NodeState;

/// The metadata service for this node's own requests. It must not serve requests from other processes, because two
/// nodes that each considered the other the leader would forward them in a loop.
pub struct OwnMetaService(pub Arc<NodeState>);

impl OwnMetaService {
    /// Looks up an object on the node that has the disk `leader`. If that gives no response or `Busy`, falls back to
    /// the Raft layer, which finds a new leader or waits for a busy one.
    pub(super) async fn look_up_object(
        &self,
        leader: DiskId,
        group: GroupId,
        query: ObjectQuery,
    ) -> Result<QueryResponse, ServiceError> {
        match self.0.rpc.look_up_at_leader(leader, group, &query).await {
            None | Some(Err(ServiceError::Busy)) => self.0.replicas.query(group, query.into()).await,
            Some(response) => response,
        }
    }

    /// Like [`Self::look_up_object`], for a command. Its operation id makes the second attempt safe.
    async fn submit_at_leader(&self, leader: DiskId, group: GroupId, envelope: CommandEnvelope) -> CommandResult {
        match self.0.rpc.submit_at_leader(leader, group, &envelope).await {
            None | Some(Err(ServiceError::Busy)) => self.0.replicas.command(group, envelope).await,
            Some(result) => result,
        }
    }
}

impl MetaService for OwnMetaService {
    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        // A cluster that was formed by mistake has no other node, and so no remote leader.
        if envelope.command.is_small_object_write()
            && let Some(leader) = self.leader(group).filter(|leader| !self.0.is_local(*leader))
            && self.0.level() >= ClusterLevel::V7
        {
            return self.submit_at_leader(leader, group, envelope).boxed();
        }
        formation::submit_unless_wrong_cluster(&self.0, group, envelope)
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        match (query, self.leader(group)) {
            (Query::Object { bucket, key, which, wanted, limit }, Some(leader))
                if !self.0.is_local(leader) && key.len() <= MAX_LOOKUP_KEY_LEN =>
            {
                self.look_up_object(leader, group, ObjectQuery { bucket, key, which, wanted, limit }).boxed()
            }
            (query, _) => self.0.replicas.query(group, query),
        }
    }

    fn leader(&self, group: GroupId) -> Option<DiskId> {
        MetaService::leader(&self.0.replicas, group)
    }
}

/// The metadata service for the requests of other processes.
pub struct PeerMetaService(pub Arc<NodeState>);

impl MetaService for PeerMetaService {
    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        formation::submit_unless_wrong_cluster(&self.0, group, envelope)
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        self.0.replicas.query(group, query)
    }

    fn leader(&self, group: GroupId) -> Option<DiskId> {
        MetaService::leader(&self.0.replicas, group)
    }
}
