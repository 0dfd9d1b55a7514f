//! Imports bucket settings. Each document is copied as it is, unless the target already has that setting.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli_common::store::{RemoteRequest, RemoteStore, content_md5_headers, s3_error_code};
use cairn_gateway_policy::PolicyKind;
use cairn_gateway_protocol::acl::EXACT_OWNER_HEADER;
use cairn_gateway_protocol::xml::{XmlElement, validate_event_name};
use http::{HeaderMap, HeaderValue, Method};

use super::deferred_policies::DeferredPolicies;
use super::dry_run::{self, DryRunPlan, ImportAction};
use super::export::normalize_policy;
use super::policy::translate_minio_policy;
use super::treatment::{self, SettingProbe, SettingStage};

pub const VERSIONING: SettingProbe = SettingProbe::new("versioning", "<Status>");
const DEFAULT_RETENTION: SettingProbe = SettingProbe::new("object-lock", "<Rule>");
const LIFECYCLE: SettingProbe = SettingProbe::new("lifecycle", "<Rule>");

const OTHER_OWNER_MESSAGE: &str = "the target bucket belongs to another user; pass --any-owner to write to it anyway";

const VERSIONING_ENABLED_XML: &[u8] = b"<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Status>Enabled</Status></VersioningConfiguration>";

/// The import of one bucket's settings.
pub struct BucketSettingsImporter<'a> {
    pub source: &'a RemoteStore,
    pub target: &'a RemoteStore,
    pub bucket: &'a str,
    /// Whether to replace the target's existing settings.
    pub overwrite: bool,
    /// Settings that were not imported, with the reasons.
    pub problems: Vec<String>,
    /// Notices for the user that are not failures.
    pub notes: Vec<String>,
    /// Subresources that still differ from the source's, each with a description of the difference.
    pub differences: Vec<(&'static str, &'static str)>,
    /// Subresources that had another value before this run.
    pub replaced: BTreeSet<&'static str>,
    /// False if a dry run has not created the target bucket.
    pub target_exists: bool,
    /// In a dry run, receives the changes in place of the target.
    pub dry_run_plan: Option<&'a DryRunPlan>,
    /// Takes the bucket's policy, once the target has accepted it.
    pub deferred_policies: Option<&'a DeferredPolicies>,
    is_minio: bool,
    /// The versioning configuration to apply after all versions have been copied.
    final_versioning: Option<Bytes>,
}

impl<'a> BucketSettingsImporter<'a> {
    pub fn new(
        source: &'a RemoteStore,
        target: &'a RemoteStore,
        bucket: &'a str,
        overwrite: bool,
        is_minio: bool,
    ) -> Self {
        Self {
            source,
            target,
            bucket,
            overwrite,
            problems: Vec::new(),
            notes: Vec::new(),
            differences: Vec::new(),
            replaced: BTreeSet::new(),
            target_exists: true,
            dry_run_plan: None,
            deferred_policies: None,
            is_minio,
            final_versioning: None,
        }
    }

    /// Creates the bucket if necessary, and applies the settings that must precede its objects.
    ///
    /// # Errors
    /// The bucket cannot be created, or belongs to another user and `any_owner` is not set; its Object Lock state is
    /// unknown; or it would be more open or less encrypted than in the source.
    pub async fn create_bucket_and_early_settings(&mut self, any_owner: bool) -> Result<()> {
        let has_locks = has_object_lock(self.source, self.bucket).await?;
        match self.dry_run_plan {
            Some(dry_run_plan) => self.plan_bucket_creation(dry_run_plan, any_owner).await?,
            None => self.create_bucket(has_locks, any_owner).await?,
        }
        if has_locks && self.target_exists && !self::has_object_lock(self.target, self.bucket).await? {
            self.problems
                .push("the target bucket already exists without Object Lock: nothing will be locked".to_owned());
        }
        self.enable_versioning_for_import().await?;
        if !self.import_stage(SettingStage::Protective).await {
            let reasons = self.problems.join("; ");
            bail!("{reasons}; no objects are imported without these settings, unless you pass --without-settings");
        }
        self.import_stage(SettingStage::BeforeObjects).await;
        Ok(())
    }

    async fn create_bucket(&self, has_locks: bool, any_owner: bool) -> Result<()> {
        let mut headers = HeaderMap::new();
        headers.insert(EXACT_OWNER_HEADER, HeaderValue::from_static("true"));
        if has_locks {
            headers.insert("x-amz-bucket-object-lock-enabled", HeaderValue::from_static("true"));
        }
        let create = RemoteRequest { method: Method::PUT, bucket: self.bucket, headers, ..RemoteRequest::default() };
        match self.target.send_with_retries(&create, b"").await {
            Err(error) if s3_error_code(&error) == Some("BucketAlreadyOwnedByYou") => {}
            Err(error) if s3_error_code(&error) == Some("BucketAlreadyExists") => {
                ensure!(any_owner, "{OTHER_OWNER_MESSAGE} ({error})");
            }
            result => drop(result?),
        }
        Ok(())
    }

    /// Does the part of [`Self::create_bucket`] that changes nothing.
    async fn plan_bucket_creation(&mut self, dry_run_plan: &DryRunPlan, any_owner: bool) -> Result<()> {
        match self.target.probe_bucket(self.bucket).await {
            Err(error) if s3_error_code(&error) == Some("NoSuchBucket") => {
                self.target_exists = false;
                dry_run_plan.add(ImportAction::CreateBucket, self.bucket.to_owned());
            }
            result => {
                result.context("cannot list the bucket in the target")?;
                ensure!(
                    any_owner || !dry_run::probe_has_other_owner(self.target, self.bucket).await,
                    OTHER_OWNER_MESSAGE
                );
            }
        }
        Ok(())
    }

    async fn fetch_target_setting(&self, setting: SettingProbe) -> Result<Option<Bytes>> {
        if self.target_exists { read_setting(self.target, self.bucket, setting).await } else { Ok(None) }
    }

    /// Warns if the target bucket expires objects at an age at which the source does not. Copies that keep their times
    /// may be past that age when they arrive.
    pub async fn note_target_only_expirations(&mut self) {
        let target_rules = read_expirations(self.target, self.bucket).await;
        if target_rules.is_empty() || target_rules.is_subset(&read_expirations(self.source, self.bucket).await) {
            return;
        }
        let note = "lifecycle: the target has expiration rules of its own, which count from the source's times and may \
                    delete copies at once";
        self.notes.push(note.to_owned());
    }

    /// Applies the settings that must follow the objects.
    pub async fn apply_after_objects(&mut self) {
        if let Some(document) = self.final_versioning.take() {
            self.put_or_record_problem(VERSIONING.subresource, &document).await;
        }
        self.import_stage(SettingStage::AfterObjects).await;
    }

    /// Enables versioning in the target bucket for the duration of the import, if the source bucket is versioned. With
    /// versioning suspended, each copied version would replace the previous one.
    async fn enable_versioning_for_import(&mut self) -> Result<()> {
        let Some(in_source) = read_setting(self.source, self.bucket, VERSIONING).await? else { return Ok(()) };
        let in_target = self.fetch_target_setting(VERSIONING).await?;
        if !in_target.as_ref().is_some_and(|in_target| document_contains(in_target, ">Enabled<")) {
            self.put_or_plan_setting(VERSIONING.subresource, VERSIONING_ENABLED_XML).await.context("versioning")?;
            let final_document = if self.overwrite { in_source } else { in_target.unwrap_or(in_source) };
            self.final_versioning =
                Some(final_document).filter(|final_document| !document_contains(final_document, ">Enabled<"));
        } else if !document_contains(&in_source, ">Enabled<") {
            // An interrupted run or an operator enabled versioning in the target.
            match self.overwrite {
                true => self.final_versioning = Some(in_source),
                false => self.notes.push("versioning is enabled in the target, but suspended in the source".to_owned()),
            }
        }
        Ok(())
    }

    /// Imports the settings of a stage, and returns whether every read and write succeeded.
    async fn import_stage(&mut self, stage: SettingStage) -> bool {
        let mut all_succeeded = true;
        for setting in &treatment::settings_to_copy(stage) {
            match (self.fetch_target_setting(*setting).await, self.fetch_source_setting(*setting).await) {
                (Ok(in_target), Ok(Some(document))) if in_target.is_none() || self.overwrite => {
                    let document = match (setting.subresource, document.strip_prefix(b"{\"ID\":")) {
                        ("notification", _) => self.remove_and_note_unknown_events(&document),
                        // MinIO spells `Id` as `ID`. It is still untranslated here if MinIO is imported as a generic S3
                        // store.
                        ("policy", Some(rest)) => [b"{\"Id\":".as_slice(), rest].concat().into(),
                        _ => document,
                    };
                    if self.dry_run_plan.is_none() || would_change(in_target.as_ref(), &document) {
                        all_succeeded &= self.put_or_record_problem(setting.subresource, &document).await;
                    }
                    if let Some(before) =
                        in_target.filter(|in_target| self.dry_run_plan.is_none() && *in_target != document)
                    {
                        self.refetch_and_note_if_replaced(*setting, &before).await;
                    }
                }
                (Ok(Some(_)), Ok(None)) if stage != SettingStage::Protective => {
                    self.differences.push((setting.subresource, "it is set in the target, but not in the source"));
                }
                (Ok(Some(in_target)), Ok(Some(in_source)))
                    if setting.subresource == "policy"
                        && stage != SettingStage::Protective
                        && !is_same_document(&in_target, &in_source) =>
                {
                    self.differences.push((setting.subresource, "it differs in the target; see --overwrite"));
                }
                // A cluster that encrypts everything reports an encryption setting for every bucket.
                (Ok(Some(in_target)), Ok(Some(in_source)))
                    if setting.subresource == "encryption"
                        && document_contains(&in_source, "aws:kms")
                        && !document_contains(&in_target, "aws:kms") =>
                {
                    self.problems.push(
                        "encryption: the source bucket names a KMS key, but the target bucket does not".to_owned(),
                    );
                }
                (Ok(_), Ok(_)) => {}
                (Err(error), _) | (_, Err(error)) => {
                    all_succeeded = false;
                    self.problems.push(format!("{}: {error:#}", setting.subresource));
                }
            }
        }
        all_succeeded
    }

    /// Records a setting as replaced unless it still has the value `before`. Reads it back, because the two stores may
    /// format the same value differently.
    async fn refetch_and_note_if_replaced(&mut self, setting: SettingProbe, before: &[u8]) {
        match self.fetch_target_setting(setting).await {
            Ok(Some(after)) if is_same_document(before, &after) => {}
            Ok(_) => {
                self.replaced.insert(setting.subresource);
            }
            Err(error) => self.problems.push(format!("{error:#}")),
        }
    }

    /// Returns the source's setting, translated if it is a MinIO policy.
    async fn fetch_source_setting(&self, setting: SettingProbe) -> Result<Option<Bytes>> {
        match read_setting(self.source, self.bucket, setting).await? {
            Some(policy) if self.is_minio && setting.subresource == "policy" => Ok(Some(
                translate_minio_policy(&serde_json::from_slice(&policy)?, PolicyKind::Bucket)?.to_string().into(),
            )),
            document => Ok(document),
        }
    }

    /// Removes from a notification configuration the events that Cairn never sends, since one of them would make Cairn
    /// reject the whole configuration. They are common, because `mc event add` subscribes to reads by default. A rule
    /// with no other events is left unchanged, and is rejected.
    fn remove_and_note_unknown_events(&mut self, document: &[u8]) -> Bytes {
        let mut filtered = String::new();
        for rule in String::from_utf8_lossy(document).split_inclusive("Configuration>") {
            let events = rule.split("<Event>").filter_map(|rest| Some(rest.split_once("</Event>")?.0));
            let (known_events, unknown_events): (Vec<_>, Vec<_>) =
                events.partition(|event| validate_event_name(event).is_ok());
            let mut rule = rule.to_owned();
            for event in unknown_events.iter().filter(|_| !known_events.is_empty()) {
                rule = rule.replace(&format!("<Event>{event}</Event>"), "");
                self.notes.push(format!("notification: {event} is skipped, because Cairn does not send it"));
            }
            filtered += &rule;
        }
        filtered.into()
    }

    async fn put_or_plan_setting(&self, subresource: &'static str, document: &[u8]) -> Result<()> {
        if let Some(dry_run_plan) = self.dry_run_plan {
            dry_run_plan.add(ImportAction::Configure, format!("{}: {subresource}", self.bucket));
            return Ok(());
        }
        let query = vec![(subresource, String::new())];
        let headers = content_md5_headers(document)?;
        let request =
            RemoteRequest { method: Method::PUT, bucket: self.bucket, query, headers, ..RemoteRequest::default() };
        self.target.send_with_retries(&request, document).await?;
        match self.deferred_policies.filter(|_| subresource == "policy") {
            Some(deferred) => deferred.lift(self.target, self.bucket).await,
            None => Ok(()),
        }
    }

    async fn put_or_record_problem(&mut self, subresource: &'static str, document: &[u8]) -> bool {
        let result = self.put_or_plan_setting(subresource, document).await;
        if let Err(error) = &result {
            let lacks_target = subresource == "notification" && s3_error_code(error) == Some("InvalidArgument");
            let remedy =
                if lacks_target { "; create its event targets, as docs/reference/events.md shows" } else { "" };
            self.problems.push(format!("{subresource}: {error}{remedy}"));
        }
        result.is_ok()
    }
}

/// Returns the prefix, action and days of each enabled expiration by age; none if the rules cannot be read.
async fn read_expirations(store: &RemoteStore, bucket: &str) -> BTreeSet<[String; 3]> {
    let document = read_setting(store, bucket, LIFECYCLE).await.ok().flatten().unwrap_or_default();
    let rules = XmlElement::parse(&document).unwrap_or_default();
    let mut expirations = BTreeSet::new();
    for rule in rules.children_named("Rule").filter(|rule| rule.child_text("Status") == "Enabled") {
        let filter = rule.child("Filter").map_or(rule, |filter| filter.child("And").unwrap_or(filter));
        for (action, age) in [("Expiration", "Days"), ("NoncurrentVersionExpiration", "NoncurrentDays")] {
            let days = rule.child(action).and_then(|action| action.child(age));
            expirations.extend(days.map(|days| [filter.child_text("Prefix"), action, &days.text].map(str::to_owned)));
        }
    }
    expirations
}

/// Whether versioning is enabled or suspended.
///
/// # Errors
/// The setting cannot be read.
pub async fn fetch_is_versioned(store: &RemoteStore, bucket: &str) -> Result<bool> {
    Ok(read_setting(store, bucket, VERSIONING).await?.is_some())
}

/// Whether objects of a bucket can be locked.
///
/// # Errors
/// The setting cannot be read.
pub async fn has_object_lock(store: &RemoteStore, bucket: &str) -> Result<bool> {
    Ok(read_setting(store, bucket, SettingProbe::new("object-lock", ">Enabled<")).await?.is_some())
}

/// Whether a bucket has a default retention.
///
/// # Errors
/// The setting cannot be read.
pub async fn has_default_retention(store: &RemoteStore, bucket: &str) -> Result<bool> {
    Ok(read_setting(store, bucket, DEFAULT_RETENTION).await?.is_some())
}

/// Whether a bucket has default encryption.
///
/// # Errors
/// The setting cannot be read.
pub async fn has_default_encryption(store: &RemoteStore, bucket: &str) -> Result<bool> {
    Ok(read_setting(store, bucket, SettingProbe::new("encryption", "<SSEAlgorithm>")).await?.is_some())
}

/// Whether a bucket uses SSE-KMS, whose ETags are not MD5 hashes and cannot identify copies.
///
/// # Errors
/// The setting cannot be read.
pub async fn uses_sse_kms(store: &RemoteStore, bucket: &str) -> Result<bool> {
    Ok(read_setting(store, bucket, SettingProbe::new("encryption", "aws:kms")).await?.is_some())
}

/// Returns a setting's document, or `None` if it is not configured.
///
/// # Errors
/// The store refuses to show the setting.
pub async fn read_setting(store: &RemoteStore, bucket: &str, setting: SettingProbe) -> Result<Option<Bytes>> {
    let request = RemoteRequest {
        method: Method::GET,
        bucket,
        query: vec![(setting.subresource, String::new())],
        ..RemoteRequest::default()
    };
    match store.fetch_document(&request).await {
        Ok(document) => Ok(Some(document).filter(|document| document_contains(document, setting.marker))),
        Err(error) if s3_error_code(&error).is_some_and(means_not_configured) => Ok(None),
        // Garage reports a missing setting without an error code.
        Err(error)
            if matches!(
                (setting.subresource, s3_error_code(&error)),
                ("cors" | "lifecycle", Some("404 Not Found"))
            ) =>
        {
            Ok(None)
        }
        Err(error) => Err(error.context(format!("{} cannot be read", setting.subresource))),
    }
}

/// Whether two documents are equal, or are policies with the same rules.
fn is_same_document(one: &[u8], other: &[u8]) -> bool {
    match (serde_json::from_slice(one), serde_json::from_slice(other)) {
        (Ok(one), Ok(other)) => normalize_policy(&one) == normalize_policy(&other),
        _ => one == other,
    }
}

/// Whether writing `document` would change a setting that is now `current`.
fn would_change(current: Option<&Bytes>, document: &Bytes) -> bool {
    match current {
        Some(current) => current != document,
        // For every bucket, MinIO returns a logging configuration that is commented out.
        None => !document_contains(document, "<!--<LoggingEnabled>"),
    }
}

/// Whether an error code means that the bucket lacks the setting, or that the store does not support it.
fn means_not_configured(code: &str) -> bool {
    let is_missing = code.starts_with("NoSuch") && code != "NoSuchBucket" || code.contains("NotFound");
    is_missing || matches!(code, "NotImplemented" | "MethodNotAllowed")
}

fn document_contains(document: &[u8], text: &str) -> bool {
    document.windows(text.len()).any(|part| part == text.as_bytes())
}
