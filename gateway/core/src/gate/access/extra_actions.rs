//! Authorizes the extra actions that an operation turns out to need, beyond those that its row in the operation table
//! lists.

use cairn_gateway_policy::kms_key_arn;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::VersionRecord;

use super::BucketAccess;
use super::requirements::ExtraAction;
use crate::gate::evaluation::{self, ActionVerdict};
use crate::gate::get_object_actions;
use crate::gate::responses::with_object_facts;

impl BucketAccess {
    /// Authorizes an extra action, on the request's object key or on another key in the same bucket.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn authorize_extra_action_on(&self, action: &'static str, key: &str) -> Result<(), S3Error> {
        self.authorize_and_add_with_refresh(self.build_extra_action(action, key, self.requested_version())).await
    }

    /// Authorizes an extra action on `key`, as [`Self::authorize_extra_action_on`] does, but with `etag` as that action's own `If-Match`
    /// condition (`None` for no condition).
    pub async fn authorize_also_if_match(
        &self,
        action: &'static str,
        key: &str,
        etag: Option<&str>,
    ) -> Result<(), S3Error> {
        self.authorize_and_add_with_refresh(ExtraAction {
            if_match: etag.map(str::to_owned),
            ..self.build_extra_action(action, key, self.requested_version())
        })
        .await
    }

    /// Authorizes an extra action on a given object version. Unlike [`Self::authorize_extra_action_on`], it does not reload the bucket's
    /// settings after a denial. Meant for requests on many objects, which should call [`Self::refresh_bucket`] once
    /// beforehand so that the settings are current.
    ///
    /// # Errors
    /// `AccessDenied`.
    #[inline]
    pub fn authorize_batch_entry(
        &self,
        action: &'static str,
        key: &str,
        version: &RequestedVersion,
    ) -> Result<(), S3Error> {
        self.authorize_and_add_action(self.build_extra_action(action, key, version))
    }

    /// Authorizes an extra action on an object version, as [`Self::authorize_batch_entry`] does, but with `etag` as that action's own
    /// `If-Match` condition (`None` for no condition).
    pub fn authorize_batch_entry_if_match(
        &self,
        action: &'static str,
        key: &str,
        version: &RequestedVersion,
        etag: Option<&str>,
    ) -> Result<(), S3Error> {
        self.authorize_and_add_action(ExtraAction {
            if_match: etag.map(str::to_owned),
            ..self.build_extra_action(action, key, version)
        })
    }

    /// Describes an extra action on `key`. The action gets the request's `If-Match` only if `key` is the request's own
    /// object key.
    fn build_extra_action(&self, action: &'static str, key: &str, version: &RequestedVersion) -> ExtraAction {
        let if_match = self.request_context().if_match().filter(|_| key == self.scope.key).map(str::to_owned);
        ExtraAction { action, key: key.to_owned(), version: version.clone(), if_match }
    }

    async fn authorize_and_add_with_refresh(&self, extra: ExtraAction) -> Result<(), S3Error> {
        if self.authorize_and_add_action(extra.clone()).is_ok() {
            return Ok(());
        }
        self.refresh_bucket().await?;
        self.authorize_and_add_action(extra)
    }

    fn authorize_and_add_action(&self, extra: ExtraAction) -> Result<(), S3Error> {
        self.authorize_extra_action(&self.loaded_bucket(), &extra)?;
        self.requirements.lock().extra_actions.push(extra);
        Ok(())
    }

    /// Authorizes reading the current version of an object, for a request whose response reveals something about that
    /// object.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn authorize_read(&self, key: &str) -> Result<(), S3Error> {
        self.authorize_read_version(key, &RequestedVersion::Current).await
    }

    /// Authorizes reading the given version of an object, for a request whose response reveals something about it.
    pub async fn authorize_read_version(&self, key: &str, version: &RequestedVersion) -> Result<(), S3Error> {
        let [action] = *get_object_actions(version);
        self.authorize_and_add_with_refresh(self.build_extra_action(action, key, version)).await?;
        if evaluation::depends_on_object(&self.caller, &self.loaded_bucket(), action, key) {
            // The decision depends on the object, and `query_bucket_group` evaluates it.
            let selector = version.to_selector()?;
            let wanted = ByteSelection::Nothing;
            self.query_bucket_group(|bucket| queries::Object {
                bucket,
                key: key.to_owned(),
                which: selector,
                wanted,
                limit: 1,
            })
            .await?;
        }
        Ok(())
    }

    /// Whether the caller would also be allowed `action` on the object. Used to decide which optional parts a response
    /// includes.
    pub fn is_also_allowed(&self, action: &str, object: &VersionRecord) -> bool {
        self.is_allowed_on_version(action, &self.scope.key, object)
    }

    /// Like [`Self::is_also_allowed`], for a version of any key of the bucket.
    pub fn is_allowed_on_version(&self, action: &str, key: &str, object: &VersionRecord) -> bool {
        let bucket = self.loaded_bucket();
        let context = || self.condition_values();
        match evaluation::authorize_on_bucket(&self.caller, action, &bucket, key, context, None) {
            ActionVerdict::Allowed => true,
            ActionVerdict::Denied => false,
            ActionVerdict::DependsOnObject => {
                with_object_facts(object, |facts| {
                    evaluation::is_allowed_on_object(&self.caller, action, &bucket, key, facts, context, None)
                })
                .unwrap_or(false)
                    && !self.is_denied_by_later_tags(&bucket, action, key, object)
            }
        }
    }

    /// Checks that no policy of the caller denies a `kms:` action on the KMS key with this id. No Allow is needed.
    pub fn check_kms_action_not_denied(&self, action: &str, key_id: &str) -> Result<(), S3Error> {
        let resource = kms_key_arn(key_id);
        let trail = self.request_context().trail();
        if !evaluation::is_denied_by_caller_policies(&self.caller, action, &resource, || self.condition_values(), trail)
        {
            return Ok(());
        }
        let problem = format!(
            "User: {} is not authorized to perform: {action} on resource: {resource} with an explicit deny in an \
             identity-based policy",
            self.caller.arn()
        );
        Err(S3Error::with_message(Code::AccessDenied, problem))
    }
}
