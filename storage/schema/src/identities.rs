//! Database keys of IAM data: rights, access keys, IAM groups, roles, policies and providers.

use cairn_storage_api::meta::record::IamEntityKind;
use cairn_storage_base::types::UserId;

use super::{DbKey, KEY_END, KEY_PREFIX_LEN, KeyBuilder, KeyRange, MetaTable, escape_key};

/// A user, IAM group or role that policies are attached to.
#[derive(Debug, Clone, Copy)]
pub enum PolicyHolderId<'a> {
    User(UserId),
    Group(&'a str),
    Role(&'a str),
}

impl KeyBuilder {
    pub fn users(&self) -> KeyRange {
        self.table_range(MetaTable::User, &[])
    }

    pub fn user_rights(&self, user: UserId) -> DbKey {
        self.table_key(MetaTable::Rights, &[&user.0])
    }

    pub fn all_rights(&self) -> KeyRange {
        self.table_range(MetaTable::Rights, &[])
    }

    pub fn access_key_record_key(&self, access_key: &str) -> DbKey {
        self.table_key(MetaTable::AccessKey, &[access_key.as_bytes()])
    }

    pub fn access_keys(&self) -> KeyRange {
        self.table_range(MetaTable::AccessKey, &[])
    }

    /// Index entry for an additional access key of a user.
    pub fn access_key_by_user(&self, user: UserId, access_key: &str) -> DbKey {
        self.table_key(MetaTable::AccessKeyByUser, &[&user.0, access_key.as_bytes()])
    }

    pub fn access_keys_of(&self, user: UserId) -> KeyRange {
        self.table_range(MetaTable::AccessKeyByUser, &[&user.0])
    }

    pub fn iam_group(&self, name: &str) -> DbKey {
        self.table_key(MetaTable::UserGroup, &[name.as_bytes()])
    }

    pub fn iam_groups(&self) -> KeyRange {
        self.table_range(MetaTable::UserGroup, &[])
    }

    /// Index entry for a user's membership in an IAM group. The group's record lists the members.
    pub fn group_by_member_key(&self, user: UserId, group: &str) -> DbKey {
        self.table_key(MetaTable::GroupByMember, &[&user.0, group.as_bytes()])
    }

    pub fn memberships_of(&self, user: UserId) -> KeyRange {
        self.table_range(MetaTable::GroupByMember, &[&user.0])
    }

    pub fn role(&self, name: &str) -> DbKey {
        self.table_key(MetaTable::Role, &[name.as_bytes()])
    }

    pub fn roles(&self) -> KeyRange {
        self.table_range(MetaTable::Role, &[])
    }

    pub fn provider(&self, name: &str) -> DbKey {
        self.table_key(MetaTable::Provider, &[name.as_bytes()])
    }

    pub fn providers(&self) -> KeyRange {
        self.table_range(MetaTable::Provider, &[])
    }

    pub fn policy(&self, name: &str) -> DbKey {
        self.table_key(MetaTable::Policy, &[name.as_bytes()])
    }

    pub fn policies(&self) -> KeyRange {
        self.table_range(MetaTable::Policy, &[])
    }

    /// Index entry for the attachment of a policy to a user, IAM group or role, whose own record lists its policies.
    pub fn attachment(&self, policy: &str, holder: PolicyHolderId<'_>) -> DbKey {
        let policy = escape_key(policy.as_bytes());
        let (kind, holder) = match &holder {
            PolicyHolderId::User(user) => (0, &user.0[..]),
            PolicyHolderId::Group(name) => (1, name.as_bytes()),
            PolicyHolderId::Role(name) => (2, name.as_bytes()),
        };
        self.table_key(MetaTable::Attachment, &[&policy, &KEY_END, &[kind], holder])
    }

    pub fn attachments_of(&self, policy: &str) -> KeyRange {
        self.table_range(MetaTable::Attachment, &[&escape_key(policy.as_bytes()), &KEY_END])
    }

    pub fn entity_details(&self, entity: IamEntityKind, name: &str) -> DbKey {
        self.table_key(MetaTable::Details, &[&[entity as u8], name.as_bytes()])
    }

    pub fn all_entity_details(&self) -> KeyRange {
        self.table_range(MetaTable::Details, &[])
    }

    pub fn identity_totals(&self) -> DbKey {
        self.table_key(MetaTable::IdentityTotals, &[])
    }
}

/// Extracts the user id from a database key of the `Rights` table.
pub fn parse_user_id(raw: &[u8]) -> Option<UserId> {
    Some(UserId(raw.get(KEY_PREFIX_LEN + 1..)?.try_into().ok()?))
}
