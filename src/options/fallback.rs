//! Environment variables that apply only where no flag, `CAIRN_*` variable or file sets the same thing: MinIO's, and
//! the container image's default address. `docs/reference/minio.md` lists them.

use anyhow::{Result, anyhow, bail};
use cairn_cli_common::minio_root;
use toml::{Table, Value};

use super::SettingArgs;

/// Replaces the default of `--listen`. Unlike `CAIRN_LISTEN`, it does not override the configuration file.
pub const DEFAULT_LISTEN: &str = "CAIRN_DEFAULT_LISTEN";

/// Converts the text of a variable to the TOML value of a setting.
type Convert = fn(&str) -> Result<Value>;

/// Each variable with its setting. If two variables name the same setting, the first one wins.
const VARIABLES: &[(&str, &str, Convert)] = &[
    ("MINIO_ADDRESS", "listen", verbatim),
    (DEFAULT_LISTEN, "listen", verbatim),
    ("MINIO_CONSOLE_ADDRESS", "console_address", verbatim),
    ("MINIO_BROWSER", "console", switch),
    ("MINIO_BROWSER_SESSION_DURATION", "console_session", verbatim),
    ("MINIO_SERVER_URL", "console_s3_url", verbatim),
    ("MINIO_SITE_REGION", "region", verbatim),
    ("MINIO_REGION", "region", verbatim),
    ("MINIO_REGION_NAME", "region", verbatim),
    ("MINIO_DOMAIN", "domain", list),
    ("MINIO_API_CORS_ALLOW_ORIGIN", "cors_allow_origin", list),
    ("MINIO_KMS_AUTO_ENCRYPTION", "encrypt", switch),
    ("MINIO_DEFAULT_BUCKETS", "bucket", buckets),
];

/// A variable that supplies a setting.
pub struct Fallback {
    pub variable: &'static str,
    pub setting: &'static str,
    pub value: Value,
    /// Holds this setting alone.
    pub parsed: SettingArgs,
}

/// Returns the fallback variables that are set, for the settings that `is_set` does not report as set already.
///
/// # Errors
/// The value of such a variable is invalid; the message names the variable.
pub fn read(is_set: impl Fn(&str) -> bool) -> Result<Vec<Fallback>> {
    let mut found: Vec<Fallback> = Vec::new();
    for &(variable, setting, convert) in VARIABLES {
        let Some(text) = std::env::var_os(variable).filter(|text| !text.is_empty()) else { continue };
        if is_set(setting) || found.iter().any(|earlier| earlier.setting == setting) {
            continue;
        }
        let parse = || {
            let value = convert(text.to_str().ok_or_else(|| anyhow!("the value is not UTF-8"))?.trim())?;
            let table = Table::from_iter([(setting.to_owned(), value.clone())]);
            let parsed: SettingArgs = table.try_into().map_err(|error| anyhow!("{}", error.message()))?;
            parsed.clone().resolve()?;
            anyhow::Ok(Fallback { variable, setting, value, parsed })
        };
        found.push(parse().map_err(|error| error.context(format!("invalid value of {variable}")))?);
    }
    Ok(found)
}

/// Logs the `MINIO_*` variables that supply a setting, and warns about those that have no effect. `ignored` starts with
/// the unused variables for root's keys, and `handled` names variables that other code reads. Values are never logged.
pub fn log(used: &[Fallback], mut ignored: Vec<String>, handled: &[&str]) {
    for Fallback { variable, setting, .. } in used.iter().filter(|fallback| fallback.variable != DEFAULT_LISTEN) {
        tracing::info!(variable, setting, "a MinIO variable supplies a setting");
    }
    let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    ignored.extend(set.map(|(name, _)| name.to_string_lossy().into_owned()).filter(|name| {
        name.starts_with("MINIO_")
            && !handled.contains(&name.as_str())
            && !minio_root::is_variable(name)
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
    pub(super) fn has(&self, setting: &str) -> bool {
        match setting {
            "listen" => self.listen.is_some(),
            "console_address" => self.console.has_address(),
            "console" => self.console.console.is_some(),
            "console_session" => self.console.console_session.is_some(),
            "console_s3_url" => self.console.console_s3_url.is_some(),
            "region" => self.region.is_some(),
            "domain" => self.domain.is_some(),
            "cors_allow_origin" => self.compatibility.has_origins(),
            "encrypt" => self.encrypt.is_some(),
            "bucket" => self.startup.bucket.is_some(),
            _ => false,
        }
    }
}

fn verbatim(text: &str) -> Result<Value> {
    Ok(text.into())
}

fn switch(text: &str) -> Result<Value> {
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" | "1" | "enabled" => Ok("on".into()),
        "off" | "false" | "0" | "disabled" => Ok("off".into()),
        _ => bail!("expected on or off"),
    }
}

fn list(text: &str) -> Result<Value> {
    Ok(text.split([',', ';', ' ']).filter(|item| !item.is_empty()).collect::<Vec<_>>().into())
}

fn buckets(text: &str) -> Result<Value> {
    if text.contains(':') {
        bail!("`BUCKET:POLICY` is not supported; declare public buckets in a file and pass it with --apply");
    }
    list(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fallback_yields_to_its_own_setting_and_is_documented() {
        let page = include_str!("../../docs/reference/minio.md");
        for &(variable, setting, convert) in VARIABLES {
            let parse = |text: &str| Table::from_iter([(setting.to_owned(), convert(text).ok()?)]).try_into().ok();
            let parsed: SettingArgs = [":1", "on", "1h"].into_iter().find_map(parse).expect(setting);
            assert!(parsed.has(setting) && !SettingArgs::default().has(setting), "{setting}");
            assert!(page.contains(&format!("`{variable}`")), "{variable}");
        }
    }
}
