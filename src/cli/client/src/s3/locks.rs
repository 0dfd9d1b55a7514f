//! Reads the Object Lock state of buckets and versions.

use std::time::SystemTime;

use anyhow::Result;
use aws_sdk_s3::types::ObjectLockLegalHoldStatus;

use super::{RemoteObject, require_time};

impl RemoteObject {
    /// Returns whether the bucket is known to have Object Lock.
    pub async fn probe_bucket_has_object_lock(&self) -> bool {
        let request = self.store.client.get_object_lock_configuration().bucket(&self.bucket);
        let response = self.store.send_and_map_error(request.send()).await;
        response.is_ok_and(|output| {
            output.object_lock_configuration.is_some_and(|configuration| configuration.object_lock_enabled.is_some())
        })
    }

    /// Returns whether this version has a legal hold or an unexpired retention period that the caller may see.
    pub async fn fetch_is_locked(&self) -> Result<bool> {
        let request = self.store.client.head_object().bucket(&self.bucket).key(self.stored_key()?);
        let head = self.store.send_and_map_error(request.set_version_id(self.version.clone()).send()).await?;
        Ok(head.object_lock_legal_hold_status == Some(ObjectLockLegalHoldStatus::On)
            || require_time(head.object_lock_retain_until_date).is_ok_and(|until| until > SystemTime::now()))
    }
}
