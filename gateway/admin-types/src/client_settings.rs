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
    pub fn commands(&self) -> [(&'static str, String); 3] {
        [("aws", self.aws()), ("rclone", self.rclone()), ("curl", self.curl())]
    }

    fn aws(&self) -> String {
        let place = self.bucket.map(|bucket| format!(" s3://{}", quoted(bucket))).unwrap_or_default();
        let lines = [
            // The aws CLI also reads the token from its former name. The last two would override the settings below.
            "unset AWS_SESSION_TOKEN AWS_SECURITY_TOKEN AWS_ENDPOINT_URL_S3 AWS_REGION".to_owned(),
            format!("export AWS_ENDPOINT_URL={} AWS_DEFAULT_REGION={}", quoted(self.endpoint), quoted(self.region)),
            format!("export AWS_ACCESS_KEY_ID={}", quoted(self.access_key)),
            format!("export AWS_SECRET_ACCESS_KEY={}", quoted(self.secret_key)),
            format!("aws{} s3 ls{place}", self.ca_option("--ca-bundle")),
        ];
        lines.join("\n")
    }

    fn rclone(&self) -> String {
        // rclone replaces a remote of the same name without asking, so each key gets its own.
        let suffix: String = self.access_key.chars().filter(char::is_ascii_alphanumeric).take(6).collect();
        let remote = format!("cairn-{}", suffix.to_ascii_lowercase());
        // The key's user may lack the right to create the bucket, even though the key's policy allows it.
        let check = if self.bucket.is_some() { " no_check_bucket=true" } else { "" };
        let bucket = self.bucket.map(quoted).unwrap_or_default();
        let lines = [
            format!("rclone config create {remote} s3 provider=Other{check} \\"),
            format!("  endpoint={} region={} \\", quoted(self.endpoint), quoted(self.region)),
            format!("  access_key_id={} \\", quoted(self.access_key)),
            format!("  secret_access_key={} >/dev/null", quoted(self.secret_key)),
            format!("rclone{} lsf {remote}:{bucket}", self.ca_option("--ca-cert")),
        ];
        lines.join("\n")
    }

    fn curl(&self) -> String {
        let url = format!("{}/{}", self.endpoint.trim_end_matches('/'), self.bucket.unwrap_or_default());
        let lines = [
            format!("curl{} -fsS --aws-sigv4 aws:amz:{}:s3 \\", self.ca_option("--cacert"), quoted(self.region)),
            format!("  --user {}:{} \\", quoted(self.access_key), quoted(self.secret_key)),
            format!("  -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' {}", quoted(&url)),
        ];
        lines.join("\n")
    }

    fn ca_option(&self, flag: &str) -> String {
        self.ca.map(|path| format!(" {flag} {}", quoted(path))).unwrap_or_default()
    }
}

/// Quotes a word for a POSIX shell, unless it has no special characters.
pub fn quoted(word: &str) -> String {
    if !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./:@".contains(&byte)) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
