//! The cluster level that each command needs. The matches are exhaustive, so that a new command must choose one.
//!
//! A new variant of a type inside an existing command, such as a new `BucketSetting`, raises that command's level too.

use bytes::Bytes;
use cairn_storage_base::types::ClusterLevel;

use super::super::record::VersionLabel;
use super::annotation::NewContent;
use super::{Command, NewBody, RootCommand};

impl Command {
    /// The lowest cluster level at which the command may be sent and applied.
    pub fn required_level(&self) -> ClusterLevel {
        match self {
            Self::Root(command) | Self::Iam { command, .. } => command.required_level(),
            // `SetLevel` raises the level, so it cannot require the new one. Senders first check that every disk
            // requires that level.
            Self::SetLevel { .. } => ClusterLevel::V1,
            Self::CompleteImport(_) => ClusterLevel::V8,
            Self::RemoveEvents(_) => ClusterLevel::V7,
            Self::Garbage(_) | Self::CopyChunks(_) | Self::StorePart(_) | Self::Pending(_) => ClusterLevel::V6,
            Self::Backup(command) => command.required_level(),
            Self::History(command) => command.required_level(),
            Self::Replication(command) => command.required_level(),
            Self::SetBucketSetting { setting, .. } => setting.required_level(),
            Self::CreateBucketWith { settings, .. } => {
                settings.iter().map(|(setting, _)| setting.required_level()).max().unwrap_or(ClusterLevel::V1)
            }
            Self::PutObject { attributes, body, .. } => level_for_labels(&attributes.labels).max(body.required_level()),
            Self::PutObjectV1 { body, .. } | Self::PutPart { body, .. } => body.required_level(),
            Self::AppendObject { moved, body, .. } => {
                moved.iter().map(NewBody::required_level).fold(body.required_level(), ClusterLevel::max)
            }
            Self::CreateUpload { attributes, .. }
            | Self::CreateUploadWithin { attributes, .. }
            | Self::CreateUploadBy { attributes, .. } => level_for_labels(&attributes.labels),
            Self::CopyObject { attributes, labels, .. } => {
                level_for_labels(attributes.iter().flat_map(|attributes| &attributes.labels).chain(labels))
            }
            Self::SetLabel { label, .. } => label.required_level(),
            Self::SetAnnotation(set) => set.content.as_ref().map_or(ClusterLevel::V1, level_for_content),
            Self::PutAnnotated(put) => {
                let contents = put.annotations.iter().map(|(_, content)| content).chain([&put.object]);
                contents.map(level_for_content).fold(ClusterLevel::V1, ClusterLevel::max)
            }
            Self::Nothing
            | Self::CreateBucket { .. }
            | Self::SealBucket { .. }
            | Self::PurgeBucket { .. }
            | Self::CopyObjectV1 { .. }
            | Self::DeleteObjects { .. }
            | Self::CreateUploadV1 { .. }
            | Self::CompleteUpload { .. }
            | Self::AbortUpload { .. }
            | Self::CollectGarbage { .. }
            | Self::QueueRepair { .. }
            | Self::FinishRepair { .. }
            | Self::SetGrace { .. }
            | Self::ResetClock
            | Self::DeleteVersions { .. }
            | Self::SetLock { .. }
            | Self::ExpireVersions { .. }
            | Self::RenameObject { .. }
            | Self::SetQuota { .. }
            | Self::ServeEvents { .. }
            | Self::Share { .. }
            | Self::SetBookmark { .. }
            | Self::Listen { .. } => ClusterLevel::V1,
        }
    }
}

impl VersionLabel {
    /// The lowest cluster level at which the label may be sent or stored.
    pub fn required_level(self) -> ClusterLevel {
        match self {
            Self::Replaces | Self::ForeignETag => ClusterLevel::V8,
            Self::Condition => ClusterLevel::V7,
            Self::Lineage => ClusterLevel::V5,
            Self::Replication => ClusterLevel::V4,
            Self::Acl
            | Self::Lock
            | Self::Tags
            | Self::Initiator
            | Self::Encryption
            | Self::StorageClass
            | Self::Annotations => ClusterLevel::V1,
        }
    }
}

impl NewBody {
    /// The lowest cluster level at which the body may be sent or stored.
    fn required_level(&self) -> ClusterLevel {
        match self {
            Self::Chunks { round: 1.., .. } | Self::Chunks { is_pending: true, .. } => ClusterLevel::V6,
            Self::Chunks { chunks, .. } if chunks.iter().any(|chunk| chunk.compressed_len.is_some()) => {
                ClusterLevel::V4
            }
            _ => ClusterLevel::V1,
        }
    }
}

fn level_for_content(content: &NewContent) -> ClusterLevel {
    level_for_labels(&content.attributes.labels).max(content.body.required_level())
}

fn level_for_labels<'a>(labels: impl IntoIterator<Item = &'a (VersionLabel, Bytes)>) -> ClusterLevel {
    labels.into_iter().map(|(label, _)| label.required_level()).max().unwrap_or(ClusterLevel::V1)
}

impl RootCommand {
    /// The lowest cluster level at which the command may be sent and applied; see [`Command::required_level`].
    pub fn required_level(&self) -> ClusterLevel {
        match self {
            Self::FormCluster { map } | Self::ReplaceMap { map, .. } => map.required_level(),
            Self::ReclaimBucket { .. } | Self::SettleBucket { .. } => ClusterLevel::V5,
            Self::FormClusterV1 { .. }
            | Self::ReplaceMapV1 { .. }
            | Self::AddUser { .. }
            | Self::SetRootUser { .. }
            | Self::RemoveUser { .. }
            | Self::ReserveBucket { .. }
            | Self::ActivateBucket { .. }
            | Self::FreeBucket { .. }
            | Self::PutPolicy { .. }
            | Self::RemovePolicy { .. }
            | Self::PutGroup { .. }
            | Self::RemoveGroup { .. }
            | Self::SetMember { .. }
            | Self::Attach { .. }
            | Self::SetInline { .. }
            | Self::SetUserDisabled { .. }
            | Self::AddKey { .. }
            | Self::SetKey { .. }
            | Self::RemoveKey { .. }
            | Self::GiveUpBucket { .. }
            | Self::CreatePolicy { .. }
            | Self::RemoveBareUser { .. }
            | Self::SealAnew { .. }
            | Self::AddRole { .. }
            | Self::SetRole { .. }
            | Self::RemoveRole { .. }
            | Self::SetSecret { .. }
            | Self::SetGroupDisabled { .. }
            | Self::ChangeKey { .. }
            | Self::Create { .. }
            | Self::CreateKey { .. }
            | Self::Tag { .. }
            | Self::Rename { .. }
            | Self::AddPolicyVersion { .. }
            | Self::SetDefaultPolicyVersion { .. }
            | Self::RemovePolicyVersion { .. }
            | Self::RemoveBarePolicy { .. }
            | Self::ChangeProvider { .. }
            | Self::RemoveProvider { .. }
            | Self::ChangePressure(_) => ClusterLevel::V1,
        }
    }
}
