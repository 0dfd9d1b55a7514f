//! The released forms of the typed queries and commands, whose callers match on the whole reply.

use std::sync::Arc;

use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_api::meta::{Command, CommandOutcome, Query, QueryResponse, Rejection, RootCommand};
use cairn_storage_base::types::BucketId;

use super::{AuthorizedPass, BucketAccess};
use crate::bucket::Bucket;
use crate::gateway::Gateway;

type AppliedResult = Result<CommandOutcome, Rejection>;
type BucketResponse<T> = Result<(Arc<DirectoryEntry>, T), S3Error>;

impl BucketAccess {
    pub async fn query(&self, query: impl Fn(BucketId) -> Query) -> BucketResponse<QueryResponse> {
        self.query_bucket_group(query).await
    }

    pub async fn command(&self, command: impl Fn(BucketId) -> Command) -> BucketResponse<AppliedResult> {
        self.submit_command(command).await
    }

    pub async fn command_from(
        &self,
        source: &Self,
        command: impl Fn(BucketId) -> Command,
    ) -> BucketResponse<AppliedResult> {
        self.submit_with_source(source, command).await
    }

    pub async fn command_as(
        &self,
        bucket: &Bucket,
        command: impl Fn(BucketId) -> Command,
    ) -> Result<AppliedResult, S3Error> {
        self.submit_unless_settings_changed(bucket, command).await
    }
}

impl Gateway {
    pub async fn root_query(&self, pass: AuthorizedPass, query: Query) -> Result<QueryResponse, S3Error> {
        self.query_root_group(pass, query).await
    }

    pub async fn root_command(&self, pass: AuthorizedPass, command: RootCommand) -> Result<AppliedResult, S3Error> {
        self.submit_to_root(pass, command).await
    }
}
