//! Counts versions by what has confirmed their content.

use cairn_cli_common::confirm::format_count;
use cairn_cli_minio_disks::Evidence;
use serde::Serialize;

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct EvidenceTotals {
    etag: u64,
    checksum: u64,
    parity: u64,
    none: u64,
}

impl EvidenceTotals {
    pub fn add(&mut self, evidence: Evidence) {
        *match evidence {
            Evidence::ETag => &mut self.etag,
            Evidence::Checksum => &mut self.checksum,
            Evidence::Parity => &mut self.parity,
            Evidence::None => &mut self.none,
        } += 1;
    }

    /// Returns the line of a summary, unless every version had evidence.
    pub fn describe_unverified(&self) -> Option<String> {
        let versions = format_count(self.none, "version");
        (self.none > 0).then(|| format!("Unverified       {versions}, which no ETag, checksum or parity confirms"))
    }
}

/// Returns the name of the field that counts this evidence.
pub fn evidence_name(evidence: Evidence) -> &'static str {
    match evidence {
        Evidence::ETag => "etag",
        Evidence::Checksum => "checksum",
        Evidence::Parity => "parity",
        Evidence::None => "none",
    }
}
