//! Retries a command that a metadata group rejected only because the rest of the bucket owner's quota was allotted to
//! other groups.
//!
//! Each group enforces its own share of a user's quota, so most writes need no extra round trip. Moving unused quota
//! needs every group: while one is down, a write beyond its own group's share gets 503. Near the limit, concurrent
//! writers may get `SlowDown`. Shares computed from a partial count stay valid for two seconds after the count ends.

use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::limits::check_new_labels;
use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::record::Amount;
use cairn_storage_api::meta::{Command, Outcome, Rejection};
use cairn_storage_base::types::{BucketId, OperationId};

use super::access::Access;
use crate::bucket::Bucket;
use crate::shares;

/// Maximum attempts to enlarge the metadata group's share of the owner's quota. Competing writes may use up the
/// enlarged share or move it to another group.
pub(super) const MAX_TRIES: usize = 16;
const WIDEN_TIMEOUT: Duration = Duration::from_secs(10);

impl Access {
    /// Sends a command that was authorized against `found` and, optionally, a source bucket at the given settings
    /// epoch. If the metadata group's share of the owner's quota is too small, enlarges the share and retries, so it
    /// never returns `Rejection::ShareExceeded`. On full disks it waits for garbage collection.
    pub(super) async fn send_within_quota(
        &self,
        found: &Bucket,
        source: Option<(BucketId, u64)>,
        command: impl Fn() -> Result<Command, S3Error>,
    ) -> Result<Result<Outcome, Rejection>, S3Error> {
        self.check_writable()?;
        let entry = &found.entry;
        // If the group did not know the bucket, use a value that matches no epoch.
        let own = (entry.id, found.epoch.unwrap_or(u64::MAX));
        for attempt in 0..MAX_TRIES {
            // Create the id before the command reads its chunks' age, so that a process pause ages one or the other.
            let operation = OperationId::new();
            let mut full_since = None;
            let response = loop {
                let judged = std::iter::once(own).chain(source).collect();
                let command = command().and_then(check_new_labels)?;
                let grows = command.grows();
                match self.send(found, judged, operation, command).await {
                    Err(ServiceError::Full) if grows => {}
                    response => break response?,
                }
                self.gateway().data().wait_for_space(&mut full_since).await?;
            };
            let growth = match response {
                Err(Rejection::ShareExceeded(objects, bytes)) => Amount { objects, bytes },
                result => return Ok(result),
            };
            if !Box::pin(self.widen_share(found, growth, attempt == 0)).await? {
                return Ok(Err(Rejection::QuotaExceeded));
            }
        }
        Err(Code::SlowDown.into())
    }

    /// Tries to enlarge the share of the owner's quota that the bucket's metadata group has, by this many objects and
    /// bytes. Returns false if the quota is exhausted.
    pub(super) async fn widen_share(&self, found: &Bucket, growth: Amount, is_first: bool) -> Result<bool, S3Error> {
        let (gateway, entry) = (self.gateway(), &found.entry);
        let widen = async {
            let _turn = gateway.0.share_turns.take(entry.owner).await;
            shares::widen(gateway.client(self.pass()), entry.owner, entry.group, growth, is_first).await
        };
        Ok(tokio::time::timeout(WIDEN_TIMEOUT, widen).await.map_err(|_| Code::SlowDown)??)
    }
}
