//! Console logins. Like an STS session, a login is not stored in the cluster but only in its encrypted cookie, so it is
//! valid at every gateway. It ends when the access key that was used to log in is removed. The user has the full
//! permissions of that key or, after logging in through the identity provider, those of an `AssumeRoleWithWebIdentity`
//! session.
//!
//! Only the gateway that handled a logout rejects copies of the cookie, and only until it restarts. Deactivating the
//! access key suspends a login.

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Caller, CallerIdentity, SignerCredentials};
use cairn_gateway_core::logouts::LoginId;
use cairn_gateway_protocol::auth::SignatureRules;
use cairn_gateway_protocol::auth::sign::{self, RequestToSign, uri_encode};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::now_ms;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::session::{SessionExtras, SessionIdentity, SessionIssuer, StsSession, log_seal_error};
use super::signer::{find_issuing_key, key_instance, resolve_issuer, resolve_signer};

/// The maximum length of an encrypted login, in bytes. This much fits into four cookies.
const MAX_SEALED_LEN: usize = 16_000;

/// The context string under which logins are encrypted. Change it when the format changes, so that old cookies are
/// rejected.
const SEAL_PURPOSE: &str = "console 2";

#[derive(Clone, Serialize, Deserialize)]
pub struct ConsoleLogin {
    /// A random ID, which also serves as the CSRF token.
    id: [u8; 16],
    by: SessionIssuer,
    expires_ms: u64,
    guest: Option<Box<OidcGuest>>,
}

/// A user without an access key, authenticated by the identity provider.
#[derive(Clone, Serialize, Deserialize)]
struct OidcGuest {
    name: String,
    session: StsSession,
    /// The session's tags and managed policies, kept here because `StsSession` does not serialize them.
    extras: SessionExtras,
}

impl OidcGuest {
    fn session(&self) -> StsSession {
        StsSession { extras: self.extras.clone(), ..self.session.clone() }
    }
}

impl ConsoleLogin {
    /// Verifies an access key and its secret, and starts a login.
    ///
    /// # Errors
    /// `AccessDenied`, which does not say whether there is such a key; `ServiceUnavailable`.
    pub async fn log_in_with_key(gateway: &Gateway, access_key: &str, secret_key: &str) -> Result<Self, S3Error> {
        let wrong_credentials =
            || S3Error::with_message(Code::AccessDenied, "The access key or the secret key is wrong.");
        SignerCredentials::new(access_key, None).map_err(|_| wrong_credentials())?;
        let expires_ms = now_ms() + gateway.settings().console_options.session.as_secs() * 1_000;
        let login = Self {
            id: rand::random(),
            by: SessionIssuer::for_access_key(access_key, secret_key),
            expires_ms,
            guest: None,
        };
        login.resolve_caller(gateway).await?.ok_or_else(wrong_credentials)?;
        Ok(login)
    }

    pub(super) fn for_guest(session: StsSession, name: &str) -> Self {
        let issuer = session.by.clone();
        let expires_ms = session.expires_ms;
        let extras = session.extras.clone();
        let guest = OidcGuest { name: name.chars().take(64).collect(), session, extras };
        Self { id: rand::random(), by: issuer, expires_ms, guest: Some(Box::new(guest)) }
    }

    /// Returns the user's name at the identity provider, for a login without an access key.
    pub fn guest_name(&self) -> Option<&str> {
        self.guest.as_ref().map(|guest| guest.name.as_str())
    }

    /// Returns the CSRF token that each state-changing request must send along with the cookie.
    pub fn csrf_token(&self) -> String {
        hex::encode(self.id)
    }

    pub fn matches_csrf_token(&self, token: &[u8]) -> bool {
        self.csrf_token().as_bytes().ct_eq(token).into()
    }

    /// Logs out, so that this gateway also rejects copies of the cookie. `caller` is the result of [`Self::resolve_caller`].
    pub fn log_out(&self, gateway: &Gateway, caller: &CallerIdentity) {
        gateway.revoked_logins().revoke(caller.id, self.login_id(), now_ms());
    }

    fn login_id(&self) -> LoginId {
        LoginId { expires_ms: self.expires_ms, random: self.id }
    }

    /// Returns the access key (and, for a login through the identity provider, the session token) with which an S3
    /// client would have this login's permissions.
    ///
    /// # Errors
    /// `InternalError` if there is no master key.
    pub fn build_signer_credentials(&self, gateway: &Gateway) -> Result<SignerCredentials, S3Error> {
        if let SessionIssuer::Key { access_key, .. } = &self.by {
            return SignerCredentials::new(access_key, None);
        }
        let temporary = self
            .guest
            .as_ref()
            .ok_or(Code::InvalidToken)?
            .session()
            .seal_into_credentials(&gateway.settings().keyring)?;
        SignerCredentials::new(&temporary.access_key, Some(temporary.token))
    }

    /// Encrypts the login into the text of its cookie.
    ///
    /// # Errors
    /// `InternalError` if there is no master key; `PackedPolicyTooLarge` if the provider's claims make the login too
    /// large for the cookies.
    pub fn seal(&self, keyring: &Keyring) -> Result<String, S3Error> {
        let plain = postcard::to_stdvec(self).map_err(|error| log_seal_error(&error))?;
        let sealed = keyring.seal_to_base64(SEAL_PURPOSE, &plain).map_err(|error| log_seal_error(&error))?;
        if sealed.len() > MAX_SEALED_LEN { Err(Code::PackedPolicyTooLarge.into()) } else { Ok(sealed) }
    }

    /// Decrypts a login from the text of its cookie. Returns `None` if it is invalid or expired.
    pub fn unseal_if_unexpired(keyring: &Keyring, sealed: &str) -> Option<Self> {
        let plain = keyring.unseal_token(SEAL_PURPOSE, sealed).ok().filter(|_| sealed.len() <= MAX_SEALED_LEN)?;
        let (login, rest) = postcard::take_from_bytes::<Self>(&plain).ok()?;
        (rest.is_empty() && login.expires_ms > now_ms()).then_some(login)
    }

    /// Returns the login's current identity and access key. The key is empty for a login through the identity provider.
    /// Returns `None` if the login has ended, or if its access key was removed or has a new secret.
    ///
    /// # Errors
    /// `ServiceUnavailable`.
    pub async fn resolve_caller(&self, gateway: &Gateway) -> Result<Option<(Caller, String)>, S3Error> {
        if self.expires_ms <= now_ms() {
            return Ok(None);
        }
        let Some(issuer_identity) = resolve_issuer(gateway, &self.by, None).await? else { return Ok(None) };
        let (caller, access_key) = match &self.by {
            SessionIssuer::Key { access_key, .. } => (issuer_identity, access_key.clone()),
            _ => {
                (resolve_signer(&self.build_signer_credentials(gateway)?, gateway).await?.caller.clone(), String::new())
            }
        };
        Ok((!gateway.revoked_logins().is_revoked(caller.id, self.login_id())).then_some((caller, access_key)))
    }

    /// Returns the maximum validity of a presigned URL, in seconds. For a login through the identity provider, the URL
    /// ends with the login, because there is no access key whose removal would revoke it.
    fn max_presign_seconds(&self) -> u64 {
        if self.guest.is_some() { self.expires_ms.saturating_sub(now_ms()) / 1_000 } else { u64::MAX }
    }

    /// Returns the query of a presigned URL that is valid for `seconds`, unless the login's access key is revoked
    /// earlier. The URL is signed with temporary credentials that have a random secret, so a shared link cannot be used
    /// to guess the user's own secret.
    ///
    /// # Errors
    /// `AccessDenied` if the login's access key is gone; `InternalError` if there is no master key.
    pub async fn build_presigned_query(
        &self,
        gateway: &Gateway,
        request: &RequestToSign<'_>,
        seconds: u64,
    ) -> Result<String, S3Error> {
        let settings = gateway.settings();
        let session = match &self.guest {
            Some(guest) => guest.session(),
            None => {
                let key = find_issuing_key(gateway, &self.by, None).await?.ok_or(Code::AccessDenied)?;
                StsSession::new(self.by.clone(), SessionIdentity::User, None, seconds).bind_to_key(key_instance(&key))
            }
        };
        let seconds = seconds.min(self.max_presign_seconds()).max(1);
        let temporary = session.seal_into_credentials(&settings.keyring)?;
        let separator = if request.raw_query.is_empty() { "" } else { "&" };
        let query = format!("{}{separator}X-Amz-Security-Token={}", request.raw_query, uri_encode(&temporary.token));
        let credentials =
            sign::SigningCredentials { access_key: &temporary.access_key, secret_key: &temporary.secret_key };
        let request = RequestToSign { raw_query: &query, ..*request };
        Ok(sign::presigned_query(&request, credentials, &SignatureRules::for_s3(&settings.region), now_ms(), seconds))
    }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_testing::{FakeCluster, test_gateway_settings};

    use super::*;

    #[tokio::test]
    async fn a_login_ends_when_it_expires_or_its_secret_changes() {
        let fake = FakeCluster::default();
        fake.add_user("anna", false);
        let gateway = fake.gateway();
        let keyring = &test_gateway_settings().keyring;
        let login = ConsoleLogin::log_in_with_key(&gateway, "KEYanna", "secret of anna").await.unwrap();
        let sealed = login.seal(keyring).unwrap();
        assert!(!sealed.contains("anna") && sealed.len() < MAX_SEALED_LEN);
        let unsealed = ConsoleLogin::unseal_if_unexpired(keyring, &sealed).unwrap();
        assert_eq!(unsealed.resolve_caller(&gateway).await.unwrap().unwrap().0.name, "anna");

        let expired = ConsoleLogin { expires_ms: now_ms() - 1, ..login.clone() };
        assert!(ConsoleLogin::unseal_if_unexpired(keyring, &expired.seal(keyring).unwrap()).is_none(), "it has ended");
        assert!(expired.resolve_caller(&gateway).await.unwrap().is_none());
        assert!(ConsoleLogin::unseal_if_unexpired(keyring, &sealed.replace(|_: char| true, "A")).is_none());
        assert!(ConsoleLogin::unseal_if_unexpired(keyring, "").is_none());

        fake.0.lock().users[0].secret_key = "another".to_owned();
        gateway.refresh_users().await;
        assert!(unsealed.resolve_caller(&gateway).await.unwrap().is_none(), "the secret has changed");
    }

    #[tokio::test]
    async fn no_number_of_logouts_revives_the_login_of_another_user() {
        let fake = FakeCluster::default();
        let [anna, ben] = ["anna", "ben"].map(|name| CallerIdentity::from(&*fake.add_user(name, false)));
        let gateway = fake.gateway();
        let ended = ConsoleLogin::log_in_with_key(&gateway, "KEYanna", "secret of anna").await.unwrap();
        let current = ConsoleLogin::log_in_with_key(&gateway, "KEYanna", "secret of anna").await.unwrap();
        let bens_login = ConsoleLogin::log_in_with_key(&gateway, "KEYben", "secret of ben").await.unwrap();
        ended.log_out(&gateway, &anna);
        for number in 0..100_001_u128 {
            ConsoleLogin { id: number.to_be_bytes(), ..bens_login.clone() }.log_out(&gateway, &ben);
        }
        assert!(ended.resolve_caller(&gateway).await.unwrap().is_none());
        assert!(current.resolve_caller(&gateway).await.unwrap().is_some());
    }

    #[tokio::test]
    async fn a_wrong_key_and_a_wrong_secret_give_the_same_error() {
        let fake = FakeCluster::default();
        fake.add_user("anna", false);
        let gateway = fake.gateway();
        let mut errors = Vec::new();
        for (access_key, secret_key) in
            [("KEYanna", "x"), ("KEYanna", ""), ("KEYben", "secret of anna"), ("ü", "x"), ("", "")]
        {
            let error = ConsoleLogin::log_in_with_key(&gateway, access_key, secret_key).await.err().unwrap();
            errors.push((error.code, error.message().to_owned()));
        }
        errors.dedup();
        assert_eq!(errors.len(), 1, "{errors:?}");
    }

    /// A session's token and a login are sealed under the same keys.
    #[tokio::test]
    async fn a_session_token_is_not_accepted_as_a_login() {
        let keyring = &test_gateway_settings().keyring;
        let temporary = StsSession::new(
            SessionIssuer::for_access_key("KEYanna", "secret of anna"),
            SessionIdentity::User,
            None,
            900,
        )
        .seal_into_credentials(keyring)
        .unwrap();
        assert!(ConsoleLogin::unseal_if_unexpired(keyring, &temporary.token).is_none());
    }
}
