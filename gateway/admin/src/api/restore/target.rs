//! A bucket that is being restored, and the commands that are sent to it.
//!
//! Such a bucket has `Setting::Fork`, which closes it to S3 requests and holds the restore's [`Progress`]. Every
//! command is sent under the settings epoch at which that was read. So a command of an earlier run, or one that arrives
//! after the bucket was opened, is rejected however long it was delayed.

use bytes::Bytes;
use cairn_gateway_core::gate::Pass;
use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::shares;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_storage_api::client::Client;
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::query::{ListFrom, UploadEntry};
use cairn_storage_api::meta::record::{Amount, DirectoryEntry, Setting};
use cairn_storage_api::meta::{Command, Rejection, TypedCommand, TypedQuery, commands, queries};
use serde::{Deserialize, Serialize};

/// The start of an encoded [`Progress`]: a byte that tells it from the progress of a fork, and the format version.
const HEADER: [u8; 2] = [b'R', 1];

/// The most attempts to enlarge the group's share of the owner's quota for one command.
const MAX_QUOTA_ATTEMPTS: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// See `Begin::source`.
    pub source: String,
    /// Counts the runs, from 0.
    pub run: u32,
    /// All keys up to this one are complete.
    pub after: Option<String>,
}

impl Progress {
    pub fn encode(&self) -> Result<Bytes, S3Error> {
        Ok(postcard::to_extend(self, HEADER.to_vec()).map_err(|_| Code::InternalError)?.into())
    }

    fn decode(setting: &[u8]) -> Option<Self> {
        postcard::from_bytes(setting.strip_prefix(&HEADER)?).ok()
    }
}

/// What a directory entry stands for.
pub enum Found<'a> {
    /// The bucket's group does not have it: it was deleted, or is not created yet.
    Absent,
    /// An ordinary bucket, or a fork.
    Other,
    Restoring(Box<Target<'a>>),
}

pub struct Target<'a> {
    pub gateway: &'a Gateway,
    pub entry: DirectoryEntry,
    pub progress: Progress,
    client: &'a Client,
    epoch: u64,
}

impl<'a> Target<'a> {
    /// Returns the unfinished bucket with this name.
    pub async fn find(gateway: &'a Gateway, pass: Pass, name: &str) -> Result<Self, S3Error> {
        let entry = gateway.directory_entry(pass, name).await?.ok_or_else(|| no_such_bucket(name))?;
        match Self::load(gateway, pass, entry).await? {
            Found::Restoring(target) => Ok(*target),
            Found::Absent => Err(no_such_bucket(name)),
            Found::Other => {
                Err(S3Error::with(Code::InvalidBucketState, format!("The bucket {name} has no unfinished restore.")))
            }
        }
    }

    pub async fn load(gateway: &'a Gateway, pass: Pass, entry: DirectoryEntry) -> Result<Found<'a>, S3Error> {
        let client = gateway.client(pass);
        let settings = client.read(entry.group, queries::BucketSettings { bucket: entry.id }).await?;
        let Some(epoch) = settings.epoch else { return Ok(Found::Absent) };
        Ok(match settings.get(Setting::Fork).and_then(|value| Progress::decode(value)) {
            Some(progress) => Found::Restoring(Box::new(Self { gateway, entry, progress, client, epoch })),
            None => Found::Other,
        })
    }

    /// Checks that no later run has taken over.
    pub fn of_run(self, run: u32) -> Result<Self, S3Error> {
        let problem = "Another `cairn restore` has taken over the restore of this bucket.";
        if self.progress.run == run { Ok(self) } else { Err(S3Error::with(Code::InvalidBucketState, problem)) }
    }

    pub async fn query<Q: TypedQuery>(&self, query: Q) -> Result<Q::Response, S3Error> {
        Ok(self.client.read(self.entry.group, query).await?)
    }

    /// Sends a command, and enlarges the group's share of the owner's quota if the command needs that.
    pub async fn try_send<C: TypedCommand>(
        &self,
        command: impl Fn() -> C,
    ) -> Result<Result<C::Response, Rejection>, S3Error> {
        let DirectoryEntry { id, group, owner, .. } = self.entry;
        for attempt in 0..MAX_QUOTA_ATTEMPTS {
            let growth = match self.client.submit_as(None, vec![(id, self.epoch)], group, command()).await? {
                Err(Rejection::ShareExceeded(objects, bytes)) => Amount { objects, bytes },
                result => return Ok(result),
            };
            if !Box::pin(shares::widen(self.client, owner, group, growth, attempt == 0)).await? {
                return Ok(Err(Rejection::QuotaExceeded));
            }
        }
        Err(Code::SlowDown.into())
    }

    /// Like [`Self::try_send`], for a command whose rejection is an error.
    pub async fn send<C: TypedCommand>(&self, command: impl Fn() -> C) -> Result<C::Response, S3Error> {
        self.try_send(command).await?.map_err(rejected)
    }

    pub async fn set(&mut self, setting: Setting, value: Option<Bytes>) -> Result<(), S3Error> {
        let bucket = self.entry.id;
        self.epoch = self.send(|| commands::SetBucketSetting { bucket, setting, value: value.clone() }).await?;
        Ok(())
    }

    pub async fn save_progress(&mut self) -> Result<(), S3Error> {
        self.set(Setting::Fork, Some(self.progress.encode()?)).await
    }

    /// Aborts the multipart uploads that an interrupted run left open.
    pub async fn abort_uploads(&self) -> Result<(), S3Error> {
        let bucket = self.entry.id;
        loop {
            let (prefix, from) = (String::new(), ListFrom::Start);
            let query = queries::Uploads { bucket, prefix, delimiter: None, from, after_upload: None, limit: 1_000 };
            let Page { entries, more } = self.query(query).await?;
            for entry in entries {
                let UploadEntry::Upload(open) = entry else { continue };
                self.send(|| Command::AbortUpload { bucket, key: open.key.clone(), upload: open.id }).await?;
            }
            if !more {
                return Ok(());
            }
        }
    }

    /// Ends the restore, and opens the bucket to S3 requests.
    pub async fn open(mut self) -> Result<(), S3Error> {
        self.abort_uploads().await?;
        self.set(Setting::Fork, None).await?;
        self.gateway.forget_bucket(&self.entry.name);
        Ok(())
    }
}

/// Converts a rejection into an error. Those that a new run can overcome are `ServiceUnavailable`.
pub fn rejected(rejection: Rejection) -> S3Error {
    match rejection {
        Rejection::QuotaExceeded => {
            S3Error::with(Code::QuotaExceeded, "The bucket does not fit the quota of its owner; see `cairn quota`.")
        }
        Rejection::SettingsChanged | Rejection::TouchTooOld | Rejection::OperationTooOld => {
            S3Error::with(Code::ServiceUnavailable, format!("A step of the restore must be repeated: {rejection}."))
        }
        _ => S3Error::with(Code::InvalidRequest, format!("A step of the restore was rejected: {rejection}.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_progress_keeps_its_format() {
        let progress = Progress { source: "s".to_owned(), run: 3, after: Some("k".to_owned()) };
        let bytes = [b'R', 1, 1, b's', 3, 1, 1, b'k'];
        assert_eq!(progress.encode().unwrap(), bytes[..]);
        assert_eq!(Progress::decode(&bytes), Some(progress));
        assert_eq!(Progress::decode(&[b'R', 2, 1, b's', 3, 0]), None);
    }
}
