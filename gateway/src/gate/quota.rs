//! Sends a command again that its group refused only because the rest of the owner's quota was allotted to other groups.

use std::time::Duration;

use cairn_storage::meta::{Command, Outcome, Rejection};
use cairn_storage::types::{BucketId, OperationId};

use super::access::Access;
use super::bucket::Bucket;
use crate::error::{Code, S3Error};
use crate::shares;

/// How often room is asked for that others take away again, and how long that may take each time.
const MAX_TRIES: usize = 16;
const PATIENCE: Duration = Duration::from_secs(10);

impl Access {
    /// Sends a command that was judged by the bucket as it was found, and by a source with that epoch.
    /// `Rejection::ShareExceeded` never comes back from here.
    pub(super) async fn send_within_quota(
        &self,
        found: &Bucket,
        source: Option<(BucketId, u64)>,
        command: impl Fn() -> Result<Command, S3Error>,
    ) -> Result<Result<Outcome, Rejection>, S3Error> {
        let (gateway, entry) = (self.gateway(), &found.entry);
        // Where the group knew no such bucket, it is no epoch.
        let own = (entry.id, found.epoch.unwrap_or(u64::MAX));
        for attempt in 0..MAX_TRIES {
            let judged = std::iter::once(own).chain(source).collect();
            // Before the command reads the age of its chunks, so that a pause of this process counts for one or the other.
            let operation = OperationId::new();
            let growth = match self.send(found, judged, operation, command()?).await? {
                Err(Rejection::ShareExceeded(objects, bytes)) => (objects, bytes),
                result => return Ok(result),
            };
            let widen = async {
                let _turn = gateway.0.share_turns.take(entry.owner).await;
                shares::widen(gateway.client(self.pass()), entry.owner, entry.group, growth, attempt == 0).await
            };
            if !Box::pin(tokio::time::timeout(PATIENCE, widen)).await.map_err(|_| Code::SlowDown)?? {
                return Ok(Err(Rejection::QuotaExceeded));
            }
        }
        Err(Code::SlowDown.into())
    }
}
