//! Loads the secrets that the operator supplies: credentials, master keys and SSE-KMS keys.

pub mod credentials;
pub mod kms;
pub mod master_key;
