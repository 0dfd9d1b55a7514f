//! Environment variables that apply only where no flag, `CAIRN_*` variable or file sets the same thing: MinIO's, and
//! the container image's default address. `docs/reference/minio.md` lists them.

use anyhow::{Result, anyhow, bail};
use cairn_cli_common::minio_root;
use toml::{Table, Value};

use super::SettingArgs;

/// Replaces the default of `--listen`. Unlike `CAIRN_LISTEN`, it does not override the configuration file.
pub const DEFAULT_LISTEN_VARIABLE: &str = "CAIRN_DEFAULT_LISTEN";

/// Converts the text of a variable to the TOML value of a setting.
type FallbackConverter = fn(&str) -> Result<Value>;

/// Each variable with its setting. If two variables name the same setting, the first one wins.
const FALLBACK_VARIABLES: &[(&str, &str, FallbackConverter)] = &[
    ("MINIO_ADDRESS", "listen", convert_verbatim),
    (DEFAULT_LISTEN_VARIABLE, "listen", convert_verbatim),
    ("MINIO_CONSOLE_ADDRESS", "console_address", convert_verbatim),
    ("MINIO_BROWSER", "console", convert_switch),
    ("MINIO_BROWSER_SESSION_DURATION", "console_session", convert_verbatim),
    ("MINIO_SERVER_URL", "console_s3_url", convert_verbatim),
    ("MINIO_SITE_REGION", "region", convert_verbatim),
    ("MINIO_REGION", "region", convert_verbatim),
    ("MINIO_REGION_NAME", "region", convert_verbatim),
    ("MINIO_DOMAIN", "domain", convert_list),
    ("MINIO_API_CORS_ALLOW_ORIGIN", "cors_allow_origin", convert_list),
    ("MINIO_KMS_AUTO_ENCRYPTION", "encrypt", convert_switch),
    ("MINIO_DEFAULT_BUCKETS", "bucket", convert_buckets),
];

/// A variable that supplies a setting.
pub struct FallbackVariable {
    pub variable: &'static str,
    pub setting: &'static str,
    pub value: Value,
    /// Holds this setting alone.
    pub args: SettingArgs,
}

/// Returns the fallback variables that are set, for the settings that `is_set` does not report as set already.
///
/// # Errors
/// The value of such a variable is invalid; the message names the variable.
pub fn read_variables(is_set: impl Fn(&str) -> bool) -> Result<Vec<FallbackVariable>> {
    let mut fallbacks: Vec<FallbackVariable> = Vec::new();
    for &(variable, setting, convert) in FALLBACK_VARIABLES {
        let Some(text) = std::env::var_os(variable).filter(|text| !text.is_empty()) else { continue };
        if is_set(setting) || fallbacks.iter().any(|earlier| earlier.setting == setting) {
            continue;
        }
        let parse = || {
            let value = convert(text.to_str().ok_or_else(|| anyhow!("the value is not UTF-8"))?.trim())?;
            let table = Table::from_iter([(setting.to_owned(), value.clone())]);
            let args: SettingArgs = table.try_into().map_err(|error| anyhow!("{}", error.message()))?;
            args.clone().resolve()?;
            anyhow::Ok(FallbackVariable { variable, setting, value, args })
        };
        fallbacks.push(parse().map_err(|error| error.context(format!("invalid value of {variable}")))?);
    }
    Ok(fallbacks)
}

/// Logs the `MINIO_*` variables that supply a setting, and warns about those that have no effect. `ignored` starts with
/// the unused variables for root's keys, and `handled_variables` names variables that other code reads. Values are never logged.
pub fn log_minio_variables(used: &[FallbackVariable], mut ignored: Vec<String>, handled_variables: &[&str]) {
    for FallbackVariable { variable, setting, .. } in
        used.iter().filter(|fallback| fallback.variable != DEFAULT_LISTEN_VARIABLE)
    {
        tracing::info!(variable, setting, "a MinIO variable supplies a setting");
    }
    let set_variables = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    ignored.extend(set_variables.map(|(name, _)| name.to_string_lossy().into_owned()).filter(|name| {
        name.starts_with("MINIO_")
            && !handled_variables.contains(&name.as_str())
            && !minio_root::is_root_key_variable(name)
            && !used.iter().any(|fallback| fallback.variable == name)
    }));
    ignored.sort();
    if !ignored.is_empty() {
        tracing::warn!(
            variables = ignored.join(" "),
            "ignoring these MinIO variables: Cairn does not support them, or another setting overrides them"
        );
    }
}

impl SettingArgs {
    /// Returns whether one of the settings that have a fallback variable is set.
    pub(super) fn overrides_fallback_for(&self, setting: &str) -> bool {
        match setting {
            "listen" => self.listen.is_some(),
            "console_address" => self.console.has_address(),
            "console" => self.console.console.is_some(),
            "console_session" => self.console.console_session.is_some(),
            "console_s3_url" => self.console.console_s3_url.is_some(),
            "region" => self.region.is_some(),
            "domain" => self.domain.is_some(),
            "cors_allow_origin" => self.compatibility.has_cors_origins(),
            "encrypt" => self.encrypt.is_some(),
            "bucket" => self.startup.bucket.is_some(),
            _ => false,
        }
    }
}

fn convert_verbatim(text: &str) -> Result<Value> {
    Ok(text.into())
}

fn convert_switch(text: &str) -> Result<Value> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" | "1" | "enabled" => Ok("on".into()),
        "off" | "false" | "0" | "disabled" => Ok("off".into()),
        _ => bail!("expected on or off"),
    }
}

fn convert_list(text: &str) -> Result<Value> {
    Ok(text.split([',', ';', ' ']).filter(|item| !item.is_empty()).collect::<Vec<_>>().into())
}

fn convert_buckets(text: &str) -> Result<Value> {
    if text.contains(':') {
        bail!("`BUCKET:POLICY` is not supported; declare public buckets in a file and pass it with --apply");
    }
    convert_list(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fallback_yields_to_its_own_setting_and_is_documented() {
        let page = include_str!("../../docs/reference/minio.md");
        for &(variable, setting, convert) in FALLBACK_VARIABLES {
            let parse = |text: &str| Table::from_iter([(setting.to_owned(), convert(text).ok()?)]).try_into().ok();
            let args: SettingArgs = [":1", "on", "1h"].into_iter().find_map(parse).expect(setting);
            assert!(
                args.overrides_fallback_for(setting) && !SettingArgs::default().overrides_fallback_for(setting),
                "{setting}"
            );
            assert!(page.contains(&format!("`{variable}`")), "{variable}");
        }
    }
}
