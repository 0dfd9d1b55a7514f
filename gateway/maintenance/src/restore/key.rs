//! Carries a backup's master key from `cairn restore` to the cluster, unreadable for anyone who records the requests.
//!
//! The gateway chooses a random key and sends it sealed to the client's ephemeral key. The client seals the master key
//! under it. The gateway keeps no state: it also sends its choice sealed under its own master key, as a ticket.

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::transport::{Receiver, seal_to};
use cairn_storage_api::seal::{Keyring, PortableKey, SealError};
use zeroize::Zeroizing;

use super::wire::{AgreedKey, KeyRequest, WrappedKey};

/// The purposes (associated data) of the ticket and of the wrapped master key.
const TICKET: &str = "transport key of a restore";
const WRAPPED: &str = "master key of a backup";

pub fn agree(keyring: &Keyring, request: &KeyRequest) -> Result<AgreedKey, S3Error> {
    let agreed = Zeroizing::new(rand::random::<[u8; 32]>());
    let (public_key, sealed) = seal_to(&request.public_key, &*agreed)
        .map_err(|_| S3Error::with(Code::InvalidArgument, "The public key is not a valid X25519 key."))?;
    let ticket = keyring
        .seal(TICKET, &*agreed)
        .map_err(|error| S3Error::with(Code::ServiceUnavailable, format!("The master key cannot be used: {error}.")))?;
    Ok(AgreedKey { public_key, sealed, ticket })
}

/// Seals a backup's master key for the cluster that sent `agreed` in response to the public key of `receiver`.
///
/// # Errors
/// `agreed` was not sealed to `receiver`.
pub fn wrap(receiver: Receiver, agreed: AgreedKey, key: &PortableKey) -> Result<WrappedKey, SealError> {
    let secret = receiver.open(&agreed.public_key, &agreed.sealed)?;
    let sealed = Keyring::of_secrets([&secret[..]])?.seal(WRAPPED, &key.to_bytes())?;
    Ok(WrappedKey { ticket: agreed.ticket, sealed })
}

/// Returns `keyring` with the wrapped master key added.
pub fn unwrap_into(keyring: &Keyring, wrapped: &WrappedKey) -> Result<Keyring, SealError> {
    let secret = keyring.open(TICKET, &wrapped.ticket)?;
    let key = Keyring::of_secrets([&secret[..]])?.open(WRAPPED, &wrapped.sealed)?;
    keyring.with_portable_key(&PortableKey::from_bytes(&key).ok_or(SealError::Damaged)?)
}

#[cfg(test)]
mod tests {
    use cairn_storage_api::cluster::Secret;

    use super::*;

    #[test]
    fn only_the_cluster_that_agreed_on_the_key_can_unwrap_the_master_key() {
        let [old, new, other] = [(); 3].map(|()| Keyring::default().with_that_of_cluster(&Secret::random()).unwrap());
        let stored = old.seal("", b"secret").unwrap();
        let receiver = Receiver::new().unwrap();
        let agreed = agree(&new, &KeyRequest { public_key: receiver.public_key() }).unwrap();
        let wrapped = wrap(receiver, agreed, &old.portable_key().unwrap()).unwrap();

        assert_eq!(*unwrap_into(&new, &wrapped).unwrap().open("", &stored).unwrap(), b"secret");
        assert_eq!(unwrap_into(&other, &wrapped).unwrap_err(), SealError::OtherKey);
        assert!(agree(&new, &KeyRequest { public_key: vec![1, 2, 3] }).is_err());
    }
}
