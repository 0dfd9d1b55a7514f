//! Receives replicas without a lineage, which are ordered by arrival. Whether one is new is decided here, in log order,
//! so concurrent repeats add one version.
//!
//! A Cairn target stores a repeated replica once, and does not send it on.

use cairn_storage_api::meta::command::{Command, DeleteTarget, Deletion, Outcome, Rejection, WriteCondition};
use cairn_storage_api::meta::record::{Attributes, Label, UploadRecord, VersionRecord, VersionSelector, Versioning};
use cairn_storage_api::meta::replication::{MAX_ENTRIES, ReplicaOf, Status, split_origin};
use cairn_storage_base::types::{UploadId, UserId, VersionId};

use super::super::objects::Place;
use super::super::{Applied, Applier, check_key, require};
use crate::error::MetaError;
use crate::overlay::Read;
use crate::stored::{self, UploadHandle};

/// How many noncurrent versions of a key are searched for the latest replica from a source, if the current version is
/// not one.
const LOOKBACK: usize = 16;

/// Returns the command that adds a delete marker.
pub(super) fn delete((bucket, key): Place<'_>, owner: UserId) -> Command {
    let target = DeleteTarget { key: key.to_owned(), condition: WriteCondition::Always, modified_ms: None, size: None };
    Command::DeleteVersions { bucket, owner, targets: vec![(target, VersionSelector::Current)], bypass: false }
}

/// Returns the id that a version has at `source`, if it is a replica from there.
fn version_at(source: &str, record: &VersionRecord) -> Option<VersionId> {
    let Status::Replica { origin } = Status::of(&record.attributes)? else { return None };
    split_origin(&origin).filter(|(own, _)| *own == source).map(|(_, version)| version)
}

impl Applier<'_> {
    /// Returns the attributes of an upload, which are empty unless it is open.
    pub(super) fn attributes_of_upload(
        &self,
        (bucket, key): Place<'_>,
        upload: UploadId,
    ) -> Result<Attributes, MetaError> {
        let handle = self.overlay.load(&self.keys.upload_handle(bucket, key.as_bytes(), upload))?;
        let Some(UploadHandle { initiated_ms }) = handle else { return Ok(Attributes::default()) };
        let slot = self.keys.upload(bucket, key.as_bytes(), initiated_ms, upload);
        Ok(self.overlay.load::<UploadRecord>(&slot)?.map(|record| record.attributes).unwrap_or_default())
    }

    /// Applies `Command::PutObject` or `Command::CompleteUpload` for a replica. The upload of a repeat is aborted.
    pub(super) fn receive_version(
        &mut self,
        command: &Command,
        place: Place<'_>,
        replica: &ReplicaOf,
    ) -> Applied<Outcome> {
        self.check_level(command.level())?;
        if let Some(outcome) = self.already_replicated(place, replica)? {
            if let Command::CompleteUpload { upload, .. } = command {
                self.abort_upload(place, *upload)?;
            }
            return Ok(outcome);
        }
        let mut outcome = self.command(command)?;
        if let Outcome::Version(record) = &mut outcome {
            mark(record, replica);
            self.overlay.put(self.key_of(place), &**record)?;
        }
        Ok(outcome)
    }

    /// Applies `ReplicationCommand::Mark`.
    pub(super) fn receive_marker(&mut self, place: Place<'_>, owner: UserId, replica: &ReplicaOf) -> Applied<Outcome> {
        if let Some(outcome) = self.already_replicated(place, replica)? {
            return Ok(outcome);
        }
        let outcome = self.command(&delete(place, owner))?;
        if let Outcome::Deletions(deletions) = &outcome
            && let [Ok(Deletion::Marked { version, .. })] = deletions[..]
            && let Some((slot, mut record)) = self.load_by_id(place, version)?
        {
            mark(&mut record, replica);
            self.overlay.put(slot, &record)?;
        }
        Ok(outcome)
    }

    /// Returns the outcome of a replica that is not newer than the key's latest one from the same source.
    /// `Rejection::Invalid` if its origin is malformed or the bucket's versioning is not enabled.
    fn already_replicated(&self, place: Place<'_>, replica: &ReplicaOf) -> Applied<Option<Outcome>> {
        check_key(place.1)?;
        // Otherwise the replica could replace a null version for good.
        require(self.check_bucket(place.0)? == Versioning::Enabled)?;
        let (source, arriving) = split_origin(&replica.origin).ok_or(Rejection::Invalid)?;
        let of_source = |record: &VersionRecord| Some((version_at(source, record)?, record.version));
        let found = match self.find_newest(place, LOOKBACK, of_source)? {
            Some((latest, own)) if latest == arriving => Some(own),
            // After a crash, a sender repeats up to a page of entries, and needs their version ids.
            Some((latest, _)) if latest > arriving => {
                let not_later = |record: &VersionRecord| of_source(record).filter(|(at, _)| *at <= arriving);
                self.find_newest(place, MAX_ENTRIES, not_later)?.filter(|(at, _)| *at == arriving).map(|(_, own)| own)
            }
            _ => return Ok(None),
        };
        Ok(Some(Outcome::AlreadyReplicated(found)))
    }

    /// Returns the first result of `find` for the current version and then the newest `limit` others.
    fn find_newest<T>(
        &self,
        place: Place<'_>,
        limit: usize,
        find: impl Fn(&VersionRecord) -> Option<T>,
    ) -> Result<Option<T>, MetaError> {
        if let Some(found) = self.overlay.load::<VersionRecord>(&self.key_of(place))?.as_ref().and_then(&find) {
            return Ok(Some(found));
        }
        for (raw, value) in self.overlay.scan(&self.keys.versions_to(place.0, place.1.as_bytes()), limit)? {
            if let Some(found) = find(&stored::decode(&value, &raw)?) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}

/// Gives a new version the status and the modification time of a replica.
fn mark(record: &mut VersionRecord, replica: &ReplicaOf) {
    let status = Status::Replica { origin: replica.origin.clone() };
    record.attributes.clear_replication();
    record.attributes.set_label(Label::Replication, Some(status.encode()));
    record.modified_ms = record.modified_ms.min(replica.modified_ms.unwrap_or(u64::MAX));
}
