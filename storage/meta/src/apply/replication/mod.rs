//! Bucket replication: a queue for each destination, and the receipt of replicas.
//!
//! An entry is written atomically with the change that it describes. Only a report, the removal of its destination or
//! the deletion of its bucket removes it. A write to a bucket without rules costs one cached lookup.

mod arrivals;
mod audit;
mod changes;
mod queue;
mod removals;
mod replicas;
mod resync;
mod rules;
mod scan;
mod serve;

use cairn_storage_api::meta::command::{Command, Envelope, LockChange, Outcome, Rejection};
use cairn_storage_api::meta::record::{Attributes, Author, Label, Origin, Setting, VersionRecord, VersionSelector};
use cairn_storage_api::meta::replication::ReplicationCommand;
use cairn_storage_base::types::{BucketId, VersionId};

use super::lineage::Field;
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
            Command::SetLabel { label: Label::Replication | Label::Lineage, .. } => Err(Rejection::Invalid.into()),
            Command::CreateBucketWith { settings, .. }
                if settings.iter().any(|(setting, _)| *setting == Setting::Replication) =>
            {
                Err(Rejection::Invalid.into())
            }
            Command::PutObject { bucket, key, attributes, .. } => {
                self.write_version(command, (*bucket, key), attributes)
            }
            Command::CompleteUpload { bucket, key, upload, .. } => {
                let attributes = self.attributes_of_upload((*bucket, key), *upload)?;
                self.write_version(command, (*bucket, key), &attributes)
            }
            Command::PutObjectV1 { bucket, key, .. }
            | Command::CopyObjectV1 { bucket, key, .. }
            | Command::CopyObject { bucket, key, .. } => {
                self.write_version(command, (*bucket, key), &Attributes::default())
            }
            Command::PutAnnotated(put) => self.write_version(command, (put.bucket, &put.key), &Attributes::default()),
            Command::CopyChunks(copy) => {
                self.write_version(command, (copy.put.bucket, &copy.put.key), &Attributes::default())
            }
            Command::SetLabel { bucket, key, version, label: Label::Tags, .. } => {
                self.change_metadata(command, ((*bucket, key), *version), Field::Tags, None)
            }
            Command::SetLock { bucket, key, version, change, .. } => {
                let field =
                    if matches!(change, LockChange::LegalHold(_)) { Field::LegalHold } else { Field::Retention };
                self.change_metadata(command, ((*bucket, key), *version), field, None)
            }
            Command::DeleteVersions { bucket, .. } if author.is_some_and(|author| author.way == Origin::Lifecycle) => {
                self.expire_unless_queued(*bucket, command)
            }
            Command::ExpireVersions { bucket, .. } => self.expire_unless_queued(*bucket, command),
            Command::DeleteVersions { bucket, targets, .. } => self.delete_for_client(command, *bucket, targets),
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
            ReplicationCommand::ReceiveMarker { bucket, key, owner, condition, replica, arrival } => {
                self.receive_dated_marker((*bucket, key), *owner, condition, (replica.as_ref(), arrival))
            }
            ReplicationCommand::Merge { bucket, key, version, revision, value } => {
                self.merge_metadata((*bucket, key), *version, *revision, value)
            }
            ReplicationCommand::RestoreLineage { bucket, key, version, modified_ms, lineage } => {
                self.restore_lineage((*bucket, key), *version, *modified_ms, lineage)
            }
            ReplicationCommand::Resend { bucket, destination, versions } => {
                self.resend((*bucket, destination), versions)
            }
            ReplicationCommand::Supersede { bucket, destination, owner, conflicts } => {
                self.supersede((*bucket, destination), *owner, conflicts)
            }
            ReplicationCommand::Verified { bucket, destination, site, differences, skips } => {
                self.record_verification((*bucket, destination), *site, (*differences, *skips))
            }
            ReplicationCommand::Observe { bucket, destination, site } => self.observe_site(*bucket, destination, *site),
        }
    }

    /// Emits the event of a delete marker or of tags that came from another site, as if a client had made the change.
    fn emit_events_of_replica(
        &mut self,
        command: &Command,
        outcome: &Outcome,
        author: &Author,
    ) -> Result<(), MetaError> {
        let Command::Replication(command) = command else { return Ok(()) };
        let equivalent = match &**command {
            ReplicationCommand::Mark { bucket, key, owner, .. }
            | ReplicationCommand::ReceiveMarker { bucket, key, owner, .. } => replicas::delete((*bucket, key), *owner),
            ReplicationCommand::Merge { bucket, key, version, value, .. } if *outcome == Outcome::Done => {
                arrivals::set_metadata((*bucket, key), *version, value)
            }
            _ => return Ok(()),
        };
        self.emit_events(&equivalent, outcome, author)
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
mod sites;
#[cfg(test)]
mod testing;
