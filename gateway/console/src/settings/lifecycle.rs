//! Lifecycle preview: describes the rules in words and counts what they would affect.

use cairn_gateway_core::storage_class;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::xml::{XmlElement, format_iso_8601, parse_lifecycle_xml};
use cairn_storage_api::meta::lifecycle::{Expiration, LifecycleRule, NoncurrentAge, TransitionTime};
use maud::{Markup, html};

use super::forecast::{self, FORECAST_DAYS, LifecycleForecast};
use crate::ConsoleRequest;
use crate::editor::to_indented_xml;
use crate::exposure::read_subresource;
use crate::formatting::format_size;
use crate::frame::error_notice;
use crate::language::{format_number, t, tf, tn};

/// Renders a description of the lifecycle rules in `document`, with counts of what they would affect.
///
/// # Errors
/// The errors that PutBucketLifecycleConfiguration would return for the document.
pub(super) async fn render_lifecycle_preview(
    request: &ConsoleRequest,
    bucket: &str,
    document: &XmlElement,
    is_draft: bool,
) -> Result<Markup, S3Error> {
    if document.children.is_empty() {
        return Ok(html! { p.notice { (t("There are no rules, so nothing is deleted automatically.")) } });
    }
    let rules = parse_lifecycle_xml(to_indented_xml(document).as_bytes())?;
    for transition in rules.iter().flat_map(|rule| &rule.transitions).filter(|_| is_draft) {
        storage_class::check_enabled(&transition.class, request.gateway.settings())?;
    }
    let forecast = Box::pin(forecast::forecast_lifecycle(request, bucket, &rules)).await;
    let versioning = read_subresource(request, bucket, "versioning").await;
    let is_versioned = versioning.is_some_and(|document| document.child_text("Status") == "Enabled");
    Ok(html! {
        @if is_draft { p.notice role="status" { (t("This draft is valid. It is not saved yet.")) } }
        section.card {
            h2 { (t("What these rules do")) }
            @for rule in &rules {
                p { strong { (describe_rule_scope(rule)) } @if !rule.enabled { " " span.badge.fair { (t("Paused")) } } }
                ul { @for rule_action in describe_rule_actions(rule) { li { (rule_action) } } }
                @if is_versioned && leaves_earlier_versions(rule, &rules) {
                    p.notice.caution { (t("This rule frees no space: the bucket has versioning, so deleted objects remain as earlier versions and count against its quota. To remove them too, fill in “Remove earlier versions”.")) }
                }
            }
            @match forecast {
                Ok(forecast) => (render_forecast_table(&forecast)),
                Err(error) if error.code == Code::AccessDenied => p.hint { (t("No counts are available because you do not have permission to list object versions.")) },
                Err(error) => (error_notice(&error)),
            }
        }
    })
}

/// Renders what saving the rules in `document` would delete. Returns `None` if they are known to delete none of the
/// current contents within [`FORECAST_DAYS`] days.
pub(super) async fn render_expected_deletions(
    request: &ConsoleRequest,
    bucket: &str,
    document: &XmlElement,
) -> Result<Option<Markup>, S3Error> {
    let mut rules = parse_lifecycle_xml(to_indented_xml(document).as_bytes())?;
    rules.retain(|rule| rule.enabled);
    if !rules
        .iter()
        .any(|rule| rule.expiration.is_some() || rule.noncurrent.is_some() || rule.abort_after_days.is_some())
    {
        return Ok(None);
    }
    match Box::pin(forecast::forecast_lifecycle(request, bucket, &rules)).await {
        Ok(forecast) => {
            let deletes = forecast.counts.iter().any(|counts| counts.objects + counts.versions + counts.uploads > 0);
            Ok((deletes || forecast.is_partial).then(|| render_forecast_table(&forecast)))
        }
        Err(error) if error.code == Code::AccessDenied => Ok(Some(html! {
            p { (t("No counts are available because you do not have permission to list object versions.")) }
        })),
        Err(error) => Err(error),
    }
}

/// Whether `rule` deletes objects whose versions none of `rules` may remove afterwards.
fn leaves_earlier_versions(rule: &LifecycleRule, rules: &[LifecycleRule]) -> bool {
    let may_remove_versions = |other: &LifecycleRule| {
        let overlaps = rule.prefix.starts_with(&other.prefix) || other.prefix.starts_with(&rule.prefix);
        other.enabled && other.noncurrent.is_some() && overlaps
    };
    let deletes_objects = matches!(rule.expiration, Some(Expiration::Days(_) | Expiration::Date(_)));
    rule.enabled && deletes_objects && !rules.iter().any(may_remove_versions)
}

fn describe_rule_scope(rule: &LifecycleRule) -> String {
    let mut parts = vec![match rule.prefix.as_str() {
        "" => t("All objects").to_owned(),
        prefix => tf("Objects whose key begins with “{prefix}”", &[("prefix", &prefix)]),
    }];
    parts.extend(rule.larger_than.map(|bytes| tf("larger than {size}", &[("size", &format_size(bytes))])));
    parts.extend(rule.smaller_than.map(|bytes| tf("smaller than {size}", &[("size", &format_size(bytes))])));
    for (name, value) in &rule.tags {
        parts.push(tf("tagged {name}={value}", &[("name", name), ("value", value)]));
    }
    parts.join(", ")
}

fn format_days(count: u32) -> String {
    tn("{count} day", "{count} days", count.into())
}

fn describe_when(when: TransitionTime) -> String {
    match when {
        TransitionTime::Days(count) => tf("{days} after upload", &[("days", &format_days(count))]),
        TransitionTime::Date(at) => {
            tf("from {date} on, regardless of age", &[("date", &format_iso_8601(at).get(..10).unwrap_or_default())])
        }
        TransitionTime::Noncurrent(NoncurrentAge { days: count, kept: 0 }) => {
            tf("{days} after being replaced", &[("days", &format_days(count))])
        }
        TransitionTime::Noncurrent(NoncurrentAge { days: count, kept }) => tf(
            "{days} after being replaced (except the newest {kept})",
            &[("days", &format_days(count)), ("kept", &kept)],
        ),
    }
}

fn describe_rule_actions(rule: &LifecycleRule) -> Vec<String> {
    let mut rule_actions = Vec::new();
    for transition in &rule.transitions {
        rule_actions.push(tf(
            "They move to {class} {when}.",
            &[("class", &transition.class), ("when", &describe_when(transition.when))],
        ));
    }
    if !rule_actions.is_empty() && rule.larger_than.or(rule.smaller_than).is_none() {
        rule_actions.push(t("Objects smaller than 128 KiB keep their storage class.").to_owned());
    }
    let deleted = |at| tf("They are deleted {when}.", &[("when", &describe_when(at))]);
    rule_actions.extend(rule.expiration.map(|expiration| match expiration {
        Expiration::Days(count) => deleted(TransitionTime::Days(count)),
        Expiration::Date(at) => deleted(TransitionTime::Date(at)),
        Expiration::DeleteMarkers => {
            t("Expired delete markers (those with no versions behind them) are removed.").to_owned()
        }
    }));
    if let Some(at) = rule.noncurrent.map(TransitionTime::Noncurrent) {
        rule_actions.push(tf("Earlier versions are permanently removed {when}.", &[("when", &describe_when(at))]));
    }
    if let Some(count) = rule.abort_after_days {
        rule_actions
            .push(tf("Unfinished uploads are aborted {days} after they began.", &[("days", &format_days(count))]));
    }
    rule_actions
}

fn render_forecast_table(forecast: &LifecycleForecast) -> Markup {
    let rows = [
        (t("Objects deleted"), forecast.counts.map(|counts| counts.objects)),
        (t("Earlier versions and markers removed"), forecast.counts.map(|counts| counts.versions)),
        (t("Moved to another class"), forecast.counts.map(|counts| counts.transitioned)),
        (t("Uploads aborted"), forecast.counts.map(|counts| counts.uploads)),
    ];
    html! {
        table {
            thead { tr { th { (t("Effect on current contents")) } th.number { (t("Now")) } th.number { (tf("In {count} days", &[("count", &FORECAST_DAYS)])) } } }
            tbody { @for (name, counts) in rows { tr { td { (name) } @for count in counts { td.number { @if forecast.is_partial { "≥ " } (format_number(count)) } } } } }
        }
        @if forecast.is_partial { p.notice { (t("The count is partial: the bucket is too large to check here, or you do not have permission to see all of it.")) } }
        p.hint { (tf("Versions checked: {count}. Versions under Object Lock are counted, but are kept until their lock expires.", &[("count", &format_number(forecast.checked))])) }
    }
}
