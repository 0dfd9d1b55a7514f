//! Copies and compares the annotations of object versions. No header shows that a version has any, so each costs a request.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_cli_common::store::{RemoteRequest, error_status, s3_error_code};
use cairn_gateway_protocol::xml::XmlElement;
use cairn_gateway_remote::plan::pair_with_copies;
use cairn_storage_api::meta::record::MAX_ANNOTATIONS;
use http::{Method, StatusCode, header};

use super::attributes::VersionRef;
use super::copy::BucketPair;
use super::dry_run::ImportAction;
use super::list::{BucketLister, RemoteVersion};
use super::matching::find_copies;
use super::objects::BucketImport;

/// An annotation that a copy lacks, or has with another text.
pub struct AnnotationDifference {
    pub name: String,
    text: Bytes,
    is_missing: bool,
}

impl<'a> VersionRef<'a> {
    fn annotation_request(self, method: Method, parameter: Option<(&'a str, String)>) -> RemoteRequest<'a> {
        let mut request = self.build_request(method, Some("annotation"));
        request.query.extend(parameter);
        request.query.sort_unstable();
        request
    }

    /// Returns `None` if the store has no annotations.
    async fn list_annotations(self) -> Result<Option<BTreeSet<String>>> {
        let mut names = BTreeSet::new();
        let mut token = None;
        for _ in 0..=MAX_ANNOTATIONS {
            let request = self.annotation_request(Method::GET, token.map(|token| ("continuation-token", token)));
            let response = match self.store.send_with_retries(&request, b"").await {
                Err(error) if is_unknown_operation(&error) => return Ok(None),
                response => response?,
            };
            // A store that ignores the subresource returns the object.
            if response.headers().contains_key(header::ETAG) {
                return Ok(None);
            }
            let page = XmlElement::parse(&read_document(response).await?).ok().context("the listing is invalid")?;
            let entries = page.children_named("Annotations").flat_map(|all| all.children_named("AnnotationEntry"));
            names.extend(entries.map(|entry| entry.child_text("AnnotationName").to_owned()));
            token = Some(page.child_text("NextContinuationToken").to_owned()).filter(|token| !token.is_empty());
            if token.is_none() {
                return Ok(Some(names));
            }
        }
        anyhow::bail!("the listing does not end")
    }

    async fn fetch_annotation(self, name: &str) -> Result<Bytes> {
        let request = self.annotation_request(Method::GET, Some(("annotationName", name.to_owned())));
        self.store.fetch_document(&request).await.with_context(|| format!("cannot read the annotation {name}"))
    }
}

/// Limits a page of a listing, in bytes.
const MAX_PAGE_LEN: usize = 8 << 20;

async fn read_document(mut response: reqwest::Response) -> Result<Vec<u8>> {
    let mut document = Vec::new();
    while let Some(bytes) = response.chunk().await? {
        document.extend_from_slice(&bytes);
        ensure!(document.len() <= MAX_PAGE_LEN, "the listing is longer than {MAX_PAGE_LEN} bytes");
    }
    Ok(document)
}

fn is_unknown_operation(error: &anyhow::Error) -> bool {
    matches!(s3_error_code(error), Some("NotImplemented" | "MethodNotAllowed" | "InvalidRequest" | "InvalidArgument"))
}

impl BucketPair {
    /// Returns the names of a source version's annotations. If the source refuses to list them, that is recorded.
    pub async fn list_source_annotations(&self, key: &str, version: &RemoteVersion) -> Result<BTreeSet<String>> {
        if version.is_marker || !self.source_may_have_annotations.load(Relaxed) {
            return Ok(BTreeSet::new());
        }
        match self.source_version(key, &version.id).list_annotations().await {
            Ok(Some(names)) => return Ok(names),
            // One refusal of Cairn's concerns only that version.
            Ok(None) => self.source_may_have_annotations.store(self.source.is_cairn(), Relaxed),
            Err(error) => match error_status(&error) {
                Some(StatusCode::NOT_FOUND) => {}
                Some(StatusCode::FORBIDDEN) => self
                    .omissions
                    .add_unseen(format!("{}: any annotations, which need s3:ListObjectAnnotations", self.bucket)),
                _ => return Err(error.context("cannot list the annotations")),
            },
        }
        Ok(BTreeSet::new())
    }

    /// Returns the first of the annotations in `names` that differs in `copy`, and removes those up to it.
    ///
    /// # Errors
    /// The target has no annotations, or a request fails.
    pub async fn take_next_annotation_difference(
        &self,
        key: &str,
        (version, copy): (&RemoteVersion, &RemoteVersion),
        names: &mut BTreeSet<String>,
    ) -> Result<Option<AnnotationDifference>> {
        if names.is_empty() {
            return Ok(None);
        }
        let target = self.target_version(key, &copy.id);
        // A store without annotations would take the PUT of one for that of the object.
        let present = target.list_annotations().await?.context("the target cannot store its annotations")?;
        while let Some(name) = names.pop_first() {
            let text = self.source_version(key, &version.id).fetch_annotation(&name).await?;
            let is_missing = !present.contains(&name);
            if is_missing || target.fetch_annotation(&name).await? != text {
                return Ok(Some(AnnotationDifference { name, text, is_missing }));
            }
        }
        Ok(None)
    }
}

impl BucketImport {
    /// Gives the copies of the `versions` from index `first` on the annotations that they lack. Those with another text
    /// need `--overwrite`. Annotations that only a copy has remain.
    pub(super) async fn import_annotations(&self, key: &str, versions: &[RemoteVersion], first: usize) -> Result<()> {
        let pair = &self.pair;
        let mut target_versions = None;
        for (index, version) in versions.iter().enumerate().skip(first) {
            let mut names = pair.list_source_annotations(key, version).await?;
            if names.is_empty() {
                continue;
            }
            let listed = match &mut target_versions {
                Some(listed) => listed,
                unlisted => unlisted.insert(self.list_target_key(key).await?),
            };
            let by_content = find_copies(versions, listed).into_iter().find(|found| found.version.id == version.id);
            let by_content = by_content.and_then(|found| found.copies.last().copied());
            // A copy under SSE-KMS may have neither the ETag nor the time of its original.
            let by_position = || pair_with_copies(versions, listed)[index].filter(|_| pair.has_opaque_etags);
            let Some(copy) = by_content.or_else(by_position) else {
                // A dry run has not written the copy.
                let planned = self.counts.dry_run_plan.is_some();
                ensure!(planned, "version {} has annotations, but no copy in the target", version.id);
                self.counts.annotations.fetch_add(names.len() as u64, Relaxed);
                continue;
            };
            while let Some(AnnotationDifference { name, text, is_missing }) =
                pair.take_next_annotation_difference(key, (version, copy), &mut names).await?
            {
                if !is_missing && !self.overwrite {
                    let problem = format!("{}/{key}: the annotation {name} differs; see --overwrite", pair.bucket);
                    self.counts.record_problem(problem);
                    continue;
                }
                if !self.record_if_dry_run(ImportAction::Update, key) {
                    let target = pair.target_version(key, &copy.id);
                    let request = target.annotation_request(Method::PUT, Some(("annotationName", name.clone())));
                    let put = pair.target.send_with_retries(&request, &text).await;
                    put.with_context(|| format!("cannot copy the annotation {name}"))?;
                }
                self.counts.annotations.fetch_add(1, Relaxed);
            }
        }
        Ok(())
    }

    /// Returns the versions that the target now has of a key.
    pub(super) async fn list_target_key(&self, key: &str) -> Result<Vec<RemoteVersion>> {
        if !self.pair.target_exists {
            return Ok(Vec::new());
        }
        let mut lister = BucketLister::for_prefix(&self.pair.target, &self.pair.bucket, key.to_owned());
        Ok(lister.next_key_with_versions().await?.filter(|(first, _)| first == key).unwrap_or_default().1)
    }
}
