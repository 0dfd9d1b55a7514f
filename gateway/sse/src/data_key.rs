//! Finds the keys that seal (encrypt) and open (decrypt) an object's data key, if the caller may use them.

use cairn_gateway_core::encryption::Customer;
use cairn_gateway_core::encryption::named::not_found;
use cairn_gateway_core::encryption::stored::{SealedBy, Sealer, StoredEncryption};
use cairn_gateway_core::gate::Access;
use cairn_gateway_data::DataKey;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::Keyring;

use super::bucket;

pub(crate) const DECRYPT: &str = "kms:Decrypt";
pub(crate) const GENERATE_DATA_KEY: &str = "kms:GenerateDataKey";

/// Decrypts an object's data key. For an SSE-C object, `customer` must be the client's key.
///
/// # Errors
/// `InvalidRequest` if the SSE-C key is wrong, missing or unexpected; `KMS.NotFoundException`; `AccessDenied` if a
/// policy denies `kms:Decrypt`.
pub(crate) async fn open(
    kept: &StoredEncryption,
    access: &Access,
    customer: Option<&Customer>,
) -> Result<DataKey, S3Error> {
    admit(&kept.by, access, DECRYPT)?;
    open_for_metadata(kept, access, customer).await
}

/// Decrypts an object's data key for reading only the metadata, which S3 returns without `kms:Decrypt`.
pub(crate) async fn open_for_metadata(
    kept: &StoredEncryption,
    access: &Access,
    customer: Option<&Customer>,
) -> Result<DataKey, S3Error> {
    let keyring = match (&kept.by, customer) {
        (SealedBy::Customer, None) => {
            return Err(S3Error::with(
                Code::InvalidRequest,
                "The object was stored using a form of Server Side Encryption. The correct parameters must be \
                 provided to retrieve the object.",
            ));
        }
        (SealedBy::Customer, Some(customer)) => customer.keyring()?,
        (_, Some(_)) => return Err(not_applicable()),
        (by, None) => keyring_of(by, access, kept.wrapped.as_deref()).await?,
    };
    kept.open_with_keyring(&keyring)
}

/// Checks that no policy of the caller denies this action on the SSE-KMS key that `by` names. Other kinds of encryption
/// need no check.
///
/// # Errors
/// `AccessDenied`.
pub(crate) fn admit(by: &SealedBy, access: &Access, action: &str) -> Result<(), S3Error> {
    match by {
        SealedBy::Named { id, .. } => access.admit_to_kms_key(action, id),
        SealedBy::Bucket | SealedBy::Customer | SealedBy::Object { .. } => Ok(()),
    }
}

/// Returns the key that encrypts a new data key: the bucket's key or a named SSE-KMS key. A name in the operator's key
/// file takes precedence over the same name in the external key service.
///
/// # Errors
/// `KMS.NotFoundException`, `AccessDenied`; `ServiceUnavailable` if the master key or key service is unavailable.
pub(crate) async fn sealer(by: &SealedBy, access: &Access) -> Result<Sealer, S3Error> {
    admit(by, access, GENERATE_DATA_KEY)?;
    let keys = &access.gateway().settings().named_keys;
    match (by.named().filter(|id| keys.find(id).is_none()), keys.service()) {
        (Some(id), Some(service)) => {
            Box::pin(service.generate(id, by.is_bucket_key().then(|| access.found().entry.id))).await
        }
        _ => Ok(keyring_of(by, access, None).await?.into()),
    }
}

/// Returns the keyring that decrypts a data key that was encrypted with the key from [`sealer`].
async fn keyring_of(by: &SealedBy, access: &Access, wrapped: Option<&str>) -> Result<Keyring, S3Error> {
    let keys = &access.gateway().settings().named_keys;
    match (by.named(), wrapped) {
        (None, _) => bucket::keyring(access).await,
        (Some(id), None) => keys.find(id).cloned().ok_or_else(|| not_found(id)),
        (Some(id), Some(wrapped)) => {
            let service = keys.service().ok_or_else(|| not_found(id))?;
            Box::pin(service.open(id, wrapped, by.is_bucket_key())).await
        }
    }
}

pub(crate) fn not_applicable() -> S3Error {
    S3Error::with(Code::InvalidRequest, "The encryption parameters are not applicable to this object.")
}
