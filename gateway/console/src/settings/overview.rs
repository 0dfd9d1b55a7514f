//! The overview of a bucket's settings. It leads with the common settings and those in use, and folds the rest away by
//! purpose.

use cairn_gateway_protocol::error::{Code, S3Error};
use futures::future::join_all;
use maud::{Markup, html};

use super::summary::{self, SettingSummary};
use super::table::SETTING_FORMS;
use super::{current_page_url, policy, public_read, quota, storage};
use crate::exposure::{BucketExposure, exposure_badge, fetch_public_access_state};
use crate::language::{msg, t, tf};
use crate::objects::render_bucket_tabs;
use crate::{ConsolePage, ConsoleRequest, console_url, form, recovery};

/// The settings that are never folded away, by the names in their URLs.
const COMMON_SETTINGS: [&str; 4] = ["versioning", "public", "lifecycle", "quota"];

/// The other settings, by purpose.
const SETTING_GROUPS: [(&str, &[&str]); 6] = [
    (msg("Access"), &["policy", "publicAccessBlock", "abac", "ownershipControls", "acl"]),
    (msg("Data protection"), &["object-lock", "encryption", "replication"]),
    (msg("Storage and tags"), &["storage", "tagging"]),
    (msg("Websites and browsers"), &["website", "cors"]),
    (msg("Events and reports"), &["notification", "logging", "inventory"]),
    (msg("Stored, but without effect"), &["metrics", "analytics"]),
];

struct SettingCard {
    name: &'static str,
    title: &'static str,
    help: &'static str,
    summary: SettingSummary,
}

pub(super) async fn render_page(request: &ConsoleRequest, bucket: &str) -> Result<ConsolePage, S3Error> {
    let exposure = Box::pin(fetch_public_access_state(request, bucket)).await;
    let cards = Box::pin(load_readable_cards(request, bucket, exposure)).await?;
    let select = |names: &[&str]| -> Vec<&SettingCard> {
        names.iter().filter_map(|name| cards.iter().find(|card| card.name == *name)).collect()
    };
    let mut leading = select(&COMMON_SETTINGS);
    let mut folded = Vec::new();
    for (purpose, names) in SETTING_GROUPS {
        let (in_use, unused): (Vec<_>, Vec<_>) = select(names).into_iter().partition(|card| card.summary.is_in_use);
        leading.extend(in_use);
        if !unused.is_empty() {
            folded.push((purpose, unused));
        }
    }
    let render_cards =
        |cards: &[&SettingCard]| html! { div.tiles { @for card in cards { (card.render(bucket, exposure)) } } };
    let recovery_text = recovery::bucket_recovery_text(request, bucket).await;
    let content = html! {
        (render_bucket_tabs(bucket, "", "settings"))
        h1 { (t("Settings")) }
        (render_cards(&leading))
        @for (purpose, cards) in &folded {
            details.folded {
                summary {
                    strong { (t(purpose)) } " "
                    span.hint { (cards.iter().map(|card| t(card.title)).collect::<Vec<_>>().join(" · ")) }
                }
                (render_cards(cards))
            }
        }
        details.card {
            summary { (t("Delete this bucket…")) }
            p { (t("The bucket must be empty, including earlier versions. Its name becomes available to others.")) " " (recovery_text) }
            (form::render_post_form(&current_page_url(request), "", html! { button.bad name="do" value="delete" { (tf("Delete {what}", &[("what", &bucket)])) } }))
        }
    };
    Ok(ConsolePage { title: format!("{} · {bucket}", t("Settings")), content })
}

/// Returns the cards of the settings that the user may read.
///
/// # Errors
/// `AccessDenied` if there are none.
async fn load_readable_cards(
    request: &ConsoleRequest,
    bucket: &str,
    exposure: Option<BucketExposure>,
) -> Result<Vec<SettingCard>, S3Error> {
    let usage = quota::load_usage_if_quota_is_set(request, bucket).await;
    let is_public = public_read::fetch_is_public_read_on(request, bucket).await;
    let policy_text = policy::load_pretty_policy_or_empty(request, bucket).await;
    let mut summaries = vec![
        (
            "public",
            public_read::TITLE,
            public_read::HELP,
            is_public.map(|is_on| summary::summarize_public_read(is_on, exposure)),
        ),
        ("policy", policy::TITLE, policy::HELP, policy_text.map(|text| summary::summarize_policy(&text))),
        (
            "quota",
            quota::TITLE,
            quota::HELP,
            usage.map(|usage| summary::summarize_quota(usage.unwrap_or_default().quota)),
        ),
        ("storage", storage::TITLE, storage::HELP, storage::load_summary(request, bucket).await),
    ];
    let reads: Vec<_> = SETTING_FORMS.iter().map(|setting| setting.load_summary(request, bucket)).collect();
    for (setting, summary) in SETTING_FORMS.iter().zip(join_all(reads).await) {
        summaries.push((setting.name, setting.title, setting.help, summary));
    }
    summaries.retain(|(.., summary)| !summary.as_ref().is_err_and(|error| error.code == Code::AccessDenied));
    if summaries.is_empty() {
        return Err(Code::AccessDenied.into());
    }
    summaries
        .into_iter()
        .map(|(name, title, help, summary)| Ok(SettingCard { name, title, help, summary: summary? }))
        .collect()
}

impl SettingCard {
    fn render(&self, bucket: &str, exposure: Option<BucketExposure>) -> Markup {
        html! {
            section.card {
                h2 {
                    a href=(console_url("settings", &[("bucket", bucket), ("of", self.name)])) { (t(self.title)) }
                    @if self.name == "public" { " " (exposure_badge(exposure)) }
                }
                (self.summary.render())
                p.hint { (t(self.help)) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_has_exactly_one_place() {
        let grouped = SETTING_GROUPS.into_iter().flat_map(|(_, names)| names.iter().copied());
        let mut placed: Vec<_> = COMMON_SETTINGS.into_iter().chain(grouped).collect();
        let forms = SETTING_FORMS.iter().map(|setting| setting.name);
        let mut existing: Vec<_> = forms.chain(["public", "policy", "quota", "storage"]).collect();
        placed.sort_unstable();
        existing.sort_unstable();
        assert_eq!(placed, existing);
    }
}
