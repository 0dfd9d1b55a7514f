//! The rules that depend on what a [`BucketAccess`] is for: reading a view of the past, filling a fork, or replicating.

use std::sync::{Arc, OnceLock};

use cairn_gateway_protocol::bucket_name::parse_history_view_name;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::RequestedVersion;
use cairn_storage_api::meta::history::{HistoryPoint, HistoryResponse};
use cairn_storage_api::meta::query::ByteSelection;
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_api::meta::{Query, QueryResponse};
use cairn_storage_base::types::{BucketId, GroupId};

use super::BucketAccess;
use crate::bucket::Bucket;
use crate::gate::evaluation::{self, ActionVerdict, ObjectFacts};
use crate::gate::history::{self, READ_SNAPSHOT};

/// A Deny of any of these actions keeps a version from being replicated.
const REPLICATION_READ_ACTIONS: [&str; 3] =
    ["s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectVersionForReplication"];

/// What a [`BucketAccess`] is for.
#[derive(Clone)]
pub(in crate::gate) enum AccessPurpose {
    /// An ordinary request.
    Request,
    /// A request on a multipart upload that the caller initiated.
    OwnUpload,
    /// Reading the bucket as it was. This also needs `s3:ReadSnapshot`, and allows no command.
    View(Arc<HistoryView>),
    /// Filling or deleting an unfinished fork. The access ends when the fork is finished.
    UnfinishedFork,
    /// Reading a version of the bucket with this id, to replicate it.
    Replication(BucketId),
}

/// A read-only bucket that shows another bucket at a past moment.
pub(in crate::gate) struct HistoryView {
    /// The view's own name, as the request spells it.
    pub name: String,
    pub bucket_name: String,
    pub point: HistoryPoint,
}

impl HistoryView {
    /// Returns the view with this name, or `None` for the name of an ordinary bucket.
    #[inline]
    pub fn from_name(name: &str) -> Option<Arc<Self>> {
        let (bucket, point) = parse_history_view_name(name)?;
        Some(Arc::new(Self { name: name.to_owned(), bucket_name: bucket.to_owned(), point }))
    }

    /// Returns the error for a view whose moment cannot be read. To S3 clients, that is a missing bucket.
    pub fn missing_bucket_error(&self, cause: &S3Error) -> S3Error {
        S3Error::with_message(Code::NoSuchBucket, cause.message()).with_detail("BucketName", self.name.as_str())
    }

    /// Returns the error for an operation that views do not support.
    pub fn read_only_error(&self) -> S3Error {
        let Self { name, bucket_name: bucket, .. } = self;
        let problem = format!(
            "{name} is a read-only view of the bucket {bucket}. It supports only listing and reading objects, and \
             copying them to another bucket."
        );
        S3Error::with_message(Code::AccessDenied, problem)
    }
}

impl BucketAccess {
    /// Whether the request reads a snapshot or a past time. Its objects cannot be the source of a command.
    #[inline]
    pub fn is_history_view(&self) -> bool {
        self.history_view().is_some()
    }

    #[inline]
    pub(in crate::gate) fn history_view(&self) -> Option<&Arc<HistoryView>> {
        match &self.scope.purpose {
            AccessPurpose::View(view) => Some(view),
            _ => None,
        }
    }

    #[inline]
    pub(in crate::gate) fn check_writable(&self) -> Result<(), S3Error> {
        self.history_view().map_or(Ok(()), |view| Err(view.read_only_error()))
    }

    /// Authorizes what the purpose needs beyond the request's own actions.
    #[inline]
    pub(super) fn authorize_purpose(&self, bucket: &Bucket) -> Result<(), S3Error> {
        let is_allowed = match &self.scope.purpose {
            AccessPurpose::Request | AccessPurpose::OwnUpload => true,
            AccessPurpose::View(_) => {
                let trail = Some(self.request_context().trail());
                evaluation::authorize_on_bucket(
                    &self.caller,
                    READ_SNAPSHOT,
                    bucket,
                    "",
                    || self.condition_values(),
                    trail,
                ) == ActionVerdict::Allowed
            }
            // In both cases, another bucket has taken the name.
            AccessPurpose::UnfinishedFork if bucket.entry.id != self.bucket_state.first.entry.id => {
                return Err(no_such_bucket(&self.scope.bucket_name));
            }
            AccessPurpose::Replication(id) if bucket.entry.id != *id => {
                return Err(no_such_bucket(&self.scope.bucket_name));
            }
            AccessPurpose::UnfinishedFork => true,
            AccessPurpose::Replication(_) => !self.is_replication_denied(bucket, &self.scope.key, None),
        };
        if is_allowed { Ok(()) } else { Err(Code::AccessDenied.into()) }
    }

    /// Whether the purpose allows reading an object with this owner, ACL and tags.
    pub(super) fn is_allowed_for_purpose(&self, bucket: &Bucket, key: &str, object: ObjectFacts<'_>) -> bool {
        if !matches!(self.scope.purpose, AccessPurpose::Replication(_)) {
            return true;
        }
        // No ACL governs `s3:GetObjectVersionForReplication`, which must not open the objects of other owners.
        let is_foreign = bucket.ownership.enables_acls() && object.owner != bucket.entry.owner;
        let may_read = || {
            evaluation::is_allowed_on_object(
                &self.caller,
                "s3:GetObjectVersion",
                bucket,
                key,
                object,
                || self.condition_values(),
                None,
            )
        };
        !self.is_replication_denied(bucket, key, Some(object)) && (!is_foreign || may_read())
    }

    /// Whether the request reads the past, and a statement denies `s3:GetObjectVersion` on this version. Such a Deny
    /// protects overwritten data, which history must not expose either.
    pub(in crate::gate) fn is_past_version_denied(
        &self,
        bucket: &Bucket,
        key: &str,
        record: &VersionRecord,
        object: ObjectFacts<'_>,
    ) -> bool {
        if !self.is_history_view() && !self.scope.actions.contains(&READ_SNAPSHOT) {
            return false;
        }
        let version_values = OnceLock::new();
        let context = || {
            version_values.get_or_init(|| {
                let version =
                    if record.null { RequestedVersion::Null } else { RequestedVersion::Id(record.version.to_string()) };
                self.request_context().for_source_read(version).condition_values(self.gateway.settings())
            })
        };
        evaluation::is_explicitly_denied(&self.caller, "s3:GetObjectVersion", bucket, key, Some(object), context)
    }

    fn is_replication_denied(&self, bucket: &Bucket, key: &str, object: Option<ObjectFacts<'_>>) -> bool {
        REPLICATION_READ_ACTIONS.iter().any(|action| {
            evaluation::is_explicitly_denied(&self.caller, action, bucket, key, object, || self.condition_values())
        })
    }

    /// Keeps requests out of a bucket that is still being filled, and the filling out of any other bucket.
    #[inline]
    pub(super) fn check_fork_state(&self, bucket: &Bucket) -> Result<(), S3Error> {
        match (&bucket.fork, matches!(self.scope.purpose, AccessPurpose::UnfinishedFork)) {
            (Some(fork), false) => Err(history::unfinished_fork_error(&self.scope.bucket_name, fork)),
            // A bucket without an epoch is being deleted, and accepts no command.
            (None, true) if bucket.epoch.is_some() => {
                let problem = format!("The bucket {} is not an unfinished fork.", self.scope.bucket_name);
                Err(S3Error::with_message(Code::InvalidBucketState, problem))
            }
            _ => Ok(()),
        }
    }

    /// Sends a query as a read at the view's moment.
    pub(super) async fn query_view(
        &self,
        view: &HistoryView,
        group: GroupId,
        query: Query,
    ) -> Result<QueryResponse, S3Error> {
        let client = self.gateway.client(self.authorized_pass());
        let at_point = |query: Query| query.at_point(view.point.clone()).ok_or_else(|| view.read_only_error());
        let Query::Bucket { bucket } = query else {
            let mut query = at_point(query)?;
            // The group bounds the keys that it skips for one response, and each response moves the listing on.
            loop {
                let response = client.read(group, query.clone()).await?;
                if !query.advance_past_skipped(&response) {
                    return Ok(response);
                }
            }
        };
        // The view exists only if its moment can be read, which a lookup of any key shows.
        let key = "/".to_owned();
        let which = VersionSelector::Current;
        let wanted = ByteSelection::Nothing;
        match client.read(group, at_point(Query::Object { bucket, key, which, wanted, limit: 0 })?).await? {
            failure @ QueryResponse::History(_) => Ok(failure),
            _ => Ok(client.read(group, query).await?),
        }
    }

    /// Turns the failure of a query about history into an error.
    pub(super) fn check_history_response(&self, response: &HistoryResponse) -> Result<(), S3Error> {
        let HistoryResponse::Failed { error, .. } = response else { return Ok(()) };
        let error = history::to_s3_error(*error);
        Err(match self.history_view() {
            Some(view) => view.missing_bucket_error(&error),
            None => error,
        })
    }
}
