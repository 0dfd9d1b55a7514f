//! The cluster level that each command needs. The matches are exhaustive, so that a new command must choose one.
//!
//! A new variant of a type inside an existing command, such as a new `Setting`, raises that command's level too.

use cairn_storage_base::types::Level;

use super::{Command, RootCommand};

impl Command {
    /// The lowest cluster level at which the command may be sent and applied.
    pub fn level(&self) -> Level {
        match self {
            Self::Root(command) | Self::Iam { command, .. } => command.level(),
            // `SetLevel` raises the level, so it cannot require the new one. Senders first check that every disk
            // requires that level.
            Self::SetLevel { .. } => Level::V1,
            Self::Nothing
            | Self::CreateBucket { .. }
            | Self::SealBucket { .. }
            | Self::PurgeBucket { .. }
            | Self::PutObjectV1 { .. }
            | Self::CopyObjectV1 { .. }
            | Self::DeleteObjects { .. }
            | Self::CreateUploadV1 { .. }
            | Self::PutPart { .. }
            | Self::CompleteUpload { .. }
            | Self::AbortUpload { .. }
            | Self::CollectGarbage { .. }
            | Self::QueueRepair { .. }
            | Self::FinishRepair { .. }
            | Self::SetGrace { .. }
            | Self::ResetClock
            | Self::SetBucketSetting { .. }
            | Self::PutObject { .. }
            | Self::CopyObject { .. }
            | Self::CreateUpload { .. }
            | Self::CreateBucketWith { .. }
            | Self::SetLabel { .. }
            | Self::DeleteVersions { .. }
            | Self::SetLock { .. }
            | Self::CreateUploadWithin { .. }
            | Self::ExpireVersions { .. }
            | Self::RenameObject { .. }
            | Self::SetQuota { .. }
            | Self::ServeEvents { .. }
            | Self::AppendObject { .. }
            | Self::CreateUploadBy { .. }
            | Self::SetAnnotation(_)
            | Self::PutAnnotated(_)
            | Self::Share { .. }
            | Self::SetBookmark { .. }
            | Self::Listen { .. } => Level::V1,
        }
    }
}

impl RootCommand {
    /// The lowest cluster level at which the command may be sent and applied; see [`Command::level`].
    pub fn level(&self) -> Level {
        match self {
            Self::FormCluster { map } | Self::ReplaceMap { map, .. } => map.layout.level(),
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
