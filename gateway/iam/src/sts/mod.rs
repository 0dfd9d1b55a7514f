//! Temporary credentials, as in AWS's Security Token Service. Sessions are not stored in the cluster. The token sent
//! with each request, encrypted (sealed) under the master keys, records what issued the session, whose identity it has,
//! and when it expires. Requests are authorized with the current users, keys, roles and policies, so a session ends
//! when the access key or provider that issued it is removed.
//!
//! A session has no more rights than its key or role, and reaches no admin API. Its token works with one access key
//! only.
//!
//! Source: Security Token Service API Reference; IAM User Guide, "Temporary security credentials in IAM".

mod grant;
mod ldap;
mod login;
mod oidc_login;
mod rejection;
mod session;
mod signer;
mod tags;
mod web_identity;

pub(crate) use self::grant::{StsAction, issue_credentials};
pub use self::login::ConsoleLogin;
pub use self::oidc_login::{OIDC_LOGIN_TIMEOUT_SECONDS, OidcLoginAttempt, OidcRedirect};
pub use self::rejection::{record_rejected_credentials, resolve_and_record_signer};
pub use self::signer::resolve_signer;
