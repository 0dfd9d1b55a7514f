//! Database keys of IAM data: rights, access keys, IAM groups, roles, policies and providers.

use cairn_storage_api::meta::record::Entity;
use cairn_storage_base::types::UserId;

use super::{KEY_END, Key, KeyRange, Keys, PREFIX_LEN, Table, escaped};

/// A user, IAM group or role that policies are attached to.
#[derive(Debug, Clone, Copy)]
pub enum HolderId<'a> {
    User(UserId),
    Group(&'a str),
    Role(&'a str),
}

impl Keys {
    pub fn users(&self) -> KeyRange {
        self.table(Table::User, &[])
    }

    pub fn rights(&self, user: UserId) -> Key {
        self.general(Table::Rights, &[&user.0])
    }

    pub fn all_rights(&self) -> KeyRange {
        self.table(Table::Rights, &[])
    }

    pub fn access_key(&self, access_key: &str) -> Key {
        self.general(Table::AccessKey, &[access_key.as_bytes()])
    }

    pub fn access_keys(&self) -> KeyRange {
        self.table(Table::AccessKey, &[])
    }

    /// Index entry for an additional access key of a user.
    pub fn access_key_by_user(&self, user: UserId, access_key: &str) -> Key {
        self.general(Table::AccessKeyByUser, &[&user.0, access_key.as_bytes()])
    }

    pub fn access_keys_of(&self, user: UserId) -> KeyRange {
        self.table(Table::AccessKeyByUser, &[&user.0])
    }

    pub fn user_group(&self, name: &str) -> Key {
        self.general(Table::UserGroup, &[name.as_bytes()])
    }

    pub fn user_groups(&self) -> KeyRange {
        self.table(Table::UserGroup, &[])
    }

    /// Index entry for a user's membership in an IAM group. The group's record lists the members.
    pub fn group_by_member(&self, user: UserId, group: &str) -> Key {
        self.general(Table::GroupByMember, &[&user.0, group.as_bytes()])
    }

    pub fn groups_of(&self, user: UserId) -> KeyRange {
        self.table(Table::GroupByMember, &[&user.0])
    }

    pub fn role(&self, name: &str) -> Key {
        self.general(Table::Role, &[name.as_bytes()])
    }

    pub fn roles(&self) -> KeyRange {
        self.table(Table::Role, &[])
    }

    pub fn provider(&self, name: &str) -> Key {
        self.general(Table::Provider, &[name.as_bytes()])
    }

    pub fn providers(&self) -> KeyRange {
        self.table(Table::Provider, &[])
    }

    pub fn policy(&self, name: &str) -> Key {
        self.general(Table::Policy, &[name.as_bytes()])
    }

    pub fn policies(&self) -> KeyRange {
        self.table(Table::Policy, &[])
    }

    /// Index entry for the attachment of a policy to a user, IAM group or role, whose own record lists its policies.
    pub fn attachment(&self, policy: &str, holder: HolderId<'_>) -> Key {
        let policy = escaped(policy.as_bytes());
        let (kind, holder) = match &holder {
            HolderId::User(user) => (0, &user.0[..]),
            HolderId::Group(name) => (1, name.as_bytes()),
            HolderId::Role(name) => (2, name.as_bytes()),
        };
        self.general(Table::Attachment, &[&policy, &KEY_END, &[kind], holder])
    }

    pub fn attachments_of(&self, policy: &str) -> KeyRange {
        self.table(Table::Attachment, &[&escaped(policy.as_bytes()), &KEY_END])
    }

    pub fn details(&self, entity: Entity, name: &str) -> Key {
        self.general(Table::Details, &[&[entity as u8], name.as_bytes()])
    }

    pub fn all_details(&self) -> KeyRange {
        self.table(Table::Details, &[])
    }

    pub fn identity_totals(&self) -> Key {
        self.general(Table::IdentityTotals, &[])
    }
}

/// Extracts the user id from a database key of the `Rights` table.
pub fn user_in(raw: &[u8]) -> Option<UserId> {
    Some(UserId(raw.get(PREFIX_LEN + 1..)?.try_into().ok()?))
}
