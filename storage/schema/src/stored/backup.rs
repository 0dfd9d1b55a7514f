//! The frames of a backup, and the stored records of holds and loads.

use bytes::Bytes;
use cairn_storage_api::meta::backup::{BackupDestinationRecord, BackupHold, CompletedBackup, UnfinishedRestore};
use cairn_storage_base::types::GroupId;
use serde::{Deserialize, Serialize};

use super::{GroupState, StoredValue, decode, decode_exact, stored};
use crate::SCHEMA_VERSION;
use crate::error::MetaError;

/// The first bytes of a frame: a letter that sets it apart from a Raft snapshot's, and the format version.
const FRAME_MAGIC: [u8; 2] = [b'B', 1];

/// One database record: its column family, its key without the group and generation prefix, and its value.
pub type BackupRecord = (u8, Bytes, Bytes);

/// One frame of a group's export. Each holds the hash of the one before, so a reader needs only a [`FrameChain`] to detect a
/// missing, changed or foreign frame.
#[derive(Debug, Serialize, Deserialize)]
pub struct BackupFrame {
    pub schema: u32,
    pub group: GroupId,
    /// The position of the stream before this frame.
    pub after: FrameChain,
    pub content: FrameContent,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum FrameContent {
    Records(Vec<BackupRecord>),
    End(ExportEnd),
}

/// The content of an export's last frame.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExportEnd {
    /// The stored form of the group's [`GroupState`], whose statistics describe the export.
    pub state: Bytes,
    pub version_base: u64,
}

impl ExportEnd {
    pub fn decode_state(&self) -> Result<GroupState, MetaError> {
        decode(&self.state, &[])
    }
}

/// A position in a stream of frames: their number, and the BLAKE3 hash of the last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FrameChain {
    pub frames: u64,
    pub digest: [u8; 32],
}

impl FrameChain {
    pub fn advance_past_frame(&mut self, frame: &[u8]) {
        *self = Self { frames: self.frames.saturating_add(1), digest: *blake3::hash(frame).as_bytes() };
    }
}

impl BackupFrame {
    pub fn encode(&self) -> Result<Vec<u8>, MetaError> {
        postcard::to_extend(self, FRAME_MAGIC.to_vec()).map_err(|_| MetaError::BadSnapshot("failed to encode a frame"))
    }

    /// Returns the encoded `content` of an encoded frame.
    pub fn encoded_content(bytes: &[u8]) -> Option<&[u8]> {
        Some(postcard::take_from_bytes::<(u32, GroupId, FrameChain)>(bytes.strip_prefix(&FRAME_MAGIC)?).ok()?.1)
    }

    /// The inverse of [`BackupFrame::encode`]. Rejects a frame whose records this release cannot read.
    pub fn decode(bytes: &[u8]) -> Result<Self, MetaError> {
        let rest = bytes.strip_prefix(&FRAME_MAGIC).ok_or(MetaError::BadSnapshot("a frame has an unknown version"))?;
        let frame: Self = decode_exact(rest).ok_or(MetaError::BadSnapshot("failed to decode a frame"))?;
        if frame.schema > SCHEMA_VERSION {
            return Err(MetaError::NewerSchema { found: frame.schema, known: SCHEMA_VERSION });
        }
        Ok(frame)
    }
}

/// The backups that forbid the collection of manifests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHolds(pub Vec<BackupHold>);

/// The repositories of the cluster's backups, least recently used first.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StoredDestinations(pub Vec<BackupDestinationRecord>);

/// The progress of loading a backup into the group. It stays after the load, so that there is no second one.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct LoadProgress {
    pub chain: FrameChain,
    pub end: Option<ExportEnd>,
    pub is_finished: bool,
}

/// The number added to a log index to give the index in a version id. Absent unless the group was restored.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct VersionBase(pub u64);

/// What every command must know of the group's restore. It is kept in memory, to save lookups.
#[derive(Debug, Clone, Copy, Default)]
pub struct GroupRestoreState {
    pub is_loading: bool,
    pub tracks_awaited_chunks: bool,
    pub version_base: u64,
}

stored! {
    BackupHolds, "backup holds";
    StoredDestinations, "backup destinations";
    LoadProgress, "load progress";
    VersionBase, "version base";
    CompletedBackup, "completed backup";
    UnfinishedRestore, "unfinished restore";
}

/// A value of any type in its stored form, which includes its own version byte.
pub struct VerbatimValue(pub Bytes);

impl StoredValue for VerbatimValue {
    const TYPE_NAME: &'static str = "loaded record";

    fn write(&self, mut out: Vec<u8>) -> postcard::Result<Vec<u8>> {
        out.clear();
        out.extend_from_slice(&self.0);
        Ok(out)
    }

    fn read(version: u8, bytes: &[u8]) -> Option<Self> {
        Some(Self([&[version], bytes].concat().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored::encode;

    #[test]
    fn the_formats_of_frames_and_records_are_pinned() {
        let after = FrameChain { frames: 5, digest: [0xab; 32] };
        let digest = "ab".repeat(32);
        let frame =
            |content| hex::encode(BackupFrame { schema: 1, group: GroupId(3), after, content }.encode().unwrap());
        let records = vec![(6, Bytes::from_static(b"k"), Bytes::from_static(b"va"))];
        assert_eq!(frame(FrameContent::Records(records)), format!("4201010305{digest}000106016b027661"));
        let end = ExportEnd { state: Bytes::from_static(b"s"), version_base: 7 };
        assert_eq!(frame(FrameContent::End(end.clone())), format!("4201010305{digest}01017307"));

        let loading = LoadProgress { chain: after, end: Some(end), is_finished: true };
        assert_eq!(hex::encode(encode(&loading).unwrap()), format!("0105{digest}0101730701"));
        assert_eq!(encode(&BackupHolds(vec![BackupHold { id: 2, until_ms: 3 }])).unwrap(), [1, 1, 2, 3]);
        assert_eq!(encode(&VersionBase(300)).unwrap(), [1, 0xac, 2]);
        let completed = CompletedBackup { id: 2, name: "n".to_owned(), time_ms: 3 };
        assert_eq!(encode(&completed).unwrap(), [1, 2, 1, b'n', 3]);
        let destination =
            BackupDestinationRecord { location: [0xab; 32], name: "n".to_owned(), time_ms: 3, lost_chunks: 4 };
        assert_eq!(
            hex::encode(encode(&StoredDestinations(vec![destination])).unwrap()),
            format!("0101{digest}016e0304")
        );
        assert_eq!(encode(&UnfinishedRestore { backup: "n".to_owned() }).unwrap(), [1, 1, b'n']);
        assert_eq!(encode(&VerbatimValue(Bytes::from_static(&[9, 8]))).unwrap(), [9, 8]);
    }
}
