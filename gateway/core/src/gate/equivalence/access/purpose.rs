//! The rules that depend on what an [`Access`] is for: reading a view of the past, filling a fork, or replicating.

use std::sync::{Arc, OnceLock};

use cairn_gateway_protocol::bucket_name::parse_view;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::operation::Version;
use cairn_storage_api::meta::history::{HistoryAnswer, Point};
use cairn_storage_api::meta::query::Wanted;
use cairn_storage_api::meta::record::{VersionRecord, VersionSelector};
use cairn_storage_api::meta::{Answer, Query};
use cairn_storage_base::types::{BucketId, GroupId};

use super::Access;
use crate::bucket::Bucket;
use crate::gate::equivalence::evaluation::{self, Of, Verdict};
use crate::gate::history::{self, READ_SNAPSHOT};

/// A Deny of any of these actions keeps a version from being replicated.
const REPLICATION_READS: [&str; 3] = ["s3:GetObject", "s3:GetObjectVersion", "s3:GetObjectVersionForReplication"];

/// What an [`Access`] is for.
#[derive(Clone)]
pub(in crate::gate) enum Purpose {
    /// An ordinary request.
    Request,
    /// A request on a multipart upload that the caller initiated.
    OwnUpload,
    /// Reading the bucket as it was. This also needs `s3:ReadSnapshot`, and allows no command.
    View(Arc<View>),
    /// Filling or deleting an unfinished fork. The access ends when the fork is finished.
    UnfinishedFork,
    /// Reading a version of the bucket with this id, to replicate it.
    Replication(BucketId),
}

/// A read-only bucket that shows another bucket at a past moment.
pub(in crate::gate) struct View {
    /// The view's own name, as the request spells it.
    pub name: String,
    pub bucket: String,
    pub point: Point,
}

impl View {
    /// Returns the view with this name, or `None` for the name of an ordinary bucket.
    #[inline]
    pub fn named(name: &str) -> Option<Arc<Self>> {
        let (bucket, point) = parse_view(name)?;
        Some(Arc::new(Self { name: name.to_owned(), bucket: bucket.to_owned(), point }))
    }

    /// Returns the error for a view whose moment cannot be read. To S3 clients, that is a missing bucket.
    pub fn missing(&self, cause: &S3Error) -> S3Error {
        S3Error::with(Code::NoSuchBucket, cause.message()).detail("BucketName", self.name.as_str())
    }

    /// Returns the error for an operation that views do not support.
    pub fn read_only(&self) -> S3Error {
        let Self { name, bucket, .. } = self;
        let problem = format!(
            "{name} is a read-only view of the bucket {bucket}. It supports only listing and reading objects, and \
             copying them to another bucket."
        );
        S3Error::with(Code::AccessDenied, problem)
    }
}

impl Access {
    /// Whether the request reads a snapshot or a past time. Its objects cannot be the source of a command.
    #[inline]
    pub fn is_view(&self) -> bool {
        self.view().is_some()
    }

    #[inline]
    pub(in crate::gate) fn view(&self) -> Option<&Arc<View>> {
        match &self.purpose {
            Purpose::View(view) => Some(view),
            _ => None,
        }
    }

    #[inline]
    pub(in crate::gate) fn check_writable(&self) -> Result<(), S3Error> {
        self.view().map_or(Ok(()), |view| Err(view.read_only()))
    }

    /// Authorizes what the purpose needs beyond the request's own actions.
    #[inline]
    pub(super) fn authorize_purpose(&self, found: &Bucket) -> Result<(), S3Error> {
        let is_allowed = match &self.purpose {
            Purpose::Request | Purpose::OwnUpload => true,
            Purpose::View(_) => {
                let trail = Some(self.request_context.trail());
                evaluation::of_bucket(&self.caller, READ_SNAPSHOT, found, "", || self.context(), trail)
                    == Verdict::Allowed
            }
            // In both cases, another bucket has taken the name.
            Purpose::UnfinishedFork if found.entry.id != self.opened.entry.id => {
                return Err(no_such_bucket(&self.bucket));
            }
            Purpose::Replication(id) if found.entry.id != *id => return Err(no_such_bucket(&self.bucket)),
            Purpose::UnfinishedFork => true,
            Purpose::Replication(_) => !self.is_replication_denied(found, &self.key, None),
        };
        if is_allowed { Ok(()) } else { Err(Code::AccessDenied.into()) }
    }

    /// Whether the purpose allows reading an object with this owner, ACL and tags.
    pub(super) fn purpose_allows(&self, found: &Bucket, key: &str, object: Of<'_>) -> bool {
        if !matches!(self.purpose, Purpose::Replication(_)) {
            return true;
        }
        // No ACL governs `s3:GetObjectVersionForReplication`, which must not open the objects of other owners.
        let is_foreign = found.ownership.has_acls() && object.0 != found.entry.owner;
        let may_read = || {
            evaluation::of_object(&self.caller, "s3:GetObjectVersion", found, (key, object), || self.context(), None)
        };
        !self.is_replication_denied(found, key, Some(object)) && (!is_foreign || may_read())
    }

    /// Whether the request reads the past, and a statement denies `s3:GetObjectVersion` on this version. Such a Deny
    /// protects overwritten data, which history must not expose either.
    pub(in crate::gate) fn is_past_version_denied(
        &self,
        found: &Bucket,
        key: &str,
        record: &VersionRecord,
        object: Of<'_>,
    ) -> bool {
        if !self.is_view() && !self.actions.contains(&READ_SNAPSHOT) {
            return false;
        }
        let of_version = OnceLock::new();
        let context = || {
            of_version.get_or_init(|| {
                let version = if record.null { Version::Null } else { Version::Id(record.version.to_string()) };
                self.request_context.of_source(version).context_for(self.gateway.settings())
            })
        };
        evaluation::is_denied(&self.caller, "s3:GetObjectVersion", found, (key, Some(object)), context)
    }

    fn is_replication_denied(&self, found: &Bucket, key: &str, object: Option<Of<'_>>) -> bool {
        REPLICATION_READS
            .iter()
            .any(|action| evaluation::is_denied(&self.caller, action, found, (key, object), || self.context()))
    }

    /// Keeps requests out of a bucket that is still being filled, and the filling out of any other bucket.
    #[inline]
    pub(super) fn check_finished(&self, found: &Bucket) -> Result<(), S3Error> {
        match (&found.fork, matches!(self.purpose, Purpose::UnfinishedFork)) {
            (Some(fork), false) => Err(history::unfinished(&self.bucket, fork)),
            // A bucket without an epoch is being deleted, and accepts no command.
            (None, true) if found.epoch.is_some() => {
                let problem = format!("The bucket {} is not an unfinished fork.", self.bucket);
                Err(S3Error::with(Code::InvalidBucketState, problem))
            }
            _ => Ok(()),
        }
    }

    /// Sends a query as a read at the view's moment.
    pub(super) async fn query_view(&self, view: &View, group: GroupId, query: Query) -> Result<Answer, S3Error> {
        let client = self.gateway.client(self.pass());
        let at_point = |query: Query| query.at(view.point.clone()).ok_or_else(|| view.read_only());
        let Query::Bucket { bucket } = query else {
            let mut query = at_point(query)?;
            // The group bounds the keys that it skips for one response, and each response moves the listing on.
            loop {
                let answer = client.read(group, query.clone()).await?;
                if !query.resume(&answer) {
                    return Ok(answer);
                }
            }
        };
        // The view exists only if its moment can be read, which a lookup of any key shows.
        let (key, which, wanted) = ("/".to_owned(), VersionSelector::Current, Wanted::Nothing);
        match client.read(group, at_point(Query::Object { bucket, key, which, wanted, limit: 0 })?).await? {
            failed @ Answer::History(_) => Ok(failed),
            _ => Ok(client.read(group, query).await?),
        }
    }

    /// Turns the failure of a query about history into an error.
    pub(super) fn check_history(&self, answer: &HistoryAnswer) -> Result<(), S3Error> {
        let HistoryAnswer::Failed { error, .. } = answer else { return Ok(()) };
        let error = history::error(*error);
        Err(match self.view() {
            Some(view) => view.missing(&error),
            None => error,
        })
    }
}
