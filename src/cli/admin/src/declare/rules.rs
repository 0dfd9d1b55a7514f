//! Converts lifecycle, CORS and Object Lock settings between the file's form and S3's.
//!
//! Declared rules pass through the server's XML writer and parser. That validates them, and gives them the form that
//! the server returns.

use anyhow::{Result, anyhow, bail, ensure};
use cairn_gateway_protocol::cors::{self, CorsConfiguration};
use cairn_gateway_protocol::error::S3Error;
use cairn_gateway_protocol::limits::check_setting_size;
use cairn_gateway_protocol::lock::lock_mode_name;
use cairn_gateway_protocol::xml::{
    XmlDocument, cors_to_xml, is_xml_representable, lifecycle_to_xml, parse_cors_xml, parse_lifecycle_xml,
};
use cairn_storage_api::meta::lifecycle::{Expiration, LifecycleRule, NoncurrentAge};
use cairn_storage_api::meta::record::{DefaultRetention, RetentionPeriod};
use serde::Serialize;
use toml::Value;

use super::section::{TomlSection, dotted_key, parse_size};

const LIFECYCLE_SETTINGS: &[&str] = &[
    "id",
    "enabled",
    "prefix",
    "tags",
    "larger_than",
    "smaller_than",
    "expire_days",
    "expire_delete_markers",
    "expire_noncurrent_days",
    "keep_noncurrent",
    "abort_uploads_days",
];

const CORS_SETTINGS: &[&str] = &["id", "origins", "methods", "headers", "expose_headers", "max_age_seconds"];

pub(super) fn parse_lifecycle(bucket: &mut TomlSection) -> Result<Option<Vec<LifecycleRule>>> {
    let normalize = |rules: &[LifecycleRule]| parse_lifecycle_xml(lifecycle_to_xml(rules).finish().as_bytes());
    take_validated_rules(bucket, "lifecycle", LIFECYCLE_SETTINGS, parse_lifecycle_rule, normalize)
}

pub(super) fn parse_cors(bucket: &mut TomlSection) -> Result<Option<Vec<cors::CorsRule>>> {
    let normalize = |rules: &[cors::CorsRule]| parse_cors_xml(cors_document(rules).as_bytes()).map(|cors| cors.0);
    take_validated_rules(bucket, "cors", CORS_SETTINGS, |table, _| parse_cors_rule(table), normalize)
}

/// Parses a list of rules. Each is validated alone, so that an error can name it, and then with the others.
fn take_validated_rules<T: Serialize>(
    bucket: &mut TomlSection,
    key: &str,
    known_keys: &[&str],
    parse: impl Fn(&mut TomlSection, usize) -> Result<T>,
    normalize: impl Fn(&[T]) -> Result<Vec<T>, S3Error>,
) -> Result<Option<Vec<T>>> {
    let Some(tables) = bucket.take_sections(key, known_keys)? else { return Ok(None) };
    let mut rules = Vec::new();
    for (index, mut table) in tables.into_iter().enumerate() {
        let rule = parse(&mut table, index)?;
        rules.extend(normalize(&[rule]).map_err(|error| anyhow!("{}: {}", table.path(), error.message()))?);
    }
    if !rules.is_empty() {
        let stored = serde_json::to_vec(&rules)?;
        let validation = normalize(&rules).and_then(|_| check_setting_size(Some(&stored)));
        validation.map_err(|error| bucket.error(key, error.message()))?;
    }
    Ok(Some(rules))
}

fn parse_lifecycle_rule(table: &mut TomlSection, index: usize) -> Result<LifecycleRule> {
    let expiration = match (table.take_positive_integer("expire_days")?, table.take_bool("expire_delete_markers")?) {
        (Some(_), Some(true)) => bail!("{}: set either `expire_days` or `expire_delete_markers`", table.path()),
        (None, Some(true)) => Some(Expiration::DeleteMarkers),
        (days, _) => days.map(Expiration::Days),
    };
    let noncurrent =
        match (table.take_positive_integer("expire_noncurrent_days")?, table.take_positive_integer("keep_noncurrent")?)
        {
            (None, None) => None,
            (days, kept) => Some(NoncurrentAge { days: days.unwrap_or(0), kept: kept.unwrap_or(0) }),
        };
    let tags: Option<Vec<(String, String)>> = table.take_converted("tags", "a table of strings", |value| {
        value.as_table()?.iter().map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
    })?;
    let rule = LifecycleRule {
        // The server would pick a random id, which would differ in each run.
        id: table.take_string("id")?.filter(|id| !id.is_empty()).unwrap_or_else(|| format!("rule-{}", index + 1)),
        enabled: table.take_bool("enabled")?.unwrap_or(true),
        prefix: table.take_string("prefix")?.unwrap_or_default(),
        larger_than: table.take_converted("larger_than", "a size such as \"1MiB\"", |value| parse_size(&value))?,
        smaller_than: table.take_converted("smaller_than", "a size such as \"1MiB\"", |value| parse_size(&value))?,
        tags: tags.unwrap_or_default(),
        expiration,
        noncurrent,
        abort_after_days: table.take_positive_integer("abort_uploads_days")?,
        ..LifecycleRule::default()
    };
    let tags = rule.tags.iter().flat_map(|(key, value)| [key, value]);
    reject_control_characters(table, [&rule.id, &rule.prefix].into_iter().chain(tags))?;
    Ok(rule)
}

fn parse_cors_rule(table: &mut TomlSection) -> Result<cors::CorsRule> {
    let mut take_required = |key: &str| {
        let values = table.take_strings::<Vec<String>>(key)?.filter(|values| !values.is_empty());
        values.ok_or_else(|| table.error(key, "at least one value is required"))
    };
    let origins = take_required("origins")?;
    let methods = take_required("methods")?;
    let seconds = |value: Value| u32::try_from(value.as_integer()?).ok();
    let rule = cors::CorsRule {
        id: table.take_string("id")?,
        origins,
        methods,
        headers: table.take_strings("headers")?.unwrap_or_default(),
        exposed: table.take_strings("expose_headers")?.unwrap_or_default(),
        max_age_seconds: table.take_converted("max_age_seconds", "a number of seconds", seconds)?,
    };
    reject_control_characters(table, rule.id.iter().chain(&rule.origins).chain(&rule.headers))?;
    Ok(rule)
}

fn reject_control_characters<'a>(table: &TomlSection, mut texts: impl Iterator<Item = &'a String>) -> Result<()> {
    ensure!(texts.all(|text| is_xml_representable(text)), "{}: a string has a control character", table.path());
    Ok(())
}

/// Returns a stored rule without the details that have no effect, for comparison with a declared one.
pub(super) fn normalize_lifecycle_rule(rule: &LifecycleRule) -> LifecycleRule {
    let mut tags = rule.tags.clone();
    tags.sort();
    LifecycleRule {
        tags,
        is_old_style: false,
        keeps_delete_markers: false,
        varies_by_storage_class: false,
        ..rule.clone()
    }
}

/// The settings of one table, as (key, TOML text of the value). `None` omits a setting.
pub(super) type TomlSettings = Vec<(&'static str, Option<String>)>;

/// Returns a rule in the file's form, or `None` if the file cannot express it.
pub(super) fn lifecycle_rule_to_toml(rule: &LifecycleRule) -> Option<TomlSettings> {
    let (days, delete_markers) = match rule.expiration {
        _ if !rule.transitions.is_empty() => return None,
        None if rule.noncurrent.is_none() && rule.abort_after_days.is_none() => return None,
        Some(Expiration::Date(_)) => return None,
        Some(Expiration::Days(days)) => (Some(days), false),
        Some(Expiration::DeleteMarkers) => (None, true),
        None => (None, false),
    };
    let number = |number: Option<u32>| number.filter(|number| *number > 0).map(|number| number.to_string());
    let tags = rule.tags.iter().map(|(key, value)| format!("{} = {}", dotted_key("", key), toml_string(value)));
    let tags = tags.collect::<Vec<_>>().join(", ");
    Some(vec![
        ("id", Some(toml_string(&rule.id))),
        ("enabled", (!rule.enabled).then(|| "false".to_owned())),
        ("prefix", (!rule.prefix.is_empty()).then(|| toml_string(&rule.prefix))),
        ("tags", (!tags.is_empty()).then(|| format!("{{ {tags} }}"))),
        ("larger_than", rule.larger_than.map(toml_size)),
        ("smaller_than", rule.smaller_than.map(toml_size)),
        ("expire_days", number(days)),
        ("expire_delete_markers", delete_markers.then(|| "true".to_owned())),
        ("expire_noncurrent_days", number(rule.noncurrent.map(|noncurrent| noncurrent.days))),
        ("keep_noncurrent", number(rule.noncurrent.map(|noncurrent| noncurrent.kept))),
        ("abort_uploads_days", number(rule.abort_after_days)),
    ])
}

pub(super) fn cors_settings(rule: &cors::CorsRule) -> TomlSettings {
    vec![
        ("id", rule.id.as_deref().map(toml_string)),
        ("origins", toml_list_if_any(&rule.origins)),
        ("methods", toml_list_if_any(&rule.methods)),
        ("headers", toml_list_if_any(&rule.headers)),
        ("expose_headers", toml_list_if_any(&rule.exposed)),
        ("max_age_seconds", rule.max_age_seconds.map(|seconds| seconds.to_string())),
    ]
}

/// Returns a TOML string on one line.
pub(super) fn toml_string(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

/// Returns a TOML list of strings, or `None` if it would be empty.
pub(super) fn toml_list_if_any<'a>(items: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let items: Vec<_> = items.into_iter().map(|item| toml_string(item)).collect();
    (!items.is_empty()).then(|| format!("[{}]", items.join(", ")))
}

/// Returns a size as a TOML string, in the largest unit that keeps it exact.
pub(super) fn toml_size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let unit = units.into_iter().find(|(shift, _)| bytes != 0 && bytes.trailing_zeros() >= *shift);
    let (shift, unit) = unit.unwrap_or((0, ""));
    format!("\"{}{unit}\"", bytes >> shift)
}

pub(super) fn toml_retention(retention: DefaultRetention) -> String {
    let mode = lock_mode_name(retention.mode).to_ascii_lowercase();
    match retention.period {
        RetentionPeriod::Days(days) => format!("{{ mode = \"{mode}\", days = {days} }}"),
        RetentionPeriod::Years(years) => format!("{{ mode = \"{mode}\", years = {years} }}"),
    }
}

/// Returns the body of PutBucketCors.
pub(super) fn cors_document(rules: &[cors::CorsRule]) -> String {
    cors_to_xml(&CorsConfiguration(rules.to_vec())).finish()
}

/// Returns the body of PutObjectLockConfiguration.
pub(super) fn lock_document(retention: Option<DefaultRetention>) -> String {
    let mut document = XmlDocument::new("ObjectLockConfiguration");
    document.text_element("ObjectLockEnabled", "Enabled");
    if let Some(DefaultRetention { mode, period }) = retention {
        document.open("Rule").open("DefaultRetention").text_element("Mode", lock_mode_name(mode));
        match period {
            RetentionPeriod::Days(days) => document.display_element("Days", days),
            RetentionPeriod::Years(years) => document.display_element("Years", years),
        };
        document.close().close();
    }
    document.finish()
}
