//! Retries a command that a metadata group rejected only because the rest of the bucket owner's quota was allotted to
//! other groups.
//!
//! Each group enforces its own share of a user's quota, so most writes need no extra round trip. Moving unused quota
//! needs every group: while one is down, a write beyond its own group's share gets 503. Near the limit, concurrent
//! writers may get `SlowDown`. Shares computed from a partial count stay valid for two seconds after the count ends.

use std::time::Duration;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::limits::check_new_labels_size;
use cairn_storage_api::client::ServiceError;
use cairn_storage_api::meta::record::UsageAmount;
use cairn_storage_api::meta::{Command, CommandOutcome, Rejection};
use cairn_storage_base::types::{BucketId, OperationId};

use super::access::BucketAccess;
use crate::bucket::Bucket;
use crate::shares;

/// Maximum attempts to enlarge the metadata group's share of the owner's quota. Competing writes may use up the
/// enlarged share or move it to another group.
pub(super) const MAX_WIDEN_ATTEMPTS: usize = 16;
const WIDEN_TIMEOUT: Duration = Duration::from_secs(10);

impl BucketAccess {
    /// Sends a command that was authorized against `bucket` and, optionally, a source bucket at the given settings
    /// epoch. If the metadata group's share of the owner's quota is too small, enlarges the share and retries, so it
    /// never returns `Rejection::ShareExceeded`. On full disks it waits for garbage collection.
    pub(super) async fn send_retrying_for_quota_or_space(
        &self,
        bucket: &Bucket,
        source_epoch: Option<(BucketId, u64)>,
        command: impl Fn() -> Result<Command, S3Error>,
    ) -> Result<Result<CommandOutcome, Rejection>, S3Error> {
        self.check_writable()?;
        let entry = &bucket.entry;
        // If the group did not know the bucket, use a value that matches no epoch.
        let own_epoch = (entry.id, bucket.epoch.unwrap_or(u64::MAX));
        for attempt in 0..MAX_WIDEN_ATTEMPTS {
            // Create the id before the command reads its chunks' age, so that a process pause ages one or the other.
            let operation = OperationId::new();
            let mut full_since = None;
            let response = loop {
                let settings_epochs = std::iter::once(own_epoch).chain(source_epoch).collect();
                let command = command().and_then(check_new_labels_size)?;
                let grows = command.consumes_space();
                match self.submit_and_wake_senders(bucket, settings_epochs, operation, command).await {
                    Err(ServiceError::Full) if grows => {}
                    response => break response?,
                }
                self.gateway().data_path().pause_if_gc_may_free_space(&mut full_since).await?;
            };
            let growth = match response {
                Err(Rejection::ShareExceeded(objects, bytes)) => UsageAmount { objects, bytes },
                result => return Ok(result),
            };
            if !Box::pin(self.try_widen_quota_share(bucket, growth, attempt == 0)).await? {
                return Ok(Err(Rejection::QuotaExceeded));
            }
        }
        Err(Code::SlowDown.into())
    }

    /// Tries to enlarge the share of the owner's quota that the bucket's metadata group has, by this many objects and
    /// bytes. Returns false if the quota is exhausted.
    pub(super) async fn try_widen_quota_share(
        &self,
        bucket: &Bucket,
        growth: UsageAmount,
        is_first_attempt: bool,
    ) -> Result<bool, S3Error> {
        let gateway = self.gateway();
        let entry = &bucket.entry;
        let widen = async {
            let _turn = gateway.0.quota_share_locks.lock(entry.owner).await;
            shares::enlarge_share_unless_exhausted(
                gateway.client(self.authorized_pass()),
                entry.owner,
                entry.group,
                growth,
                is_first_attempt,
            )
            .await
        };
        Ok(tokio::time::timeout(WIDEN_TIMEOUT, widen).await.map_err(|_| Code::SlowDown)??)
    }
}
