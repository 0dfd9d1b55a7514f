//! The settings and formats of server-side encryption: a request's headers, a bucket's default, the operator's named
//! keys, and the metadata stored with an object. `cairn_gateway_sse` applies them to objects.

mod default;
mod headers;
pub mod named;
mod requested;
mod service;
pub mod stored;
mod token;

pub use self::default::{BucketEncryption, DefaultEncryptionKind};
pub use self::headers::{insert_encryption_headers, rebuild_encryption_headers};
pub use self::named::KmsKeys;
pub use self::requested::{
    BUCKET_KEY_HEADER, KMS_CONTEXT_HEADER, KMS_KEY_ID_HEADER, SSE_C_ALGORITHM_HEADER, SSE_HEADER,
};
pub use self::requested::{CustomerKey, RequestedEncryption, unsupported_header_error, validate_kms_key_id};
pub use self::service::KeyService;
pub use self::token::VaultTokenSource;
