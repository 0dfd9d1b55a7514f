//! Console logins. Like an STS session, a login is not stored in the cluster but only in its encrypted cookie, so it is
//! valid at every gateway. It ends when the access key that was used to log in is removed. The user has the full
//! permissions of that key or, after logging in through the identity provider, those of an `AssumeRoleWithWebIdentity`
//! session.
//!
//! Only the gateway that handled a logout rejects copies of the cookie, and only until it restarts. Deactivating the
//! access key suspends a login.

use cairn_gateway_core::gateway::Gateway;
use cairn_gateway_core::identity::{Caller, Identity, Signer};
use cairn_gateway_core::logouts::LoginId;
use cairn_gateway_protocol::auth::Rules;
use cairn_gateway_protocol::auth::sign::{self, Unsigned, uri_encode};
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::now_ms;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::session::{Extras, Session, SessionIdentity, SessionIssuer, failed};
use super::signer::{instance, issuing_key, maker, resolve_signer};

/// The maximum length of an encrypted login, in bytes. This much fits into four cookies.
const MAX_LEN: usize = 16_000;

/// The context string under which logins are encrypted. Change it when the format changes, so that old cookies are
/// rejected.
const PURPOSE: &str = "console 2";

#[derive(Clone, Serialize, Deserialize)]
pub struct Login {
    /// A random ID, which also serves as the CSRF token.
    id: [u8; 16],
    by: SessionIssuer,
    expires_ms: u64,
    guest: Option<Box<Guest>>,
}

/// A user without an access key, authenticated by the identity provider.
#[derive(Clone, Serialize, Deserialize)]
struct Guest {
    name: String,
    session: Session,
    /// The session's tags and managed policies, kept here because `Session` does not serialize them.
    extras: Extras,
}

impl Guest {
    fn session(&self) -> Session {
        Session { extras: self.extras.clone(), ..self.session.clone() }
    }
}

impl Login {
    /// Verifies an access key and its secret, and starts a login.
    ///
    /// # Errors
    /// `AccessDenied`, which does not say whether there is such a key; `ServiceUnavailable`.
    pub async fn begin(gateway: &Gateway, access_key: &str, secret_key: &str) -> Result<Self, S3Error> {
        let refused = || S3Error::with(Code::AccessDenied, "The access key or the secret key is wrong.");
        Signer::new(access_key, None).map_err(|_| refused())?;
        let expires_ms = now_ms() + gateway.settings().console_options.session.as_secs() * 1_000;
        let login =
            Self { id: rand::random(), by: SessionIssuer::key(access_key, secret_key), expires_ms, guest: None };
        login.find(gateway).await?.ok_or_else(refused)?;
        Ok(login)
    }

    pub(super) fn of_guest(session: Session, name: &str) -> Self {
        let (by, expires_ms, extras) = (session.by.clone(), session.expires_ms, session.extras.clone());
        let guest = Guest { name: name.chars().take(64).collect(), session, extras };
        Self { id: rand::random(), by, expires_ms, guest: Some(Box::new(guest)) }
    }

    /// Returns the user's name at the identity provider, for a login without an access key.
    pub fn guest_name(&self) -> Option<&str> {
        self.guest.as_ref().map(|guest| guest.name.as_str())
    }

    /// Returns the CSRF token that each state-changing request must send along with the cookie.
    pub fn csrf_token(&self) -> String {
        hex::encode(self.id)
    }

    pub fn has_csrf_token(&self, token: &[u8]) -> bool {
        self.csrf_token().as_bytes().ct_eq(token).into()
    }

    /// Logs out, so that this gateway also rejects copies of the cookie. `caller` is the result of [`Self::find`].
    pub fn end(&self, gateway: &Gateway, caller: &Identity) {
        gateway.logged_out().record(caller.id, self.login_id(), now_ms());
    }

    fn login_id(&self) -> LoginId {
        LoginId { expires_ms: self.expires_ms, random: self.id }
    }

    /// Returns the access key (and, for a login through the identity provider, the session token) with which an S3
    /// client would have this login's permissions.
    ///
    /// # Errors
    /// `InternalError` if there is no master key.
    pub fn signer(&self, gateway: &Gateway) -> Result<Signer, S3Error> {
        if let SessionIssuer::Key { access_key, .. } = &self.by {
            return Signer::new(access_key, None);
        }
        let made = self.guest.as_ref().ok_or(Code::InvalidToken)?.session().seal(&gateway.settings().keyring)?;
        Signer::new(&made.access_key, Some(made.token))
    }

    /// Encrypts the login into the text of its cookie.
    ///
    /// # Errors
    /// `InternalError` if there is no master key; `PackedPolicyTooLarge` if the provider's claims make the login too
    /// large for the cookies.
    pub fn seal(&self, keyring: &Keyring) -> Result<String, S3Error> {
        let plain = postcard::to_stdvec(self).map_err(|error| failed(&error))?;
        let sealed = keyring.seal_text(PURPOSE, &plain).map_err(|error| failed(&error))?;
        if sealed.len() > MAX_LEN { Err(Code::PackedPolicyTooLarge.into()) } else { Ok(sealed) }
    }

    /// Decrypts a login from the text of its cookie. Returns `None` if it is invalid or expired.
    pub fn open(keyring: &Keyring, sealed: &str) -> Option<Self> {
        let plain = keyring.open_text(PURPOSE, sealed).ok().filter(|_| sealed.len() <= MAX_LEN)?;
        let (login, rest) = postcard::take_from_bytes::<Self>(&plain).ok()?;
        (rest.is_empty() && login.expires_ms > now_ms()).then_some(login)
    }

    /// Returns the login's current identity and access key. The key is empty for a login through the identity provider.
    /// Returns `None` if the login has ended, or if its access key was removed or has a new secret.
    ///
    /// # Errors
    /// `ServiceUnavailable`.
    pub async fn find(&self, gateway: &Gateway) -> Result<Option<(Caller, String)>, S3Error> {
        if self.expires_ms <= now_ms() {
            return Ok(None);
        }
        let Some(maker) = maker(gateway, &self.by, None).await? else { return Ok(None) };
        let (caller, access_key) = match &self.by {
            SessionIssuer::Key { access_key, .. } => (maker, access_key.clone()),
            _ => (resolve_signer(&self.signer(gateway)?, gateway).await?.caller.clone(), String::new()),
        };
        Ok((!gateway.logged_out().contains(caller.id, self.login_id())).then_some((caller, access_key)))
    }

    /// Returns the maximum validity of a presigned URL, in seconds. For a login through the identity provider, the URL
    /// ends with the login, because there is no access key whose removal would revoke it.
    fn longest_link(&self) -> u64 {
        if self.guest.is_some() { self.expires_ms.saturating_sub(now_ms()) / 1_000 } else { u64::MAX }
    }

    /// Returns the query of a presigned URL that is valid for `seconds`, unless the login's access key is revoked
    /// earlier. The URL is signed with temporary credentials that have a random secret, so a shared link cannot be used
    /// to guess the user's own secret.
    ///
    /// # Errors
    /// `AccessDenied` if the login's access key is gone; `InternalError` if there is no master key.
    pub async fn presign(&self, gateway: &Gateway, request: &Unsigned<'_>, seconds: u64) -> Result<String, S3Error> {
        let settings = gateway.settings();
        let session = match &self.guest {
            Some(guest) => guest.session(),
            None => {
                let key = issuing_key(gateway, &self.by, None).await?.ok_or(Code::AccessDenied)?;
                Session::begin(self.by.clone(), SessionIdentity::User, None, seconds).bound_to(instance(&key))
            }
        };
        let seconds = seconds.min(self.longest_link()).max(1);
        let made = session.seal(&settings.keyring)?;
        let mark = if request.raw_query.is_empty() { "" } else { "&" };
        let query = format!("{}{mark}X-Amz-Security-Token={}", request.raw_query, uri_encode(&made.token));
        let credentials = sign::Credentials { access_key: &made.access_key, secret_key: &made.secret_key };
        let request = Unsigned { raw_query: &query, ..*request };
        Ok(sign::presign(&request, credentials, &Rules::s3(&settings.region), now_ms(), seconds))
    }
}

#[cfg(test)]
mod tests {

    use cairn_gateway_testing::{Fake, settings};

    use super::*;

    #[tokio::test]
    async fn a_login_ends_when_it_expires_or_its_secret_changes() {
        let fake = Fake::default();
        fake.add_user("anna", false);
        let gateway = fake.gateway();
        let keyring = &settings().keyring;
        let login = Login::begin(&gateway, "KEYanna", "secret of anna").await.unwrap();
        let sealed = login.seal(keyring).unwrap();
        assert!(!sealed.contains("anna") && sealed.len() < MAX_LEN);
        let opened = Login::open(keyring, &sealed).unwrap();
        assert_eq!(opened.find(&gateway).await.unwrap().unwrap().0.name, "anna");

        let past = Login { expires_ms: now_ms() - 1, ..login.clone() };
        assert!(Login::open(keyring, &past.seal(keyring).unwrap()).is_none(), "it has ended");
        assert!(past.find(&gateway).await.unwrap().is_none());
        assert!(Login::open(keyring, &sealed.replace(|_: char| true, "A")).is_none());
        assert!(Login::open(keyring, "").is_none());

        fake.0.lock().users[0].secret_key = "another".to_owned();
        gateway.refresh_users().await;
        assert!(opened.find(&gateway).await.unwrap().is_none(), "the secret has changed");
    }

    #[tokio::test]
    async fn no_number_of_logouts_revives_the_login_of_another_user() {
        let fake = Fake::default();
        let [anna, ben] = ["anna", "ben"].map(|name| Identity::from(&*fake.add_user(name, false)));
        let gateway = fake.gateway();
        let ended = Login::begin(&gateway, "KEYanna", "secret of anna").await.unwrap();
        let current = Login::begin(&gateway, "KEYanna", "secret of anna").await.unwrap();
        let of_ben = Login::begin(&gateway, "KEYben", "secret of ben").await.unwrap();
        ended.end(&gateway, &anna);
        for number in 0..100_001_u128 {
            Login { id: number.to_be_bytes(), ..of_ben.clone() }.end(&gateway, &ben);
        }
        assert!(ended.find(&gateway).await.unwrap().is_none());
        assert!(current.find(&gateway).await.unwrap().is_some());
    }

    #[tokio::test]
    async fn a_wrong_key_and_a_wrong_secret_give_the_same_error() {
        let fake = Fake::default();
        fake.add_user("anna", false);
        let gateway = fake.gateway();
        let mut told = Vec::new();
        for (access_key, secret_key) in
            [("KEYanna", "x"), ("KEYanna", ""), ("KEYben", "secret of anna"), ("ü", "x"), ("", "")]
        {
            let error = Login::begin(&gateway, access_key, secret_key).await.err().unwrap();
            told.push((error.code, error.message().to_owned()));
        }
        told.dedup();
        assert_eq!(told.len(), 1, "{told:?}");
    }

    /// A session's token and a login are sealed under the same keys.
    #[tokio::test]
    async fn a_token_of_a_session_is_no_login() {
        let keyring = &settings().keyring;
        let made = Session::begin(SessionIssuer::key("KEYanna", "secret of anna"), SessionIdentity::User, None, 900)
            .seal(keyring)
            .unwrap();
        assert!(Login::open(keyring, &made.token).is_none());
    }
}
