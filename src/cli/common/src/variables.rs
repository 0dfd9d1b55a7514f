//! Reads environment variables, where an empty one counts as unset.

pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub fn cairn_keys() -> Option<(String, String)> {
    variable("CAIRN_ROOT_ACCESS_KEY").zip(variable("CAIRN_ROOT_SECRET_KEY"))
}

pub fn aws_keys() -> Option<(String, String)> {
    variable("AWS_ACCESS_KEY_ID").zip(variable("AWS_SECRET_ACCESS_KEY"))
}
