//! Compares all versions with a target that lists their lineages. No I/O.

use cairn_gateway_admin_types::replication::ComparisonPage;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lineage::parse_retention;
use cairn_storage_api::meta::lineage::{LineageDifference, LineageSummary, SiteId, compare_versions};
use cairn_storage_api::meta::queries::ListingPage;
use cairn_storage_api::meta::replication::ReplicationChange;
use cairn_storage_base::types::UnixMillis;

use super::cursor::{ComparisonCursor, ListingPosition, SourceEntry, TargetEntry, merge_pages_by_key, unfinished_key};
use super::finding::{ReplicaFinding, ReplicaFix};
use super::rules::DestinationRules;

pub(super) struct OrderedComparison<'a> {
    pub(super) rules: &'a DestinationRules,
    pub(super) site: SiteId,
    pub(super) target_site: SiteId,
    pub(super) now_ms: UnixMillis,
}

impl OrderedComparison<'_> {
    /// Compares the keys that both pages hold in full, and moves `cursor` past them. If one key fills a page, compares
    /// its versions down to the stamp that both pages have reached.
    pub(super) fn compare_pages_and_advance<'a>(
        &self,
        source: &'a ListingPage<SourceEntry>,
        target: &'a ListingPage<TargetEntry>,
        cursor: &mut ComparisonCursor,
        page: &mut ComparisonPage,
    ) -> Result<Vec<ReplicaFinding<'a>>, S3Error> {
        let mut findings = Vec::new();
        for (index, (key, originals, replicas)) in merge_pages_by_key(source, target).into_iter().enumerate() {
            let is_unfinished = [unfinished_key(source) == Some(key), unfinished_key(target) == Some(key)];
            if index > 0 && is_unfinished.contains(&true) {
                break;
            }
            let summarize = |(_, original): &SourceEntry| {
                LineageSummary::from_source_version(
                    original,
                    self.site,
                    self.rules.covers_version(key, original),
                    self.now_ms,
                )
            };
            let mut source_summaries: Vec<LineageSummary> = originals.iter().map(summarize).collect();
            let target_summaries = replicas.iter().map(summarize_target_version).collect::<Result<Vec<_>, _>>()?;
            let is_continued = cursor.is_partial && cursor.key == key;
            if let Some([source_len, target_len]) =
                comparable_lengths([&source_summaries, &target_summaries], is_unfinished)
            {
                source_summaries[source_len..].iter_mut().for_each(|later| later.is_covered = false);
                (cursor.key, cursor.is_partial) = (key.to_owned(), true);
                if let Some((_, last)) = originals[..source_len].last() {
                    cursor.source = ListingPosition { key: key.to_owned(), version: Some(last.version) };
                }
                if let Some((_, last)) = replicas[..target_len].last() {
                    cursor.target = ListingPosition { key: key.to_owned(), version: Some(last.id.clone()) };
                }
            } else {
                cursor.advance_past(key, !replicas.is_empty());
            }
            page.compared += source_summaries.iter().filter(|original| original.is_covered).count() as u64;
            findings.extend(self.compare_key(key, originals, source_summaries, target_summaries, is_continued));
        }
        Ok(findings)
    }

    fn compare_key<'a>(
        &self,
        key: &'a str,
        originals: &'a [SourceEntry],
        mut source_summaries: Vec<LineageSummary>,
        mut target_summaries: Vec<LineageSummary>,
        is_continued: bool,
    ) -> Vec<ReplicaFinding<'a>> {
        if is_continued {
            // An earlier page compared the newest versions. A stand-in on both sides makes all of these noncurrent.
            let Some(mut newest) = source_summaries.first().copied() else { return Vec::new() };
            (newest.is_covered, newest.lineage.stamp.step) = (false, u32::MAX);
            source_summaries.insert(0, newest);
            target_summaries.insert(0, newest);
        }
        let original = |index: usize| &*originals[index - usize::from(is_continued)].1;
        let newest = originals.first().map(|original| &*original.1);
        let target_newest = target_summaries.first().map(|copy| copy.lineage);
        let describe = |difference| match difference {
            LineageDifference::Missing { source } => Some(ReplicaFinding::missing_at_target(key, original(source))),
            LineageDifference::Stale { source } => {
                let detail = "the copy has older tags, an older legal hold or a weaker retention";
                Some(ReplicaFinding::stale_at_target(key, original(source), ReplicationChange::Metadata, detail))
            }
            LineageDifference::ChangedAtTarget { source, target } => Some(ReplicaFinding {
                only_if_newest: false,
                detail: "its tags or legal hold were changed at the target",
                ..ReplicaFinding::target_ahead(
                    key,
                    Some(original(source)),
                    ReplicaFix::Supersede(Some(target_summaries[target].lineage)),
                )
            }),
            LineageDifference::Extra => {
                // A rule that replicates no deletes is meant to leave the source's deleted objects at the target.
                let is_deleted = newest.is_none() && target_newest.is_some_and(|copy| copy.site == Some(self.site));
                let rule = self.rules.matching_rule(key, newest).filter(|rule| rule.delete_markers || !is_deleted);
                rule.map(|_| ReplicaFinding::target_ahead(key, newest, ReplicaFix::Supersede(target_newest)))
            }
            LineageDifference::DeletedAtTarget => Some(ReplicaFinding {
                detail: "written at the target, and then permanently deleted there",
                ..ReplicaFinding::target_ahead(key, newest, ReplicaFix::Supersede(target_newest))
            }),
        };
        compare_versions(&source_summaries, &target_summaries, self.target_site)
            .into_iter()
            .filter_map(describe)
            .collect()
    }
}

/// Returns how many versions of each side lie within the stamps that both have listed, or `None` if neither side has
/// more versions to list.
fn comparable_lengths(sides: [&[LineageSummary]; 2], is_unfinished: [bool; 2]) -> Option<[usize; 2]> {
    let ends =
        sides.iter().zip(is_unfinished).filter_map(|(side, is_unfinished)| side.last().filter(|_| is_unfinished));
    let end = ends.map(|last| last.lineage.stamp).max()?;
    Some(sides.map(|side| side.iter().rposition(|version| version.lineage.stamp >= end).map_or(0, |last| last + 1)))
}

fn summarize_target_version((key, version): &TargetEntry) -> Result<LineageSummary, S3Error> {
    let lineage = version.lineage.as_deref().and_then(|text| text.parse().ok()).ok_or_else(|| {
        S3Error::with_message(
            Code::InvalidRequest,
            format!("The target listed a version of {key:?} without a valid lineage."),
        )
    })?;
    let retention = version.retention.as_deref().and_then(parse_retention);
    Ok(LineageSummary { lineage, is_marker: version.is_marker, retention, is_covered: true })
}

#[cfg(test)]
#[path = "ordered_test.rs"]
mod tests;
