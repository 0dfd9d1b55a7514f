//! The stored forms of an IAM group.

use cairn_storage_api::meta::record::IamGroup;
use cairn_storage_base::types::{UnixMillis, UserId};

use super::{StoredValue, decode_exact};

/// Format version 1, from before groups could be disabled: name, creation time, members, attached and inline policies.
type GroupV1 = (String, UnixMillis, Vec<UserId>, Vec<String>, Vec<(String, String)>);

impl StoredValue for IamGroup {
    const TYPE_NAME: &'static str = "group of users";
    const VERSION: u8 = 2;

    fn write(&self, out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        postcard::to_extend(self, out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        match version {
            1 => decode_exact::<GroupV1>(bytes).map(|(name, created_ms, members, policies, inline)| Self {
                name,
                created_ms,
                members,
                policies,
                inline,
                disabled: false,
            }),
            2 => decode_exact(bytes),
            _ => None,
        }
    }
}
