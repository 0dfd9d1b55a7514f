//! Routes this node's own commands and queries to the metadata groups through its replicas. Object lookups for a remote
//! leader are batched and bypass the Raft transport, like those of a separate gateway.

use std::sync::Arc;

use cairn_storage_api::client::{CommandResult, Disks, MetaService, ServiceError};
use cairn_storage_api::meta::query::ObjectQuery;
use cairn_storage_api::meta::{Answer, Envelope, Query};
use cairn_storage_base::types::{DiskId, GroupId};
use cairn_storage_net::wire::message::MAX_LOOKUP_KEY_LEN;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::formation;
use super::inner::Inner;

/// The metadata service for this node's own requests. It must not serve requests from other processes, because two
/// nodes that each considered the other the leader would forward them in a loop.
pub struct Groups(pub Arc<Inner>);

impl Groups {
    /// Looks up an object on the node that has the disk `leader`. If that gives no response or `Busy`, falls back to
    /// the Raft layer, which finds a new leader or waits for a busy one.
    pub(super) async fn look_up(
        &self,
        leader: DiskId,
        group: GroupId,
        query: ObjectQuery,
    ) -> Result<Answer, ServiceError> {
        match self.0.remote.look_up_at_leader(leader, group, &query).await {
            None | Some(Err(ServiceError::Busy)) => self.0.replicas.query(group, query.into()).await,
            Some(answer) => answer,
        }
    }
}

impl MetaService for Groups {
    fn command(&self, group: GroupId, envelope: Envelope) -> BoxFuture<'_, CommandResult> {
        formation::submit(&self.0, group, envelope)
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        match (query, self.leader(group)) {
            (Query::Object { bucket, key, which, wanted, limit }, Some(leader))
                if !self.0.is_local(leader) && key.len() <= MAX_LOOKUP_KEY_LEN =>
            {
                self.look_up(leader, group, ObjectQuery { bucket, key, which, wanted, limit }).boxed()
            }
            (query, _) => self.0.replicas.query(group, query),
        }
    }

    fn leader(&self, group: GroupId) -> Option<DiskId> {
        MetaService::leader(&self.0.replicas, group)
    }
}

/// The metadata service for the requests of other processes.
pub struct PeerGroups(pub Arc<Inner>);

impl MetaService for PeerGroups {
    fn command(&self, group: GroupId, envelope: Envelope) -> BoxFuture<'_, CommandResult> {
        formation::submit(&self.0, group, envelope)
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<Answer, ServiceError>> {
        self.0.replicas.query(group, query)
    }

    fn leader(&self, group: GroupId) -> Option<DiskId> {
        MetaService::leader(&self.0.replicas, group)
    }
}
