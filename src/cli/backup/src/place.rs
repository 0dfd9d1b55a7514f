//! Parses the arguments that name a repository, and checks the local directories that a backup or a restore creates.
//!
//! Almost any text is a valid relative path, so a mistaken argument would silently leave the data on this machine. A
//! path that starts with `/` or `./` is always taken as it is.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use cairn_cli_common::alias;
use cairn_cli_common::confirm::shell_quote;
use cairn_cli_common::place::looks_remote;

/// Words that are more likely meant as a subcommand than as a directory. The real ones are included, because they are
/// parsed as the destination when they follow an option.
const COMMAND_WORDS: &str = "abort add all cancel cat check clean cleanup config create delete describe diff disable \
    enable find forget fsck gc get health help history info init inspect last latest list log logs ls make mount new \
    now off on progress prune purge recover remove repair report restore resume rm run save schedule set setup show \
    snapshot snapshots start stat state stats status stop sync take unlock validate verify version";

/// The location of a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RepositoryAddress<'a> {
    Directory(&'a str),
    /// `BUCKET` or `BUCKET/PREFIX`.
    Bucket(&'a str),
    /// The name of an alias, and `BUCKET` or `BUCKET/PREFIX` in its store.
    Alias(&'a str, &'a str),
}

impl<'a> RepositoryAddress<'a> {
    pub fn parse(text: &'a str, s3_endpoint: Option<&str>) -> Result<Self> {
        if let Some(bucket) = text.strip_prefix("s3://") {
            return Ok(Self::Bucket(bucket));
        }
        let is_url = text.contains("://") || text.to_ascii_lowercase().starts_with("s3:");
        ensure!(
            !is_url && !text.is_empty(),
            "the location of backups must be a directory, ALIAS/BUCKET, or s3://BUCKET/PREFIX with `--s3-endpoint URL`"
        );
        let local = quote_as_relative_path(text);
        let exists = Path::new(text).exists();
        let has_endpoint = s3_endpoint.is_some_and(|url| !url.is_empty());
        let (first, rest) = split_first_segment(text);
        let error_context = || format!("cannot check whether {first} is an alias; write {local} for a directory");
        if is_alias(first).or_else(|error| if exists { Ok(false) } else { Err(error) }).with_context(error_context)? {
            ensure!(!rest.is_empty(), "{first} is an alias: write {first}/BUCKET, or {local} for a directory");
            ensure!(
                !exists,
                "{first} is an alias and {text} is also a local path: write {local} for the directory, or change to \
                 another directory to use the alias"
            );
            ensure!(
                !has_endpoint,
                "alias {first} and `--s3-endpoint` (CAIRN_BACKUP_ENDPOINT) both name a store; use one"
            );
            return Ok(Self::Alias(first, rest));
        }
        ensure!(
            !has_endpoint || text.starts_with(['/', '.']),
            "`--s3-endpoint` is set, so {text} is ambiguous: write s3://{text}, or {local} for a directory"
        );
        Ok(Self::Directory(text))
    }

    /// Returns an explanation if this may be `ALIAS/BUCKET` with a typo, or with the alias of another user.
    pub fn unknown_alias_warning(self) -> Option<String> {
        let Self::Directory(path) = self else { return None };
        let (first, rest) = split_first_segment(path);
        let is_unknown = !(first.is_empty() || rest.is_empty() || Path::new(first).exists());
        is_unknown.then(|| {
            format!(
                "this user has no alias {first}, so {path} is a new path on this machine. If that is intended, write {}",
                quote_as_relative_path(path)
            )
        })
    }

    /// Returns an explanation and a remedy if this is a directory, but was probably meant as something else.
    pub fn likely_mistake(self) -> Option<String> {
        let Self::Directory(path) = self else { return None };
        let problem = if is_remote(path) {
            "looks like a remote location, but is a path on this machine. Mount the share, or use ALIAS/BUCKET, or \
             s3://BUCKET with `--s3-endpoint URL`"
        } else if COMMAND_WORDS.split(' ').any(|word| word.eq_ignore_ascii_case(path)) {
            "looks like a command, but is read as a path. `cairn status` shows the last backup, and `cairn backup \
             --help` lists the subcommands, which go before any option"
        } else if path == "-" {
            "is read as a path, because a repository cannot be a stream"
        } else if split_first_segment(path).0 == "~" {
            "is not in the home directory, because no shell expanded the `~`"
        } else {
            return None;
        };
        Some(format!("{path} {problem}. For a directory of that name, write {}", quote_as_relative_path(path)))
    }
}

/// Checks a directory that a restore writes to.
///
/// # Errors
/// It does not exist, and looks like a path on another machine or below an alias.
pub fn reject_remote_looking_directory(path: &Path) -> Result<()> {
    let text = path.to_string_lossy();
    // An unreadable file of aliases must not prevent a restore.
    let has_alias =
        || !split_first_segment(&text).1.is_empty() && is_alias(split_first_segment(&text).0).unwrap_or(false);
    ensure!(
        path.exists() || !(is_remote(&text) || has_alias()),
        "{text} looks like a remote location, but must be a directory on this machine. For a directory of that name, \
         write {}",
        quote_as_relative_path(&text)
    );
    Ok(())
}

fn is_remote(path: &str) -> bool {
    looks_remote(path) || path.starts_with(r"\\")
}

/// Splits off the first segment.
fn split_first_segment(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

/// Returns the unambiguous form of a relative path, quoted for a shell.
fn quote_as_relative_path(path: &str) -> String {
    shell_quote(&format!("./{path}"))
}

fn is_alias(name: &str) -> Result<bool> {
    Ok(!matches!(name, "" | "." | "..") && alias::load_all()?.contains_key(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_paths_and_commands_are_likely_mistakes() {
        for path in ["nas:/backup", "me@nas:backup", "offsite:", r"\\nas\backup", "Status", "now", "-", "~/backup"] {
            assert!(
                RepositoryAddress::Directory(path).likely_mistake().unwrap().ends_with(&quote_as_relative_path(path)),
                "{path}"
            );
        }
        for path in ["./nas:/backup", "/mnt/a:b", "daily/10:00", "./status", "status/", "backups", "."] {
            assert_eq!(RepositoryAddress::Directory(path).likely_mistake(), None);
        }
        assert_eq!(RepositoryAddress::Bucket("status").likely_mistake(), None);
    }
}
