//! The shell commands that set up aws, rclone and curl with a new access key, for the command line and the console.

/// The settings with which a client reaches a cluster.
pub struct ClientSettings<'a> {
    pub endpoint: &'a str,
    pub region: &'a str,
    pub access_key: &'a str,
    pub secret_key: &'a str,
    /// One of the key's buckets, if it is confined to some.
    pub bucket: Option<&'a str>,
    /// The path of the CA certificates to trust.
    pub ca: Option<&'a str>,
}

impl ClientSettings<'_> {
    /// Returns each client's name and its commands for a POSIX shell. The commands contain the secret key, do not depend
    /// on those of another client, and end with a listing.
    pub fn setup_commands(&self) -> [(&'static str, String); 3] {
        self.setup_commands_within(None)
    }

    /// Like [`Self::setup_commands`], for a key that may list only `folder` of its bucket. A folder ends with `/`.
    pub fn setup_commands_within(&self, folder: Option<&str>) -> [(&'static str, String); 3] {
        let suffix = folder.map(|folder| format!("/{folder}")).unwrap_or_default();
        let path = self.bucket.map(|bucket| shell_quote(&format!("{bucket}{suffix}")));
        let path = path.as_deref();
        [("aws", self.aws_commands(path)), ("rclone", self.rclone_commands(path)), ("curl", self.curl_command(folder))]
    }

    fn aws_commands(&self, quoted_path: Option<&str>) -> String {
        let bucket_url = quoted_path.map(|path| format!(" s3://{path}")).unwrap_or_default();
        let lines = [
            // The aws CLI also reads the token from its former name. The last two would override the settings below.
            "unset AWS_SESSION_TOKEN AWS_SECURITY_TOKEN AWS_ENDPOINT_URL_S3 AWS_REGION".to_owned(),
            format!(
                "export AWS_ENDPOINT_URL={} AWS_DEFAULT_REGION={}",
                shell_quote(self.endpoint),
                shell_quote(self.region)
            ),
            format!("export AWS_ACCESS_KEY_ID={}", shell_quote(self.access_key)),
            format!("export AWS_SECRET_ACCESS_KEY={}", shell_quote(self.secret_key)),
            format!("aws{} s3 ls{bucket_url}", self.ca_option("--ca-bundle")),
        ];
        lines.join("\n")
    }

    fn rclone_commands(&self, quoted_path: Option<&str>) -> String {
        // rclone replaces a remote of the same name without asking, so each key gets its own.
        let suffix: String = self.access_key.chars().filter(char::is_ascii_alphanumeric).take(6).collect();
        let remote = format!("cairn-{}", suffix.to_ascii_lowercase());
        // The key's user may lack the right to create the bucket, even though the key's policy allows it.
        let skip_check_option = if self.bucket.is_some() { " no_check_bucket=true" } else { "" };
        let lines = [
            format!("rclone config create {remote} s3 provider=Other{skip_check_option} \\"),
            format!("  endpoint={} region={} \\", shell_quote(self.endpoint), shell_quote(self.region)),
            format!("  access_key_id={} \\", shell_quote(self.access_key)),
            format!("  secret_access_key={} >/dev/null", shell_quote(self.secret_key)),
            format!("rclone{} lsf {remote}:{}", self.ca_option("--ca-cert"), quoted_path.unwrap_or_default()),
        ];
        lines.join("\n")
    }

    fn curl_command(&self, folder: Option<&str>) -> String {
        let query = folder.map(|folder| format!("?prefix={}", percent_encode(folder))).unwrap_or_default();
        let url = format!("{}/{}{query}", self.endpoint.trim_end_matches('/'), self.bucket.unwrap_or_default());
        let lines = [
            format!("curl{} -fsS --aws-sigv4 aws:amz:{}:s3 \\", self.ca_option("--cacert"), shell_quote(self.region)),
            format!("  --user {}:{} \\", shell_quote(self.access_key), shell_quote(self.secret_key)),
            format!("  -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' {}", shell_quote(&url)),
        ];
        lines.join("\n")
    }

    fn ca_option(&self, flag: &str) -> String {
        self.ca.map(|path| format!(" {flag} {}", shell_quote(path))).unwrap_or_default()
    }
}

/// Encodes a query value as in SigV4's canonical request, because older releases of curl sign the query as it is.
fn percent_encode(text: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    text.bytes().map(encode).collect()
}

/// Quotes a word for a POSIX shell, unless it has no special characters.
pub fn shell_quote(word: &str) -> String {
    if !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:@".contains(&byte)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
