//! A bucket's rules for deduplication and compression, for root and users with `admin:GetStorageRules` and
//! `admin:SetStorageRules`.

use std::fmt::Display;
use std::str::FromStr;

use cairn_gateway_admin::api::storage_rules;
use cairn_gateway_admin_types::call::to_sorted_json;
use cairn_gateway_admin_types::settings::StorageRules;
use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_core::request::GatewayRequest;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::{
    AverageChunkSize, BucketStorageRule, BucketStorageRules, Compression, DedupMode, InvalidStorageRule,
};
use http::Method;
use maud::{Markup, html};

use super::summary::SettingSummary;
use super::{authorize_admin_action, current_page_url, submit_buttons};
use crate::language::{msg, t, tf};
use crate::{ConsoleRequest, editor, form};

pub(super) const TITLE: &str = msg("Deduplication and compression");
pub(super) const HELP: &str = msg(
    "Stores new objects in less space. Encrypted objects are neither deduplicated nor compressed, because both would reveal something about their content.",
);

pub(super) async fn load_storage_rules(request: &ConsoleRequest, bucket: &str) -> Result<StorageRules, S3Error> {
    let pass = authorize_admin_action(request, &request.unaudited_request(), "GetStorageRules")?;
    Box::pin(storage_rules::load_bucket_rules(&request.gateway, pass, bucket)).await
}

/// Describes the rules that are in effect, for the overview.
pub(super) async fn load_summary(request: &ConsoleRequest, bucket: &str) -> Result<SettingSummary, S3Error> {
    let describe = |rule: &BucketStorageRule| {
        let settings = [
            rule.dedup.map(|dedup| format!("{} {dedup}", t("Deduplication"))),
            rule.average_chunk.map(|average| average.to_string()),
            rule.compression.map(|compression| format!("{} {compression}", t("Compression"))),
        ];
        format!("{}*{}: {}", rule.prefix, rule.suffix, settings.into_iter().flatten().collect::<Vec<_>>().join(", "))
    };
    let StorageRules { rules, default, encrypted, .. } = load_storage_rules(request, bucket).await?;
    Ok(if encrypted {
        SettingSummary::unused(t("Off"), vec![t("new objects are encrypted").to_owned()])
    } else if rules.rules().is_empty() {
        let dedup = format!("{} {}", t("Deduplication"), default.dedup);
        let compression = format!("{} {}", t("Compression"), default.compression);
        SettingSummary::unused(t("Cluster default"), vec![dedup, compression])
    } else {
        SettingSummary::from_values_or_not_set(rules.rules().iter().map(describe).collect())
    })
}

pub(super) async fn save_storage_rules(request: &ConsoleRequest, bucket: &str) -> Result<(), S3Error> {
    let stored = load_storage_rules(request, bucket).await?.rules;
    editor::check_stored_unchanged(request, &to_sorted_json(&stored))?;
    let rules = &parse_posted_rules(request, &stored)
        .map_err(|error| S3Error::with_message(Code::InvalidArgument, error.to_string()))?;
    let handler = |s3_request: GatewayRequest| async move {
        Box::pin(storage_rules::store_bucket_rules(
            &request.gateway,
            authorize_admin_action(request, &s3_request, "SetStorageRules")?,
            bucket,
            rules,
        ))
        .await?;
        Ok(http::Response::default())
    };
    request.run_audited("SetStorageRules", S3Call::new(Method::PUT, bucket, ""), handler).await.map(drop)
}

/// Parses the form, which has one more rule than is stored. A rule that sets nothing is removed.
fn parse_posted_rules(
    request: &ConsoleRequest,
    stored: &BucketStorageRules,
) -> Result<BucketStorageRules, InvalidStorageRule> {
    fn parse_optional<T: FromStr>(text: &str) -> Result<Option<T>, T::Err> {
        (!text.is_empty()).then(|| text.parse()).transpose()
    }
    let mut rules = Vec::new();
    for number in 0..=stored.rules().len() {
        let field = |name: &str| request.form_field_or_empty(&format!("{name}-{number}")).to_owned();
        rules.push(BucketStorageRule {
            prefix: field("prefix"),
            suffix: field("suffix"),
            dedup: parse_optional(&field("dedup"))?,
            average_chunk: parse_optional(&field("average"))?,
            compression: parse_optional(&field("compression"))?,
        });
    }
    // A new rule with only a prefix or suffix is a mistake, so it is kept, and refused.
    let new = rules.pop().filter(|rule| *rule != BucketStorageRule::default());
    rules.retain(|rule| !rule.is_empty());
    rules.extend(new);
    rules.try_into()
}

pub(super) async fn render_form(request: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
    let StorageRules { rules, default, encrypted, .. } = load_storage_rules(request, bucket).await?;
    let new = BucketStorageRule::default();
    let fields = html! {
        (editor::stored_hash_field(&request.form, &to_sorted_json(&rules)))
        @for (number, rule) in rules.rules().iter().chain([&new]).enumerate() {
            fieldset.group {
                legend { @if rule.is_empty() { (t("New rule")) } @else { (tf("Rule {number}", &[("number", &(number + 1))])) } }
                (render_rule_fields(request, number, rule))
            }
        }
        p.hint { (t("Each setting comes from the matching rule with the longest prefix and suffix. To remove a rule, let it inherit every setting.")) }
        p.hint { (tf("The cluster's default is: deduplication {dedup}, average chunk size {average}, compression {compression}.", &[("dedup", &default.dedup), ("average", &default.average_chunk), ("compression", &default.compression)])) }
        (submit_buttons(false))
    };
    Ok(html! {
        @if encrypted { p.notice.bad { (t("This bucket encrypts all new objects, so its rules have no effect.")) } }
        (form::render_post_form(&current_page_url(request), "card", fields))
    })
}

fn render_rule_fields(request: &ConsoleRequest, number: usize, rule: &BucketStorageRule) -> Markup {
    let name = |name: &str| format!("{name}-{number}");
    let input =
        |name: String, stored: &str| html! { input name=(name) value=(request.form.get(&name).unwrap_or(stored)); };
    html! {
        div.fields {
            label { (t("Key prefix")) (input(name("prefix"), &rule.prefix)) }
            label { (t("Key suffix")) (input(name("suffix"), &rule.suffix)) }
            label { (t("Deduplication")) (render_select(request, &name("dedup"), &DedupMode::ALL, rule.dedup)) }
            label { (t("Average chunk size")) (render_select(request, &name("average"), &AverageChunkSize::ALL, rule.average_chunk)) }
            label { (t("Compression")) (render_select(request, &name("compression"), &Compression::ALL, rule.compression)) }
        }
    }
}

fn render_select<T: Display>(request: &ConsoleRequest, name: &str, options: &[T], stored: Option<T>) -> Markup {
    let chosen = request.form.get(name).map(str::to_owned).or(stored.map(|value| value.to_string()));
    html! {
        select name=(name) {
            option value="" { (t("Inherit")) }
            @for value in options.iter().map(T::to_string) { option selected[chosen.as_ref() == Some(&value)] { (value) } }
        }
    }
}
