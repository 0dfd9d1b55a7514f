//! The released forms of the typed queries and commands, whose callers match on the whole reply.

use std::sync::Arc;

use cairn_gateway_protocol::error::S3Error;
use cairn_storage_api::meta::record::DirectoryEntry;
use cairn_storage_api::meta::{Answer, Command, Outcome, Query, Rejection, RootCommand};
use cairn_storage_base::types::BucketId;

use super::{Access, Pass};
use crate::bucket::Bucket;
use crate::gateway::Gateway;

type Applied = Result<Outcome, Rejection>;
type InBucket<T> = Result<(Arc<DirectoryEntry>, T), S3Error>;

impl Access {
    pub async fn query(&self, query: impl Fn(BucketId) -> Query) -> InBucket<Answer> {
        self.read(query).await
    }

    pub async fn command(&self, command: impl Fn(BucketId) -> Command) -> InBucket<Applied> {
        self.submit(command).await
    }

    pub async fn command_from(&self, source: &Self, command: impl Fn(BucketId) -> Command) -> InBucket<Applied> {
        self.submit_from(source, command).await
    }

    pub async fn command_as(&self, found: &Bucket, command: impl Fn(BucketId) -> Command) -> Result<Applied, S3Error> {
        self.submit_under(found, command).await
    }
}

impl Gateway {
    pub async fn root_query(&self, pass: Pass, query: Query) -> Result<Answer, S3Error> {
        self.read_root(pass, query).await
    }

    pub async fn root_command(&self, pass: Pass, command: RootCommand) -> Result<Applied, S3Error> {
        self.submit_to_root(pass, command).await
    }
}
