//! A bucket that is being restored, and the commands that are sent to it.
//!
//! Such a bucket has `BucketSetting::Fork`, which closes it to S3 requests and holds the restore's [`BucketRestoreProgress`]. Every
//! command is sent under the settings epoch at which that was read. So a command of an earlier run, or one that arrives
//! after the bucket was opened, is rejected however long it was delayed.

use bytes::Bytes;
use cairn_gateway_core::gate::AuthorizedPass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::shares;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry};
use cairn_storage_api::meta::record::{BucketSetting, DirectoryEntry, UsageAmount};
use cairn_storage_api::meta::{Command, Rejection, TypedCommand, TypedQuery, commands, queries};
use serde::{Deserialize, Serialize};

/// The start of an encoded [`BucketRestoreProgress`]: a byte that tells it from the progress of a fork, and the format version.
const PROGRESS_HEADER: [u8; 2] = [b'R', 1];

/// The most attempts to enlarge the group's share of the owner's quota for one command.
const MAX_QUOTA_ATTEMPTS: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRestoreProgress {
    /// See `BeginRestoreRequest::source`.
    pub source: String,
    /// Counts the runs, from 0.
    pub run: u32,
    /// All keys up to this one are complete.
    pub after: Option<String>,
}

impl BucketRestoreProgress {
    pub fn encode(&self) -> Result<Bytes, S3Error> {
        Ok(postcard::to_extend(self, PROGRESS_HEADER.to_vec()).map_err(|_| Code::InternalError)?.into())
    }

    fn decode(setting: &[u8]) -> Option<Self> {
        postcard::from_bytes(setting.strip_prefix(&PROGRESS_HEADER)?).ok()
    }
}

/// What a directory entry stands for.
pub enum RestoreLookup<'a> {
    /// The bucket's group does not have it: it was deleted, or is not created yet.
    Absent,
    /// An ordinary bucket, or a fork.
    NotRestoring,
    Restoring(Box<RestoringBucket<'a>>),
}

pub struct RestoringBucket<'a> {
    pub gateway: &'a Gateway,
    pub entry: DirectoryEntry,
    pub progress: BucketRestoreProgress,
    client: &'a Client,
    settings_epoch: u64,
}

impl<'a> RestoringBucket<'a> {
    /// Returns the unfinished bucket with this name.
    pub async fn load_by_name(gateway: &'a Gateway, pass: AuthorizedPass, name: &str) -> Result<Self, S3Error> {
        let entry = gateway.read_directory_entry(pass, name).await?.ok_or_else(|| no_such_bucket(name))?;
        match Self::load(gateway, pass, entry).await? {
            RestoreLookup::Restoring(target) => Ok(*target),
            RestoreLookup::Absent => Err(no_such_bucket(name)),
            RestoreLookup::NotRestoring => Err(S3Error::with_message(
                Code::InvalidBucketState,
                format!("The bucket {name} has no unfinished restore."),
            )),
        }
    }

    pub async fn load(
        gateway: &'a Gateway,
        pass: AuthorizedPass,
        entry: DirectoryEntry,
    ) -> Result<RestoreLookup<'a>, S3Error> {
        let client = gateway.client(pass);
        let settings = client.read(entry.group, queries::BucketSettings { bucket: entry.id }).await?;
        let Some(settings_epoch) = settings.epoch else { return Ok(RestoreLookup::Absent) };
        Ok(match settings.get(BucketSetting::Fork).and_then(|value| BucketRestoreProgress::decode(value)) {
            Some(progress) => {
                RestoreLookup::Restoring(Box::new(Self { gateway, entry, progress, client, settings_epoch }))
            }
            None => RestoreLookup::NotRestoring,
        })
    }

    /// Checks that no later run has taken over.
    pub fn require_current_run(self, run: u32) -> Result<Self, S3Error> {
        let message = "Another `cairn restore` has taken over the restore of this bucket.";
        if self.progress.run == run { Ok(self) } else { Err(S3Error::with_message(Code::InvalidBucketState, message)) }
    }

    pub async fn query<Q: TypedQuery>(&self, query: Q) -> Result<Q::Response, S3Error> {
        Ok(self.client.read(self.entry.group, query).await?)
    }

    /// Sends a command, and enlarges the group's share of the owner's quota if the command needs that.
    pub async fn submit_enlarging_share<C: TypedCommand>(
        &self,
        command: impl Fn() -> C,
    ) -> Result<Result<C::Response, Rejection>, S3Error> {
        let DirectoryEntry { id, group, owner, .. } = self.entry;
        for attempt in 0..MAX_QUOTA_ATTEMPTS {
            let growth =
                match self.client.submit_authorized(None, vec![(id, self.settings_epoch)], group, command()).await? {
                    Err(Rejection::ShareExceeded(objects, bytes)) => UsageAmount { objects, bytes },
                    result => return Ok(result),
                };
            if !shares::enlarge_share_unless_exhausted(self.client, owner, group, growth, attempt == 0).await? {
                return Ok(Err(Rejection::QuotaExceeded));
            }
        }
        Err(Code::SlowDown.into())
    }

    /// Like [`Self::submit_enlarging_share`], for a command whose rejection is an error.
    pub async fn submit<C: TypedCommand>(&self, command: impl Fn() -> C) -> Result<C::Response, S3Error> {
        self.submit_enlarging_share(command).await?.map_err(restore_rejection_to_s3)
    }

    pub async fn set_setting(&mut self, setting: BucketSetting, value: Option<Bytes>) -> Result<(), S3Error> {
        let bucket = self.entry.id;
        self.settings_epoch =
            self.submit(|| commands::SetBucketSetting { bucket, setting, value: value.clone() }).await?;
        Ok(())
    }

    pub async fn save_progress(&mut self) -> Result<(), S3Error> {
        self.set_setting(BucketSetting::Fork, Some(self.progress.encode()?)).await
    }

    /// Aborts the multipart uploads that an interrupted run left open.
    pub async fn abort_uploads(&self) -> Result<(), S3Error> {
        let bucket = self.entry.id;
        loop {
            let prefix = String::new();
            let from = ListFrom::Start;
            let query = queries::Uploads { bucket, prefix, delimiter: None, from, after_upload: None, limit: 1_000 };
            let ListingPage { entries, more } = self.query(query).await?;
            for entry in entries {
                let UploadEntry::Upload(upload) = entry else { continue };
                self.submit(|| Command::AbortUpload { bucket, key: upload.key.clone(), upload: upload.id }).await?;
            }
            if !more {
                return Ok(());
            }
        }
    }

    /// Ends the restore, and opens the bucket to S3 requests.
    pub async fn abort_uploads_and_end_restore(mut self) -> Result<(), S3Error> {
        self.abort_uploads().await?;
        self.set_setting(BucketSetting::Fork, None).await?;
        self.gateway.invalidate_bucket(&self.entry.name);
        Ok(())
    }
}

/// Converts a rejection into an error. Those that a new run can overcome are `ServiceUnavailable`.
pub fn restore_rejection_to_s3(rejection: Rejection) -> S3Error {
    match rejection {
        Rejection::QuotaExceeded => S3Error::with_message(
            Code::QuotaExceeded,
            "The bucket does not fit the quota of its owner; see `cairn quota`.",
        ),
        Rejection::SettingsChanged | Rejection::TouchTooOld | Rejection::OperationTooOld => S3Error::with_message(
            Code::ServiceUnavailable,
            format!("A step of the restore must be repeated: {rejection}."),
        ),
        _ => S3Error::with_message(Code::InvalidRequest, format!("A step of the restore was rejected: {rejection}.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_progress_keeps_its_format() {
        let progress = BucketRestoreProgress { source: "s".to_owned(), run: 3, after: Some("k".to_owned()) };
        let bytes = [b'R', 1, 1, b's', 3, 1, 1, b'k'];
        assert_eq!(progress.encode().unwrap(), bytes[..]);
        assert_eq!(BucketRestoreProgress::decode(&bytes), Some(progress));
        assert_eq!(BucketRestoreProgress::decode(&[b'R', 2, 1, b's', 3, 0]), None);
    }
}
