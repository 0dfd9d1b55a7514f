//! The model of replacing a version's content with an upload of one part.

use cairn_storage_api::meta::command::{CommandOutcome, CompleteImport, Rejection, ReplacedVersion, ReplacementKind};
use cairn_storage_api::meta::record::{StoredBody, VersionLabel, VersionLock};

use super::{ModelResult, ReferenceModel};

impl ReferenceModel {
    pub(super) fn replace_content(&mut self, import: CompleteImport) -> ModelResult {
        let CompleteImport { bucket, key, upload, manifest, replacement, .. } = import;
        self.require_live_bucket(bucket)?;
        let at = (bucket, key.clone(), upload);
        let open = &self.uploads[&at];
        let mut versions = self.versions.entry((bucket, key)).or_default().iter_mut();
        let (record, content) = versions
            .find(|(record, _)| Some(ReplacedVersion::from_record(record)) == open.replaces)
            .ok_or(Rejection::PreconditionFailed)?;
        let lock = VersionLock::decode_or_lock_forever(record.attributes.label(VersionLabel::Lock));
        if replacement == Some(ReplacementKind::Overwrite) && !lock.allows_delete(self.time_ms, false) {
            return Err(Rejection::Locked);
        }
        (record.body, *content) = (StoredBody::Manifest(manifest), open.parts[&1].1.clone());
        self.multipart_bodies.push(record.body.clone());
        self.uploads.remove(&at);
        Ok(CommandOutcome::Version(Box::new(record.clone())))
    }
}
