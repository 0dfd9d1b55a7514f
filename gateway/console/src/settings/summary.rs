//! The first line of each card in the settings overview: the state of the setting, then its values.

use cairn_gateway_protocol::xml::XmlElement;
use cairn_storage_api::meta::record::Quota;
use maud::{Markup, html};
use serde_json::Value;

use crate::exposure::BucketExposure;
use crate::formatting::format_size;
use crate::language::{t, tf, tn};

/// The number of values on one card.
const MAX_SHOWN_VALUES: usize = 4;
/// The length of one value, in characters.
const MAX_VALUE_LEN: usize = 60;

pub(super) struct SettingSummary {
    /// Translated, such as "On" or "Off".
    pub state: &'static str,
    pub values: Vec<String>,
    /// Whether the setting differs from a new bucket's.
    pub is_in_use: bool,
}

impl SettingSummary {
    fn on_or_off(is_on: bool, values: Vec<String>) -> Self {
        Self { state: if is_on { t("On") } else { t("Off") }, is_in_use: is_on || !values.is_empty(), values }
    }

    fn in_use(state: &'static str, values: Vec<String>) -> Self {
        Self { state, values, is_in_use: true }
    }

    pub fn unused(state: &'static str, values: Vec<String>) -> Self {
        Self { state, values, is_in_use: false }
    }

    /// Summarizes a feature that is on if it has values.
    fn on_if_any(values: Vec<String>) -> Self {
        Self::on_or_off(!values.is_empty(), values)
    }

    /// Summarizes a setting that turns no feature on, such as tags.
    pub fn from_values_or_not_set(values: Vec<String>) -> Self {
        if values.is_empty() { Self::unused(t("Not set"), values) } else { Self::in_use(t("Set"), values) }
    }

    pub fn render(&self) -> Markup {
        html! { p.value { strong { (self.state) } @if !self.values.is_empty() { " · " (join_values(&self.values)) } } }
    }
}

/// Joins values into one line of bounded length.
fn join_values(values: &[String]) -> String {
    let shorten = |value: &String| {
        let ellipsis = value.chars().nth(MAX_VALUE_LEN).map(|_| '…');
        value.chars().take(MAX_VALUE_LEN).chain(ellipsis).collect::<String>()
    };
    let more = (values.len() > MAX_SHOWN_VALUES).then(|| "…".to_owned());
    values.iter().take(MAX_SHOWN_VALUES).map(shorten).chain(more).collect::<Vec<_>>().join(" · ")
}

/// Summarizes the switch for public reads, which is only one of the settings that decide the bucket's `exposure`.
pub(super) fn summarize_public_read(is_on: bool, exposure: Option<BucketExposure>) -> SettingSummary {
    match (is_on, exposure) {
        (true, Some(BucketExposure::Blocked)) => SettingSummary::in_use(t("Blocked"), Vec::new()),
        (false, Some(BucketExposure::Public)) => {
            SettingSummary::in_use(t("Public through the policy or ACL"), Vec::new())
        }
        _ => SettingSummary::on_or_off(is_on, Vec::new()),
    }
}

pub(super) fn summarize_policy(text: &str) -> SettingSummary {
    let policy: Value = serde_json::from_str(text).unwrap_or_default();
    let count = policy.get("Statement").map(|statements| statements.as_array().map_or(1, Vec::len));
    let statements = count.map(|count| tn("{count} statement", "{count} statements", count as u64));
    SettingSummary::from_values_or_not_set(statements.into_iter().collect())
}

pub(super) fn summarize_quota(quota: Quota) -> SettingSummary {
    let objects = quota.objects.map(|count| tn("{count} object", "{count} objects", count));
    SettingSummary::on_if_any(quota.bytes.map(format_size).into_iter().chain(objects).collect())
}

/// Summarizes the response to a GET of the subresource `name`, whose configurations have the element name `root`.
pub(super) fn summarize_document(name: &str, root: &str, document: &XmlElement) -> SettingSummary {
    let values = summary_values(name, root, document);
    match name {
        "versioning" if document.child_text("Status") == "Suspended" => SettingSummary::in_use(t("Suspended"), values),
        "versioning" | "abac" => SettingSummary::on_or_off(document.child_text("Status") == "Enabled", values),
        "object-lock" => SettingSummary::on_or_off(document.child_text("ObjectLockEnabled") == "Enabled", values),
        "lifecycle" | "replication" => {
            SettingSummary::on_or_off(document.children_named("Rule").any(is_active), values)
        }
        "inventory" => SettingSummary::on_or_off(
            document.children_named(root).any(|report| report.child_text("IsEnabled") == "true"),
            values,
        ),
        "publicAccessBlock" if (1..document.children.len()).contains(&values.len()) => {
            SettingSummary::in_use(t("Partly on"), values)
        }
        "acl" if values.is_empty() => SettingSummary::unused(t("Owner only"), values),
        "ownershipControls" if values == ["BucketOwnerEnforced"] => SettingSummary::unused(t("Set"), values),
        "acl" | "tagging" | "ownershipControls" | "metrics" | "analytics" => {
            SettingSummary::from_values_or_not_set(values)
        }
        _ => SettingSummary::on_if_any(values),
    }
}

fn summary_values(name: &str, root: &str, document: &XmlElement) -> Vec<String> {
    let texts = |paths: &[&str]| -> Vec<String> {
        paths.iter().flat_map(|path| select_elements(document, path)).map(|element| element.text.clone()).collect()
    };
    let describe_each = |path: &str, describe: fn(&XmlElement) -> String| -> Vec<String> {
        select_elements(document, path).into_iter().map(describe).collect()
    };
    let mut values = match name {
        "versioning" | "abac" => Vec::new(),
        "lifecycle" => describe_each("Rule", describe_lifecycle_rule),
        "object-lock" => describe_each("Rule/DefaultRetention", describe_retention),
        "replication" => describe_each("Rule", |rule| {
            let arn = rule.child("Destination").map_or("", |destination| destination.child_text("Bucket"));
            prefix_label_if_inactive(rule, format!("→ {}", arn.rsplit(':').next().unwrap_or(arn)))
        }),
        "encryption" => {
            let mut values = texts(&["Rule/*/SSEAlgorithm", "Rule/*/KMSMasterKeyID"]);
            if texts(&["Rule/BlockedEncryptionTypes/*"]).iter().any(|kind| kind == "SSE-C") {
                values.push(t("SSE-C blocked").to_owned());
            }
            values
        }
        "tagging" => {
            describe_each("TagSet/Tag", |tag| format!("{}={}", tag.child_text("Key"), tag.child_text("Value")))
        }
        "publicAccessBlock" => {
            document.children.iter().filter(|flag| flag.text == "true").map(|flag| flag.name.clone()).collect()
        }
        "ownershipControls" => texts(&["Rule/ObjectOwnership"]),
        "acl" => grants_to_others(document),
        "cors" => texts(&["CORSRule/AllowedOrigin"]),
        "website" => texts(&["IndexDocument/Suffix", "RedirectAllRequestsTo/HostName"]),
        "notification" => texts(&["*/Queue", "*/Topic", "*/CloudFunction"]),
        "logging" => describe_each("LoggingEnabled", |log| {
            format!("→ {}/{}", log.child_text("TargetBucket"), log.child_text("TargetPrefix"))
        }),
        _ => describe_each(root, |configuration| configuration.child_text("Id").to_owned()),
    };
    values.retain(|value| !value.is_empty());
    values.dedup();
    values
}

/// Returns the elements at a path, in which `*` matches any name.
fn select_elements<'a>(document: &'a XmlElement, path: &str) -> Vec<&'a XmlElement> {
    path.split('/').fold(vec![document], |parents, name| {
        let children = parents.into_iter().flat_map(|parent| &parent.children);
        children.filter(|child| name == "*" || child.name == name).collect()
    })
}

fn format_days(count: u64) -> String {
    tn("{count} day", "{count} days", count)
}

/// Names a rule, and gives the age at which it deletes current objects.
fn describe_lifecycle_rule(rule: &XmlElement) -> String {
    let name = Some(rule.child_text("ID")).filter(|id| !id.is_empty()).unwrap_or(t("Rule"));
    let text = match rule.child("Expiration").and_then(|expiration| expiration.child_text("Days").parse().ok()) {
        Some(count) => tf("{name}: deletes after {length}", &[("name", &name), ("length", &format_days(count))]),
        None => name.to_owned(),
    };
    prefix_label_if_inactive(rule, text)
}

fn is_active(rule: &XmlElement) -> bool {
    rule.child_text("Status") == "Enabled" && rule.child_text("CairnPaused") != "true"
}

fn prefix_label_if_inactive(rule: &XmlElement, text: String) -> String {
    if is_active(rule) { text } else { format!("({}) {text}", t("inactive")) }
}

fn describe_retention(default: &XmlElement) -> String {
    let years = default.child_text("Years").parse().map(|count| tn("{count} year", "{count} years", count));
    let length = default.child_text("Days").parse().map(format_days).or(years).unwrap_or_default();
    format!("{}, {length}", default.child_text("Mode"))
}

fn grants_to_others(acl: &XmlElement) -> Vec<String> {
    let owner = acl.child("Owner").map(|owner| owner.child_text("ID"));
    let describe = |grant: &XmlElement| {
        let grantee = grant.child("Grantee").filter(|grantee| Some(grantee.child_text("ID")) != owner)?;
        let group = grantee.child_text("URI").rsplit('/').next()?;
        let name = [group, grantee.child_text("DisplayName"), grantee.child_text("ID")]
            .into_iter()
            .find(|name| !name.is_empty())?;
        Some(format!("{name}: {}", grant.child_text("Permission")))
    };
    select_elements(acl, "AccessControlList/Grant").into_iter().filter_map(describe).collect()
}
