//! Reads typed values from a TOML table. Errors name the setting and, unlike serde's, never quote its value, which
//! could be a misplaced secret.

use anyhow::{Error, Result, anyhow, bail};
use bytesize::ByteSize;
use toml::{Table, Value};

/// Maximum number of problems listed in one error.
const MAX_PROBLEMS: usize = 20;

/// A table whose settings are removed as they are read.
pub(super) struct TomlSection {
    path: String,
    table: Table,
}

impl TomlSection {
    /// Checks that `value` is a table with no keys but the `known_keys` ones.
    pub fn new(path: String, value: Value, known_keys: &[&str]) -> Result<Self> {
        let Value::Table(table) = value else { bail!("{path}: expected a table") };
        if let Some((key, value)) = table.iter().find(|(key, _)| !known_keys.contains(&key.as_str())) {
            let hint = if value.is_table() && !path.is_empty() { " (a name with a dot needs quotes)" } else { "" };
            bail!("{}: unknown setting{hint}; expected one of {}", dotted_key(&path, key), known_keys.join(", "));
        }
        Ok(Self { path, table })
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    pub fn error(&self, key: &str, problem: impl std::fmt::Display) -> Error {
        anyhow!("{}: {problem}", dotted_key(&self.path, key))
    }

    /// Removes a setting and converts it. `expected` describes the values that `convert` accepts.
    pub fn take_converted<T>(
        &mut self,
        key: &str,
        expected: &str,
        convert: impl FnOnce(Value) -> Option<T>,
    ) -> Result<Option<T>> {
        let value = self.table.remove(key);
        value.map(|value| convert(value).ok_or_else(|| self.error(key, format!("expected {expected}")))).transpose()
    }

    pub fn take_bool(&mut self, key: &str) -> Result<Option<bool>> {
        self.take_converted(key, "true or false", |value| value.as_bool())
    }

    pub fn take_string(&mut self, key: &str) -> Result<Option<String>> {
        self.take_converted(key, "a string", |value| value.as_str().map(str::to_owned))
    }

    pub fn take_strings<T: FromIterator<String>>(&mut self, key: &str) -> Result<Option<T>> {
        self.take_converted(key, "a list of strings", |value| {
            value.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
        })
    }

    pub fn take_positive_integer(&mut self, key: &str) -> Result<Option<u32>> {
        self.take_converted(key, "a positive integer", |value| {
            i32::try_from(value.as_integer()?).ok().filter(|number| *number > 0).map(i32::unsigned_abs)
        })
    }

    /// Removes a list of tables, which have no keys but the `known_keys` ones.
    pub fn take_sections(&mut self, key: &str, known_keys: &[&str]) -> Result<Option<Vec<Self>>> {
        let path = dotted_key(&self.path, key);
        let expected = format!("a list of tables, each under [[{path}]]");
        let Some(items) = self.take_converted(key, &expected, |value| value.as_array().cloned())? else {
            return Ok(None);
        };
        let sections =
            items.into_iter().enumerate().map(|(index, item)| Self::new(format!("{path}[{index}]"), item, known_keys));
        sections.collect::<Result<_>>().map(Some)
    }
}

/// Converts a number of bytes, or a string such as `10GiB`. Returns `None` if it does not fit in 64 bits.
pub(super) fn parse_size(value: &Value) -> Option<u64> {
    match value {
        Value::Integer(bytes) => u64::try_from(*bytes).ok(),
        other => {
            let text = other.as_str()?;
            // `ByteSize` saturates on overflow.
            let with_unit = || text.parse::<ByteSize>().ok().map(|size| size.as_u64()).filter(|size| *size < u64::MAX);
            text.parse().ok().or_else(with_unit)
        }
    }
}

/// Returns the dotted TOML key of `key` in the table at `path`.
pub(super) fn dotted_key(path: &str, key: &str) -> String {
    let is_bare = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    // JSON's escapes are valid in TOML.
    let key = if is_bare { key.to_owned() } else { serde_json::Value::from(key).to_string() };
    if path.is_empty() { key } else { format!("{path}.{key}") }
}

/// Fails with a list of the problems, if there are any.
pub(super) fn ensure_no_problems(problems: &[Error]) -> Result<()> {
    match problems {
        [] => Ok(()),
        [problem] => bail!("{problem:#}"),
        _ => {
            let lines: Vec<_> = problems.iter().take(MAX_PROBLEMS).map(|problem| format!("{problem:#}")).collect();
            let more = if problems.len() > MAX_PROBLEMS { "\n  ..." } else { "" };
            bail!("{} problems:\n  {}{more}", problems.len(), lines.join("\n  "))
        }
    }
}
