//! The contents of a session token, and how it is encrypted (sealed). Does no I/O, but uses the clock and randomness.

use cairn_gateway_core::identity::new_user::generate_key_pair;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::Keyring;
use cairn_storage_base::types::{UserId, now_ms};
use serde::{Deserialize, Serialize};

use super::tags::SessionTags;

/// The maximum length of a session token, in bytes. Only a session with tags or managed policies ([`SessionExtras`]) can
/// exceed it.
const MAX_TOKEN_LEN: usize = 24 << 10;

/// The prefix of temporary access keys in AWS. Some clients check for it.
const TEMPORARY_KEY_PREFIX: &str = "ASIA";

/// The name of the entry of [`StsSession::facts`] that holds a [`KeyInstance`]. It is not a field of its own because
/// gateways of cluster level 1 refuse a token with unknown fields, whereas they ignore an entry of `facts` that no
/// policy can name.
const KEY_INSTANCE_FACT: &str = "cairn:key";

/// How far a gateway's clock may lag behind the root group's, in milliseconds, when the start of a session without
/// [`KEY_INSTANCE_FACT`] is compared with the creation time of its access key.
const CLOCK_TOLERANCE_MS: u64 = 1_000;

/// Identifies one access key by its user and creation time. This distinguishes it from a later key with the same name
/// and secret, which is possible because users can choose both.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeyInstance {
    pub user: UserId,
    pub created_ms: u64,
}

impl KeyInstance {
    fn to_fact_value(self) -> String {
        format!("{}:{}", self.user, self.created_ms)
    }
}

/// The contents of a session token. Gateways of other releases read it, so add new variants only at the end of an enum,
/// or use a new [`token_seal_purpose`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StsSession {
    pub secret_key: String,
    pub began_ms: u64,
    pub expires_ms: u64,
    pub by: SessionIssuer,
    pub acts: SessionIdentity,
    /// The session policy, which restricts the session's permissions.
    pub policy: Option<String>,
    /// Additional condition keys, in lower case, with their values.
    pub facts: Vec<(String, String)>,
    #[serde(skip)]
    pub extras: SessionExtras,
}

/// The optional part of a session: its tags and managed policies. Unless empty, it is appended to the session in the
/// token. Releases that predate it refuse such a token.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SessionExtras {
    pub tags: SessionTags,
    /// The ARNs of managed policies that restrict the session, together with its inline session policy.
    pub policy_arns: Vec<String>,
}

/// The issuer of a session: the access key, identity provider or LDAP directory with which it was obtained. The session
/// ends when its issuer is removed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SessionIssuer {
    /// A user's access key, with a digest of its secret, so that a new secret ends the session. See also
    /// [`StsSession::bind_to_key`].
    Key { access_key: String, secret: [u8; 16] },
    /// The identity provider or LDAP directory that the operator configured.
    Provider { issuer: String },
    /// A provider created through IAM. Recreating it under the same name does not revive the session.
    IamProvider { name: String, created_ms: u64 },
}

/// The identity that a session acts as.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum SessionIdentity {
    /// The user who owns the issuing access key.
    User,
    /// A role. Recreating it under the same name does not revive the session.
    Role { name: String, id: UserId, session: String },
    /// A user whom the identity provider or LDAP directory authenticated, with the names of that user's policies.
    Subject { name: String, policies: Vec<String> },
    /// A federated user, created with `GetFederationToken` by the user who owns the issuing access key.
    Federated { name: String },
}

/// The credentials of a new session, as returned to the client.
pub(super) struct TemporaryCredentials {
    pub access_key: String,
    pub secret_key: String,
    pub token: String,
    pub expires_ms: u64,
}

impl TemporaryCredentials {
    /// Returns the token's size as a percentage of the maximum token length.
    pub fn packed_size_percent(&self) -> usize {
        (100 * self.token.len()).div_ceil(MAX_TOKEN_LEN)
    }
}

impl SessionIssuer {
    pub fn for_access_key(access_key: &str, secret_key: &str) -> Self {
        Self::Key { access_key: access_key.to_owned(), secret: short_digest(secret_key) }
    }
}

/// Returns a 128-bit hash, for comparing strings without revealing them.
pub(super) fn short_digest(text: &str) -> [u8; 16] {
    let mut digest = [0; 16];
    blake3::Hasher::new().update(text.as_bytes()).finalize_xof().fill(&mut digest);
    digest
}

/// Returns the context string under which a token is encrypted. It binds the token to its temporary access key, so the
/// token need not contain that key.
fn token_seal_purpose(access_key: &str) -> String {
    format!("session 1 of {access_key}")
}

impl StsSession {
    /// Creates a session that starts now.
    pub fn new(issuer: SessionIssuer, identity: SessionIdentity, policy: Option<String>, seconds: u64) -> Self {
        let began_ms = now_ms();
        let secret_key = generate_key_pair().1;
        Self {
            secret_key,
            began_ms,
            expires_ms: began_ms + seconds * 1_000,
            by: issuer,
            acts: identity,
            policy,
            facts: Vec::new(),
            extras: SessionExtras::default(),
        }
    }

    /// Binds the session to this instance of the issuing access key, so that a recreated key does not revive the
    /// session.
    pub fn bind_to_key(mut self, key: KeyInstance) -> Self {
        self.facts.push((KEY_INSTANCE_FACT.to_owned(), key.to_fact_value()));
        self
    }

    /// Returns whether `key` is the access key that the session was issued to. The caller has already checked that its
    /// name and secret match.
    ///
    /// Earlier releases issue tokens that are not bound to a key instance. Those are refused if the key is younger than
    /// the session, unless the key's creation is in the future: then a clock is wrong and the times cannot be compared.
    pub fn was_issued_to(&self, key: KeyInstance) -> bool {
        match self.facts.iter().find(|(name, _)| name == KEY_INSTANCE_FACT) {
            Some((_, bound)) => *bound == key.to_fact_value(),
            None => {
                let created_ms = key.created_ms.saturating_sub(CLOCK_TOLERANCE_MS);
                created_ms <= self.began_ms || created_ms > now_ms()
            }
        }
    }

    /// Returns the entries of `facts` that policies can test as condition keys: all except [`KEY_INSTANCE_FACT`].
    pub fn condition_keys(&self) -> Vec<(String, String)> {
        self.facts.iter().filter(|(name, _)| name != KEY_INSTANCE_FACT).cloned().collect()
    }

    pub fn with_tags(mut self, tags: SessionTags) -> Self {
        self.extras.tags = tags;
        self
    }

    /// Generates an access key for the session, and encrypts the session into a token.
    ///
    /// # Errors
    /// `InternalError` if there is no master key; `PackedPolicyTooLarge`.
    pub fn seal_into_credentials(self, keyring: &Keyring) -> Result<TemporaryCredentials, S3Error> {
        let (access_key, _) = generate_key_pair();
        let access_key =
            format!("{TEMPORARY_KEY_PREFIX}{}", access_key.get(TEMPORARY_KEY_PREFIX.len()..).unwrap_or_default());
        let mut plain = postcard::to_stdvec(&self).map_err(|error| log_seal_error(&error))?;
        if self.extras != SessionExtras::default() {
            plain = postcard::to_extend(&self.extras, plain).map_err(|error| log_seal_error(&error))?;
        }
        let token =
            keyring.seal_to_base64(&token_seal_purpose(&access_key), &plain).map_err(|error| log_seal_error(&error))?;
        if token.len() > MAX_TOKEN_LEN {
            return Err(Code::PackedPolicyTooLarge.into());
        }
        Ok(TemporaryCredentials { access_key, secret_key: self.secret_key, token, expires_ms: self.expires_ms })
    }

    /// Decrypts the session token that belongs to a temporary access key.
    ///
    /// # Errors
    /// `InvalidToken`, `ExpiredToken`.
    pub fn unseal(keyring: &Keyring, access_key: &str, token: &str) -> Result<Self, S3Error> {
        let session = Self::unseal_ignoring_expiry(keyring, access_key, token)?;
        if session.has_expired() { Err(Code::ExpiredToken.into()) } else { Ok(session) }
    }

    pub fn has_expired(&self) -> bool {
        self.expires_ms <= now_ms()
    }

    /// Like [`Self::unseal`], but also returns a session that has expired.
    pub fn unseal_ignoring_expiry(keyring: &Keyring, access_key: &str, token: &str) -> Result<Self, S3Error> {
        if token.len() > MAX_TOKEN_LEN {
            return Err(Code::InvalidToken.into());
        }
        let plain = keyring.unseal_token(&token_seal_purpose(access_key), token).map_err(|_| Code::InvalidToken)?;
        let (mut session, mut rest) = postcard::take_from_bytes::<Self>(&plain).map_err(|_| Code::InvalidToken)?;
        if !rest.is_empty() {
            (session.extras, rest) = postcard::take_from_bytes(rest).map_err(|_| Code::InvalidToken)?;
        }
        if rest.is_empty() { Ok(session) } else { Err(Code::InvalidToken.into()) }
    }
}

pub(super) fn log_seal_error(error: &dyn std::fmt::Display) -> S3Error {
    tracing::error!(%error, "failed to encrypt a session token or console login");
    Code::InternalError.into()
}

#[cfg(test)]
#[path = "session_test.rs"]
mod tests;
