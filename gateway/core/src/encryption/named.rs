//! Named SSE-KMS keys, which the operator provides in a file or through a key service.

use std::sync::Arc;

use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_api::seal::{Keyring, MIN_MASTER_KEY_LEN, SealError};

use super::service::KeyService;
use cairn_gateway_policy::kms_key_name;

#[derive(Debug, thiserror::Error)]
pub enum KmsKeyFileError {
    #[error(
        "line {0} is not of the form NAME:KEY, with a name of letters, digits and `-_./` that does not begin with `alias/` or `key/`"
    )]
    NoName(usize),
    #[error("line {0}: {1}")]
    Key(usize, SealError),
}

/// The operator's SSE-KMS keys by name; empty by default. Cheap to clone. The `Debug` output contains no key material.
#[derive(Debug, Clone, Default)]
pub struct KmsKeys {
    file_keys: Arc<[(String, Keyring)]>,
    service: Option<Arc<KeyService>>,
}

impl KmsKeys {
    /// Parses lines of the form `NAME:KEY`, ignoring empty lines. If a name has several keys, the first encrypts new
    /// data keys, and any of them can decrypt a stored data key. The first name is the default key.
    ///
    /// # Errors
    /// Reports the number of the first invalid line, and never any key material.
    pub fn parse(text: &str) -> Result<Self, KmsKeyFileError> {
        let mut keys: Vec<(String, Vec<&str>)> = Vec::new();
        for (line_number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            let (name, key) = line.split_once(':').ok_or(KmsKeyFileError::NoName(line_number))?;
            let name = name.trim();
            let key = key.trim();
            let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_./".contains(character);
            // A name with one of these prefixes would resolve to a different key.
            let has_reserved_prefix = ["alias/", "key/"].iter().any(|start| name.starts_with(start));
            if name.is_empty() || name.len() > 128 || !name.chars().all(is_allowed) || has_reserved_prefix {
                return Err(KmsKeyFileError::NoName(line_number));
            }
            if key.len() < MIN_MASTER_KEY_LEN {
                return Err(KmsKeyFileError::Key(line_number, SealError::KeyTooShort));
            }
            match keys.iter_mut().find(|(existing, _)| existing == name) {
                Some((_, keys)) => keys.push(key),
                None => keys.push((name.to_owned(), vec![key])),
            }
        }
        let keyrings = keys.into_iter().map(|(name, keys)| match Keyring::new(keys) {
            Ok(ring) => Ok((name, ring)),
            Err(error) => Err(KmsKeyFileError::Key(0, error)),
        });
        Ok(Self { file_keys: keyrings.collect::<Result<_, _>>()?, service: None })
    }

    /// Uses the key service for all key names that are not in the key file.
    pub fn with_service(self, service: KeyService) -> Self {
        Self { service: Some(Arc::new(service)), ..self }
    }

    pub fn service(&self) -> Option<&KeyService> {
        self.service.as_deref()
    }

    /// Returns the keys that the key file has for a KMS key id, if any.
    pub fn find_file_key(&self, id: &str) -> Option<&Keyring> {
        self.file_keys.iter().find(|(name, _)| name == kms_key_name(id)).map(|(_, key)| key)
    }

    /// Returns the name of the default key, which is used when a request names none.
    pub fn default_key_name(&self) -> Option<&str> {
        self.file_keys.first().map(|(name, _)| name.as_str())
    }
}

pub fn kms_key_not_found(id: &str) -> S3Error {
    S3Error::from(Code::KMSNotFoundException).with_detail("KeyId", id)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn keys_are_found_by_name_alias_and_arn() {
        let keys =
            KmsKeys::parse("one: the first key of all\n\ntwo:the second key of all\none:an old key of one\n").unwrap();
        assert_eq!((keys.default_key_name(), KmsKeys::default().default_key_name()), (Some("one"), None));
        let two = keys.find_file_key("two").unwrap().seal("", b"x").unwrap();
        for id in
            ["alias/two", "arn:aws:kms:us-east-1:000000000000:key/two", "arn:aws:kms:::alias/two", "arn:aws:kms:two"]
        {
            assert_eq!(keys.find_file_key(id).unwrap().seal("", b"x").unwrap(), two, "{id}");
            assert_eq!(kms_key_name(id), "two");
        }
        for id in ["three", "", "arn:aws:kms:", "twoo", "key/key/two"] {
            assert!(keys.find_file_key(id).is_none(), "{id}");
        }
        let old = Keyring::new(["an old key of one"]).unwrap().seal("", b"x").unwrap();
        assert_eq!(*keys.find_file_key("one").unwrap().unseal("", &old).unwrap(), b"x");
    }

    #[test]
    fn an_invalid_line_is_reported_by_number_only() {
        for (text, line) in [
            ("the secret of all", 1),
            ("a:the secret of all\n:the secret of all", 2),
            ("\na b:the secret", 2),
            ("alias/a:the secret", 1),
        ] {
            let message = KmsKeys::parse(text).unwrap_err().to_string();
            assert!(message.contains(&format!("line {line}")) && !message.contains("secret"), "{message}");
        }
        assert!(KmsKeys::parse("a:short").unwrap_err().to_string().contains("16"));
    }
}
