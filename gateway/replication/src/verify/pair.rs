//! Reads the two sides of a comparison: the source as its bucket's owner, and the destination with the target's keys.

use std::collections::HashSet;

use anyhow::anyhow;
use cairn_gateway_core::gate::{Access, owner};
use cairn_gateway_core::replication::approval_remedy;
use cairn_gateway_protocol::error::{Code, S3Error, no_such_bucket};
use cairn_gateway_protocol::lineage;
use cairn_gateway_remote::list::Lister;
use cairn_gateway_remote::{S3Request, Store, code_of, elements, short_body, status_of};
use cairn_storage_api::meta::lineage::SiteId;
use cairn_storage_api::meta::queries::{self, Page};
use cairn_storage_api::meta::query::{ListFrom, VersionEntry};
use cairn_storage_api::meta::record::{BucketRecord, DirectoryEntry, VersionSelector};
use cairn_storage_api::meta::replication::{Configuration, Destination, Entry, MAX_ENTRIES};
use cairn_storage_base::types::{GroupId, VersionId};
use http::{Method, StatusCode};
use md5::{Digest, Md5};

use super::cursor::{Cursor, Original, Replica};
use super::rules::Rules;
use crate::approval::{has_owner, is_approved};
use crate::route::Shared;

/// Maximum length of a target's error in a message, in characters.
const MAX_ERROR_LEN: usize = 300;

/// The keys and ids of queued versions.
pub(super) type Queued<'a> = HashSet<(&'a str, VersionId)>;

/// A bucket and one of its destinations.
pub(super) struct Pair<'a> {
    pub(super) shared: &'a Shared,
    pub(super) group: GroupId,
    pub(super) bucket: BucketRecord,
    pub(super) rules: Rules,
    pub(super) site: SiteId,
    /// `None` if the target orders versions by their arrival.
    pub(super) target_site: Option<SiteId>,
    pub(super) store: &'a Store,
    access: Access,
}

impl<'a> Pair<'a> {
    pub(super) async fn open(shared: &'a Shared, entry: &DirectoryEntry, to: Destination) -> Result<Self, S3Error> {
        let (name, group, target) = (&entry.name, entry.group, &to.target);
        let found = shared.client.read(group, queries::Bucket { bucket: entry.id }).await?;
        let (bucket, _) = found.ok_or_else(|| no_such_bucket(name))?;
        let settings = shared.client.read(group, queries::BucketSettings { bucket: entry.id }).await?;
        let invalid = |problem: String| S3Error::with(Code::InvalidRequest, problem);
        let rules = Rules::of(&settings, to.clone())
            .ok_or_else(|| invalid(format!("No replication rule of {name} names {target}/{}.", to.bucket)))?;
        let link = shared.link(target, name).ok_or_else(|| {
            invalid(format!("This gateway's replication_allow setting does not let {name} use the target {target}."))
        })?;
        let access = match owner::admit(&shared.gateway, &bucket, &["s3:ListBucketVersions"]).await {
            Err(error) if error.code == Code::AccessDenied => {
                return Err(invalid(format!(
                    "A comparison lists {name} as its owner, who is denied s3:ListBucketVersions."
                )));
            }
            access => access?,
        };

        let store = &link.store;
        let failed = |error| target_error(&to, "s3:ListBucket", &error);
        // Unlike a HEAD, a listing returns the cause of an error, and the region to sign for.
        store.send(&first_key_request(&rules), b"").await.map_err(failed)?;
        if !is_approved(shared, group, &bucket, &to).await?
            && !has_owner(store, &to, bucket.owner).await.map_err(failed)?
        {
            let remedy = approval_remedy(name, &to, shared.client.level());
            return Err(invalid(format!("The destination is not approved. {remedy}")));
        }
        let target_site = match store.send(&site_request(&to), b"").await {
            Ok(response) => lineage::site(response.headers()),
            // The keys may list only a prefix.
            Err(error) if status_of(&error) == Some(StatusCode::FORBIDDEN) => None,
            Err(error) => return Err(failed(error)),
        };
        let site = SiteId::of(&shared.client.map(), bucket.id);
        Ok(Self { shared, group, bucket, rules, site, target_site, store, access })
    }

    /// Returns a digest of everything that must stay the same from page to page.
    pub(super) fn fingerprint(&self) -> [u8; 16] {
        let rules = Configuration { rules: self.rules.all.clone(), ..Configuration::default() };
        let sites = [self.site.0, self.target_site.map_or(0, |site| site.0)].map(u64::to_be_bytes);
        Md5::new().chain_update(sites.as_flattened()).chain_update(rules.encode()).finalize().into()
    }

    /// Lists the source's versions below `prefix`, after a key or after one of its versions.
    pub(super) async fn versions(
        &self,
        prefix: &str,
        (key, version): &(String, Option<VersionId>),
        limit: usize,
    ) -> Result<Page<Original>, S3Error> {
        let query = |bucket| queries::LabeledVersions {
            bucket,
            prefix: prefix.to_owned(),
            delimiter: None,
            from: if key.is_empty() { ListFrom::Start } else { ListFrom::AfterKey(key.clone()) },
            after: version.map(VersionSelector::Id),
            limit: limit as u32,
        };
        let (bucket, Page { entries, more }) = self.access.read(query).await?;
        if bucket.id != self.bucket.id {
            return Err(no_such_bucket(&self.bucket.name));
        }
        let versions = entries.into_iter().filter_map(|entry| match entry {
            VersionEntry::Version { key, record, .. } => Some((key, record)),
            VersionEntry::CommonPrefix(_) => None,
        });
        Ok(Page { entries: versions.collect(), more })
    }

    /// Lists the source's next versions. The page is empty only at the end.
    pub(super) async fn list_source(&self, cursor: &Cursor, limit: usize) -> Result<Page<Original>, S3Error> {
        let mut after = cursor.source.clone();
        loop {
            let page = self.versions(&self.rules.prefix(), &after, limit).await?;
            match page.entries.iter().rfind(|(key, _)| cursor.has_passed(key)) {
                Some((key, _)) => after = (key.clone(), None),
                None => return Ok(page),
            }
        }
    }

    /// Lists the next versions of an ordered target, or the next objects of another. The page is empty only at the end.
    pub(super) async fn list_target(&self, cursor: &mut Cursor, limit: usize) -> Result<Page<Replica>, S3Error> {
        let to = &self.rules.destination;
        let (lister, action) = match self.target_site {
            Some(_) => (Lister::new(self.store, &to.bucket), "s3:ListBucketVersions"),
            None => (Lister::of_current(self.store, &to.bucket), "s3:ListBucket"),
        };
        let mut lister = lister.resume(self.rules.prefix(), cursor.target.clone());
        let mut entries: Vec<Replica> = Vec::new();
        while entries.len() < limit
            && let Some((key, version)) = lister.take(None).await.map_err(|error| target_error(to, action, &error))?
        {
            if key < *entries.last().map_or(&cursor.target.0, |(last, _)| last) {
                return Err(target_error(to, action, &anyhow!("it does not list keys in byte order")));
            }
            match cursor.has_passed(&key) {
                true => cursor.target = (key, None),
                false => entries.push((key, version)),
            }
        }
        Ok(Page { entries, more: !lister.is_finished() })
    }

    /// Returns the versions among `listed` that the destination's queue offers for sending.
    pub(super) async fn queued<'l>(&self, listed: &'l [Original]) -> Result<Queued<'l>, S3Error> {
        let mut wanted: Vec<_> = listed.iter().map(|(key, record)| (key.as_str(), record.version)).collect();
        wanted.sort_unstable();
        let (mut rest, mut queued) = (&wanted[..], Queued::new());
        while let Some(&(key, VersionId { log_index, position })) = rest.first() {
            let (position, borrows) = position.overflowing_sub(1);
            let preceding = VersionId { log_index: log_index.saturating_sub(borrows.into()), position };
            let query = queries::Entries {
                bucket: self.bucket.id,
                destination: self.rules.destination.clone(),
                after: Some((key.to_owned(), preceding)),
                limit: MAX_ENTRIES as u32,
            };
            let page = self.shared.client.read(self.group, query).await?;
            for Entry { id, .. } in &page.entries {
                let (passed, later) = rest.split_at(rest.partition_point(|own| *own <= (id.key.as_str(), id.version)));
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
    pub(super) async fn subresource(&self, key: &str, name: &str) -> anyhow::Result<Vec<u8>> {
        let (bucket, query) = (&self.rules.destination.bucket, vec![(name, String::new())]);
        let request = S3Request { method: Method::GET, bucket, key, query, ..S3Request::default() };
        short_body(self.store.send(&request, b"").await?).await
    }

    /// Whether the destination confirms that its versioning is enabled.
    pub(super) async fn is_target_versioned(&self) -> bool {
        let (document, mut status) = (self.subresource("", "versioning").await.unwrap_or_default(), String::new());
        let read = elements(&document, "VersioningConfiguration", |name, reader| match name {
            "Status" => reader.text().map(|text| status = text),
            _ => reader.skip(),
        });
        read.is_ok() && status == "Enabled"
    }
}

/// Returns a listing of the destination's first object that the rules may select.
pub(super) fn first_key_request(rules: &Rules) -> S3Request<'_> {
    let mut query = vec![("list-type", "2".to_owned()), ("max-keys", "1".to_owned()), ("prefix", rules.prefix())];
    query.retain(|(_, value)| !value.is_empty());
    S3Request { method: Method::GET, bucket: &rules.destination.bucket, query, ..S3Request::default() }
}

/// Returns a HeadBucket to which an ordered target responds with its site id.
pub(super) fn site_request(to: &Destination) -> S3Request<'_> {
    let mut request = S3Request { method: Method::HEAD, bucket: &to.bucket, ..S3Request::default() };
    lineage::insert(&mut request.headers, lineage::READ_LINEAGE, true);
    request
}

/// Describes the failure of a request that needs `action` at the target.
pub(super) fn target_error(
    Destination { target, bucket }: &Destination,
    action: &str,
    error: &anyhow::Error,
) -> S3Error {
    let problem = match code_of(error) {
        Some("AccessDenied") => {
            format!("The keys for {target} are denied {action} on {bucket}. Allow it at the target.")
        }
        Some("NoSuchBucket") => format!("The target {target} has no bucket {bucket}. Create it, with versioning."),
        _ => format!("Failed to read {target}/{bucket}: {}.", shortened(error)),
    };
    S3Error::with(Code::InvalidRequest, problem)
}

/// Formats an error whose text a target may have chosen.
pub(super) fn shortened(error: &anyhow::Error) -> String {
    format!("{error:#}").chars().filter(|character| !character.is_control()).take(MAX_ERROR_LEN).collect()
}
