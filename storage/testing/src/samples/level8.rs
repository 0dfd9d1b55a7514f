//! A sample of each command that cluster level 8 added. The level is unreleased, so no test pins their encodings.

use bytes::Bytes;
use cairn_storage_api::meta::Command;
use cairn_storage_api::meta::command::{CompleteImport, CompletedPartRef, ReplacementKind, WriteCondition};
use cairn_storage_api::meta::record::VersionLabel;

use super::{BUCKET, ETAG, MANIFEST, OWNER, UPLOAD, attributes, checksum};

pub fn commands() -> Vec<Command> {
    let create = |label| {
        let mut attributes = attributes();
        attributes.set_label(label, Some(Bytes::new()));
        let key = "k".to_owned();
        Command::CreateUpload { bucket: BUCKET, key, upload: UPLOAD, owner: OWNER, attributes, checksum: None }
    };
    let complete = CompleteImport {
        bucket: BUCKET,
        key: "k".to_owned(),
        upload: UPLOAD,
        condition: WriteCondition::Always,
        parts: vec![CompletedPartRef { number: 1, id: MANIFEST }],
        manifest: MANIFEST,
        size: 9,
        etag: ETAG,
        checksum: Some(checksum()),
        request_digest: [3; 32],
        has_foreign_etag: true,
        replacement: Some(ReplacementKind::Overwrite),
    };
    vec![create(VersionLabel::Replaces), create(VersionLabel::ForeignETag), Command::CompleteImport(Box::new(complete))]
}
