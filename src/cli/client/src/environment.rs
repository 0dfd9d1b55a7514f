//! Reads environment variables.

/// Returns an environment variable, unless it is unset or empty.
pub fn non_empty_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
