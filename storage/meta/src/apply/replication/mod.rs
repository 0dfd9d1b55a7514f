//! Bucket replication: a queue for each destination, and the receipt of replicas.
//!
//! An entry is written atomically with the change that it describes. Only a report, the removal of its destination or
//! the deletion of its bucket removes it. A write to a bucket without rules costs one cached lookup.

mod changes;
mod queue;
mod replicas;
mod rules;
mod scan;
mod serve;

use cairn_storage_api::meta::command::{Command, Envelope, Outcome, Rejection};
use cairn_storage_api::meta::record::{Author, Label, Origin, Setting, VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::{ReplicaOf, ReplicationCommand};
use cairn_storage_base::types::{BucketId, VersionId};

use super::objects::Place;
use super::{Applied, Applier};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::schema::Key;
use crate::stored::replication::Replicated;
use crate::versions;

impl Applier<'_> {
    /// Applies an envelope's command, and queues what it changed for replication.
    pub(super) fn command_with_replication(&mut self, envelope: &Envelope) -> Applied<Outcome> {
        let (command, author) = (&envelope.command, envelope.author.as_deref());
        match command {
            // Only this module sets the status, and only `SetBucketSetting` creates the queues.
            Command::SetLabel { label: Label::Replication, .. } => Err(Rejection::Invalid.into()),
            Command::CreateBucketWith { settings, .. }
                if settings.iter().any(|(setting, _)| *setting == Setting::Replication) =>
            {
                Err(Rejection::Invalid.into())
            }
            Command::PutObject { bucket, key, attributes, .. } => {
                self.write_version(command, (*bucket, key), ReplicaOf::of(attributes))
            }
            Command::CompleteUpload { bucket, key, upload, .. } => {
                let replica = self.replica_of_upload((*bucket, key), *upload)?;
                self.write_version(command, (*bucket, key), replica)
            }
            Command::PutObjectV1 { bucket, key, .. }
            | Command::CopyObjectV1 { bucket, key, .. }
            | Command::CopyObject { bucket, key, .. } => self.write_version(command, (*bucket, key), None),
            Command::PutAnnotated(put) => self.write_version(command, (put.bucket, &put.key), None),
            Command::SetLabel { bucket, key, version, label: Label::Tags, .. }
            | Command::SetLock { bucket, key, version, .. } => {
                let outcome = self.command(command)?;
                self.queue_metadata((*bucket, key), *version)?;
                Ok(outcome)
            }
            Command::DeleteVersions { bucket, .. } if author.is_some_and(|author| author.way == Origin::Lifecycle) => {
                self.expire_unless_queued(*bucket, command)
            }
            Command::ExpireVersions { bucket, .. } => self.expire_unless_queued(*bucket, command),
            _ => {
                let outcome = self.command(command)?;
                self.queue_key_changes(command, &outcome)?;
                if let Some(author) = author {
                    self.emit_events_of_replica(command, &outcome, author)?;
                }
                Ok(outcome)
            }
        }
    }

    pub(super) fn replication(&mut self, command: &ReplicationCommand) -> Applied<Outcome> {
        match command {
            ReplicationCommand::Serve { bucket, server, reports } => self.serve_replication(*bucket, *server, reports),
            ReplicationCommand::Scan { bucket, limit } => self.scan_for_replication(*bucket, *limit),
            ReplicationCommand::Mark { bucket, key, owner, replica } => {
                self.receive_marker((*bucket, key), *owner, replica)
            }
        }
    }

    /// Emits the event of a delete marker that arrived as a replica, as if a client had deleted the object.
    fn emit_events_of_replica(
        &mut self,
        command: &Command,
        outcome: &Outcome,
        author: &Author,
    ) -> Result<(), MetaError> {
        let Command::Replication(command) = command else { return Ok(()) };
        let ReplicationCommand::Mark { bucket, key, owner, .. } = &**command else { return Ok(()) };
        self.emit_events(&replicas::delete((*bucket, key), *owner), outcome, author)
    }

    /// Removes the replication records of a deleted bucket. That is one range deletion, and counts as one of `left`.
    pub(super) fn purge_replication(&mut self, bucket: BucketId, left: &mut u32) -> Result<(), MetaError> {
        if *left > 0 && self.replicated(bucket)?.is_some() {
            self.overlay.drop_range(self.keys.replication_records(bucket));
            self.overlay.delete(self.keys.replicated(bucket));
            *left -= 1;
        }
        Ok(())
    }

    fn replicated(&self, bucket: BucketId) -> Result<Option<Replicated>, MetaError> {
        self.overlay.load(&self.keys.replicated(bucket))
    }

    /// Writes a bucket's replication state, or removes it if it has no queues.
    fn put_replicated(&mut self, bucket: BucketId, replicated: &Replicated) -> Result<(), MetaError> {
        if replicated.queues.is_empty() && replicated.retired.is_empty() {
            self.overlay.delete(self.keys.replicated(bucket));
            return Ok(());
        }
        self.overlay.put(self.keys.replicated(bucket), replicated)
    }

    /// Returns the database key and record of a version or a delete marker, unless it is gone.
    fn load_version_or_marker(
        &self,
        place: Place<'_>,
        which: VersionSelector,
    ) -> Result<Option<(Key, VersionRecord)>, MetaError> {
        let Some(slot) = versions::slot(&self.overlay, &self.keys, place, which)? else { return Ok(None) };
        Ok(self.overlay.load(&slot)?.map(|record| (slot, record)))
    }

    fn load_by_id(&self, place: Place<'_>, version: VersionId) -> Result<Option<(Key, VersionRecord)>, MetaError> {
        self.load_version_or_marker(place, VersionSelector::Id(version))
    }
}

#[cfg(test)]
mod model_test;
#[cfg(test)]
mod queue_test;
#[cfg(test)]
mod testing;
