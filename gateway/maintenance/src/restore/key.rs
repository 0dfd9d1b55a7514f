//! Carries a backup's master key from `cairn restore` to the cluster, unreadable for anyone who records the requests.
//!
//! The gateway chooses a random key and sends it sealed to the client's ephemeral key. The client seals the master key
//! under it. The gateway keeps no state: it also sends its choice sealed under its own master key, as a ticket.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::transport::{EphemeralKeyPair, seal_to_public_key};
use cairn_storage_api::seal::{Keyring, PortableKey, SealError};
use zeroize::Zeroizing;

use super::wire::{AgreedKey, KeyAgreementRequest, SealedBackupKey};

/// The purposes (associated data) of the ticket and of the wrapped master key.
const TICKET_PURPOSE: &str = "transport key of a restore";
const WRAPPED_KEY_PURPOSE: &str = "master key of a backup";

pub fn generate_sealed_transport_key(keyring: &Keyring, request: &KeyAgreementRequest) -> Result<AgreedKey, S3Error> {
    let transport_key = Zeroizing::new(rand::random::<[u8; 32]>());
    let (public_key, sealed) = seal_to_public_key(&request.public_key, &*transport_key)
        .map_err(|_| S3Error::with_message(Code::InvalidArgument, "The public key is not a valid X25519 key."))?;
    let ticket = keyring.seal(TICKET_PURPOSE, &*transport_key).map_err(|error| {
        S3Error::with_message(Code::ServiceUnavailable, format!("The master key cannot be used: {error}."))
    })?;
    Ok(AgreedKey { public_key, sealed, ticket })
}

/// Seals a backup's master key for the cluster that sent `agreed` in response to the public key of `receiver`.
///
/// # Errors
/// `agreed` was not sealed to `receiver`.
pub fn wrap_master_key(
    receiver: EphemeralKeyPair,
    agreed: AgreedKey,
    key: &PortableKey,
) -> Result<SealedBackupKey, SealError> {
    let secret = receiver.unseal(&agreed.public_key, &agreed.sealed)?;
    let sealed = Keyring::from_raw_keys([&secret[..]])?.seal(WRAPPED_KEY_PURPOSE, &key.to_bytes())?;
    Ok(SealedBackupKey { ticket: agreed.ticket, sealed })
}

/// Returns `keyring` with the wrapped master key added.
pub fn keyring_with_wrapped_key(keyring: &Keyring, wrapped: &SealedBackupKey) -> Result<Keyring, SealError> {
    let secret = keyring.unseal(TICKET_PURPOSE, &wrapped.ticket)?;
    let key = Keyring::from_raw_keys([&secret[..]])?.unseal(WRAPPED_KEY_PURPOSE, &wrapped.sealed)?;
    keyring.with_portable_key(&PortableKey::from_bytes(&key).ok_or(SealError::Damaged)?)
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::cluster::ClusterSecret;

    use super::*;

    #[test]
    fn only_the_cluster_that_agreed_on_the_key_can_unwrap_the_master_key() {
        let [old, new, other] =
            [(); 3].map(|()| Keyring::default().with_cluster_keys(&ClusterSecret::random()).unwrap());
        let stored = old.seal("", b"secret").unwrap();
        let receiver = EphemeralKeyPair::new().unwrap();
        let agreed =
            generate_sealed_transport_key(&new, &KeyAgreementRequest { public_key: receiver.public_key() }).unwrap();
        let wrapped = wrap_master_key(receiver, agreed, &old.portable_key().unwrap()).unwrap();

        assert_eq!(*keyring_with_wrapped_key(&new, &wrapped).unwrap().unseal("", &stored).unwrap(), b"secret");
        assert_eq!(keyring_with_wrapped_key(&other, &wrapped).unwrap_err(), SealError::OtherKey);
        assert!(generate_sealed_transport_key(&new, &KeyAgreementRequest { public_key: vec![1, 2, 3] }).is_err());
    }
}
