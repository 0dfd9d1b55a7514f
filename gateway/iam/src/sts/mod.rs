//! Temporary credentials, as in AWS's Security Token Service. Sessions are not stored in the cluster. The token sent
//! with each request, encrypted (sealed) under the master keys, records what issued the session, whose identity it has,
//! and when it expires. Requests are authorized with the current users, keys, roles and policies, so a session ends
//! when the access key or provider that issued it is removed.
//!
//! A session has no more rights than its key or role, and reaches no admin API. Its token works with one access key
//! only.
//!
//! Source: Security Token Service API Reference; IAM User Guide, "Temporary security credentials in IAM".

mod code;
mod grant;
mod ldap;
mod login;
mod rejection;
mod session;
mod signer;
mod tags;
mod web;

pub use self::code::{ATTEMPT_SECONDS, Attempt};
pub(crate) use self::grant::{Grant, respond};
pub use self::login::Login;
pub use self::rejection::{record_rejection, resolve_and_record};
pub use self::signer::resolve_signer;
