//! Reads environment variables, where an empty one counts as unset.

pub fn non_empty_var(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub fn cairn_keys_from_env() -> Option<(String, String)> {
    non_empty_var("CAIRN_ROOT_ACCESS_KEY").zip(non_empty_var("CAIRN_ROOT_SECRET_KEY"))
}

pub fn aws_keys_from_env() -> Option<(String, String)> {
    non_empty_var("AWS_ACCESS_KEY_ID").zip(non_empty_var("AWS_SECRET_ACCESS_KEY"))
}
