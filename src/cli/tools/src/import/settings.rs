//! Imports bucket settings. Each document is copied as it is, unless the target already has that setting.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_cli_common::store::{S3Request, Store, code_of, with_md5};
use cairn_gateway_policy::Kind;
use cairn_gateway_protocol::acl::EXACT_OWNER;
use cairn_gateway_protocol::xml::{Element, event_name};
use http::{HeaderMap, HeaderValue, Method};

use super::dry_run::{self, Action, Planned};
use super::export::normalize_policy;
use super::policy::translate;
use super::treatment::{self, Setting, Stage};

const VERSIONING: Setting = ("versioning", "<Status>");
const DEFAULT_RETENTION: Setting = ("object-lock", "<Rule>");
const LIFECYCLE: Setting = ("lifecycle", "<Rule>");

const OTHER_OWNER: &str = "the target bucket belongs to another user; pass --any-owner to write to it anyway";

const ENABLED: &[u8] = b"<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Status>Enabled</Status></VersioningConfiguration>";

/// The import of one bucket's settings.
pub struct Settings<'a> {
    pub source: &'a Store,
    pub target: &'a Store,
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
    pub planned: Option<&'a Planned>,
    is_minio: bool,
    /// The versioning configuration to apply after all versions have been copied.
    versioning: Option<Bytes>,
}

impl<'a> Settings<'a> {
    pub fn new(source: &'a Store, target: &'a Store, bucket: &'a str, overwrite: bool, is_minio: bool) -> Self {
        let (problems, notes, differences, replaced) = Default::default();
        let (target_exists, planned, versioning) = (true, None, None);
        Self {
            source,
            target,
            bucket,
            overwrite,
            problems,
            notes,
            differences,
            replaced,
            target_exists,
            planned,
            is_minio,
            versioning,
        }
    }

    /// Creates the bucket if necessary, and applies the settings that must precede its objects.
    ///
    /// # Errors
    /// The bucket cannot be created, or belongs to another user and `any_owner` is not set; its Object Lock state is
    /// unknown; or it would be more open or less encrypted than in the source.
    pub async fn begin(&mut self, any_owner: bool) -> Result<()> {
        let has_locks = has_locks(self.source, self.bucket).await?;
        match self.planned {
            Some(planned) => self.plan_bucket(planned, any_owner).await?,
            None => self.create_bucket(has_locks, any_owner).await?,
        }
        if has_locks && self.target_exists && !self::has_locks(self.target, self.bucket).await? {
            self.problems
                .push("the target bucket already exists without Object Lock: nothing will be locked".to_owned());
        }
        self.keep_versions().await?;
        if !self.import(Stage::Guard).await {
            let why = self.problems.join("; ");
            bail!("{why}; no objects are imported without these settings, unless you pass --without-settings");
        }
        self.import(Stage::First).await;
        Ok(())
    }

    async fn create_bucket(&self, has_locks: bool, any_owner: bool) -> Result<()> {
        let mut headers = HeaderMap::new();
        headers.insert(EXACT_OWNER, HeaderValue::from_static("true"));
        if has_locks {
            headers.insert("x-amz-bucket-object-lock-enabled", HeaderValue::from_static("true"));
        }
        let create = S3Request { method: Method::PUT, bucket: self.bucket, headers, ..S3Request::default() };
        match self.target.send(&create, b"").await {
            Err(error) if code_of(&error) == Some("BucketAlreadyOwnedByYou") => {}
            Err(error) if code_of(&error) == Some("BucketAlreadyExists") => {
                ensure!(any_owner, "{OTHER_OWNER} ({error})");
            }
            made => drop(made?),
        }
        Ok(())
    }

    /// Does the part of [`Self::create_bucket`] that changes nothing.
    async fn plan_bucket(&mut self, planned: &Planned, any_owner: bool) -> Result<()> {
        match self.target.probe(self.bucket).await {
            Err(error) if code_of(&error) == Some("NoSuchBucket") => {
                self.target_exists = false;
                planned.add(Action::CreateBucket, self.bucket.to_owned());
            }
            probed => {
                probed.context("cannot list the bucket in the target")?;
                ensure!(any_owner || !dry_run::belongs_to_other(self.target, self.bucket).await, OTHER_OWNER);
            }
        }
        Ok(())
    }

    async fn read_target(&self, setting: Setting) -> Result<Option<Bytes>> {
        if self.target_exists { read(self.target, self.bucket, setting).await } else { Ok(None) }
    }

    /// Warns if the target bucket expires objects at an age at which the source does not. Copies that keep their times
    /// may be past that age when they arrive.
    pub async fn note_own_expirations(&mut self) {
        let own = expirations(self.target, self.bucket).await;
        if own.is_empty() || own.is_subset(&expirations(self.source, self.bucket).await) {
            return;
        }
        let note = "lifecycle: the target has expiration rules of its own, which count from the source's times and may \
                    delete copies at once";
        self.notes.push(note.to_owned());
    }

    /// Applies the settings that must follow the objects.
    pub async fn end(&mut self) {
        if let Some(document) = self.versioning.take() {
            self.set(VERSIONING.0, &document).await;
        }
        self.import(Stage::Last).await;
    }

    /// Enables versioning in the target bucket for the duration of the import, if the source bucket is versioned. With
    /// versioning suspended, each copied version would replace the previous one.
    async fn keep_versions(&mut self) -> Result<()> {
        let Some(wanted) = read(self.source, self.bucket, VERSIONING).await? else { return Ok(()) };
        let there = self.read_target(VERSIONING).await?;
        if !there.as_ref().is_some_and(|there| contains(there, ">Enabled<")) {
            self.put(VERSIONING.0, ENABLED).await.context("versioning")?;
            let then = if self.overwrite { wanted } else { there.unwrap_or(wanted) };
            self.versioning = Some(then).filter(|then| !contains(then, ">Enabled<"));
        } else if !contains(&wanted, ">Enabled<") {
            // An interrupted run or an operator enabled versioning in the target.
            match self.overwrite {
                true => self.versioning = Some(wanted),
                false => self.notes.push("versioning is enabled in the target, but suspended in the source".to_owned()),
            }
        }
        Ok(())
    }

    /// Imports the settings of a stage, and returns whether every read and write succeeded.
    async fn import(&mut self, stage: Stage) -> bool {
        let mut is_done = true;
        for setting in &treatment::copied(stage) {
            match (self.read_target(*setting).await, self.wanted(*setting).await) {
                (Ok(there), Ok(Some(document))) if there.is_none() || self.overwrite => {
                    let document = match (setting.0, document.strip_prefix(b"{\"ID\":")) {
                        ("notification", _) => self.known_events(&document),
                        // MinIO spells `Id` as `ID`. It is still untranslated here if MinIO is imported as a generic S3
                        // store.
                        ("policy", Some(rest)) => [b"{\"Id\":".as_slice(), rest].concat().into(),
                        _ => document,
                    };
                    if self.planned.is_none() || changes(there.as_ref(), &document) {
                        is_done &= self.set(setting.0, &document).await;
                    }
                    if let Some(before) = there.filter(|there| self.planned.is_none() && *there != document) {
                        self.note_replacement(*setting, &before).await;
                    }
                }
                (Ok(Some(_)), Ok(None)) if stage != Stage::Guard => {
                    self.differences.push((setting.0, "it is set in the target, but not in the source"));
                }
                (Ok(Some(there)), Ok(Some(wanted)))
                    if setting.0 == "policy" && stage != Stage::Guard && !is_same(&there, &wanted) =>
                {
                    self.differences.push((setting.0, "it differs in the target; see --overwrite"));
                }
                // A cluster that encrypts everything reports an encryption setting for every bucket.
                (Ok(Some(there)), Ok(Some(here)))
                    if setting.0 == "encryption" && contains(&here, "aws:kms") && !contains(&there, "aws:kms") =>
                {
                    self.problems.push(
                        "encryption: the source bucket names a KMS key, but the target bucket does not".to_owned(),
                    );
                }
                (Ok(_), Ok(_)) => {}
                (Err(error), _) | (_, Err(error)) => {
                    is_done = false;
                    self.problems.push(format!("{}: {error:#}", setting.0));
                }
            }
        }
        is_done
    }

    /// Records a setting as replaced unless it still has the value `before`. Reads it back, because the two stores may
    /// format the same value differently.
    async fn note_replacement(&mut self, setting: Setting, before: &[u8]) {
        match self.read_target(setting).await {
            Ok(Some(after)) if is_same(before, &after) => {}
            Ok(_) => {
                self.replaced.insert(setting.0);
            }
            Err(error) => self.problems.push(format!("{error:#}")),
        }
    }

    /// Returns the source's setting, translated if it is a MinIO policy.
    async fn wanted(&self, setting: Setting) -> Result<Option<Bytes>> {
        match read(self.source, self.bucket, setting).await? {
            Some(policy) if self.is_minio && setting.0 == "policy" => {
                Ok(Some(translate(&serde_json::from_slice(&policy)?, Kind::Bucket)?.to_string().into()))
            }
            document => Ok(document),
        }
    }

    /// Removes from a notification configuration the events that Cairn never sends, since one of them would make Cairn
    /// reject the whole configuration. They are common, because `mc event add` subscribes to reads by default. A rule
    /// with no other events is left unchanged, and is rejected.
    fn known_events(&mut self, document: &[u8]) -> Bytes {
        let mut kept = String::new();
        for rule in String::from_utf8_lossy(document).split_inclusive("Configuration>") {
            let events = rule.split("<Event>").filter_map(|rest| Some(rest.split_once("</Event>")?.0));
            let (known, others): (Vec<_>, Vec<_>) = events.partition(|event| event_name(event).is_ok());
            let mut rule = rule.to_owned();
            for event in others.iter().filter(|_| !known.is_empty()) {
                rule = rule.replace(&format!("<Event>{event}</Event>"), "");
                self.notes.push(format!("notification: {event} is skipped, because Cairn does not send it"));
            }
            kept += &rule;
        }
        kept.into()
    }

    async fn put(&self, subresource: &'static str, document: &[u8]) -> Result<()> {
        if let Some(planned) = self.planned {
            planned.add(Action::Configure, format!("{}: {subresource}", self.bucket));
            return Ok(());
        }
        let (query, headers) = (vec![(subresource, String::new())], with_md5(document)?);
        let request = S3Request { method: Method::PUT, bucket: self.bucket, query, headers, ..S3Request::default() };
        self.target.send(&request, document).await.map(drop)
    }

    async fn set(&mut self, subresource: &'static str, document: &[u8]) -> bool {
        let set = self.put(subresource, document).await;
        if let Err(error) = &set {
            self.problems.push(format!("{subresource}: {error}"));
        }
        set.is_ok()
    }
}

/// Returns the prefix, action and days of each enabled expiration by age; none if the rules cannot be read.
async fn expirations(store: &Store, bucket: &str) -> BTreeSet<[String; 3]> {
    let document = read(store, bucket, LIFECYCLE).await.ok().flatten().unwrap_or_default();
    let (rules, mut found) = (Element::parse(&document).unwrap_or_default(), BTreeSet::new());
    for rule in rules.all("Rule").filter(|rule| rule.get("Status") == "Enabled") {
        let filter = rule.find("Filter").map_or(rule, |filter| filter.find("And").unwrap_or(filter));
        for (action, age) in [("Expiration", "Days"), ("NoncurrentVersionExpiration", "NoncurrentDays")] {
            let days = rule.find(action).and_then(|action| action.find(age));
            found.extend(days.map(|days| [filter.get("Prefix"), action, &days.text].map(str::to_owned)));
        }
    }
    found
}

/// Whether versioning is enabled or suspended.
///
/// # Errors
/// The setting cannot be read.
pub async fn has_versions(store: &Store, bucket: &str) -> Result<bool> {
    Ok(read(store, bucket, VERSIONING).await?.is_some())
}

/// Whether objects of a bucket can be locked.
///
/// # Errors
/// The setting cannot be read.
pub async fn has_locks(store: &Store, bucket: &str) -> Result<bool> {
    Ok(read(store, bucket, ("object-lock", ">Enabled<")).await?.is_some())
}

/// Whether a bucket has a default retention.
///
/// # Errors
/// The setting cannot be read.
pub async fn has_default_retention(store: &Store, bucket: &str) -> Result<bool> {
    Ok(read(store, bucket, DEFAULT_RETENTION).await?.is_some())
}

/// Whether a bucket has default encryption.
///
/// # Errors
/// The setting cannot be read.
pub async fn encrypts(store: &Store, bucket: &str) -> Result<bool> {
    Ok(read(store, bucket, ("encryption", "<SSEAlgorithm>")).await?.is_some())
}

/// Whether a bucket uses SSE-KMS, whose ETags are not MD5 hashes and cannot identify copies.
///
/// # Errors
/// The setting cannot be read.
pub async fn hides_etags(store: &Store, bucket: &str) -> Result<bool> {
    Ok(read(store, bucket, ("encryption", "aws:kms")).await?.is_some())
}

/// Returns a setting's document, or `None` if it is not configured.
///
/// # Errors
/// The store refuses to show the setting.
pub async fn read(store: &Store, bucket: &str, (subresource, sign): Setting) -> Result<Option<Bytes>> {
    let ask =
        S3Request { method: Method::GET, bucket, query: vec![(subresource, String::new())], ..S3Request::default() };
    match store.document(&ask).await {
        Ok(document) => Ok(Some(document).filter(|document| contains(document, sign))),
        Err(error) if code_of(&error).is_some_and(means_not_configured) => Ok(None),
        // Garage reports a missing setting without an error code.
        Err(error) if matches!((subresource, code_of(&error)), ("cors" | "lifecycle", Some("404 Not Found"))) => {
            Ok(None)
        }
        Err(error) => Err(error.context(format!("{subresource} cannot be read"))),
    }
}

/// Whether two documents are equal, or are policies with the same rules.
fn is_same(one: &[u8], other: &[u8]) -> bool {
    match (serde_json::from_slice(one), serde_json::from_slice(other)) {
        (Ok(one), Ok(other)) => normalize_policy(&one) == normalize_policy(&other),
        _ => one == other,
    }
}

/// Whether writing `document` would change a setting that is now `present`.
fn changes(present: Option<&Bytes>, document: &Bytes) -> bool {
    match present {
        Some(present) => present != document,
        // For every bucket, MinIO returns a logging configuration that is commented out.
        None => !contains(document, "<!--<LoggingEnabled>"),
    }
}

/// Whether an error code means that the bucket lacks the setting, or that the store does not support it.
fn means_not_configured(code: &str) -> bool {
    let is_missing = code.starts_with("NoSuch") && code != "NoSuchBucket" || code.contains("NotFound");
    is_missing || matches!(code, "NotImplemented" | "MethodNotAllowed")
}

fn contains(document: &[u8], text: &str) -> bool {
    document.windows(text.len()).any(|part| part == text.as_bytes())
}
