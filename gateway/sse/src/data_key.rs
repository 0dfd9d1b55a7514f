//! Finds the keys that seal (encrypt) and open (decrypt) an object's data key, if the caller may use them.

use cairn_gateway_core::encryption::CustomerKey;
use cairn_gateway_core::encryption::named::kms_key_not_found;
use cairn_gateway_core::encryption::stored::{SealingKey, SealingKeyKind, StoredEncryption};
use cairn_gateway_core::gate::BucketAccess;
use cairn_gateway_data::DataKey;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::Keyring;

use super::bucket;

pub(crate) const KMS_DECRYPT: &str = "kms:Decrypt";
pub(crate) const KMS_GENERATE_DATA_KEY: &str = "kms:GenerateDataKey";

/// Decrypts an object's data key. For an SSE-C object, `customer_key` must be the client's key.
///
/// # Errors
/// `InvalidRequest` if the SSE-C key is wrong, missing or unexpected; `KMS.NotFoundException`; `AccessDenied` if a
/// policy denies `kms:Decrypt`.
pub(crate) async fn authorize_and_unseal(
    stored: &StoredEncryption,
    access: &BucketAccess,
    customer_key: Option<&CustomerKey>,
) -> Result<DataKey, S3Error> {
    authorize_key_use(&stored.by, access, KMS_DECRYPT)?;
    unseal_without_kms_authorization(stored, access, customer_key).await
}

/// Decrypts an object's data key for reading only the metadata, which S3 returns without `kms:Decrypt`.
pub(crate) async fn unseal_without_kms_authorization(
    stored: &StoredEncryption,
    access: &BucketAccess,
    customer_key: Option<&CustomerKey>,
) -> Result<DataKey, S3Error> {
    let keyring = match (&stored.by, customer_key) {
        (SealingKeyKind::Customer, None) => {
            return Err(S3Error::with_message(
                Code::InvalidRequest,
                "The object was stored using a form of Server Side Encryption. The correct parameters must be \
                 provided to retrieve the object.",
            ));
        }
        (SealingKeyKind::Customer, Some(customer_key)) => customer_key.keyring()?,
        (_, Some(_)) => return Err(not_applicable_error()),
        (key_kind, None) => obtain_unsealing_keyring(key_kind, access, stored.wrapped.as_deref()).await?,
    };
    stored.unseal_data_key(&keyring)
}

/// Checks that no policy of the caller denies this action on the SSE-KMS key that `key_kind` names. Other kinds of encryption
/// need no check.
///
/// # Errors
/// `AccessDenied`.
pub(crate) fn authorize_key_use(key_kind: &SealingKeyKind, access: &BucketAccess, action: &str) -> Result<(), S3Error> {
    match key_kind {
        SealingKeyKind::Named { id, .. } => access.check_kms_action_not_denied(action, id),
        SealingKeyKind::Bucket | SealingKeyKind::Customer | SealingKeyKind::Object { .. } => Ok(()),
    }
}

/// Returns the key that encrypts a new data key: the bucket's key or a named SSE-KMS key. A name in the operator's key
/// file takes precedence over the same name in the external key service.
///
/// # Errors
/// `KMS.NotFoundException`, `AccessDenied`; `ServiceUnavailable` if the master key or key service is unavailable.
pub(crate) async fn authorize_and_obtain_sealing_key(
    key_kind: &SealingKeyKind,
    access: &BucketAccess,
) -> Result<SealingKey, S3Error> {
    authorize_key_use(key_kind, access, KMS_GENERATE_DATA_KEY)?;
    let keys = &access.gateway().settings().named_keys;
    match (key_kind.kms_key_id().filter(|id| keys.find_file_key(id).is_none()), keys.service()) {
        (Some(id), Some(service)) => {
            Box::pin(service.generate_or_reuse_sealing_key(
                id,
                key_kind.uses_kms_bucket_key().then(|| access.loaded_bucket().entry.id),
            ))
            .await
        }
        _ => Ok(obtain_unsealing_keyring(key_kind, access, None).await?.into()),
    }
}

/// Returns the keyring that decrypts a data key that was encrypted with the key from [`authorize_and_obtain_sealing_key`].
async fn obtain_unsealing_keyring(
    key_kind: &SealingKeyKind,
    access: &BucketAccess,
    wrapped_key: Option<&str>,
) -> Result<Keyring, S3Error> {
    let keys = &access.gateway().settings().named_keys;
    match (key_kind.kms_key_id(), wrapped_key) {
        (None, _) => bucket::load_or_create_keyring(access).await,
        (Some(id), None) => keys.find_file_key(id).cloned().ok_or_else(|| kms_key_not_found(id)),
        (Some(id), Some(wrapped_key)) => {
            let service = keys.service().ok_or_else(|| kms_key_not_found(id))?;
            Box::pin(service.unwrap_key(id, wrapped_key, key_kind.uses_kms_bucket_key())).await
        }
    }
}

pub(crate) fn not_applicable_error() -> S3Error {
    S3Error::with_message(Code::InvalidRequest, "The encryption parameters are not applicable to this object.")
}
