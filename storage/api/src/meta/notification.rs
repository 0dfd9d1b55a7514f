//! Bucket notification rules: which events go to which target. No I/O.
//!
//! Source: the S3 User Guide, "Amazon S3 Event Notifications" and "Configuring event notifications using object key
//! name filtering".

use serde::{Deserialize, Serialize};

use super::record::EventKind;

/// One notification rule. The bucket setting stores a JSON list of them, and no two match the same event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NotificationRule {
    pub id: String,
    /// The name of the queue that holds the events until delivery.
    pub target: String,
    /// S3 event names. A trailing `*` matches any suffix.
    pub events: Vec<String>,
    /// Filter names and values. The names are `prefix` and `suffix`, case-insensitive, each at most once.
    pub filters: Vec<(String, String)>,
    /// The target's ARN as the client gave it; `element` is the kind of target that the client declared. Neither
    /// affects matching.
    pub arn: String,
    pub element: String,
}

/// Decodes the rules in a bucket setting. Returns `None` if the setting is unreadable, in which case no events are
/// sent.
pub fn decode_notification_rules(setting: &[u8]) -> Option<Vec<NotificationRule>> {
    serde_json::from_slice(setting).ok()
}

impl NotificationRule {
    pub fn matches_event(&self, kind: &EventKind, key: &str) -> bool {
        // Check the key first: rules do not overlap, so few of them match any one key.
        key.starts_with(self.filter_value("prefix"))
            && key.ends_with(self.filter_value("suffix"))
            && self.matches_event_kind(kind)
    }

    fn matches_event_kind(&self, kind: &EventKind) -> bool {
        let name = kind.name();
        self.events.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => pattern == name,
        })
    }

    fn filter_value(&self, name: &str) -> &str {
        let filter = self.filters.iter().find(|(filter_name, _)| filter_name.eq_ignore_ascii_case(name));
        filter.map_or("", |(_, value)| value)
    }

    /// Whether some event matches both rules.
    pub fn overlaps(&self, other: &Self) -> bool {
        let [prefix, suffix] = ["prefix", "suffix"].map(|name| (self.filter_value(name), other.filter_value(name)));
        EventKind::ALL.iter().any(|kind| self.matches_event_kind(kind) && other.matches_event_kind(kind))
            && (prefix.0.starts_with(prefix.1) || prefix.1.starts_with(prefix.0))
            && (suffix.0.ends_with(suffix.1) || suffix.1.ends_with(suffix.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(events: &[&str], prefix: &str, suffix: &str) -> NotificationRule {
        let filters = [("Prefix", prefix), ("suffix", suffix)];
        NotificationRule {
            events: events.iter().map(|event| (*event).to_owned()).collect(),
            filters: filters.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            ..NotificationRule::default()
        }
    }

    #[test]
    fn a_rule_matches_by_event_name_and_key() {
        let created = rule(&["s3:ObjectCreated:*", "s3:ObjectRemoved:Delete"], "a/", ".jpg");
        assert!(
            created.matches_event(&EventKind::Post, "a/b.jpg") && created.matches_event(&EventKind::Delete, "a/.jpg")
        );
        for (kind, key) in [(EventKind::Mark, "a/b.jpg"), (EventKind::Put, "b/b.jpg"), (EventKind::Put, "a/b.JPG")] {
            assert!(!created.matches_event(&kind, key), "{key}");
        }
    }

    #[test]
    fn two_rules_overlap_if_an_event_matches_both() {
        let all = rule(&["s3:ObjectCreated:*"], "", "");
        assert!(all.overlaps(&rule(&["s3:ObjectCreated:Put"], "a", "b")));
        assert!(!all.overlaps(&rule(&["s3:ObjectRemoved:*"], "", "")));
        let images = rule(&["s3:ObjectCreated:Put"], "images/", ".jpg");
        assert!(images.overlaps(&rule(&["s3:ObjectCreated:*"], "images/new/", "")));
        assert!(!images.overlaps(&rule(&["s3:ObjectCreated:*"], "image/", ".jpg")));
        assert!(!images.overlaps(&rule(&["s3:ObjectCreated:*"], "images/", ".png")));
    }
}
