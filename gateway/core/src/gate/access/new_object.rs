//! Authorizes the ACL, tags, annotations and lock that a request gives to a new object.

use bytes::Bytes;
use cairn_gateway_protocol::acl::RequestedAcl;
use cairn_gateway_protocol::error::S3Error;
use cairn_storage_base::types::UserId;

use super::BucketAccess;

impl BucketAccess {
    /// Checks that the caller may set the requested ACL, and that its grantees exist. An object has one ACL, so only
    /// the first one counts.
    ///
    /// # Errors
    /// `AccessControlListNotSupported`, `AccessDenied`, or `InvalidArgument` for a grantee that is not a user.
    pub async fn authorize_new_object_acl(&self, requested_acl: &RequestedAcl) -> Result<(), S3Error> {
        if *requested_acl == RequestedAcl::Nothing {
            return Ok(());
        }
        let acl = self.requirements.lock().new_object.acl.get_or_insert_with(|| requested_acl.clone()).clone();
        self.authorize_new_object_with_refresh().await?;
        match acl {
            RequestedAcl::Grants(grants) => self.gateway.check_grantees_exist(&grants).await,
            RequestedAcl::Nothing | RequestedAcl::Canned(_) => Ok(()),
        }
    }

    /// Checks that the caller may tag the new object.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn authorize_new_object_tags(&self) -> Result<(), S3Error> {
        self.authorize_on_new_object("s3:PutObjectTagging").await
    }

    /// Checks that the caller may perform `action` on the new object, which does not exist yet.
    pub async fn authorize_on_new_object(&self, action: &'static str) -> Result<(), S3Error> {
        self.requirements.lock().new_object.actions.push(action);
        self.authorize_new_object_with_refresh().await
    }

    /// Checks that the bucket has Object Lock, which the new object needs. The check is repeated if the bucket changes,
    /// so the write fails if the bucket is meanwhile recreated without Object Lock.
    ///
    /// # Errors
    /// `InvalidRequest`.
    pub async fn require_object_lock(&self) -> Result<(), S3Error> {
        self.requirements.lock().new_object.needs_object_lock = true;
        self.authorize_new_object_with_refresh().await
    }

    /// Checks all requirements of the new object. The cache may be stale, so a failure is confirmed against the
    /// bucket's current settings.
    async fn authorize_new_object_with_refresh(&self) -> Result<(), S3Error> {
        let check_new_object =
            || self.authorize_new_object(&self.loaded_bucket(), &self.requirements.lock().new_object);
        if check_new_object().is_err() {
            self.refresh_bucket().await?;
            check_new_object()?;
        }
        Ok(())
    }

    /// Returns the owner and the encoded ACL for a new object, according to the bucket's last loaded settings.
    #[inline]
    pub fn new_object_owner_and_acl(&self, requested_acl: &RequestedAcl) -> (UserId, Option<Bytes>) {
        self.loaded_bucket().new_object_owner_and_acl(self.caller.owner, requested_acl)
    }
}
