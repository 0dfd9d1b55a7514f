//! Reads the two sides of a comparison: the source as its bucket's owner, and the destination with the target's keys.

use std::collections::HashSet;

use anyhow::anyhow;
use cairn_gateway_core::gate::{BucketAccess, owner};
use cairn_gateway_core::replication::unapproved_remedy_text;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::lineage;
use cairn_gateway_remote::list::BucketLister;
use cairn_gateway_remote::{
    RemoteRequest, RemoteStore, error_status, for_each_xml_child, read_short_body, s3_error_code,
};
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::queries::{self, ListingPage};
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, VersionSelector};
use cairn_storage_api::meta::replication::{
    MAX_QUEUE_ENTRIES, ReplicationConfig, ReplicationDestination, ReplicationEntry,
};
use cairn_storage_base::types::{GroupId, VersionId};
use http::{Method, StatusCode};
use md5::{Digest, Md5};

use super::cursor::{ComparisonCursor, ListingPosition, SourceEntry, TargetEntry};
use super::rules::DestinationRules;
use crate::approval::{fetch_is_destination_approved, probe_destination_owned_by};
use crate::route::SenderContext;

/// Maximum length of a target's error in a message, in characters.
const MAX_ERROR_LEN: usize = 300;

/// The keys and ids of queued versions.
pub(super) type QueuedVersions<'a> = HashSet<(&'a str, VersionId)>;

/// A bucket and one of its destinations.
pub(super) struct ComparisonPair<'a> {
    pub(super) context: &'a SenderContext,
    pub(super) group: GroupId,
    pub(super) bucket: BucketRecord,
    pub(super) rules: DestinationRules,
    pub(super) site: SiteId,
    /// `None` if the target orders versions by their arrival.
    pub(super) target_site: Option<SiteId>,
    pub(super) store: &'a RemoteStore,
    access: BucketAccess,
}

impl<'a> ComparisonPair<'a> {
    pub(super) async fn authorize_and_probe_target(
        context: &'a SenderContext,
        entry: &DirectoryEntry,
        destination: ReplicationDestination,
    ) -> Result<Self, S3Error> {
        let name = &entry.name;
        let group = entry.group;
        let target = &destination.target;
        let stored_bucket = context.client.read(group, queries::Bucket { bucket: entry.id }).await?;
        let (bucket, _) = stored_bucket.ok_or_else(|| no_such_bucket(name))?;
        let settings = context.client.read(group, queries::BucketSettings { bucket: entry.id }).await?;
        let invalid = |problem: String| S3Error::with_message(Code::InvalidRequest, problem);
        let rules = DestinationRules::from_settings(&settings, destination.clone())
            .ok_or_else(|| invalid(format!("No replication rule of {name} names {target}/{}.", destination.bucket)))?;
        let link = context.allowed_link(target, name).ok_or_else(|| {
            invalid(format!("This gateway's replication_allow setting does not let {name} use the target {target}."))
        })?;
        let access = match owner::authorize_as_owner(&context.gateway, &bucket, &["s3:ListBucketVersions"]).await {
            Err(error) if error.code == Code::AccessDenied => {
                return Err(invalid(format!(
                    "A comparison lists {name} as its owner, who is denied s3:ListBucketVersions."
                )));
            }
            access => access?,
        };

        let store = &link.store;
        let to_s3_error = |error| target_error(&destination, "s3:ListBucket", &error);
        // Unlike a HEAD, a listing returns the cause of an error, and the region to sign for.
        store.send_with_retries(&first_key_request(&rules), b"").await.map_err(to_s3_error)?;
        if !fetch_is_destination_approved(context, group, &bucket, &destination).await?
            && !probe_destination_owned_by(store, &destination, bucket.owner).await.map_err(to_s3_error)?
        {
            let remedy = unapproved_remedy_text(name, &destination, context.client.level());
            return Err(invalid(format!("The destination is not approved. {remedy}")));
        }
        let target_site = match store.send_with_retries(&site_request(&destination), b"").await {
            Ok(response) => lineage::parse_site_id(response.headers()),
            // The keys may list only a prefix.
            Err(error) if error_status(&error) == Some(StatusCode::FORBIDDEN) => None,
            Err(error) => return Err(to_s3_error(error)),
        };
        let site = SiteId::for_bucket(&context.client.map(), bucket.id);
        Ok(Self { context, group, bucket, rules, site, target_site, store, access })
    }

    /// Returns a digest of everything that must stay the same from page to page.
    pub(super) fn fingerprint(&self) -> [u8; 16] {
        let rules = ReplicationConfig { rules: self.rules.all.clone(), ..ReplicationConfig::default() };
        let sites = [self.site.0, self.target_site.map_or(0, |site| site.0)].map(u64::to_be_bytes);
        Md5::new().chain_update(sites.as_flattened()).chain_update(rules.encode()).finalize().into()
    }

    /// Lists the source's versions below `prefix`, after a key or after one of its versions.
    pub(super) async fn list_source_versions(
        &self,
        prefix: &str,
        ListingPosition { key, version }: &ListingPosition<VersionId>,
        limit: usize,
    ) -> Result<ListingPage<SourceEntry>, S3Error> {
        let query = |bucket| queries::LabeledVersions {
            bucket,
            prefix: prefix.to_owned(),
            delimiter: None,
            from: if key.is_empty() { ListFrom::Start } else { ListFrom::AfterKey(key.clone()) },
            after: version.map(VersionSelector::Id),
            limit: limit as u32,
        };
        let (bucket, ListingPage { entries, more }) = self.access.query_bucket_group(query).await?;
        if bucket.id != self.bucket.id {
            return Err(no_such_bucket(&self.bucket.name));
        }
        let versions = entries.into_iter().filter_map(|entry| match entry {
            VersionEntry::Version { key, record, .. } => Some((key, record)),
            VersionEntry::CommonPrefix(_) => None,
        });
        Ok(ListingPage { entries: versions.collect(), more })
    }

    /// Lists the source's next versions. The page is empty only at the end.
    pub(super) async fn next_source_page(
        &self,
        cursor: &ComparisonCursor,
        limit: usize,
    ) -> Result<ListingPage<SourceEntry>, S3Error> {
        let mut after = cursor.source.clone();
        loop {
            let page = self.list_source_versions(&self.rules.common_prefix(), &after, limit).await?;
            match page.entries.iter().rfind(|(key, _)| cursor.has_passed(key)) {
                Some((key, _)) => after = ListingPosition { key: key.clone(), version: None },
                None => return Ok(page),
            }
        }
    }

    /// Lists the next versions of an ordered target, or the next objects of another. The page is empty only at the end.
    pub(super) async fn next_target_page(
        &self,
        cursor: &mut ComparisonCursor,
        limit: usize,
    ) -> Result<ListingPage<TargetEntry>, S3Error> {
        let destination = &self.rules.destination;
        let (lister, action) = match self.target_site {
            Some(_) => (BucketLister::new(self.store, &destination.bucket), "s3:ListBucketVersions"),
            None => (BucketLister::for_current_objects(self.store, &destination.bucket), "s3:ListBucket"),
        };
        let ListingPosition { key: after_key, version: after_version } = cursor.target.clone();
        let mut lister = lister.resume_after(self.rules.common_prefix(), after_key, after_version);
        let mut entries: Vec<TargetEntry> = Vec::new();
        while entries.len() < limit
            && let Some((key, version)) =
                lister.next_version(None).await.map_err(|error| target_error(destination, action, &error))?
        {
            if key < *entries.last().map_or(&cursor.target.key, |(last, _)| last) {
                return Err(target_error(destination, action, &anyhow!("it does not list keys in byte order")));
            }
            match cursor.has_passed(&key) {
                true => cursor.target = ListingPosition { key, version: None },
                false => entries.push((key, version)),
            }
        }
        Ok(ListingPage { entries, more: !lister.is_finished() })
    }

    /// Returns the versions among `listed` that the destination's queue offers for sending.
    pub(super) async fn find_queued_versions<'l>(
        &self,
        listed: &'l [SourceEntry],
    ) -> Result<QueuedVersions<'l>, S3Error> {
        let mut candidates: Vec<_> = listed.iter().map(|(key, record)| (key.as_str(), record.version)).collect();
        candidates.sort_unstable();
        let mut rest = &candidates[..];
        let mut queued = QueuedVersions::new();
        while let Some(&(key, VersionId { log_index, position })) = rest.first() {
            let (position, borrows) = position.overflowing_sub(1);
            let preceding = VersionId { log_index: log_index.saturating_sub(borrows.into()), position };
            let query = queries::Entries {
                bucket: self.bucket.id,
                destination: self.rules.destination.clone(),
                after: Some((key.to_owned(), preceding)),
                limit: MAX_QUEUE_ENTRIES as u32,
            };
            let page = self.context.client.read(self.group, query).await?;
            for ReplicationEntry { id, .. } in &page.entries {
                let (passed, later) =
                    rest.split_at(rest.partition_point(|candidate| *candidate <= (id.key.as_str(), id.version)));
                queued.extend(passed.last().filter(|(key, version)| *key == id.key && *version == id.version));
                rest = later;
            }
            if !page.more {
                break;
            }
        }
        Ok(queued)
    }

    /// Reads a subresource of an object at the destination, or of the bucket if `key` is empty.
    pub(super) async fn get_target_subresource(&self, key: &str, name: &str) -> anyhow::Result<Vec<u8>> {
        let bucket = &self.rules.destination.bucket;
        let query = vec![(name, String::new())];
        let request = RemoteRequest { method: Method::GET, bucket, key, query, ..RemoteRequest::default() };
        read_short_body(self.store.send_with_retries(&request, b"").await?).await
    }

    /// Whether the destination confirms that its versioning is enabled.
    pub(super) async fn fetch_is_target_versioned(&self) -> bool {
        let document = self.get_target_subresource("", "versioning").await.unwrap_or_default();
        let mut status = String::new();
        let parse_result = for_each_xml_child(&document, "VersioningConfiguration", |name, reader| match name {
            "Status" => reader.read_text_and_leave().map(|text| status = text),
            _ => reader.skip_element(),
        });
        parse_result.is_ok() && status == "Enabled"
    }
}

/// Returns a listing of the destination's first object that the rules may select.
pub(super) fn first_key_request(rules: &DestinationRules) -> RemoteRequest<'_> {
    let mut query =
        vec![("list-type", "2".to_owned()), ("max-keys", "1".to_owned()), ("prefix", rules.common_prefix())];
    query.retain(|(_, value)| !value.is_empty());
    RemoteRequest { method: Method::GET, bucket: &rules.destination.bucket, query, ..RemoteRequest::default() }
}

/// Returns a HeadBucket to which an ordered target responds with its site id.
pub(super) fn site_request(destination: &ReplicationDestination) -> RemoteRequest<'_> {
    let mut request = RemoteRequest { method: Method::HEAD, bucket: &destination.bucket, ..RemoteRequest::default() };
    lineage::insert_header(&mut request.headers, lineage::READ_LINEAGE_HEADER, true);
    request
}

/// Describes the failure of a request that needs `action` at the target.
pub(super) fn target_error(
    ReplicationDestination { target, bucket }: &ReplicationDestination,
    action: &str,
    error: &anyhow::Error,
) -> S3Error {
    let problem = match s3_error_code(error) {
        Some("AccessDenied") => {
            format!("The keys for {target} are denied {action} on {bucket}. Allow it at the target.")
        }
        Some("NoSuchBucket") => format!("The target {target} has no bucket {bucket}. Create it, with versioning."),
        _ => format!("Failed to read {target}/{bucket}: {}.", sanitize_error(error)),
    };
    S3Error::with_message(Code::InvalidRequest, problem)
}

/// Formats an error whose text a target may have chosen.
pub(super) fn sanitize_error(error: &anyhow::Error) -> String {
    format!("{error:#}").chars().filter(|character| !character.is_control()).take(MAX_ERROR_LEN).collect()
}
