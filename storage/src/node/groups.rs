//! The groups, as the gateway and the loops of a node ask them: through its replicas, except that lookups of objects go to a
//! leader in another process as those of a separate gateway do, in batches and apart from the messages of Raft.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;

use super::inner::Inner;
use crate::client::{Disks, MetaService, ServiceError};
use crate::meta::query::ObjectQuery;
use crate::meta::{Answer, Envelope, Outcome, Query, Rejection};
use crate::types::{DiskId, GroupId};
use crate::wire::message::MAX_LOOKUP_KEY_LEN;

/// Not for what other processes ask of the node: two nodes that each took the other for the leader would pass it to and fro.
pub struct Groups(pub Arc<Inner>);

impl Groups {
    /// The replicas find the leader where `leader` is not it any more, and wait for one that has no place for more lookups.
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
    fn command(
        &self,
        group: GroupId,
        envelope: Envelope,
    ) -> BoxFuture<'_, Result<Result<Outcome, Rejection>, ServiceError>> {
        self.0.replicas.command(group, envelope)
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
