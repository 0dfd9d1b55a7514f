//! The first line of each card in the settings overview: the state of the setting, then its values.

use cairn_gateway_protocol::xml::Element;
use cairn_storage_api::meta::record::Quota;
use maud::{Markup, html};
use serde_json::Value;

use crate::exposure::Exposure;
use crate::formatting::size;
use crate::language::{t, tf, tn};

/// The number of values on one card.
const MAX_VALUES: usize = 4;
/// The length of one value, in characters.
const MAX_VALUE_LEN: usize = 60;

pub(super) struct Summary {
    /// Translated, such as "On" or "Off".
    pub state: &'static str,
    pub values: Vec<String>,
}

impl Summary {
    fn switch(is_on: bool, values: Vec<String>) -> Self {
        Self { state: if is_on { t("On") } else { t("Off") }, values }
    }

    /// Summarizes a feature that is on if it has values.
    fn feature(values: Vec<String>) -> Self {
        Self::switch(!values.is_empty(), values)
    }

    /// Summarizes a setting that turns no feature on, such as tags.
    pub fn stored(values: Vec<String>) -> Self {
        Self { state: if values.is_empty() { t("Not set") } else { t("Set") }, values }
    }

    pub fn render(&self) -> Markup {
        html! { p.value { strong { (self.state) } @if !self.values.is_empty() { " · " (line(&self.values)) } } }
    }
}

/// Joins values into one line of bounded length.
fn line(values: &[String]) -> String {
    let shorten = |value: &String| {
        let ellipsis = value.chars().nth(MAX_VALUE_LEN).map(|_| '…');
        value.chars().take(MAX_VALUE_LEN).chain(ellipsis).collect::<String>()
    };
    let more = (values.len() > MAX_VALUES).then(|| "…".to_owned());
    values.iter().take(MAX_VALUES).map(shorten).chain(more).collect::<Vec<_>>().join(" · ")
}

/// Summarizes the switch for public reads, which is only one of the settings that decide the bucket's `exposure`.
pub(super) fn of_public_read(is_on: bool, exposure: Option<Exposure>) -> Summary {
    match (is_on, exposure) {
        (true, Some(Exposure::Blocked)) => Summary { state: t("Blocked"), values: Vec::new() },
        (false, Some(Exposure::Public)) => Summary { state: t("Public through the policy or ACL"), values: Vec::new() },
        _ => Summary::switch(is_on, Vec::new()),
    }
}

pub(super) fn of_policy(text: &str) -> Summary {
    let policy: Value = serde_json::from_str(text).unwrap_or_default();
    let count = policy.get("Statement").map(|statements| statements.as_array().map_or(1, Vec::len));
    let statements = count.map(|count| tn("{count} statement", "{count} statements", count as u64));
    Summary::stored(statements.into_iter().collect())
}

pub(super) fn of_quota(quota: Quota) -> Summary {
    let objects = quota.objects.map(|count| tn("{count} object", "{count} objects", count));
    Summary::feature(quota.bytes.map(size).into_iter().chain(objects).collect())
}

/// Summarizes the response to a GET of the subresource `name`, whose configurations have the element name `root`.
pub(super) fn of_document(name: &str, root: &str, document: &Element) -> Summary {
    let values = values(name, root, document);
    match name {
        "versioning" if document.get("Status") == "Suspended" => Summary { state: t("Suspended"), values },
        "versioning" | "abac" => Summary::switch(document.get("Status") == "Enabled", values),
        "object-lock" => Summary::switch(document.get("ObjectLockEnabled") == "Enabled", values),
        "lifecycle" | "replication" => Summary::switch(document.all("Rule").any(is_active), values),
        "inventory" => Summary::switch(document.all(root).any(|report| report.get("IsEnabled") == "true"), values),
        "publicAccessBlock" if (1..document.children.len()).contains(&values.len()) => {
            Summary { state: t("Partly on"), values }
        }
        "acl" if values.is_empty() => Summary { state: t("Owner only"), values },
        "acl" | "tagging" | "ownershipControls" | "metrics" | "analytics" => Summary::stored(values),
        _ => Summary::feature(values),
    }
}

fn values(name: &str, root: &str, document: &Element) -> Vec<String> {
    let texts = |paths: &[&str]| -> Vec<String> {
        paths.iter().flat_map(|path| select(document, path)).map(|found| found.text.clone()).collect()
    };
    let each = |path: &str, show: fn(&Element) -> String| -> Vec<String> {
        select(document, path).into_iter().map(show).collect()
    };
    let mut values = match name {
        "versioning" | "abac" => Vec::new(),
        "lifecycle" => each("Rule", lifecycle_rule),
        "object-lock" => each("Rule/DefaultRetention", retention),
        "replication" => each("Rule", |rule| {
            let arn = rule.find("Destination").map_or("", |destination| destination.get("Bucket"));
            with_state(rule, format!("→ {}", arn.rsplit(':').next().unwrap_or(arn)))
        }),
        "encryption" => {
            let mut values = texts(&["Rule/*/SSEAlgorithm", "Rule/*/KMSMasterKeyID"]);
            if texts(&["Rule/BlockedEncryptionTypes/*"]).iter().any(|kind| kind == "SSE-C") {
                values.push(t("SSE-C blocked").to_owned());
            }
            values
        }
        "tagging" => each("TagSet/Tag", |tag| format!("{}={}", tag.get("Key"), tag.get("Value"))),
        "publicAccessBlock" => {
            document.children.iter().filter(|flag| flag.text == "true").map(|flag| flag.name.clone()).collect()
        }
        "ownershipControls" => texts(&["Rule/ObjectOwnership"]),
        "acl" => grants_to_others(document),
        "cors" => texts(&["CORSRule/AllowedOrigin"]),
        "website" => texts(&["IndexDocument/Suffix", "RedirectAllRequestsTo/HostName"]),
        "notification" => texts(&["*/Queue", "*/Topic", "*/CloudFunction"]),
        "logging" => each("LoggingEnabled", |log| format!("→ {}/{}", log.get("TargetBucket"), log.get("TargetPrefix"))),
        _ => each(root, |configuration| configuration.get("Id").to_owned()),
    };
    values.retain(|value| !value.is_empty());
    values.dedup();
    values
}

/// Returns the elements at a path, in which `*` matches any name.
fn select<'a>(document: &'a Element, path: &str) -> Vec<&'a Element> {
    path.split('/').fold(vec![document], |parents, name| {
        let children = parents.into_iter().flat_map(|parent| &parent.children);
        children.filter(|child| name == "*" || child.name == name).collect()
    })
}

fn days(count: u64) -> String {
    tn("{count} day", "{count} days", count)
}

/// Names a rule, and gives the age at which it deletes current objects.
fn lifecycle_rule(rule: &Element) -> String {
    let name = Some(rule.get("ID")).filter(|id| !id.is_empty()).unwrap_or(t("Rule"));
    let text = match rule.find("Expiration").and_then(|expiration| expiration.get("Days").parse().ok()) {
        Some(count) => tf("{name}: deletes after {length}", &[("name", &name), ("length", &days(count))]),
        None => name.to_owned(),
    };
    with_state(rule, text)
}

fn is_active(rule: &Element) -> bool {
    rule.get("Status") == "Enabled" && rule.get("CairnPaused") != "true"
}

fn with_state(rule: &Element, text: String) -> String {
    if is_active(rule) { text } else { format!("({}) {text}", t("inactive")) }
}

fn retention(default: &Element) -> String {
    let years = default.get("Years").parse().map(|count| tn("{count} year", "{count} years", count));
    let length = default.get("Days").parse().map(days).or(years).unwrap_or_default();
    format!("{}, {length}", default.get("Mode"))
}

fn grants_to_others(acl: &Element) -> Vec<String> {
    let owner = acl.find("Owner").map(|owner| owner.get("ID"));
    let show = |grant: &Element| {
        let grantee = grant.find("Grantee").filter(|grantee| Some(grantee.get("ID")) != owner)?;
        let group = grantee.get("URI").rsplit('/').next()?;
        let name = [group, grantee.get("DisplayName"), grantee.get("ID")].into_iter().find(|name| !name.is_empty())?;
        Some(format!("{name}: {}", grant.get("Permission")))
    };
    select(acl, "AccessControlList/Grant").into_iter().filter_map(show).collect()
}
