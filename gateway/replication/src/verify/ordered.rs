//! Compares all versions with a target that lists their lineages. No I/O.

use cairn_gateway_admin_types::replication::ComparisonPage;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::lineage::parse_retention;
use cairn_storage_api::meta::lineage::{Difference, SiteId, Summary, compare};
use cairn_storage_api::meta::queries::Page;
use cairn_storage_api::meta::replication::Change;
use cairn_storage_base::types::UnixMillis;

use super::cursor::{Cursor, Original, Replica, merge, open_key};
use super::finding::{Finding, Fix};
use super::rules::Rules;

pub(super) struct Sides<'a> {
    pub(super) rules: &'a Rules,
    pub(super) site: SiteId,
    pub(super) target_site: SiteId,
    pub(super) now_ms: UnixMillis,
}

impl Sides<'_> {
    /// Compares the keys that both pages hold in full, and moves `cursor` past them. If one key fills a page, compares
    /// its versions down to the stamp that both pages have reached.
    pub(super) fn compare<'a>(
        &self,
        source: &'a Page<Original>,
        target: &'a Page<Replica>,
        cursor: &mut Cursor,
        page: &mut ComparisonPage,
    ) -> Result<Vec<Finding<'a>>, S3Error> {
        let mut found = Vec::new();
        for (index, (key, originals, replicas)) in merge(source, target).into_iter().enumerate() {
            let is_open = [open_key(source) == Some(key), open_key(target) == Some(key)];
            if index > 0 && is_open.contains(&true) {
                break;
            }
            let summarize =
                |(_, own): &Original| Summary::of_source(own, self.site, self.rules.covers(key, own), self.now_ms);
            let mut ours: Vec<Summary> = originals.iter().map(summarize).collect();
            let theirs = replicas.iter().map(summary_of).collect::<Result<Vec<_>, _>>()?;
            let is_continued = cursor.is_partial && cursor.key == key;
            if let Some([own_len, their_len]) = reached([&ours, &theirs], is_open) {
                ours[own_len..].iter_mut().for_each(|later| later.is_covered = false);
                (cursor.key, cursor.is_partial) = (key.to_owned(), true);
                if let Some((_, last)) = originals[..own_len].last() {
                    cursor.source = (key.to_owned(), Some(last.version));
                }
                if let Some((_, last)) = replicas[..their_len].last() {
                    cursor.target = (key.to_owned(), Some(last.id.clone()));
                }
            } else {
                cursor.pass(key, !replicas.is_empty());
            }
            page.compared += ours.iter().filter(|own| own.is_covered).count() as u64;
            found.extend(self.compare_key((key, originals), (ours, theirs), is_continued));
        }
        Ok(found)
    }

    fn compare_key<'a>(
        &self,
        (key, originals): (&'a str, &'a [Original]),
        (mut ours, mut theirs): (Vec<Summary>, Vec<Summary>),
        is_continued: bool,
    ) -> Vec<Finding<'a>> {
        if is_continued {
            // An earlier page compared the newest versions. A stand-in on both sides makes all of these noncurrent.
            let Some(mut newest) = ours.first().copied() else { return Vec::new() };
            (newest.is_covered, newest.lineage.stamp.step) = (false, u32::MAX);
            ours.insert(0, newest);
            theirs.insert(0, newest);
        }
        let own = |index: usize| &*originals[index - usize::from(is_continued)].1;
        let (newest, their_newest) = (originals.first().map(|own| &*own.1), theirs.first().map(|copy| copy.lineage));
        let describe = |difference| match difference {
            Difference::Missing { source } => Some(Finding::missing(key, own(source))),
            Difference::Stale { source } => {
                let detail = "the copy has older tags, an older legal hold or a weaker retention";
                Some(Finding::changed(key, own(source), Change::Metadata, detail))
            }
            Difference::ChangedAtTarget { source, target } => Some(Finding {
                is_of_newest: false,
                detail: "its tags or legal hold were changed at the target",
                ..Finding::ahead(key, Some(own(source)), Fix::Supersede(Some(theirs[target].lineage)))
            }),
            Difference::Extra => {
                // A rule that replicates no deletes is meant to leave the source's deleted objects at the target.
                let is_deleted = newest.is_none() && their_newest.is_some_and(|copy| copy.site == Some(self.site));
                let rule = self.rules.deciding(key, newest).filter(|rule| rule.delete_markers || !is_deleted);
                rule.map(|_| Finding::ahead(key, newest, Fix::Supersede(their_newest)))
            }
            Difference::DeletedAtTarget => Some(Finding {
                detail: "written at the target, and then permanently deleted there",
                ..Finding::ahead(key, newest, Fix::Supersede(their_newest))
            }),
        };
        compare(&ours, &theirs, self.target_site).into_iter().filter_map(describe).collect()
    }
}

/// Returns how many versions of each side lie within the stamps that both have listed, or `None` if neither side has
/// more versions to list.
fn reached(sides: [&[Summary]; 2], is_open: [bool; 2]) -> Option<[usize; 2]> {
    let ends = sides.iter().zip(is_open).filter_map(|(side, is_open)| side.last().filter(|_| is_open));
    let end = ends.map(|last| last.lineage.stamp).max()?;
    Some(sides.map(|side| side.iter().rposition(|version| version.lineage.stamp >= end).map_or(0, |last| last + 1)))
}

fn summary_of((key, version): &Replica) -> Result<Summary, S3Error> {
    let lineage = version.lineage.as_deref().and_then(|text| text.parse().ok()).ok_or_else(|| {
        S3Error::with(Code::InvalidRequest, format!("The target listed a version of {key:?} without a valid lineage."))
    })?;
    let retention = version.retention.as_deref().and_then(parse_retention);
    Ok(Summary { lineage, is_marker: version.is_marker, retention, is_covered: true })
}

#[cfg(test)]
#[path = "ordered_test.rs"]
mod tests;
