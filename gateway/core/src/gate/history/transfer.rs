//! Authorizes and copies the keys of a restore or a fork.
//!
//! A key needs the permissions that copying it with CopyObject, or deleting it with DeleteObject, would need. The
//! command names the versions and the settings that were authorized, and has no effect if they have changed.

use std::sync::{Arc, OnceLock};

use cairn_gateway_policy::{Context, key_resource};
use cairn_gateway_protocol::acl::{Acl, Canned};
use cairn_gateway_protocol::error::{Code, S3Error, unexpected_rejection, unexpected_response};
use cairn_gateway_protocol::operation::Version;
use cairn_gateway_protocol::tags::Tags;
use cairn_storage_api::meta::history::{Copied, CopyKey, Difference, Point};
use cairn_storage_api::meta::record::{Amount, Label, VersionRecord};
use cairn_storage_api::meta::{Rejection, Request as _, TypedCommand as _, commands};
use futures::future::try_join_all;

use crate::audit::Trail;
use crate::bucket::Bucket;
use crate::encryption::stored::{SealedBy, StoredEncryption};
use crate::gate::Access;
use crate::gate::evaluation::{self, Verdict};
use crate::gate::quota::MAX_TRIES;
use crate::gate::responses::{with_later_tags, with_object};

/// The most keys whose later tags are fetched at once.
const CONCURRENT_LOOKUPS: usize = 32;

/// A label whose contents have permissions of their own.
struct GuardedLabel {
    label: Label,
    read_action: &'static str,
    write_action: &'static str,
}

const GUARDED_LABELS: [GuardedLabel; 2] = [
    GuardedLabel { label: Label::Tags, read_action: "s3:GetObjectTagging", write_action: "s3:PutObjectTagging" },
    GuardedLabel {
        label: Label::Annotations,
        read_action: "s3:GetObjectAnnotation",
        write_action: "s3:PutObjectAnnotation",
    },
];

/// The authorized keys of one `HistoryCommand::Copy`. Source and target are the same bucket for a restore.
pub struct Transfer<'a> {
    source: &'a Access,
    target: &'a Access,
    /// The settings under which every key is authorized.
    from: Arc<Bucket>,
    to: Arc<Bucket>,
    /// The condition values for reading and deleting, which are the same for all keys.
    context: OnceLock<Context<'static>>,
    keys: Vec<CopyKey>,
}

impl<'a> Transfer<'a> {
    /// Starts a transfer under the last loaded settings of both buckets, which must be in one metadata group.
    pub fn new(source: &'a Access, target: &'a Access) -> Self {
        Self { source, target, from: source.found(), to: target.found(), context: OnceLock::new(), keys: Vec::new() }
    }

    /// The keys that have been added, in order.
    pub fn keys(&self) -> &[CopyKey] {
        &self.keys
    }

    /// Authorizes changing each key of the target from `from` to `to`, its version at `at`, and adds the keys that are
    /// allowed. Returns each key's result; an `AccessDenied` names the missing permission.
    ///
    /// # Errors
    /// A policy tests tags, and the tags that the objects got after `at` cannot be fetched.
    pub async fn add_all(&mut self, entries: &[Difference], at: &Point) -> Result<Vec<Result<(), S3Error>>, S3Error> {
        if !evaluation::uses_existing_tags(self.source.caller(), &self.from) {
            return Ok(entries.iter().map(|entry| self.add_with(entry, &[])).collect());
        }
        let mut results = Vec::with_capacity(entries.len());
        for entries in entries.chunks(CONCURRENT_LOOKUPS) {
            let lookups: Vec<_> = entries.iter().map(|entry| self.later_tags(entry, at)).collect();
            let later = try_join_all(lookups).await?;
            results.extend(entries.iter().zip(later).map(|(entry, later)| self.add_with(entry, &later)));
        }
        Ok(results)
    }

    async fn later_tags(&self, entry: &Difference, at: &Point) -> Result<Vec<Tags>, S3Error> {
        let Some(record) = &entry.to else { return Ok(Vec::new()) };
        self.source.fetch_later_tags(&self.from, at, &entry.key, record).await
    }

    /// Authorizes and adds one key.
    ///
    /// # Errors
    /// `AccessDenied`, which names the missing permission; `InternalError` if the version's labels cannot be read.
    #[deprecated(note = "use `add_all`, which also applies a Deny of the tags that the object got later")]
    pub fn add(&mut self, difference: &Difference) -> Result<(), S3Error> {
        self.add_with(difference, &[])
    }

    fn add_with(&mut self, difference: &Difference, later: &[Tags]) -> Result<(), S3Error> {
        let Difference { key, from, to } = difference;
        match to {
            Some(record) => {
                self.authorize_read(key, record, later)?;
                self.authorize_write(key, record)?;
                from.as_ref().map_or(Ok(()), |current| self.authorize_tag_change(key, current, record))?;
                self.authorize_kms_key(record)?;
            }
            None => {
                let (caller, action) = (self.target.caller(), "s3:DeleteObject");
                let verdict = evaluation::of_bucket(caller, action, &self.to, key, || self.context(), None);
                require(action, verdict == Verdict::Allowed)?;
            }
        }
        let version = |record: &Option<Box<VersionRecord>>| record.as_ref().map(|record| record.version);
        self.keys.push(CopyKey { key: key.clone(), source: version(to), replaces: version(from) });
        Ok(())
    }

    fn is_fork(&self) -> bool {
        self.from.entry.id != self.to.entry.id
    }

    fn context(&self) -> &Context<'static> {
        self.context.get_or_init(|| {
            self.source.request_context().of_source(Version::Current).context_for(self.source.gateway().settings())
        })
    }

    fn authorize_read(&self, key: &str, record: &VersionRecord, later: &[Tags]) -> Result<(), S3Error> {
        let (caller, found, context) = (self.source.caller(), &*self.from, || self.context());
        let of_labels = guarded_labels(record).map(|guarded| guarded.read_action);
        std::iter::once("s3:GetObject").chain(of_labels).try_for_each(|action| {
            let is_allowed = match evaluation::of_bucket(caller, action, found, key, context, None) {
                Verdict::Allowed => true,
                Verdict::Denied => false,
                Verdict::OfObject => {
                    with_object(record, |of| evaluation::of_object(caller, action, found, key, of, context, None))?
                }
            };
            let is_denied = with_later_tags(record, later, |of| {
                evaluation::is_denied(caller, action, found, key, Some(of), context)
            });
            require(action, is_allowed && !is_denied)
        })?;
        let is_denied = with_object(record, |of| self.source.is_past_version_denied(found, key, record, of))?
            || with_later_tags(record, later, |of| self.source.is_past_version_denied(found, key, record, of));
        require("s3:GetObjectVersion", !is_denied)
    }

    /// Applies a Deny of tagging the current object, if the restore keeps its content and changes its tags.
    fn authorize_tag_change(&self, key: &str, current: &VersionRecord, past: &VersionRecord) -> Result<(), S3Error> {
        let tags = past.attributes.label(Label::Tags);
        if current.etag != past.etag || current.attributes.label(Label::Tags) == tags {
            return Ok(());
        }
        let action = if tags.is_some() { "s3:PutObjectTagging" } else { "s3:DeleteObjectTagging" };
        let (caller, context) = (self.target.caller(), self.write_context(past)?);
        let is_denied =
            with_object(current, |of| evaluation::is_denied(caller, action, &self.to, key, Some(of), || &context))?;
        require(action, !is_denied)
    }

    fn authorize_write(&self, key: &str, record: &VersionRecord) -> Result<(), S3Error> {
        let (caller, found) = (self.target.caller(), &*self.to);
        let (context, failure) = (OnceLock::new(), OnceLock::new());
        // Built only if a policy has a condition.
        let context = || {
            context.get_or_init(|| {
                self.write_context(record).unwrap_or_else(|error| {
                    failure.get_or_init(|| error);
                    Context::new()
                })
            })
        };
        let sets_acl = !self.is_fork() && self.check_acl(record)?;
        let of_labels =
            guarded_labels(record).map(|guarded| guarded.write_action).chain(sets_acl.then_some("s3:PutObjectAcl"));
        let authorized = std::iter::once("s3:PutObject")
            .chain(of_labels)
            .try_for_each(|action| require(action, evaluation::of_new(caller, action, found, key, context)));
        failure.get().cloned().map_or(authorized, Err)
    }

    /// Returns the condition values of a PutObject that would create the copy.
    fn write_context(&self, record: &VersionRecord) -> Result<Context<'static>, S3Error> {
        let (mut attributes, mut owner) = (record.attributes.clone(), record.owner);
        if self.is_fork() {
            attributes.set_label(Label::Acl, None);
            owner = self.to.entry.owner;
        }
        let request_context = self.target.request_context().of_past_version(&attributes, owner, &self.to)?;
        Ok(request_context.context_for(self.target.gateway().settings()))
    }

    /// Checks a restored version's ACL against Block Public Access. Returns whether its owner or its ACL gives rights
    /// to someone other than the caller and the bucket's owner.
    fn check_acl(&self, record: &VersionRecord) -> Result<bool, S3Error> {
        if !self.to.ownership.has_acls() {
            return Ok(false);
        }
        let (label, bucket_owner) = (record.attributes.label(Label::Acl), self.to.entry.owner);
        let acl = Acl::decode(label, record.owner);
        self.to.check_kept_acl(&acl).map_err(|_| {
            S3Error::with(Code::AccessDenied, "Access Denied: the version has a public ACL, which the bucket blocks.")
        })?;
        let has_other_owner = ![bucket_owner, self.target.caller().owner].contains(&record.owner);
        Ok(has_other_owner || label.is_some() && acl != Canned::BucketOwnerFullControl.list(record.owner, bucket_owner))
    }

    fn authorize_kms_key(&self, record: &VersionRecord) -> Result<(), S3Error> {
        let caller = self.source.caller();
        if caller.rights().is_empty() {
            return Ok(());
        }
        let Some(SealedBy::Named { id, .. }) = StoredEncryption::of(&record.attributes)?.map(|kept| kept.by) else {
            return Ok(());
        };
        let (resource, trail) = (key_resource(&id), Trail::default());
        ["kms:Decrypt", "kms:GenerateDataKey"].into_iter().try_for_each(|action| {
            require(action, !evaluation::is_denied_to_caller(caller, action, &resource, || self.context(), &trail))
        })
    }

    /// Copies the keys from the source at `at`, and returns the result for each of [`Self::keys`]. A key has
    /// `Rejection::SourceChanged` if its versions or either bucket's settings have changed since it was authorized;
    /// both buckets' settings are then current again. No key has `Rejection::ShareExceeded`.
    ///
    /// # Errors
    /// `NoSuchSnapshot`, `OutsideHistoryWindow`, an error of authorizing the request again, or an error if the metadata
    /// group is unavailable. Some keys may have been copied.
    pub async fn send(&self, at: &Point) -> Result<Vec<Result<Copied, Rejection>>, S3Error> {
        let mut results = self.send_keys(at, &self.keys).await?;
        for attempt in 0..MAX_TRIES {
            let growths: Vec<_> = results.iter().filter_map(missing_share).collect();
            let Some(&first) = growths.first() else { break };
            let all = growths.iter().fold(Amount::default(), |sum, growth| sum.zip(*growth, u64::saturating_add));
            let widen = |growth| Box::pin(self.target.widen_share(&self.to, growth, attempt == 0));
            if !widen(all).await? && !widen(first).await? {
                break;
            }
            let waiting = self.keys.iter().zip(&mut results).filter(|(_, result)| missing_share(result).is_some());
            let (keys, slots): (Vec<_>, Vec<_>) = waiting.map(|(key, result)| (key.clone(), result)).unzip();
            for (slot, result) in slots.into_iter().zip(self.send_keys(at, &keys).await?) {
                *slot = result;
            }
        }
        for result in results.iter_mut().filter(|result| missing_share(result).is_some()) {
            *result = Err(Rejection::QuotaExceeded);
        }
        Ok(results)
    }

    async fn send_keys(&self, at: &Point, keys: &[CopyKey]) -> Result<Vec<Result<Copied, Rejection>>, S3Error> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (source, bucket) = (self.from.entry.id, self.to.entry.id);
        let owner = self.to.new_object_owner_and_acl(self.target.caller().owner, &Default::default()).0;
        let command = || Ok(commands::Copy { source, at: at.clone(), bucket, owner, keys: keys.to_vec() }.encode());
        // If the group did not know the source, use a value that matches no epoch.
        let judged = self.is_fork().then(|| (source, self.from.epoch.unwrap_or(u64::MAX)));
        let rejection =
            match commands::Copy::decode_applied(self.target.send_within_quota(&self.to, judged, command).await?)? {
                Ok(results) if results.len() == keys.len() => return Ok(results),
                Ok(results) => return Err(unexpected_response(&results.len())),
                Err(Rejection::SettingsChanged | Rejection::UnknownBucket) => {
                    self.source.settings().await?;
                    self.target.settings().await?;
                    Rejection::SourceChanged
                }
                Err(Rejection::QuotaExceeded) => Rejection::QuotaExceeded,
                Err(Rejection::History(error)) => return Err(super::error(error)),
                Err(rejection) => return Err(unexpected_rejection(rejection)),
            };
        Ok(vec![Err(rejection); keys.len()])
    }
}

fn guarded_labels(record: &VersionRecord) -> impl Iterator<Item = GuardedLabel> {
    GUARDED_LABELS.into_iter().filter(|guarded| record.attributes.label(guarded.label).is_some())
}

/// Returns the objects and bytes that a key needs, if the group's share of the owner's quota was too small for it.
fn missing_share(result: &Result<Copied, Rejection>) -> Option<Amount> {
    match result {
        Err(Rejection::ShareExceeded(objects, bytes)) => Some(Amount { objects: *objects, bytes: *bytes }),
        _ => None,
    }
}

fn require(action: &str, is_allowed: bool) -> Result<(), S3Error> {
    match is_allowed {
        true => Ok(()),
        false => {
            Err(S3Error::with(Code::AccessDenied, format!("Access Denied: {action} is not allowed for this key.")))
        }
    }
}
