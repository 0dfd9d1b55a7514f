//! Creates the records and the keys of new users.

use cairn_gateway_admin_types::identities::NewUser;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::meta::record::UserRecord;
use cairn_storage_base::types::{UserId, now_ms};
use rand::Rng;

use super::{is_usable_access_key, new_policy_only_id};

/// Maximum length of a user name, in bytes.
const MAX_NAME_LEN: usize = 64;

const ACCESS_KEY_LEN: usize = 20;

const SECRET_KEY_LEN: usize = 40;

/// Builds a user with random keys. Returns `InvalidArgument` for an invalid name or display name.
pub fn new_user_with_random_keys(request: NewUser) -> Result<UserRecord, S3Error> {
    let name = validate_user_name(&request.name)?;
    let display_name = request.display_name.unwrap_or_else(|| name.clone());
    if display_name.len() > 4 * MAX_NAME_LEN || display_name.chars().any(char::is_control) {
        return Err(S3Error::with_message(
            Code::InvalidArgument,
            "The display name is too long or has control characters. The limit is 256 bytes.",
        ));
    }
    let (access_key, secret_key) = generate_key_pair();
    let id = if request.needs_policy { new_policy_only_id() } else { UserId::random() };
    Ok(UserRecord { id, name, display_name, access_key, secret_key, root: false, created_ms: now_ms() })
}

/// Builds a user as MinIO has them: its name is its access key, and it has only the rights that policies give. Its
/// secret is random. Returns `InvalidArgument` if the name cannot be an access key.
pub fn new_minio_user(name: &str) -> Result<UserRecord, S3Error> {
    if name.is_empty() || !is_usable_access_key(name) {
        return Err(S3Error::with_message(Code::InvalidArgument, "The user name cannot be an access key."));
    }
    let [name, display_name, access_key] = [name; 3].map(str::to_owned);
    let (_, secret_key) = generate_key_pair();
    let id = new_policy_only_id();
    Ok(UserRecord { id, name, display_name, access_key, secret_key, root: false, created_ms: now_ms() })
}

/// Validates the name of a new or renamed user.
pub fn validate_user_name(name: &str) -> Result<String, S3Error> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'@' | b'+' | b'=');
    if name.is_empty() || name.len() > MAX_NAME_LEN || !name.bytes().all(is_allowed) {
        let message = "A user name must have 1 to 64 characters, using only letters, digits and -_.@+=.";
        return Err(S3Error::with_message(Code::InvalidArgument, message));
    }
    Ok(name.to_owned())
}

/// Generates an access key and its secret.
pub fn generate_key_pair() -> (String, String) {
    (
        random_text(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789", ACCESS_KEY_LEN),
        random_text(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789", SECRET_KEY_LEN),
    )
}

/// Returns `len` random characters from `alphabet`. The thread-local generator is cryptographically secure, and is
/// seeded by the operating system.
fn random_text(alphabet: &[u8], len: usize) -> String {
    let mut rng = rand::rng();
    (0..len).map(|_| char::from(alphabet[rng.random_range(0..alphabet.len())])).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    fn user_request(name: &str) -> NewUser {
        NewUser { name: name.to_owned(), ..NewUser::default() }
    }

    #[test]
    fn a_new_user_has_unique_keys_and_is_not_root() {
        let first = new_user_with_random_keys(user_request("anna")).unwrap();
        let second = new_user_with_random_keys(user_request("anna")).unwrap();
        assert_ne!((first.id, &first.access_key), (second.id, &second.access_key));
        assert_ne!(first.secret_key, second.secret_key);
        assert_eq!((first.access_key.len(), first.secret_key.len()), (20, 40));
        assert!(first.access_key.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit()));
        assert_eq!((first.display_name.as_str(), first.root), ("anna", false));
    }

    #[test]
    fn invalid_names_are_rejected() {
        for name in ["", "a b", "a/b", "ü", &"x".repeat(65)] {
            assert!(new_user_with_random_keys(user_request(name)).is_err(), "{name}");
        }
        let display_name = Some("Anna\n".to_owned());
        assert!(
            new_user_with_random_keys(NewUser { name: "anna".to_owned(), display_name, needs_policy: false }).is_err()
        );
    }
}
