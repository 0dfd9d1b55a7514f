//! How policies name the keys of SSE-KMS.
//!
//! A KMS key has one name and many ids: `NAME`, `alias/NAME`, `key/NAME`, and ARNs in any region and account that end
//! with one of these. A policy that names a key by one id applies to all of them, so that no spelling avoids a Deny.
//!
//! Reading an object's bytes, checksums or annotations, listing parts and completing an upload are checked against
//! `kms:Decrypt`. Creating an object or an upload is checked against `kms:GenerateDataKey`, also under a bucket's
//! default encryption. Adding a part, appending and writing an annotation are checked against both.
//! `UpdateObjectEncryption` checks `kms:Decrypt` and `kms:ReEncryptFrom` on the old key, and `kms:GenerateDataKey`,
//! `kms:Encrypt` and `kms:ReEncryptTo` on the new one. Without `--kms-key-file`, a request that names no key is checked
//! against `alias/aws/s3`.

/// The condition key that holds the id of a KMS key.
pub(crate) const KEY_ID_CONDITION: &str = "s3:x-amz-server-side-encryption-aws-kms-key-id";

const KMS_ARN_PREFIX: &str = "arn:aws:kms:";

/// The start of the resource ARN on which a `kms:` action is evaluated. The KMS key's name follows it.
pub(crate) const KEY_RESOURCE_PREFIX: &str = "arn:aws:kms:::key/";

/// Extracts a KMS key's name from any form of its id.
pub fn kms_key_name(id: &str) -> &str {
    // Region and account, or MinIO's form without them.
    let rest = id.strip_prefix(KMS_ARN_PREFIX).and_then(|rest| rest.rsplit(':').next()).unwrap_or(id);
    rest.strip_prefix("alias/").or(rest.strip_prefix("key/")).unwrap_or(rest)
}

/// Returns the resource ARN on which `kms:` actions for this KMS key are evaluated.
pub fn kms_key_arn(id: &str) -> String {
    [KEY_RESOURCE_PREFIX, kms_key_name(id)].concat()
}

/// Returns a KMS key id as policy conditions see it. An ARN that could hold a decoy name before the real one is reduced
/// to the real name, because a wildcard could otherwise match the decoy.
pub fn key_id_for_conditions(id: &str) -> &str {
    let head = id.strip_prefix(KMS_ARN_PREFIX).and_then(|rest| rest.rsplit_once(':')).map_or("", |(head, _)| head);
    if head.contains('/') || head.matches(':').count() > 1 { kms_key_name(id) } else { id }
}

/// Converts a policy's pattern for KMS key ids into a pattern for key names. Colons inside variables do not count as
/// ARN separators.
pub(crate) fn to_name_pattern(pattern: &str) -> String {
    let (fixed, rest) = pattern.split_at(pattern.find("${").unwrap_or(pattern.len()));
    [kms_key_name(fixed), rest].concat()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_pattern_for_ids_becomes_one_for_names() {
        for (pattern, name) in [
            ("hr", "hr"),
            ("alias/hr", "hr"),
            ("arn:aws:kms:*:*:key/app-*", "app-*"),
            ("arn:aws:kms:eu-west-1:111122223333:key/${aws:username}", "${aws:username}"),
        ] {
            assert_eq!(to_name_pattern(pattern), name);
        }
    }

    #[test]
    fn a_decoy_name_in_an_arn_is_hidden_from_conditions() {
        for id in ["hr", "alias/hr", "arn:aws:kms:hr", "arn:aws:kms:us-east-1:000000000000:key/hr"] {
            assert_eq!(key_id_for_conditions(id), id);
        }
        for id in ["arn:aws:kms:r:1:key/app-1:hr", "arn:aws:kms:r:1:app-1:hr", "arn:aws:kms:key/app-1:hr"] {
            assert_eq!(key_id_for_conditions(id), "hr");
        }
    }
}
