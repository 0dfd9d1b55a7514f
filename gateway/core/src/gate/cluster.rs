//! Access to the cluster's metadata and to the audit log, for holders of an [`AuthorizedPass`].

use std::io;

use cairn_gateway_protocol::error::{Code, S3Error, log_unexpected_rejection};
use cairn_storage_api::client::{Client, undelete};
use cairn_storage_api::meta::command::NewEntity;
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_api::meta::{Command, Rejection, RootCommand, TypedCommand, TypedQuery, queries};
use cairn_storage_base::types::ROOT_GROUP;

use super::AuthorizedPass;
use super::request_context::check_command_policy_level;
use crate::audit::{AuditCursor, AuditSearchPage};
use crate::gateway::Gateway;

impl Gateway {
    /// Returns the cluster client. The [`AuthorizedPass`] proves that the request was authorized.
    #[inline]
    pub fn client(&self, _: AuthorizedPass) -> &Client {
        &self.0.client
    }

    /// Reads a bucket's entry in the root group's bucket directory, regardless of the bucket's owner and state.
    pub async fn read_directory_entry(
        &self,
        pass: AuthorizedPass,
        name: &str,
    ) -> Result<Option<DirectoryEntry>, S3Error> {
        self.query_root_group(pass, queries::Directory { name: name.to_owned() }).await
    }

    /// Sends a query to the root group.
    pub async fn query_root_group<Q: TypedQuery>(
        &self,
        pass: AuthorizedPass,
        query: Q,
    ) -> Result<Q::Response, S3Error> {
        Ok(self.client(pass).read(ROOT_GROUP, query).await?)
    }

    /// Sends a command to the root group, first encrypting any secret access key in it so that the secret is not stored
    /// in plaintext.
    pub async fn submit_to_root<C: TypedCommand>(
        &self,
        pass: AuthorizedPass,
        command: C,
    ) -> Result<Result<C::Response, Rejection>, S3Error> {
        let command = match command.encode() {
            Command::Root(command) => Command::Root(self.check_policy_and_seal_secret(command)?),
            command => command,
        };
        Ok(C::decode_applied(self.client(pass).submit(ROOT_GROUP, command).await?)?)
    }

    /// Frees the name of a bucket that its group has sealed, which is the first step of a deletion.
    pub async fn free_bucket_name(&self, pass: AuthorizedPass, entry: &DirectoryEntry) -> Result<(), S3Error> {
        self.invalidate_bucket(&entry.name);
        undelete::free_bucket_name(self.client(pass), entry).await?.map_err(log_unexpected_rejection)
    }

    /// Returns the command with its secret access key, if any, sealed with the master key. Fails if the command stores
    /// a policy that the cluster level does not support.
    pub fn check_policy_and_seal_secret(&self, mut command: RootCommand) -> Result<RootCommand, S3Error> {
        // Every change of identities passes here on its way to the root group.
        check_command_policy_level(&command, self.cluster_level())?;
        let keys = match &mut command {
            RootCommand::AddUser { user }
            | RootCommand::SetRootUser { user }
            | RootCommand::Create { new: NewEntity::User(user), .. } => Some((&user.access_key, &mut user.secret_key)),
            RootCommand::AddKey { key } | RootCommand::CreateKey { key } => {
                Some((&key.access_key, &mut key.secret_key))
            }
            RootCommand::SetSecret { access_key, secret_key } => Some((&*access_key, secret_key)),
            _ => None,
        };
        if let Some((access_key, secret_key)) = keys {
            *secret_key = self.settings().keyring.seal_secret_key(access_key, secret_key).map_err(|error| {
                tracing::error!(%error, "failed to seal secret key with the master key; rejecting the request");
                Code::InternalError
            })?;
        }
        Ok(command)
    }

    /// Returns up to `limit` matching lines of the audit log before the cursor, newest first.
    ///
    /// # Errors
    /// A file cannot be read.
    pub async fn query_audit_log(
        &self,
        _: AuthorizedPass,
        before: Option<AuditCursor>,
        limit: usize,
        filter: impl Fn(&serde_json::Value) -> bool + Send + 'static,
    ) -> io::Result<AuditSearchPage> {
        self.settings().audit.search(before, limit, filter).await
    }
}
