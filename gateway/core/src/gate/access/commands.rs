//! Sends an authorized request's commands, and authorizes the request again if the bucket's settings have changed.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection};
use cairn_storage_api::meta::record::{DirectoryEntry, Setting};
use cairn_storage_api::meta::{Command, Rejection, TypedCommand};
use cairn_storage_base::types::BucketId;

use super::{Access, MAX_TRIES};
use crate::bucket::Bucket;
use crate::gate::evaluation;

impl Access {
    /// Sends a command to the bucket's metadata group, handling a stale cached bucket as [`Self::read`] does. Never
    /// returns `Rejection::UnknownBucket` or `Rejection::SettingsChanged`. The operation maps the others to errors.
    pub async fn submit<C: TypedCommand>(
        &self,
        command: impl Fn(BucketId) -> C,
    ) -> Result<(Arc<DirectoryEntry>, Result<C::Response, Rejection>), S3Error> {
        self.command_for(None, |bucket| Ok(command(bucket.entry.id))).await
    }

    /// Sends a command that reads from `source`, another bucket in the same metadata group; see [`Self::submit`].
    /// Returns `Rejection::SourceChanged` if the source's settings have changed since reading it was authorized.
    pub async fn submit_from<C: TypedCommand>(
        &self,
        source: &Self,
        command: impl Fn(BucketId) -> C,
    ) -> Result<(Arc<DirectoryEntry>, Result<C::Response, Rejection>), S3Error> {
        let known = source.found();
        let checked = (known.entry.id, known.epoch.unwrap_or(u64::MAX));
        self.command_for(Some(checked), |bucket| Ok(command(bucket.entry.id))).await
    }

    /// Sends a command built from the bucket settings in `found`. If the settings have changed, reauthorizes the
    /// request and returns `Rejection::SettingsChanged`, whereas [`Self::submit`] retries.
    pub async fn submit_under<C: TypedCommand>(
        &self,
        found: &Bucket,
        command: impl Fn(BucketId) -> C,
    ) -> Result<Result<C::Response, Rejection>, S3Error> {
        let entry = &found.entry;
        let result = self.send_within_quota(found, None, || Ok(command(entry.id).encode())).await?;
        match &result {
            Err(Rejection::UnknownBucket) => {
                self.find_again(found).await?;
                return Ok(Err(Rejection::SettingsChanged));
            }
            Err(Rejection::SettingsChanged) => drop(self.reauthorize(found).await?),
            _ => {}
        }
        Ok(C::decode_applied(result)?)
    }

    /// Sends a command that depends on the bucket's settings. Whenever the settings turn out to have changed,
    /// reauthorizes the request and builds the command again.
    async fn command_for<C: TypedCommand>(
        &self,
        source: Option<(BucketId, u64)>,
        command: impl Fn(&Bucket) -> Result<C, S3Error>,
    ) -> Result<(Arc<DirectoryEntry>, Result<C::Response, Rejection>), S3Error> {
        for _ in 0..MAX_TRIES {
            let known = self.found();
            match self.send_within_quota(&known, source, || command(&known).map(C::encode)).await? {
                Err(Rejection::UnknownBucket) => self.find_again(&known).await?,
                Err(Rejection::SettingsChanged) => {
                    let now = self.reauthorize(&known).await?;
                    let is_as_before =
                        known.ownership.has_acls() && !evaluation::uses_existing_tags(&self.caller, &now);
                    let waits = |action: &str, key: &str| evaluation::is_of_object(&self.caller, &now, action, key);
                    if !is_as_before
                        && self
                            .requirements
                            .lock()
                            .extra_actions
                            .iter()
                            .any(|further| waits(further.action, &further.key))
                    {
                        // The decision now depends on the object's ACL or tags, which were not checked.
                        return Err(Code::OperationAborted.into());
                    }
                    if source.is_some() && (now.entry.id, now.epoch) == (known.entry.id, known.epoch) {
                        return Ok((known.entry.clone(), Err(Rejection::SourceChanged)));
                    }
                }
                result => return Ok((known.entry.clone(), C::decode_applied(result)?)),
            }
        }
        Err(Code::OperationAborted.into())
    }

    /// Sets or removes one bucket setting if `check` passes. `check` sees the settings that are in effect when the
    /// change is applied.
    pub async fn set(
        &self,
        setting: Setting,
        value: Option<Bytes>,
        check: impl Fn(&Bucket) -> Result<(), S3Error>,
    ) -> Result<(), S3Error> {
        self.change(setting, |bucket| check(bucket).map(|()| value.clone())).await
    }

    /// Sets or removes one bucket setting, whose new value `value` computes from the current settings.
    pub async fn change(
        &self,
        setting: Setting,
        value: impl Fn(&Bucket) -> Result<Option<Bytes>, S3Error>,
    ) -> Result<(), S3Error> {
        self.settings().await?;
        let command = |bucket: &Bucket| {
            let value = value(bucket)?;
            cairn_gateway_protocol::limits::check_setting(value.as_deref())?;
            Ok(Command::SetBucketSetting { bucket: bucket.entry.id, setting, value })
        };
        let result = self.command_for(None, command).await?.1;
        self.gateway.forget_bucket(&self.scope.bucket_name);
        result.map(drop).map_err(unexpected_rejection)
    }
}
