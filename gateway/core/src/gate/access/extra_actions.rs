//! Authorizes the extra actions that an operation turns out to need, beyond those that its row in the operation table
//! lists.

use cairn_gateway_policy::key_resource;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use cairn_storage_api::meta::queries;
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::VersionRecord;

use super::Access;
use super::requirements::ExtraAction;
use crate::gate::evaluation::{self, Verdict};
use crate::gate::read_actions;
use crate::gate::responses::with_object;

impl Access {
    /// Authorizes an extra action, on the request's object key or on another key in the same bucket.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn also(&self, action: &'static str, key: &str) -> Result<(), S3Error> {
        self.also_with(self.further(action, key, self.version())).await
    }

    /// Authorizes an extra action on `key`, as [`Self::also`] does, but with `etag` as that action's own `If-Match`
    /// condition (`None` for no condition).
    pub async fn also_if(&self, action: &'static str, key: &str, etag: Option<&str>) -> Result<(), S3Error> {
        self.also_with(ExtraAction { if_match: etag.map(str::to_owned), ..self.further(action, key, self.version()) })
            .await
    }

    /// Authorizes an extra action on a given object version. Unlike [`Self::also`], it does not reload the bucket's
    /// settings after a denial. Meant for requests on many objects, which should call [`Self::settings`] once
    /// beforehand so that the settings are current.
    ///
    /// # Errors
    /// `AccessDenied`.
    #[inline]
    pub fn allow(&self, action: &'static str, key: &str, version: &Version) -> Result<(), S3Error> {
        self.allow_with(self.further(action, key, version))
    }

    /// Authorizes an extra action on an object version, as [`Self::allow`] does, but with `etag` as that action's own
    /// `If-Match` condition (`None` for no condition).
    pub fn authorize_batch_entry_if_match(
        &self,
        action: &'static str,
        key: &str,
        version: &Version,
        etag: Option<&str>,
    ) -> Result<(), S3Error> {
        self.allow_with(ExtraAction { if_match: etag.map(str::to_owned), ..self.further(action, key, version) })
    }

    /// Describes an extra action on `key`. The action gets the request's `If-Match` only if `key` is the request's own
    /// object key.
    fn further(&self, action: &'static str, key: &str, version: &Version) -> ExtraAction {
        let if_match = self.request_context().if_match().filter(|_| key == self.scope.key).map(str::to_owned);
        ExtraAction { action, key: key.to_owned(), version: version.clone(), if_match }
    }

    async fn also_with(&self, further: ExtraAction) -> Result<(), S3Error> {
        if self.allow_with(further.clone()).is_ok() {
            return Ok(());
        }
        self.settings().await?;
        self.allow_with(further)
    }

    fn allow_with(&self, further: ExtraAction) -> Result<(), S3Error> {
        self.authorize_extra_action(&self.found(), &further)?;
        self.requirements.lock().extra_actions.push(further);
        Ok(())
    }

    /// Authorizes reading the current version of an object, for a request whose response reveals something about that
    /// object.
    ///
    /// # Errors
    /// `AccessDenied`.
    pub async fn admit_to_read(&self, key: &str) -> Result<(), S3Error> {
        self.admit_to_read_version(key, &Version::Current).await
    }

    /// Authorizes reading the given version of an object, for a request whose response reveals something about it.
    pub async fn admit_to_read_version(&self, key: &str, version: &Version) -> Result<(), S3Error> {
        let [action] = *read_actions(version);
        self.also_with(self.further(action, key, version)).await?;
        if evaluation::is_of_object(&self.caller, &self.found(), action, key) {
            // The decision depends on the object, and `read` evaluates it.
            let (which, wanted) = (version.which()?, Wanted::Nothing);
            self.read(|bucket| queries::Object { bucket, key: key.to_owned(), which, wanted, limit: 1 }).await?;
        }
        Ok(())
    }

    /// Whether the caller would also be allowed `action` on the object. Used to decide which optional parts a response
    /// includes.
    pub fn may_also(&self, action: &str, object: &VersionRecord) -> bool {
        self.may_on(action, &self.scope.key, object)
    }

    /// Like [`Self::may_also`], for a version of any key of the bucket.
    pub fn may_on(&self, action: &str, key: &str, object: &VersionRecord) -> bool {
        let (found, context) = (self.found(), || self.context());
        match evaluation::of_bucket(&self.caller, action, &found, key, context, None) {
            Verdict::Allowed => true,
            Verdict::Denied => false,
            Verdict::OfObject => {
                with_object(object, |of| evaluation::of_object(&self.caller, action, &found, key, of, context, None))
                    .unwrap_or(false)
                    && !self.is_denied_later(&found, action, key, object)
            }
        }
    }

    /// Checks that no policy of the caller denies a `kms:` action on the KMS key with this id. No Allow is needed.
    pub fn admit_to_kms_key(&self, action: &str, id: &str) -> Result<(), S3Error> {
        let (resource, trail) = (key_resource(id), self.request_context().trail());
        if !evaluation::is_denied_to_caller(&self.caller, action, &resource, || self.context(), trail) {
            return Ok(());
        }
        let problem = format!(
            "User: {} is not authorized to perform: {action} on resource: {resource} with an explicit deny in an \
             identity-based policy",
            self.caller.arn()
        );
        Err(S3Error::with(Code::AccessDenied, problem))
    }
}
