//! IAM's rule for the names of groups, roles and policies, and the encoding of other systems' names.

/// The maximum length of a name, in bytes.
pub const MAX_ENTITY_NAME_LEN: usize = 128;

pub fn is_valid_entity_name(name: &str) -> bool {
    (1..=MAX_ENTITY_NAME_LEN).contains(&name.len()) && name.bytes().all(is_allowed_in_name)
}

fn is_allowed_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte)
}

/// Encodes a name from MinIO, an LDAP directory or an identity provider. The result may be too long.
///
/// A space becomes `+`, and any other byte that a name cannot contain becomes `=` and two hexadecimal digits. Replacing
/// them all with `-` would give groups with non-Latin names the same policy, and give groups existing policies.
pub fn escape_entity_name(name: &str) -> String {
    let escape = |byte: u8| match byte {
        b' ' => "+".to_owned(),
        byte if is_allowed_in_name(byte) => char::from(byte).to_string(),
        byte => format!("={byte:02X}"),
    };
    name.bytes().map(escape).collect()
}
