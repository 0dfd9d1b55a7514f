//! The startup banner: endpoint, credentials and example commands.

use std::path::{Path, PathBuf};

use cairn_cli_common::confirm;

use crate::build_kind::quick_build_notice;

/// Where and how clients reach a process.
pub struct BannerEndpoints {
    pub s3: String,
    /// The console's URL, if it is enabled.
    pub console: Option<String>,
    pub region: String,
    /// The self-signed certificate that clients must trust, if one is in use.
    pub certificate: Option<PathBuf>,
    /// Whether S3 listens on all interfaces, although `s3` names the loopback address.
    pub on_all_interfaces: bool,
}

/// Where the reader of the banner finds root's secret key.
pub enum SecretKeyLocation<'a> {
    /// This start generated the key, so the banner shows it.
    Generated(&'a str),
    /// In this environment variable.
    Variable(&'a str),
    /// Alone in this file.
    File(&'a Path),
    /// In this `root-credentials` file.
    Saved(PathBuf),
    /// This node has not been given root's keys.
    Unknown,
}

/// Renders the endpoint, the access key, and commands for aws, rclone and curl that work in any directory. The secret
/// key is printed only if it was just generated; otherwise the commands read it from where it is kept.
pub fn render(endpoints: &BannerEndpoints, access_key: Option<&str>, secret_key: &SecretKeyLocation<'_>) -> String {
    let BannerEndpoints { s3: endpoint, region, certificate, .. } = endpoints;
    // Use per-tool flags, because rclone fails to start if the aws CLI's CA variable is set.
    let ca_flag = |ca_flag: &str| {
        certificate.as_deref().map_or(String::new(), |file| format!("{ca_flag} {} ", quote_absolute_path(file)))
    };
    let aws = ca_flag("--ca-bundle");
    let rclone = ca_flag("--ca-cert");
    let curl = ca_flag("--cacert");
    let cairn = ca_flag("--ca");
    let mut lines = vec!["Cairn is ready.\n".to_owned()];
    lines.push(format!(
        "  Endpoint    {endpoint}{}",
        if endpoints.on_all_interfaces { "    (and all other interfaces)" } else { "" }
    ));
    if let Some(console) = &endpoints.console {
        lines.push(format!("  Console     {console}"));
    }
    if let Some(file) = certificate {
        lines.push(format!("  Certificate {}    (self-signed: configure clients to trust it)", file.display()));
    }
    if let Some(access_key) = access_key {
        lines.push(format!("  Access key  {access_key}"));
    }
    let (note, secret) = match secret_key {
        SecretKeyLocation::Generated(secret) => (
            format!("Secret key  {secret}    (shown only once; saved in root-credentials in the first directory)"),
            single_quote(secret),
        ),
        SecretKeyLocation::Variable(name) => (format!("The secret key is in {name}."), format!("\"${{{name}:?}}\"")),
        SecretKeyLocation::File(file) => {
            (format!("The secret key is in {}.", file.display()), format!("\"$(cat {})\"", quote_absolute_path(file)))
        }
        SecretKeyLocation::Saved(file) => (
            format!("The secret key is in {}.", file.display()),
            format!("\"$(sed -n 's/^CAIRN_ROOT_SECRET_KEY=//p' {})\"", quote_absolute_path(file)),
        ),
        SecretKeyLocation::Unknown => (
            "The root user's keys are on the node that formed the cluster.".to_owned(),
            "\"${CAIRN_ROOT_SECRET_KEY:?}\"".to_owned(),
        ),
    };
    let access_key = access_key.map_or_else(|| "\"${CAIRN_ROOT_ACCESS_KEY:?}\"".to_owned(), confirm::shell_quote);
    let program = program_command();
    lines.push(format!(
        "  {note}

Paste into a shell:

  export AWS_ACCESS_KEY_ID={access_key} AWS_SECRET_ACCESS_KEY={secret} AWS_DEFAULT_REGION={region} AWS_ENDPOINT_URL={endpoint}
  aws {aws}s3 mb s3://my-bucket
  echo 'hello, Cairn' | aws {aws}s3 cp - s3://my-bucket/hello.txt
  {program} ls {cairn}s3://my-bucket

  export RCLONE_CONFIG_CAIRN_TYPE=s3 RCLONE_CONFIG_CAIRN_PROVIDER=Other RCLONE_CONFIG_CAIRN_ENV_AUTH=true RCLONE_CONFIG_CAIRN_ENDPOINT={endpoint} RCLONE_CONFIG_CAIRN_REGION={region}
  rclone {rclone}ls cairn:my-bucket

  curl {curl}--aws-sigv4 aws:amz:{region}:s3 --user \"$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY\" -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -X PUT --data-binary 'hello, curl' {endpoint}/my-bucket/curl.txt
"
    ));
    lines.extend(quick_build_notice().map(|notice| format!("{notice}\n")));
    lines.join("\n")
}

/// Returns the shell word that runs this program: its name if that is on the `PATH`, and otherwise its path.
fn program_command() -> String {
    let search_path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed = std::env::split_paths(&search_path).any(|directory| directory.join("cairn").is_file());
    match std::env::current_exe() {
        Ok(binary) if !is_installed => quote_absolute_path(&binary),
        _ => "cairn".to_owned(),
    }
}

/// Quotes `file` for a shell, as an absolute path, because the commands may be pasted into another directory.
fn quote_absolute_path(file: &Path) -> String {
    single_quote(&std::path::absolute(file).as_deref().unwrap_or(file).to_string_lossy())
}

fn single_quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
