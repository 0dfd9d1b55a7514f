//! Accumulates and renders the results of fsck.

use std::collections::BTreeMap;

use bytesize::ByteSize;
use cairn_cli_common::confirm::{format_count, format_count_as};
use cairn_gateway_admin_types::chunks::{ETagPage, FindingKind, FsckFinding, FsckPage};
use serde::Serialize;
use serde_json::{Value, json};

/// Maximum number of findings to print. All findings are counted.
const MAX_PRINTED_FINDINGS: usize = 100;
/// Maximum number of findings of one kind to keep for the text report. A replaced disk of 20 TB lacks ten million
/// shards. All lost chunks are kept, because they are needed to name the damaged objects.
const MAX_FINDINGS_PER_KIND: usize = 100_000;
/// Bytes of JSON to collect before writing them.
const OUTPUT_BUFFER_LEN: usize = 64 << 10;

const WRONG_ETAG_ADVICE: &str = "\
Release 0.5.0 imported some multipart objects from MinIO's directories with scrambled content. While MinIO's files exist, \
run `cairn import repair DIRECTORIES`. Otherwise restore these versions from another copy, or upload them again.
A version may instead be intact, if its imported ETag never was the MD5 of its parts: MinIO ran with --no-compat, the \
source was encrypted, or the part sizes were unknown. If you have checked its content, copy it onto itself to give it a \
new ETag, and delete the old version if the bucket keeps it.
";

/// Accumulated results of an `fsck` run.
#[derive(Default, Serialize)]
pub struct FsckResults {
    chunks: u64,
    copies: u64,
    unreachable_copies: u64,
    /// The chunks that an unfinished restore has yet to store.
    awaited_chunks: u64,
    garbage_chunks: u64,
    garbage_bytes: u64,
    misplaced: u64,
    #[serde(skip)]
    findings: Vec<FsckFinding>,
    /// Whether to keep every finding, as the JSON report must.
    #[serde(skip)]
    keeps_all: bool,
    /// The number of findings of each kind, including those that `findings` omits.
    problems: BTreeMap<String, usize>,
    /// Objects found so far that reference a lost chunk.
    pub damaged: Vec<String>,
    /// Whether more objects may be damaged than `damaged` lists, because the search reached a limit or did not finish.
    #[serde(rename = "damaged_unnamed")]
    pub may_have_more_damage: bool,
    /// The fields of [`ETagPage`], over all pages.
    matching_etags: u64,
    wrong_etags: Vec<String>,
    unreadable_etags: Vec<String>,
    sealed_etags: u64,
    /// The first error that made the run skip a disk, unless damaged metadata may explain it.
    #[serde(skip)]
    pub disk_error: Option<anyhow::Error>,
}

impl FsckResults {
    pub fn new(keeps_all: bool) -> Self {
        Self { keeps_all, ..Self::default() }
    }

    pub fn add_page(&mut self, page: FsckPage, is_group: bool) {
        *if is_group { &mut self.chunks } else { &mut self.copies } += page.checked.unwrap_or(0);
        self.unreachable_copies += page.unreachable_copies.unwrap_or(0);
        self.awaited_chunks += page.awaited_chunks.unwrap_or(0);
        self.garbage_chunks += page.garbage_chunks.unwrap_or(0);
        self.garbage_bytes += page.garbage_bytes.unwrap_or(0);
        self.misplaced += page.misplaced.unwrap_or(0);
        page.findings.into_iter().for_each(|finding| self.add_finding(finding));
        self.damaged.extend(page.damaged.into_iter().flatten());
    }

    pub fn add_etag_page(&mut self, page: ETagPage) {
        self.matching_etags += page.matching;
        self.wrong_etags.extend(page.contradicting);
        self.unreadable_etags.extend(page.unreadable);
        self.sealed_etags += page.sealed;
    }

    pub fn add_finding(&mut self, finding: FsckFinding) {
        let count = self.problems.entry(finding.problem.name().to_owned()).or_default();
        *count += 1;
        if self.keeps_all || finding.problem == FindingKind::Lost || *count <= MAX_FINDINGS_PER_KIND {
            self.findings.push(finding);
        }
    }

    pub fn count_findings(&self, kinds: &[FindingKind]) -> usize {
        kinds.iter().filter_map(|kind| self.problems.get(kind.name())).sum()
    }

    /// Returns the lost chunks in id order, so that a batch of them concerns few groups.
    pub fn sort_and_list_lost_chunks(&mut self) -> Vec<String> {
        self.sort();
        let lost = self.findings.iter().filter(|finding| finding.problem == FindingKind::Lost);
        lost.map(|finding| finding.chunk.clone()).collect()
    }

    /// Sorts the results, whose pages arrive in any order. Findings about whole disks or groups come first.
    pub fn sort(&mut self) {
        let is_about_chunk =
            |finding: &FsckFinding| finding.form.is_some() || finding.problem == FindingKind::UnknownGroup;
        self.findings
            .sort_by(|left, right| (is_about_chunk(left), &left.chunk).cmp(&(is_about_chunk(right), &right.chunk)));
        self.damaged.sort();
        self.damaged.dedup();
    }

    pub fn is_clean(&self) -> bool {
        self.findings.is_empty()
            && self.unreachable_copies == 0
            && self.awaited_chunks == 0
            && self.wrong_etags.is_empty()
            && self.unreadable_etags.is_empty()
    }

    /// Passes one line of JSON to `write`, in parts. A tree of all findings would need several times their memory.
    pub fn write_json(&self, write: &mut dyn FnMut(&str)) {
        let mut report = json!(self);
        (report["clean"], report["findings"]) = (self.is_clean().into(), Value::Null);
        let mut out = String::new();
        for (number, (name, value)) in report.as_object().into_iter().flatten().enumerate() {
            out += &format!("{}\"{name}\":", if number == 0 { '{' } else { ',' });
            if name != "findings" {
                out += &value.to_string();
                continue;
            }
            out += "[";
            for (number, finding) in self.findings.iter().enumerate() {
                out += &format!("{}{}", if number == 0 { "" } else { "," }, json!(finding));
                if out.len() >= OUTPUT_BUFFER_LEN {
                    write(&std::mem::take(&mut out));
                }
            }
            out += "]";
        }
        write(&(out + "}\n"));
    }

    pub fn render(&self, repair: bool) -> String {
        let mut out = String::new();
        let total = self.problems.values().sum::<usize>();
        for finding in self.findings.iter().take(MAX_PRINTED_FINDINGS) {
            out += &format!("{}: {} ({})\n", finding.problem, finding.chunk, finding.disks.join(", "));
        }
        if total > MAX_PRINTED_FINDINGS {
            out += &format!("and {} more\n", total - MAX_PRINTED_FINDINGS);
        }
        for (problem, objects) in [
            ("damaged", &self.damaged),
            ("contradicts its ETag", &self.wrong_etags),
            ("cannot be read to check its ETag", &self.unreadable_etags),
        ] {
            for object in objects.iter().take(MAX_PRINTED_FINDINGS) {
                out += &format!("{problem}: {object}\n");
            }
            if objects.len() > MAX_PRINTED_FINDINGS {
                let more = format_count((objects.len() - MAX_PRINTED_FINDINGS) as u64, "more object");
                out += &format!("and {more}; use `--json` to list all\n");
            }
        }
        if self.may_have_more_damage {
            out += "More objects may be damaged than could be listed.\n";
        }
        let chunks = format_count_as(self.chunks, "chunk is", "chunks are");
        let copies = format_count_as(self.copies, "chunk copy is", "chunk copies are");
        out += &format!("{chunks} referenced, {copies} on the disks.\n");
        let garbage = ByteSize(self.garbage_bytes);
        let garbage_copies = format_count_as(self.garbage_chunks, "chunk copy awaits", "chunk copies await");
        out += &format!("{garbage_copies} garbage collection ({garbage} in total), ");
        out += &format!("{} moving to other disks.\n", format_count_as(self.misplaced, "is", "are"));
        if self.unreachable_copies > 0 {
            let copies = format_count_as(self.unreachable_copies, "copy", "copies");
            let cause = if self.unreachable_copies == 1 { "its disk is down" } else { "their disks are down" };
            out += &format!("{copies} could not be checked: {cause}.\n");
        }
        if self.awaited_chunks > 0 {
            let chunks = format_count_as(self.awaited_chunks, "chunk has", "chunks have");
            out += &format!("{chunks} yet to be restored from a backup: ");
            out += "run `cairn restore REPOSITORY --chunks`, unless it is running.\n";
        }
        if self.sealed_etags > 0 {
            let etags = format_count_as(self.sealed_etags, "multipart ETag was", "multipart ETags were");
            out += &format!("{etags} not checked, because of SSE-KMS or SSE-C.\n");
        }
        if !self.wrong_etags.is_empty() {
            out += WRONG_ETAG_ADVICE;
        }
        if !self.unreadable_etags.is_empty() {
            out += "Some ETags were not checked. `cairn status` names missing disks and keys; run the check again.\n";
        }
        for (problem, count) in &self.problems {
            out += &format!("{count} {problem}\n");
        }
        let lost = self.count_findings(&[FindingKind::Lost]);
        if lost > 0 {
            out += "Lost chunks cannot be repaired: restore the damaged objects from a backup, or delete them.\n";
        }
        let metadata_findings = self.count_findings(&[FindingKind::DamagedMetadata, FindingKind::UncheckedMetadata]);
        if self.count_findings(&[FindingKind::DamagedMetadata]) > 0 {
            out += "Damaged metadata is repaired from other disks automatically; `cairn status` shows what prevents that.\n";
        }
        let down_disk_findings = self.count_findings(&[FindingKind::Unreachable, FindingKind::DiskDown]);
        if down_disk_findings > 0 {
            out += "Bring back the disks that are down; `cairn status` names them.\n";
        }
        let unchecked = self.count_findings(&[FindingKind::Unchecked]);
        if unchecked > 0 {
            out += "The check is incomplete; see `cairn status`, and run it again.\n";
        }
        match (total == lost + metadata_findings + down_disk_findings + unchecked, repair) {
            (true, _) if self.is_clean() => out += "Clean.\n",
            (true, _) => {}
            (false, true) => {
                out += "Repairable chunks are queued for repair; `cairn status` shows how many are left.\n"
            }
            (false, false) => {
                out += "Run `cairn fsck --repair` to rebuild missing and corrupt chunk copies from intact ones.\n"
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from_json(json: Value) -> FsckPage {
        serde_json::from_value(json).unwrap()
    }

    fn json_report(results: &FsckResults) -> Value {
        let mut text = String::new();
        results.write_json(&mut |part| {
            assert!(part.len() < 2 * OUTPUT_BUFFER_LEN);
            text += part;
        });
        let report: Value = serde_json::from_str(&text).unwrap();
        assert!(text == format!("{report}\n"), "one compact line with sorted fields");
        report
    }

    #[test]
    fn the_json_report_lists_every_finding() {
        let mut results = FsckResults::new(true);
        assert_eq!(json_report(&results)["findings"], json!([]));
        for number in 0..=MAX_FINDINGS_PER_KIND {
            results.add_finding(FsckFinding::on_disk(FindingKind::Missing, number.to_string(), "d"));
        }
        let last = json!({"problem": "missing", "chunk": "100000", "disks": ["d"]});
        assert_eq!(json_report(&results)["findings"][MAX_FINDINGS_PER_KIND], last);
    }

    #[test]
    fn findings_beyond_the_limit_are_counted_and_hide_no_lost_chunk() {
        let mut results = FsckResults::default();
        for _ in 0..MAX_FINDINGS_PER_KIND + 5 {
            results.add_finding(FsckFinding::on_disk(FindingKind::Missing, "a", "d"));
        }
        results.add_finding(FsckFinding::on_disk(FindingKind::Lost, "b", "d"));
        assert_eq!(
            (results.findings.len(), results.sort_and_list_lost_chunks()),
            (MAX_FINDINGS_PER_KIND + 1, vec!["b".to_owned()])
        );
        assert!(results.render(false).contains("1 lost\n100005 missing\n"));
    }

    #[test]
    fn fsck_is_clean_only_if_every_copy_was_checked_and_intact() {
        let mut results = FsckResults::default();
        results.add_page(from_json(json!({"checked": 5, "unreachable_copies": 0, "findings": []})), true);
        results.add_page(
            from_json(json!({"checked": 15, "garbage_chunks": 2, "garbage_bytes": 10, "misplaced": 0, "findings": []})),
            false,
        );
        assert!(results.is_clean() && results.render(false).contains("Clean."));
        assert_eq!((results.chunks, results.copies), (5, 15));
        results.add_page(from_json(json!({"checked": 5, "unreachable_copies": 1, "findings": []})), true);
        assert!(!results.is_clean() && results.render(false).contains("1 copy could not be checked"));
        results.add_page(
            from_json(json!({"checked": 1, "findings": [{"problem": "lost", "chunk": "c", "disks": ["d missing"]}]})),
            true,
        );
        assert!(results.render(false).contains("lost: c (d missing)") && results.render(true).contains("restore"));
        assert!(!results.render(true).contains("queued"));
        results.add_page(
            from_json(json!({"findings": [{"problem": "corrupt", "chunk": "e", "disks": ["d corrupt"]}]})),
            true,
        );
        assert!(results.render(true).contains("queued"));
        assert!(!results.render(false).contains("More objects"));
        results.may_have_more_damage = true;
        assert!(results.render(false).contains("More objects") && json_report(&results)["damaged_unnamed"] == true);
    }
}
