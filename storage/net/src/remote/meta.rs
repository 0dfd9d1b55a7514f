//! Sends commands and queries to a Raft group's leader, or else through any node that responds.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_storage_api::client::{CommandResult, MetaService, ServiceError};
use cairn_storage_api::meta::query::ObjectQuery;
use cairn_storage_api::meta::{CommandEnvelope, Query, QueryResponse};
use cairn_storage_base::types::{ClusterLevel, DiskId, GroupId};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::Method;
use serde::de::DeserializeOwned;

use super::batch::QueryBatcher;
use super::call::RpcBody;
use super::{RemoteCluster, RpcClient, RpcError};
use crate::wire::{self, message, path};

/// How long after the start of a call new attempts may begin. A node reports within five seconds that it found no
/// leader, so the client gets an error within ten.
const RETRY_WINDOW: Duration = Duration::from_millis(4500);
/// Timeout of one request to a node. Longer than the five seconds for which the node itself looks for the Raft group's
/// leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(6);
/// Pause before trying all nodes again after each has failed.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long to wait for the leader before trying other nodes, and how long to bypass the leader afterwards. Other nodes
/// may reach the leader when this process cannot, and they learn of a new one. The timeout exceeds a node's longest
/// long poll.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1500);
const FAILED_LEADER_BACKOFF: Duration = Duration::from_secs(10);

/// The requests with commands that may be in flight to a leader before further commands are batched. Commands wait for
/// an fsync, so with as few as lookups have, even a handful of clients would wait for a batch.
const COMMAND_SLOTS: usize = 8;

/// Batches encoded envelopes.
type CommandBatcher = QueryBatcher<Bytes, CommandResult>;
type LookupBatcher = QueryBatcher<ObjectQuery, message::ObjectLookupResult>;

/// The leader of each Raft group, according to the group's last response.
#[derive(Default)]
pub(super) struct LeaderCache {
    leader_disks: HashMap<GroupId, DiskId>,
    /// The disks of leaders whose last request failed, and when it failed.
    failed_at: HashMap<DiskId, Instant>,
    /// Each Raft group's batcher for object lookups.
    batchers: HashMap<GroupId, LeaderBatcher>,
    /// Each Raft group's batcher for commands, with the disk that it sends to.
    command_batchers: HashMap<GroupId, (DiskId, Arc<CommandBatcher>)>,
}

/// A batcher for object lookups, with the disk that it sends to.
struct LeaderBatcher {
    disk: DiskId,
    batcher: Arc<LookupBatcher>,
}

impl LeaderCache {
    fn lookup_batcher(&mut self, group: GroupId, disk: DiskId) -> Arc<LookupBatcher> {
        let new = || LeaderBatcher { disk, batcher: Arc::new(LookupBatcher::new(message::MAX_LOOKUPS)) };
        let entry = self.batchers.entry(group).or_insert_with(new);
        if entry.disk != disk {
            *entry = new();
        }
        entry.batcher.clone()
    }

    fn command_batcher(&mut self, group: GroupId, disk: DiskId) -> Arc<CommandBatcher> {
        let new = || (disk, Arc::new(CommandBatcher::with_slots(message::MAX_BATCHED_COMMANDS, COMMAND_SLOTS)));
        let entry = self.command_batchers.entry(group).or_insert_with(new);
        if entry.0 != disk {
            *entry = new();
        }
        entry.1.clone()
    }
}

impl RpcClient {
    fn cached_leader(&self, group: GroupId) -> Option<(DiskId, String)> {
        let disk = *self.leaders.lock().leader_disks.get(&group)?;
        Some((disk, self.claim_leader_attempt_address(disk)?))
    }

    /// Returns the address of the leader on `disk`, unless a request to that leader has failed recently.
    fn claim_leader_attempt_address(&self, disk: DiskId) -> Option<String> {
        match self.leaders.lock().failed_at.get_mut(&disk) {
            Some(at) if at.elapsed() <= FAILED_LEADER_BACKOFF => return None,
            // Restart the backoff, so that only this request probes whether the leader is back.
            Some(at) => *at = Instant::now(),
            None => {}
        }
        self.disk_address(disk).filter(|address| !self.is_avoided(address))
    }

    async fn post_to_node<A: DeserializeOwned>(
        &self,
        address: &str,
        group: GroupId,
        target: &str,
        request_body: &[u8],
    ) -> Result<A, RpcError> {
        let response =
            self.call(address, Method::POST, target, RpcBody::Small(request_body.to_vec()), CALL_TIMEOUT).await?;
        self.leaders.lock().leader_disks.extend(response.leader_hint().map(|disk| (group, disk)));
        response.read_message(message::MAX_RESPONSE_LEN).await
    }

    /// Sends a request to the Raft group's leader, and on failure to each node in turn. Sends the same bytes each time,
    /// so a command keeps its operation id.
    async fn send_to_leader_or_any_node<A: DeserializeOwned>(
        &self,
        group: GroupId,
        target: &str,
        request_body: Vec<u8>,
    ) -> Result<A, ServiceError> {
        let started = Instant::now();
        let leader = self.cached_leader(group);
        if let Some((disk, address)) = &leader {
            let attempt =
                tokio::time::timeout(LEADER_TIMEOUT, self.post_to_node(address, group, target, &request_body)).await;
            if let Some(response) = self
                .record_and_keep_final_result(*disk, attempt.ok().map(|response| response.map_err(ServiceError::from)))
            {
                return response;
            }
        }
        Box::pin(self.retry_across_nodes(group, target, request_body, started, leader)).await
    }

    /// Sends a `Query::Object` to the Raft group's leader. These queries are sent in batches, but each times out and
    /// fails over on its own, as in `submit`.
    async fn look_up_object(
        self: &Arc<Self>,
        group: GroupId,
        query: ObjectQuery,
    ) -> Result<QueryResponse, ServiceError> {
        let started = Instant::now();
        let leader = self.cached_leader(group);
        if let Some((disk, address)) = leader.clone()
            && let Some(response) = self.look_up_in_batch(disk, address, group, &query).await
        {
            return response;
        }
        let request_body =
            wire::encode(&Query::from(query)).map_err(|error| ServiceError::Refused(error.to_string()))?;
        Box::pin(self.retry_across_nodes(group, &path::query(group), request_body, started, leader)).await
    }

    /// Sends a batched object lookup only to the leader on `disk`, for a caller that tracks leaders itself. Returns
    /// `None` if that leader gives no final result within [`LEADER_TIMEOUT`], or has failed recently.
    pub async fn look_up_at_leader(
        self: &Arc<Self>,
        disk: DiskId,
        group: GroupId,
        query: &ObjectQuery,
    ) -> Option<Result<QueryResponse, ServiceError>> {
        self.look_up_in_batch(disk, self.claim_leader_attempt_address(disk)?, group, query).await
    }

    /// Returns the disk that got the Raft group's last batch of lookups, if it responded as the leader and has not
    /// failed since.
    #[doc(hidden)]
    pub fn last_batch_leader(&self, group: GroupId) -> Option<DiskId> {
        let leaders = self.leaders.lock();
        let disk = &leaders.batchers.get(&group)?.disk;
        (leaders.leader_disks.get(&group) == Some(disk) && !leaders.failed_at.contains_key(disk)).then_some(*disk)
    }

    async fn look_up_in_batch(
        self: &Arc<Self>,
        disk: DiskId,
        address: String,
        group: GroupId,
        query: &ObjectQuery,
    ) -> Option<Result<QueryResponse, ServiceError>> {
        let batcher = self.leaders.lock().lookup_batcher(group, disk);
        let remote = self.clone();
        let send = move |queries: Vec<ObjectQuery>| {
            Box::pin(async move {
                let responses = remote.send_lookup_batch(&address, group, &queries).await;
                responses.unwrap_or_else(|error| vec![Err(ServiceError::from(error)); queries.len()])
            })
        };
        let attempt = tokio::time::timeout(LEADER_TIMEOUT, batcher.submit(query.clone(), send)).await;
        self.record_and_keep_final_result(disk, attempt.ok().flatten())
    }

    async fn send_lookup_batch(
        &self,
        address: &str,
        group: GroupId,
        queries: &[ObjectQuery],
    ) -> Result<Vec<message::ObjectLookupResult>, RpcError> {
        let request_body = wire::encode(&queries)?;
        let responses: Vec<message::ObjectLookupResult> =
            self.post_to_node(address, group, &path::lookups(group), &request_body).await?;
        if responses.len() != queries.len() {
            return Err(RpcError::Refused("the number of results differs from the number of queries".to_owned()));
        }
        Ok(responses)
    }

    /// Sends an encoded command to the Raft group's leader in a batch, and on failure to each node in turn.
    async fn submit_batched(self: &Arc<Self>, group: GroupId, encoded: Bytes) -> CommandResult {
        let started = Instant::now();
        let leader = self.cached_leader(group);
        if let Some((disk, address)) = leader.clone()
            && let Some(result) = self.submit_in_batch(disk, address, group, encoded.clone()).await
        {
            return result;
        }
        Box::pin(self.retry_across_nodes(group, &path::command(group), encoded.into(), started, leader)).await
    }

    /// Like [`Self::look_up_at_leader`], for a command. Needs cluster level 7. `None` also if the command is too large
    /// for a batch; otherwise it may then have taken effect.
    pub async fn submit_at_leader(
        self: &Arc<Self>,
        disk: DiskId,
        group: GroupId,
        envelope: &CommandEnvelope,
    ) -> Option<CommandResult> {
        let encoded =
            wire::encode(envelope).ok().filter(|encoded| encoded.len() <= message::MAX_BATCHED_COMMAND_LEN)?;
        self.submit_in_batch(disk, self.claim_leader_attempt_address(disk)?, group, encoded.into()).await
    }

    async fn submit_in_batch(
        self: &Arc<Self>,
        disk: DiskId,
        address: String,
        group: GroupId,
        encoded: Bytes,
    ) -> Option<CommandResult> {
        let batcher = self.leaders.lock().command_batcher(group, disk);
        let remote = self.clone();
        let send = move |commands: Vec<Bytes>| {
            Box::pin(async move {
                let results = remote.send_command_batch(&address, group, &commands).await;
                results.unwrap_or_else(|error| vec![Err(ServiceError::from(error)); commands.len()])
            })
        };
        let attempt = tokio::time::timeout(LEADER_TIMEOUT, batcher.submit(encoded, send)).await;
        self.record_and_keep_final_result(disk, attempt.ok().flatten())
    }

    async fn send_command_batch(
        &self,
        address: &str,
        group: GroupId,
        commands: &[Bytes],
    ) -> Result<Vec<CommandResult>, RpcError> {
        let results: Vec<CommandResult> =
            self.post_to_node(address, group, &path::commands(group), &wire::encode(&commands)?).await?;
        if results.len() != commands.len() {
            return Err(RpcError::Refused("the number of results differs from the number of commands".to_owned()));
        }
        Ok(results)
    }

    /// Returns a leader's result if it is final: a success, `Busy` or `Full`. Otherwise marks the leader as failed and
    /// returns `None`, so that other nodes are tried.
    fn record_and_keep_final_result<A>(
        &self,
        disk: DiskId,
        response: Option<Result<A, ServiceError>>,
    ) -> Option<Result<A, ServiceError>> {
        if matches!(response, Some(Ok(_) | Err(ServiceError::Busy | ServiceError::Full))) {
            self.leaders.lock().failed_at.remove(&disk);
            return response;
        }
        self.leaders.lock().failed_at.insert(disk, Instant::now());
        None
    }

    /// Sends a request to each node in turn until one handles it. A node that rejects this process's authentication,
    /// usually because its clock is wrong, is skipped. The authentication error is returned only if all nodes report
    /// one.
    async fn retry_across_nodes<A: DeserializeOwned>(
        &self,
        group: GroupId,
        target: &str,
        request_body: Vec<u8>,
        started: Instant,
        leader: Option<(DiskId, String)>,
    ) -> Result<A, ServiceError> {
        // A node that rejected the authentication is not retried.
        let mut auth_failures: Vec<(String, ServiceError)> = Vec::new();
        loop {
            let mut nodes = self.addresses_by_preference();
            // The leader was already tried, so it goes last.
            nodes.sort_by_cached_key(|node| {
                (self.is_avoided(node), leader.as_ref().is_some_and(|(_, tried)| tried == node))
            });
            for address in &nodes {
                if auth_failures.iter().any(|(refused, _)| refused == address) {
                    continue;
                }
                let failure = match self.post_to_node(address, group, target, &request_body).await {
                    Ok(response) => return Ok(response),
                    Err(error) => error,
                };
                if let RpcError::Unauthorized(_) | RpcError::Refused(_) = &failure {
                    tracing::warn!(%address, error = %failure, "a node rejected this process or sent an invalid response");
                }
                let is_auth_failure = matches!(failure, RpcError::Unauthorized(_));
                match ServiceError::from(failure) {
                    ServiceError::Unavailable => self.demote_node(address),
                    error if is_auth_failure => auth_failures.push((address.clone(), error)),
                    error => return Err(error),
                }
                if started.elapsed() >= RETRY_WINDOW {
                    return Err(ServiceError::Unavailable);
                }
            }
            let is_refused = |address: &String| auth_failures.iter().any(|(refused, _)| refused == address);
            if nodes.iter().all(is_refused)
                && let Some((_, auth_failure)) = auth_failures.pop()
            {
                return Err(auth_failure);
            }
            tokio::time::sleep(RETRY_DELAY).await;
            if started.elapsed() >= RETRY_WINDOW {
                return Err(ServiceError::Unavailable);
            }
        }
    }
}

impl MetaService for RemoteCluster {
    fn command(&self, group: GroupId, envelope: CommandEnvelope) -> BoxFuture<'_, CommandResult> {
        async move {
            let request_body = wire::encode(&envelope).map_err(|error| ServiceError::Refused(error.to_string()))?;
            if envelope.command.is_small_object_write()
                && request_body.len() <= message::MAX_BATCHED_COMMAND_LEN
                && self.0.active_level() >= ClusterLevel::V7
            {
                return self.0.submit_batched(group, request_body.into()).await;
            }
            self.0.send_to_leader_or_any_node(group, &path::command(group), request_body).await
        }
        .boxed()
    }

    fn query(&self, group: GroupId, query: Query) -> BoxFuture<'_, Result<QueryResponse, ServiceError>> {
        match query {
            Query::Object { bucket, key, which, wanted, limit } if key.len() <= message::MAX_LOOKUP_KEY_LEN => {
                self.0.look_up_object(group, ObjectQuery { bucket, key, which, wanted, limit }).boxed()
            }
            query => async move {
                let request_body = wire::encode(&query).map_err(|error| ServiceError::Refused(error.to_string()))?;
                self.0.send_to_leader_or_any_node(group, &path::query(group), request_body).await
            }
            .boxed(),
        }
    }
}

#[cfg(test)]
#[path = "meta_test.rs"]
mod tests;
