//! A bucket's rules for deduplication and compression, for root and users with `admin:GetStorageRules` and
//! `admin:SetStorageRules`.

use std::fmt::Display;
use std::str::FromStr;

use cairn_gateway_admin::api::storage_rules;
use cairn_gateway_admin_types::call::encode;
use cairn_gateway_admin_types::settings::StorageRules;
use cairn_gateway_console_calls::call::Call;
use cairn_gateway_core::request::Request;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_storage_base::types::{AverageChunk, BucketRule, BucketRules, Compression, Dedup, InvalidRule};
use http::Method;
use maud::{Markup, html};

use super::summary::Summary;
use super::{admit, buttons, here};
use crate::language::{msg, t, tf};
use crate::{ConsoleRequest, editor, form};

pub(super) const TITLE: &str = msg("Deduplication and compression");
pub(super) const HELP: &str = msg(
    "Stores new objects in less space. Encrypted objects are neither deduplicated nor compressed, because both would reveal something about their content.",
);

pub(super) async fn get(visit: &ConsoleRequest, bucket: &str) -> Result<StorageRules, S3Error> {
    let pass = admit(visit, &visit.unrecorded(), "GetStorageRules")?;
    Box::pin(storage_rules::get(&visit.gateway, pass, bucket)).await
}

/// Describes the rules that are in effect, for the overview.
pub(super) async fn summary(visit: &ConsoleRequest, bucket: &str) -> Result<Summary, S3Error> {
    let describe = |rule: &BucketRule| {
        let settings = [
            rule.dedup.map(|dedup| format!("{} {dedup}", t("Deduplication"))),
            rule.average_chunk.map(|average| average.to_string()),
            rule.compression.map(|compression| format!("{} {compression}", t("Compression"))),
        ];
        format!("{}*{}: {}", rule.prefix, rule.suffix, settings.into_iter().flatten().collect::<Vec<_>>().join(", "))
    };
    let StorageRules { rules, default, encrypted, .. } = get(visit, bucket).await?;
    Ok(if encrypted {
        Summary { state: t("Off"), values: vec![t("new objects are encrypted").to_owned()] }
    } else if rules.rules().is_empty() {
        let dedup = format!("{} {}", t("Deduplication"), default.dedup);
        let compression = format!("{} {}", t("Compression"), default.compression);
        Summary { state: t("Cluster default"), values: vec![dedup, compression] }
    } else {
        Summary::stored(rules.rules().iter().map(describe).collect())
    })
}

pub(super) async fn save(visit: &ConsoleRequest, bucket: &str) -> Result<(), S3Error> {
    let stored = get(visit, bucket).await?.rules;
    editor::check_unchanged(visit, &encode(&stored))?;
    let rules = &posted(visit, &stored).map_err(|error| S3Error::with(Code::InvalidArgument, error.to_string()))?;
    let work = |request: Request| async move {
        Box::pin(storage_rules::set(&visit.gateway, admit(visit, &request, "SetStorageRules")?, bucket, rules)).await?;
        Ok(http::Response::default())
    };
    visit.recorded("SetStorageRules", Call::new(Method::PUT, bucket, ""), work).await.map(drop)
}

/// Parses the form, which has one more rule than is stored. A rule that sets nothing is removed.
fn posted(visit: &ConsoleRequest, stored: &BucketRules) -> Result<BucketRules, InvalidRule> {
    fn choice<T: FromStr>(text: &str) -> Result<Option<T>, T::Err> {
        (!text.is_empty()).then(|| text.parse()).transpose()
    }
    let mut rules = Vec::new();
    for number in 0..=stored.rules().len() {
        let field = |name: &str| visit.field(&format!("{name}-{number}")).to_owned();
        rules.push(BucketRule {
            prefix: field("prefix"),
            suffix: field("suffix"),
            dedup: choice(&field("dedup"))?,
            average_chunk: choice(&field("average"))?,
            compression: choice(&field("compression"))?,
        });
    }
    // A new rule with only a prefix or suffix is a mistake, so it is kept, and refused.
    let new = rules.pop().filter(|rule| *rule != BucketRule::default());
    rules.retain(|rule| !rule.is_empty());
    rules.extend(new);
    rules.try_into()
}

pub(super) async fn show(visit: &ConsoleRequest, bucket: &str) -> Result<Markup, S3Error> {
    let StorageRules { rules, default, encrypted, .. } = get(visit, bucket).await?;
    let new = BucketRule::default();
    let fields = html! {
        (editor::seen(&visit.form, &encode(&rules)))
        @for (number, rule) in rules.rules().iter().chain([&new]).enumerate() {
            fieldset.group {
                legend { @if rule.is_empty() { (t("New rule")) } @else { (tf("Rule {number}", &[("number", &(number + 1))])) } }
                (rule_fields(visit, number, rule))
            }
        }
        p.hint { (t("Each setting comes from the matching rule with the longest prefix and suffix. To remove a rule, let it inherit every setting.")) }
        p.hint { (tf("The cluster's default is: deduplication {dedup}, average chunk size {average}, compression {compression}.", &[("dedup", &default.dedup), ("average", &default.average_chunk), ("compression", &default.compression)])) }
        (buttons(false))
    };
    Ok(html! {
        @if encrypted { p.notice.bad { (t("This bucket encrypts all new objects, so its rules have no effect.")) } }
        (form::post(&here(visit), "card", fields))
    })
}

fn rule_fields(visit: &ConsoleRequest, number: usize, rule: &BucketRule) -> Markup {
    let name = |name: &str| format!("{name}-{number}");
    let input =
        |name: String, stored: &str| html! { input name=(name) value=(visit.form.get(&name).unwrap_or(stored)); };
    html! {
        div.fields {
            label { (t("Key prefix")) (input(name("prefix"), &rule.prefix)) }
            label { (t("Key suffix")) (input(name("suffix"), &rule.suffix)) }
            label { (t("Deduplication")) (select(visit, &name("dedup"), &Dedup::ALL, rule.dedup)) }
            label { (t("Average chunk size")) (select(visit, &name("average"), &AverageChunk::ALL, rule.average_chunk)) }
            label { (t("Compression")) (select(visit, &name("compression"), &Compression::ALL, rule.compression)) }
        }
    }
}

fn select<T: Display>(visit: &ConsoleRequest, name: &str, all: &[T], stored: Option<T>) -> Markup {
    let chosen = visit.form.get(name).map(str::to_owned).or(stored.map(|value| value.to_string()));
    html! {
        select name=(name) {
            option value="" { (t("Inherit")) }
            @for value in all.iter().map(T::to_string) { option selected[chosen.as_ref() == Some(&value)] { (value) } }
        }
    }
}
