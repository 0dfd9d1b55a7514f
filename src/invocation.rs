//! MinIO's command lines: `minio server ...` and `mc ready local`. The binary accepts them after its own name, and
//! acts as `minio` when it is installed under that name.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

/// The variable that lists a server's data directories, separated by spaces, if its command names none.
pub const VOLUMES_VARIABLE: &str = "MINIO_VOLUMES";

const MC_UNSUPPORTED_MESSAGE: &str = "\
this is Cairn, which supports `mc ready local` and no other mc command. Create buckets with CAIRN_BUCKETS, and users \
and policies with CAIRN_APPLY, or run MinIO's mc in another container";

/// Returns whether this process was invoked as `minio`.
pub fn is_invoked_as_minio() -> bool {
    minio_arguments(&std::env::args_os().collect::<Vec<_>>()).is_some()
}

/// Translates a command line, including the program's name, into Cairn's syntax.
///
/// # Errors
/// It is a command of `minio` or `mc` that has no equivalent.
pub fn translate_minio_syntax(words: Vec<OsString>) -> Result<Vec<OsString>> {
    if let [_, program, arguments @ ..] = &words[..]
        && program == "mc"
    {
        let significant =
            arguments.iter().filter(|word| !matches!(word.to_str(), Some("--insecure" | "--quiet" | "-q")));
        ensure!(significant.eq(["ready", "local"]), MC_UNSUPPORTED_MESSAGE);
        // `mc ready` waits, and scripts rely on that.
        return Ok(["cairn", "health", "--wait", "1m"].map(OsString::from).into());
    }
    let words = translate_compat_flags(words);
    let Some(arguments) = minio_arguments(&words) else { return Ok(words) };
    let mut arguments = arguments.to_vec();
    // MinIO accepts its switches before the command too.
    if let Some(command) = arguments.iter().position(|word| !word.as_encoded_bytes().starts_with(b"-")) {
        ensure!(
            arguments[command] == "server",
            "this is Cairn, which supports `minio server [FLAGS] DIR...` and no other minio command; see `cairn server --help`"
        );
        arguments[..=command].rotate_right(1);
    }
    arguments.insert(0, "cairn".into());
    Ok(arguments)
}

/// Removes `--compat` from a `server` command, since Cairn's ETags are S3's anyway. Moves `--no-compat`, which an import
/// needs to know of, behind the command.
fn translate_compat_flags(mut words: Vec<OsString>) -> Vec<OsString> {
    let command = words.iter().skip(1).find(|word| *word != "minio" && !word.as_encoded_bytes().starts_with(b"-"));
    if command.is_some_and(|command| command == "server") {
        let operands = words.split_off(words.iter().position(|word| word == "--").unwrap_or(words.len()));
        let no_compat = words.iter().find(|word| *word == "--no-compat").cloned();
        words.retain(|word| word != "--compat" && word != "--no-compat");
        words.extend(no_compat);
        words.extend(operands);
    }
    words
}

/// Returns the arguments that follow `minio`, if the command line starts with `minio` or `cairn minio`.
fn minio_arguments(words: &[OsString]) -> Option<&[OsString]> {
    let (program, arguments) = words.split_first()?;
    // MinIO's entry point script accepts a command with or without the word, so it can occur twice.
    let repeated = arguments.iter().take_while(|word| *word == "minio").count();
    (repeated > 0 || Path::new(program).ends_with("minio")).then(|| &arguments[repeated..])
}

/// Returns the directories in [`VOLUMES_VARIABLE`].
pub fn minio_volumes() -> Vec<PathBuf> {
    let text = std::env::var(VOLUMES_VARIABLE).unwrap_or_default();
    // `docker run --env-file` keeps the quotes that MinIO's sample file puts around the value.
    text.trim().trim_matches('"').split_whitespace().map(PathBuf::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn minio_command_lines_are_translated() {
        for (line, expected) in [
            ("/opt/minio server /data", "cairn server /data"),
            ("cairn minio minio --quiet --json server minio", "cairn server --quiet --json minio"),
            ("minio --compat server /data", "cairn server /data"),
            ("cairn --no-compat server -- --compat", "cairn server --no-compat -- --compat"),
            ("cairn ls --compat server", "cairn ls --compat server"),
            ("minio --version", "cairn --version"),
            ("cairn import minio URL", "cairn import minio URL"),
            ("cairn mc --insecure ready local", "cairn health --wait 1m"),
        ] {
            assert_eq!(translate_minio_syntax(split_words(line)).unwrap(), split_words(expected));
        }
    }

    #[test]
    fn commands_without_an_equivalent_are_refused() {
        for line in ["minio gateway nas /data", "cairn mc", "cairn mc ready other", "cairn mc mb local/photos"] {
            assert!(translate_minio_syntax(split_words(line)).is_err(), "{line}");
        }
    }
}
