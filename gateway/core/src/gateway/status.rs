//! The gateway's part in the cluster's status: root's fallback credentials, and the diagnosis of a missing master key.

use std::sync::Arc;

use cairn_storage_api::cluster::RootCredentials;
use cairn_storage_api::meta::record::{Details, Entity, UserRecord};
use cairn_storage_api::seal::SealError;
use cairn_storage_base::types::UserId;

use crate::gateway::Gateway;
use crate::identity::Identity;
use crate::users::KnownKey;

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
        let caller = Arc::new(Identity::of_user(&user, Details::among(&[], Entity::User, &user.name)));
        let known = Arc::new(KnownKey::of_session(caller, user.secret_key, u64::MAX));
        self.0.status_key.get_or_init(|| (user.access_key, known));
        Ok(())
    }

    /// Returns root as configured by [`Self::set_status_credentials`], if `access_key` is the configured access key.
    #[inline]
    pub fn configured_root(&self, access_key: &str) -> Option<Arc<KnownKey>> {
        self.0.status_key.get().filter(|(key, _)| key == access_key).map(|(_, known)| known.clone())
    }
}
