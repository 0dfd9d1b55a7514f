//! The users, IAM groups, roles, policies, access keys and snapshots that a request acts on, as the `target_` fields of
//! its audit line.
//!
//! A denied request has these fields too, unless it was rejected before the body with the names was read. For new
//! temporary credentials, `target_access_key` is the `access_key` of their later requests.
//!
//! A request on a bucket's history has its prefix or key in `key`. A restore or rewind adds a line for each key that it
//! changes or fails to change, and a fork adds one for each key that fails. A read of a snapshot has `BUCKET_at_NAME`
//! in `bucket`.

use cairn_gateway_protocol::params::Params;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::Holder;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::Entity;

use super::Trail;
use crate::identity::key_owner;

/// The kind of thing that a request acts on.
#[derive(Debug, Clone, Copy)]
pub enum Subject {
    User,
    Group,
    Role,
    Policy,
    Provider,
    /// The name of a role session or of a federated user.
    Session,
    /// An access key. It is recorded only if it exists or is being created, because an unknown value may be a secret
    /// that the client sent by mistake.
    AccessKey,
    /// A snapshot, or a time in a bucket's history window.
    Snapshot,
    /// A snapshot schedule.
    Schedule,
    /// The bucket that a fork creates.
    Bucket,
}

impl Subject {
    pub const ALL: [Self; 10] = [
        Self::User,
        Self::Group,
        Self::Role,
        Self::Session,
        Self::Policy,
        Self::Provider,
        Self::AccessKey,
        Self::Snapshot,
        Self::Schedule,
        Self::Bucket,
    ];

    /// Returns the name of the audit line's JSON field for this kind of subject.
    pub fn field(self) -> &'static str {
        match self {
            Self::User => "target_user",
            Self::Group => "target_group",
            Self::Role => "target_role",
            Self::Policy => "target_policy",
            Self::Provider => "target_provider",
            Self::Session => "target_session",
            Self::AccessKey => "target_access_key",
            Self::Snapshot => "target_snapshot",
            Self::Schedule => "target_schedule",
            Self::Bucket => "target_bucket",
        }
    }
}

/// The parameters of IAM and STS that hold a name, or an ARN that ends with one.
const PARAMETERS: &[(&str, Subject)] = &[
    ("UserName", Subject::User),
    ("NewUserName", Subject::User),
    ("PolicySourceArn", Subject::User),
    ("GroupName", Subject::Group),
    ("NewGroupName", Subject::Group),
    ("RoleName", Subject::Role),
    ("RoleArn", Subject::Role),
    ("RoleSessionName", Subject::Session),
    ("Name", Subject::Session),
    ("PolicyName", Subject::Policy),
    ("PolicyArn", Subject::Policy),
];

impl Trail {
    /// Records the identities that an IAM or STS call names. Runs before authorization, so that the audit lines of
    /// denied calls name the identities too.
    pub fn iam_parameters(&self, params: &Params) {
        self.clear_subjects();
        for (parameter, subject) in PARAMETERS {
            let value = params.get(parameter).unwrap_or_default();
            let name = if parameter.ends_with("Arn") { value.rsplit('/').next().unwrap_or(value) } else { value };
            self.subject(*subject, name);
        }
        let by_arn = params.get("OpenIDConnectProviderArn").and_then(|arn| arn.split_once(":oidc-provider/"));
        let by_url = params.get("Url").and_then(|url| url.split_once("://"));
        // A URL that is going to be refused may have a password or a query in it.
        if let Some((_, name)) = by_arn.or(by_url).filter(|(_, name)| !name.contains(['@', '?'])) {
            self.subject(Subject::Provider, name);
        }
    }

    /// Records, for the audit line, the identities and policies that a command changes. `table` is needed only to find
    /// an access key's user.
    pub fn command(&self, table: &UserTable, command: &RootCommand) {
        match command {
            RootCommand::AddUser { user } => self.subject(Subject::User, &user.name),
            RootCommand::RemoveUser { name } | RootCommand::SetUserDisabled { user: name, .. } => {
                self.subject(Subject::User, name);
            }
            RootCommand::AddKey { key } | RootCommand::CreateKey { key } => {
                let user = table.users.iter().find(|user| user.id == key.user);
                self.subject(Subject::User, user.map_or("", |user| &user.name));
                self.subject(Subject::AccessKey, &key.access_key);
            }
            RootCommand::ChangeKey { access_key, .. }
            | RootCommand::SetSecret { access_key, .. }
            | RootCommand::RemoveKey { access_key } => self.existing_key(table, access_key),
            RootCommand::PutGroup { name }
            | RootCommand::RemoveGroup { name }
            | RootCommand::SetGroupDisabled { group: name, .. } => self.subject(Subject::Group, name),
            RootCommand::SetMember { group, user, .. } => {
                self.subject(Subject::Group, group);
                self.subject(Subject::User, user);
            }
            RootCommand::PutPolicy { name, .. } | RootCommand::RemovePolicy { name } => {
                self.subject(Subject::Policy, name);
            }
            RootCommand::Attach { holder, policy, .. } | RootCommand::SetInline { holder, name: policy, .. } => {
                match holder {
                    Holder::User(name) => self.subject(Subject::User, name),
                    Holder::Group(name) => self.subject(Subject::Group, name),
                    Holder::Role(name) => self.subject(Subject::Role, name),
                }
                self.subject(Subject::Policy, policy);
            }
            RootCommand::Rename { entity, name, new_name, .. } => {
                let subject = if *entity == Entity::User { Subject::User } else { Subject::Group };
                self.subject(subject, name);
                self.subject(subject, new_name.as_deref().unwrap_or_default());
            }
            _ => {}
        }
    }

    /// Records an access key and its user as subjects of the request, if the access key exists.
    pub fn existing_key(&self, table: &UserTable, access_key: &str) {
        if let Some(user) = key_owner(table, access_key) {
            self.subject(Subject::User, &user.name);
            self.subject(Subject::AccessKey, access_key);
        }
    }
}
