//! Decides which keys and versions a destination should have.
//!
//! Unlike the queue, a comparison also counts disabled rules, and versions that predate their rule.

use cairn_storage_api::meta::lifecycle::has_all_tags;
use cairn_storage_api::meta::queries::BucketSettingValues;
use cairn_storage_api::meta::record::{BucketSetting, VersionLabel, VersionRecord};
use cairn_storage_api::meta::replication::{ReplicationConfig, ReplicationDestination, ReplicationRule};

/// The rules of one destination.
pub(super) struct DestinationRules {
    pub(super) destination: ReplicationDestination,
    pub(super) all: Vec<ReplicationRule>,
}

impl DestinationRules {
    /// Returns `None` if no rule in the bucket's settings names `destination`.
    pub(super) fn from_settings(settings: &BucketSettingValues, destination: ReplicationDestination) -> Option<Self> {
        let mut all = ReplicationConfig::decode(settings.get(BucketSetting::Replication)?)?.rules;
        all.retain(|rule| rule.destination == destination);
        (!all.is_empty()).then_some(Self { destination, all })
    }

    /// Returns the longest prefix that all selected keys share.
    pub(super) fn common_prefix(&self) -> String {
        let mut prefix = self.all.first().map(|rule| rule.prefix.clone()).unwrap_or_default();
        while !self.all.iter().all(|rule| rule.prefix.starts_with(&prefix)) {
            prefix.pop();
        }
        prefix
    }

    /// Returns the rule that decides about a version, or about a key that the source lacks.
    pub(super) fn matching_rule(&self, key: &str, record: Option<&VersionRecord>) -> Option<&ReplicationRule> {
        let tags = record.and_then(|record| record.attributes.label(VersionLabel::Tags));
        let matching = self.all.iter().filter(|rule| key.starts_with(&rule.prefix) && has_all_tags(tags, &rule.tags));
        matching.max_by_key(|rule| (rule.enabled, rule.priority))
    }

    pub(super) fn covers_version(&self, key: &str, record: &VersionRecord) -> bool {
        self.matching_rule(key, Some(record)).is_some_and(|rule| rule.delete_markers || !record.is_delete_marker())
    }
}
