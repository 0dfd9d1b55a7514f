//! Authorizes a request again when the values of its deferred condition keys (`OperationSpec::deferred`) become known.
//! The values come from the request's body, from the source of a copy or a rename, or from the multipart upload that
//! the request adds to.

use cairn_gateway_protocol::acl::Asked;
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::lock;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::record::{UploadRecord, VersionRecord};

use super::Access;
use crate::gate::request_context::RequestContext;
use crate::gate::upload::initiator;

impl Access {
    /// Authorizes the request with the tags that it sets.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn with_tags(mut self, tags: Tags) -> Result<Self, S3Error> {
        self.resolve_tags(tags).await?;
        Ok(self)
    }

    /// Authorizes the request with the Object Lock retention or legal hold that its body sets.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn with_lock(mut self, lock: lock::Asked) -> Result<Self, S3Error> {
        self.resolve(self.request_context().with_lock(lock)).await?;
        Ok(self)
    }

    /// Authorizes the request with the tags that the object ends up with. May be called again on a retry.
    pub async fn resolve_tags(&mut self, tags: Tags) -> Result<(), S3Error> {
        self.resolve(self.request_context().with_tags(tags)).await
    }

    /// Authorizes the request with the ACL that its body sets.
    pub async fn resolve_acl(&mut self, acl: &Asked) -> Result<(), S3Error> {
        self.resolve(self.request_context().with_acl(acl)).await
    }

    /// Authorizes the request with the KMS key that its body names.
    pub async fn resolve_kms_key(&mut self, id: &str) -> Result<(), S3Error> {
        self.resolve(self.request_context().with_kms_key(id)).await
    }

    /// Authorizes a rename with the stored attributes of the object that is being renamed.
    pub async fn resolve_object(&mut self, object: &VersionRecord) -> Result<(), S3Error> {
        self.resolve(self.request_context().with_stored(&object.attributes, object.owner, &self.found())?).await
    }

    async fn resolve(&mut self, request_context: RequestContext) -> Result<(), S3Error> {
        let may_change_decision = self.conditions.were_used();
        self.conditions.resolve(request_context);
        if may_change_decision && self.authorize_all(&self.found()).is_err() {
            let found = self.settings().await?;
            self.authorize_all(&found)?;
        }
        Ok(())
    }

    /// Authorizes the request with the attributes of the multipart upload that it adds to.
    ///
    /// # Errors
    /// `AccessDenied`, also if the caller is not the upload's initiator and only an ACL allows them to put the object.
    pub fn admit_to_upload(&self, upload: &UploadRecord) -> Result<(), S3Error> {
        let bucket = self.found();
        let is_foreign = initiator(upload) != self.caller.id;
        let stored = self.request_context().with_stored(&upload.attributes, upload.owner, &bucket)?;
        let upload_context = if is_foreign { stored } else { stored.of_initiator(&upload.attributes) };
        self.conditions.bind_upload(upload_context, is_foreign);
        if is_foreign || self.conditions.were_used() { self.authorize_all(&bucket) } else { Ok(()) }
    }
}
