//! Decides which keys and versions a destination should have.
//!
//! Unlike the queue, a comparison also counts disabled rules, and versions that predate their rule.

use cairn_storage_api::meta::lifecycle::has_tags;
use cairn_storage_api::meta::queries::Settings;
use cairn_storage_api::meta::record::{Label, Setting, VersionRecord};
use cairn_storage_api::meta::replication::{Configuration, Destination, Rule};

/// The rules of one destination.
pub(super) struct Rules {
    pub(super) destination: Destination,
    pub(super) all: Vec<Rule>,
}

impl Rules {
    /// Returns `None` if no rule in the bucket's settings names `destination`.
    pub(super) fn of(settings: &Settings, destination: Destination) -> Option<Self> {
        let mut all = Configuration::decode(settings.get(Setting::Replication)?)?.rules;
        all.retain(|rule| rule.destination == destination);
        (!all.is_empty()).then_some(Self { destination, all })
    }

    /// Returns the longest prefix that all selected keys share.
    pub(super) fn prefix(&self) -> String {
        let mut prefix = self.all.first().map(|rule| rule.prefix.clone()).unwrap_or_default();
        while !self.all.iter().all(|rule| rule.prefix.starts_with(&prefix)) {
            prefix.pop();
        }
        prefix
    }

    /// Returns the rule that decides about a version, or about a key that the source lacks.
    pub(super) fn deciding(&self, key: &str, record: Option<&VersionRecord>) -> Option<&Rule> {
        let tags = record.and_then(|record| record.attributes.label(Label::Tags));
        let matching = self.all.iter().filter(|rule| key.starts_with(&rule.prefix) && has_tags(tags, &rule.tags));
        matching.max_by_key(|rule| (rule.enabled, rule.priority))
    }

    pub(super) fn covers(&self, key: &str, record: &VersionRecord) -> bool {
        self.deciding(key, Some(record)).is_some_and(|rule| rule.delete_markers || !record.is_delete_marker())
    }
}
