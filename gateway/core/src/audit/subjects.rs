//! The users, IAM groups, roles, policies, access keys and snapshots that a request acts on, as the `target_` fields of
//! its audit line.
//!
//! A denied request has these fields too, unless it was rejected before the body with the names was read. For new
//! temporary credentials, `target_access_key` is the `access_key` of their later requests.
//!
//! A request on a bucket's history has its prefix or key in `key`. A restore or rewind adds a line for each key that it
//! changes or fails to change, and a fork adds one for each key that fails. A read of a snapshot has `BUCKET_at_NAME`
//! in `bucket`.

use cairn_gateway_protocol::params::RequestParams;
use cairn_storage_api::meta::RootCommand;
use cairn_storage_api::meta::command::PolicyHolderName;
use cairn_storage_api::meta::query::UserTable;
use cairn_storage_api::meta::record::IamEntityKind;

use super::AuditTrail;
use crate::identity::find_key_owner;

/// The kind of thing that a request acts on.
#[derive(Debug, Clone, Copy)]
pub enum AuditSubject {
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

impl AuditSubject {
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
    pub fn field_name(self) -> &'static str {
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
const SUBJECT_PARAMETERS: &[(&str, AuditSubject)] = &[
    ("UserName", AuditSubject::User),
    ("NewUserName", AuditSubject::User),
    ("PolicySourceArn", AuditSubject::User),
    ("GroupName", AuditSubject::Group),
    ("NewGroupName", AuditSubject::Group),
    ("RoleName", AuditSubject::Role),
    ("RoleArn", AuditSubject::Role),
    ("RoleSessionName", AuditSubject::Session),
    ("Name", AuditSubject::Session),
    ("PolicyName", AuditSubject::Policy),
    ("PolicyArn", AuditSubject::Policy),
];

impl AuditTrail {
    /// Records the identities that an IAM or STS call names. Runs before authorization, so that the audit lines of
    /// denied calls name the identities too.
    pub fn record_iam_subjects(&self, params: &RequestParams) {
        self.clear_subjects();
        for (parameter, subject) in SUBJECT_PARAMETERS {
            let value = params.get(parameter).unwrap_or_default();
            let name = if parameter.ends_with("Arn") { value.rsplit('/').next().unwrap_or(value) } else { value };
            self.record_subject(*subject, name);
        }
        let by_arn = params.get("OpenIDConnectProviderArn").and_then(|arn| arn.split_once(":oidc-provider/"));
        let by_url = params.get("Url").and_then(|url| url.split_once("://"));
        // A URL that is going to be refused may have a password or a query in it.
        if let Some((_, name)) = by_arn.or(by_url).filter(|(_, name)| !name.contains(['@', '?'])) {
            self.record_subject(AuditSubject::Provider, name);
        }
    }

    /// Records, for the audit line, the identities and policies that a command changes. `table` is needed only to find
    /// an access key's user.
    pub fn record_command_subjects(&self, table: &UserTable, command: &RootCommand) {
        match command {
            RootCommand::AddUser { user } => self.record_subject(AuditSubject::User, &user.name),
            RootCommand::RemoveUser { name } | RootCommand::SetUserDisabled { user: name, .. } => {
                self.record_subject(AuditSubject::User, name);
            }
            RootCommand::AddKey { key } | RootCommand::CreateKey { key } => {
                let user = table.users.iter().find(|user| user.id == key.user);
                self.record_subject(AuditSubject::User, user.map_or("", |user| &user.name));
                self.record_subject(AuditSubject::AccessKey, &key.access_key);
            }
            RootCommand::ChangeKey { access_key, .. }
            | RootCommand::SetSecret { access_key, .. }
            | RootCommand::RemoveKey { access_key } => self.record_key_and_owner(table, access_key),
            RootCommand::PutGroup { name }
            | RootCommand::RemoveGroup { name }
            | RootCommand::SetGroupDisabled { group: name, .. } => self.record_subject(AuditSubject::Group, name),
            RootCommand::SetMember { group, user, .. } => {
                self.record_subject(AuditSubject::Group, group);
                self.record_subject(AuditSubject::User, user);
            }
            RootCommand::PutPolicy { name, .. } | RootCommand::RemovePolicy { name } => {
                self.record_subject(AuditSubject::Policy, name);
            }
            RootCommand::Attach { holder, policy, .. } | RootCommand::SetInline { holder, name: policy, .. } => {
                match holder {
                    PolicyHolderName::User(name) => self.record_subject(AuditSubject::User, name),
                    PolicyHolderName::Group(name) => self.record_subject(AuditSubject::Group, name),
                    PolicyHolderName::Role(name) => self.record_subject(AuditSubject::Role, name),
                }
                self.record_subject(AuditSubject::Policy, policy);
            }
            RootCommand::Rename { entity, name, new_name, .. } => {
                let subject = if *entity == IamEntityKind::User { AuditSubject::User } else { AuditSubject::Group };
                self.record_subject(subject, name);
                self.record_subject(subject, new_name.as_deref().unwrap_or_default());
            }
            _ => {}
        }
    }

    /// Records an access key and its user as subjects of the request, if the access key exists.
    pub fn record_key_and_owner(&self, table: &UserTable, access_key: &str) {
        if let Some(user) = find_key_owner(table, access_key) {
            self.record_subject(AuditSubject::User, &user.name);
            self.record_subject(AuditSubject::AccessKey, access_key);
        }
    }
}
