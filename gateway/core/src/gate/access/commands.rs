//! Sends an authorized request's commands, and authorizes the request again if the bucket's settings have changed.

use std::sync::Arc;

use bytes::Bytes;
use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::meta::record::{BucketSetting, DirectoryEntry};
use cairn_storage_api::meta::{Command, Rejection, TypedCommand};
use cairn_storage_base::types::BucketId;

use super::{BucketAccess, MAX_SETTINGS_ATTEMPTS};
use crate::bucket::Bucket;
use crate::gate::evaluation;

impl BucketAccess {
    /// Sends a command to the bucket's metadata group, handling a stale cached bucket as [`Self::query_bucket_group`] does. Never
    /// returns `Rejection::UnknownBucket` or `Rejection::SettingsChanged`. The operation maps the others to errors.
    pub async fn submit_command<C: TypedCommand>(
        &self,
        build_command: impl Fn(BucketId) -> C,
    ) -> Result<(Arc<DirectoryEntry>, Result<C::Response, Rejection>), S3Error> {
        self.submit_with_retries(None, |bucket| Ok(build_command(bucket.entry.id))).await
    }

    /// Sends a command that reads from `source`, another bucket in the same metadata group; see [`Self::submit_command`].
    /// Returns `Rejection::SourceChanged` if the source's settings have changed since reading it was authorized.
    pub async fn submit_with_source<C: TypedCommand>(
        &self,
        source: &Self,
        build_command: impl Fn(BucketId) -> C,
    ) -> Result<(Arc<DirectoryEntry>, Result<C::Response, Rejection>), S3Error> {
        let cached = source.loaded_bucket();
        let source_epoch = (cached.entry.id, cached.epoch.unwrap_or(u64::MAX));
        self.submit_with_retries(Some(source_epoch), |bucket| Ok(build_command(bucket.entry.id))).await
    }

    /// Sends a command built from the bucket settings in `authorized`. If the settings have changed, reauthorizes the
    /// request and returns `Rejection::SettingsChanged`, whereas [`Self::submit_command`] retries.
    pub async fn submit_unless_settings_changed<C: TypedCommand>(
        &self,
        authorized: &Bucket,
        build_command: impl Fn(BucketId) -> C,
    ) -> Result<Result<C::Response, Rejection>, S3Error> {
        let entry = &authorized.entry;
        let result =
            self.send_retrying_for_quota_or_space(authorized, None, || Ok(build_command(entry.id).encode())).await?;
        match &result {
            Err(Rejection::UnknownBucket) => {
                self.resolve_bucket_again(authorized).await?;
                return Ok(Err(Rejection::SettingsChanged));
            }
            Err(Rejection::SettingsChanged) => drop(self.update_settings_and_reauthorize(authorized).await?),
            _ => {}
        }
        Ok(C::decode_applied(result)?)
    }

    /// Sends a command that depends on the bucket's settings. Whenever the settings turn out to have changed,
    /// reauthorizes the request and builds the command again.
    async fn submit_with_retries<C: TypedCommand>(
        &self,
        source_epoch: Option<(BucketId, u64)>,
        build_command: impl Fn(&Bucket) -> Result<C, S3Error>,
    ) -> Result<(Arc<DirectoryEntry>, Result<C::Response, Rejection>), S3Error> {
        for _ in 0..MAX_SETTINGS_ATTEMPTS {
            let cached = self.loaded_bucket();
            match self
                .send_retrying_for_quota_or_space(&cached, source_epoch, || build_command(&cached).map(C::encode))
                .await?
            {
                Err(Rejection::UnknownBucket) => self.resolve_bucket_again(&cached).await?,
                Err(Rejection::SettingsChanged) => {
                    let reloaded = self.update_settings_and_reauthorize(&cached).await?;
                    let were_objects_checked =
                        cached.ownership.enables_acls() && !evaluation::uses_existing_tags(&self.caller, &reloaded);
                    let needs_object =
                        |action: &str, key: &str| evaluation::depends_on_object(&self.caller, &reloaded, action, key);
                    if !were_objects_checked
                        && self
                            .requirements
                            .lock()
                            .extra_actions
                            .iter()
                            .any(|extra| needs_object(extra.action, &extra.key))
                    {
                        // The decision now depends on the object's ACL or tags, which were not checked.
                        return Err(Code::OperationAborted.into());
                    }
                    if source_epoch.is_some() && (reloaded.entry.id, reloaded.epoch) == (cached.entry.id, cached.epoch)
                    {
                        return Ok((cached.entry.clone(), Err(Rejection::SourceChanged)));
                    }
                }
                result => return Ok((cached.entry.clone(), C::decode_applied(result)?)),
            }
        }
        Err(Code::OperationAborted.into())
    }

    /// Sets or removes one bucket setting if `check` passes. `check` sees the settings that are in effect when the
    /// change is applied.
    pub async fn set_bucket_setting(
        &self,
        setting: BucketSetting,
        value: Option<Bytes>,
        check: impl Fn(&Bucket) -> Result<(), S3Error>,
    ) -> Result<(), S3Error> {
        self.update_bucket_setting(setting, |bucket| check(bucket).map(|()| value.clone())).await
    }

    /// Sets or removes one bucket setting, whose new value `value` computes from the current settings.
    pub async fn update_bucket_setting(
        &self,
        setting: BucketSetting,
        value: impl Fn(&Bucket) -> Result<Option<Bytes>, S3Error>,
    ) -> Result<(), S3Error> {
        self.refresh_bucket().await?;
        let command = |bucket: &Bucket| {
            let value = value(bucket)?;
            cairn_gateway_protocol::limits::check_setting_size(value.as_deref())?;
            Ok(Command::SetBucketSetting { bucket: bucket.entry.id, setting, value })
        };
        let result = self.submit_with_retries(None, command).await?.1;
        self.gateway.invalidate_bucket(&self.scope.bucket_name);
        result.map(drop).map_err(log_unexpected_rejection)
    }
}
