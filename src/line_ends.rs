//! Finds variables that a shell has read from a file with CRLF line ends. Their last character is invisible, so the
//! errors that it causes need an explanation.

const SETTING_PREFIXES: [&str; 3] = ["CAIRN_", "MINIO_", "AWS_"];

/// Returns a note that names those variables, without their values, if there are any.
pub fn describe_variables_with_carriage_return() -> Option<String> {
    let mut names: Vec<String> = std::env::vars_os()
        .filter(|(_, value)| value.as_encoded_bytes().ends_with(b"\r"))
        .filter_map(|(name, _)| name.into_string().ok())
        .filter(|name| SETTING_PREFIXES.iter().any(|prefix| name.starts_with(prefix)))
        .collect();
    names.sort_unstable();
    (!names.is_empty()).then(|| {
        format!(
            "cairn: a carriage return ends the value of {}. If you load variables from a file with Windows (CRLF) line \
             ends, save it with LF line ends and load it again.",
            names.join(", ")
        )
    })
}
