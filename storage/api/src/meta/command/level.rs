//! The cluster level that each command needs. The matches are exhaustive, so that a new command must choose one.
//!
//! A new variant of a type inside an existing command, such as a new `Setting`, raises that command's level too.

use bytes::Bytes;
use cairn_storage_base::types::Level;

use super::super::record::Label;
use super::annotation::NewContent;
use super::{Command, NewBody, RootCommand};

impl Command {
    /// The lowest cluster level at which the command may be sent and applied.
    pub fn level(&self) -> Level {
        match self {
            Self::Root(command) | Self::Iam { command, .. } => command.level(),
            // `SetLevel` raises the level, so it cannot require the new one. Senders first check that every disk
            // requires that level.
            Self::SetLevel { .. } => Level::V1,
            Self::RemoveEvents(_) => Level::V7,
            Self::Garbage(_) | Self::CopyChunks(_) | Self::StorePart(_) | Self::Pending(_) => Level::V6,
            Self::Backup(command) => command.level(),
            Self::History(command) => command.level(),
            Self::Replication(command) => command.level(),
            Self::SetBucketSetting { setting, .. } => setting.level(),
            Self::CreateBucketWith { settings, .. } => {
                settings.iter().map(|(setting, _)| setting.level()).max().unwrap_or(Level::V1)
            }
            Self::PutObject { attributes, body, .. } => level_of(&attributes.labels).max(body.level()),
            Self::PutObjectV1 { body, .. } | Self::PutPart { body, .. } => body.level(),
            Self::AppendObject { moved, body, .. } => moved.iter().map(NewBody::level).fold(body.level(), Level::max),
            Self::CreateUpload { attributes, .. }
            | Self::CreateUploadWithin { attributes, .. }
            | Self::CreateUploadBy { attributes, .. } => level_of(&attributes.labels),
            Self::CopyObject { attributes, labels, .. } => {
                level_of(attributes.iter().flat_map(|attributes| &attributes.labels).chain(labels))
            }
            Self::SetLabel { label, .. } => label.level(),
            Self::SetAnnotation(set) => set.content.as_ref().map_or(Level::V1, level_of_content),
            Self::PutAnnotated(put) => {
                let contents = put.annotations.iter().map(|(_, content)| content).chain([&put.object]);
                contents.map(level_of_content).fold(Level::V1, Level::max)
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
            | Self::Listen { .. } => Level::V1,
        }
    }
}

impl Label {
    /// The lowest cluster level at which the label may be sent or stored.
    pub fn level(self) -> Level {
        match self {
            Self::Condition => Level::V7,
            Self::Lineage => Level::V5,
            Self::Replication => Level::V4,
            Self::Acl
            | Self::Lock
            | Self::Tags
            | Self::Initiator
            | Self::Encryption
            | Self::StorageClass
            | Self::Annotations => Level::V1,
        }
    }
}

impl NewBody {
    /// The lowest cluster level at which the body may be sent or stored.
    fn level(&self) -> Level {
        match self {
            Self::Chunks { round: 1.., .. } | Self::Chunks { is_pending: true, .. } => Level::V6,
            Self::Chunks { chunks, .. } if chunks.iter().any(|chunk| chunk.compressed_len.is_some()) => Level::V4,
            _ => Level::V1,
        }
    }
}

fn level_of_content(content: &NewContent) -> Level {
    level_of(&content.attributes.labels).max(content.body.level())
}

fn level_of<'a>(labels: impl IntoIterator<Item = &'a (Label, Bytes)>) -> Level {
    labels.into_iter().map(|(label, _)| label.level()).max().unwrap_or(Level::V1)
}

impl RootCommand {
    /// The lowest cluster level at which the command may be sent and applied; see [`Command::level`].
    pub fn level(&self) -> Level {
        match self {
            Self::FormCluster { map } | Self::ReplaceMap { map, .. } => map.level(),
            Self::ReclaimBucket { .. } | Self::SettleBucket { .. } => Level::V5,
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
            | Self::ChangePressure(_) => Level::V1,
        }
    }
}
