//! The gateway's part in the cluster's status: root's fallback credentials, and the diagnosis of a missing master key.

use std::sync::Arc;

use cairn_storage_api::cluster::RootCredentials;
use cairn_storage_api::meta::record::{EntityDetails, IamEntityKind, UserRecord};
use cairn_storage_api::seal::SealError;
use cairn_storage_base::types::UserId;

use crate::gateway::Gateway;
use crate::identity::CallerIdentity;
use crate::users::CachedAccessKey;

impl Gateway {
    /// Sets root credentials that are accepted for cluster status requests, and for nothing else, while the user table
    /// is unavailable. Only the first call has an effect.
    ///
    /// # Errors
    /// The secret cannot be sealed.
    pub fn set_status_credentials(&self, root: &RootCredentials) -> Result<(), SealError> {
        let secret_key = match self.settings().keyring.seal_secret_key(&root.access_key, &root.secret_key) {
            // A keyring that may only open must not stop the start. The secret never leaves this process.
            Err(SealError::NoIntendedKey) => String::clone(&root.secret_key),
            sealed => sealed?,
        };
        let user =
            UserRecord { root: true, ..UserRecord::new(UserId::random(), "root", root.access_key.clone(), secret_key) };
        let caller = Arc::new(CallerIdentity::from_user(
            &user,
            EntityDetails::find_or_default(&[], IamEntityKind::User, &user.name),
        ));
        let cached_key = Arc::new(CachedAccessKey::for_session(caller, user.secret_key, u64::MAX));
        self.0.status_credentials.get_or_init(|| (user.access_key, cached_key));
        Ok(())
    }

    /// Returns root as configured by [`Self::set_status_credentials`], if `access_key` is the configured access key.
    #[inline]
    pub fn find_status_credentials(&self, access_key: &str) -> Option<Arc<CachedAccessKey>> {
        self.0.status_credentials.get().filter(|(key, _)| key == access_key).map(|(_, cached_key)| cached_key.clone())
    }
}
