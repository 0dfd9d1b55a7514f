//! Authorizes a request again when the values of its deferred condition keys (`OperationSpec::deferred_keys`) become
//! known. The values come from the request's body, from the source of a copy or a rename, or from the multipart upload
//! that the request adds to.

use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::tags::TagSet;
use cairn_storage_api::meta::record::{UploadRecord, VersionRecord};

use super::BucketAccess;
use crate::gate::request_context::AuthorizationContext;
use crate::gate::upload::upload_initiator;

impl BucketAccess {
    /// Authorizes the request with the tags that it sets.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn reauthorized_with_tags(mut self, tags: TagSet) -> Result<Self, S3Error> {
        self.reauthorize_with_tags(tags).await?;
        Ok(self)
    }

    /// Authorizes the request with the Object Lock retention or legal hold that its body sets.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn reauthorized_with_lock(mut self, lock: lock::RequestedLock) -> Result<Self, S3Error> {
        self.reauthorize_with_context(self.request_context().with_lock(lock)).await?;
        Ok(self)
    }

    /// Authorizes the request with the tags that the object ends up with. May be called again on a retry.
    pub async fn reauthorize_with_tags(&mut self, tags: TagSet) -> Result<(), S3Error> {
        self.reauthorize_with_context(self.request_context().with_tags(tags)).await
    }

    /// Authorizes the request with the ACL that its body sets.
    pub async fn reauthorize_with_acl(&mut self, acl: &RequestedAcl) -> Result<(), S3Error> {
        self.reauthorize_with_context(self.request_context().with_acl(acl)).await
    }

    /// Authorizes the request with the KMS key that its body names.
    pub async fn reauthorize_with_kms_key(&mut self, key_id: &str) -> Result<(), S3Error> {
        self.reauthorize_with_context(self.request_context().with_kms_key(key_id)).await
    }

    /// Authorizes a rename with the stored attributes of the object that is being renamed.
    pub async fn reauthorize_with_object(&mut self, object: &VersionRecord) -> Result<(), S3Error> {
        self.reauthorize_with_context(self.request_context().with_stored_attributes(
            &object.attributes,
            object.owner,
            &self.loaded_bucket(),
        )?)
        .await
    }

    async fn reauthorize_with_context(&mut self, request_context: AuthorizationContext) -> Result<(), S3Error> {
        let may_change_decision = self.conditions.were_used();
        self.conditions.replace_request_context(request_context);
        if may_change_decision && self.authorize_all_requirements(&self.loaded_bucket()).is_err() {
            let bucket = self.refresh_bucket().await?;
            self.authorize_all_requirements(&bucket)?;
        }
        Ok(())
    }

    /// Authorizes the request with the attributes of the multipart upload that it adds to.
    ///
    /// # Errors
    /// `AccessDenied`, also if the caller is not the upload's initiator and only an ACL allows them to put the object.
    pub fn authorize_adding_to_upload(&self, upload: &UploadRecord) -> Result<(), S3Error> {
        let bucket = self.loaded_bucket();
        let is_foreign = upload_initiator(upload) != self.caller.id;
        let stored = self.request_context().with_stored_attributes(&upload.attributes, upload.owner, &bucket)?;
        let upload_context = if is_foreign { stored } else { stored.for_upload_initiator(&upload.attributes) };
        self.conditions.bind_upload(upload_context, is_foreign);
        if is_foreign || self.conditions.were_used() { self.authorize_all_requirements(&bucket) } else { Ok(()) }
    }
}
