//! Commands that users guess. An unambiguous guess is accepted, and another one gets the name of the right command.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// Other words for a subcommand. Each applies wherever the parent has no subcommand of that name.
const SUBCOMMAND_SYNONYMS: &[(&str, &[&str])] =
    &[("list", &["ls"]), ("add", &["create"]), ("remove", &["rm", "delete"]), ("info", &["show"])];

/// Guesses, and the commands that do their jobs.
const REPLACEMENTS: &[(&[&str], &str)] = &[
    (&["bucket list", "bucket ls", "buckets", "list"], "cairn ls"),
    (&["bucket create", "bucket add", "mkdir"], "cairn mb s3://BUCKET"),
    (&["bucket remove", "bucket rm", "bucket delete", "rmdir"], "cairn rb s3://BUCKET"),
    (&["bucket info"], "cairn stat s3://BUCKET"),
    (&["delete", "remove"], "cairn rm s3://BUCKET/KEY"),
    (&["undelete"], "cairn undo s3://BUCKET/KEY"),
    (&["presign"], "cairn share s3://BUCKET/KEY"),
    (&["lifecycle", "ilm", "public", "anonymous", "versioning", "cors"], "cairn apply FILE"),
    (&["df", "info"], "cairn status"),
    (&["login", "configure"], "cairn alias set NAME URL ACCESS_KEY"),
];

/// Adds hidden aliases to the subcommands of `parent`.
pub fn with_subcommand_synonyms(parent: Command) -> Command {
    let names = parent.get_subcommands().flat_map(|command| command.get_all_aliases().chain([command.get_name()]));
    let taken: Vec<String> = names.map(str::to_owned).collect();
    parent.mut_subcommands(|command| {
        let synonyms = SUBCOMMAND_SYNONYMS.iter().find(|(name, _)| *name == command.get_name());
        let synonyms = synonyms.into_iter().flat_map(|(_, synonyms)| synonyms.iter().copied());
        command.aliases(synonyms.filter(|synonym| !taken.iter().any(|name| name == synonym)))
    })
}

/// Returns the command to suggest for a command line with an unknown subcommand.
pub fn find_replacement(words: &[OsString]) -> Option<&'static str> {
    let matches = |guess: &&str| guess.split(' ').eq(words.iter().skip(1).take(guess.split(' ').count()));
    REPLACEMENTS.iter().find(|(guesses, _)| guesses.iter().any(matches)).map(|(_, replacement)| *replacement)
}

/// Turns `cairn status NAME` into `cairn status --alias NAME`, if `error` is about a surplus word that names an alias.
pub fn insert_alias_flag(words: &[OsString], error: &Error, is_alias: impl Fn(&str) -> bool) -> Option<Vec<OsString>> {
    let Some(ContextValue::String(surplus)) = error.get(ContextKind::InvalidArg) else { return None };
    if error.kind() != ErrorKind::UnknownArgument || surplus.starts_with('-') || !is_alias(surplus) {
        return None;
    }
    // If the word occurs twice, it is unknown which one is surplus.
    let positions: Vec<usize> = (1..words.len()).filter(|position| words[*position] == **surplus).collect();
    let [position] = positions[..] else { return None };
    let mut words = words.to_vec();
    words.insert(position, "--alias".into());
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::help::build_command;

    fn split_words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn every_guess_is_unknown_and_its_replacement_parses() {
        for (guesses, replacement) in REPLACEMENTS {
            build_command().try_get_matches_from(split_words(replacement)).unwrap();
            for words in guesses.iter().map(|guess| split_words(&format!("cairn {guess} photos"))) {
                let error = build_command().try_get_matches_from(&words).unwrap_err();
                assert_eq!(error.kind(), ErrorKind::InvalidSubcommand, "{words:?}");
                assert_eq!(find_replacement(&words), Some(*replacement));
            }
        }
        assert_eq!(find_replacement(&split_words("cairn bucket")), None);
    }

    #[test]
    fn a_synonym_never_hides_a_subcommand() {
        for (line, expected) in
            [("user ls", "list"), ("user rm a", "remove"), ("backup ls /backups --key-file key", "ls")]
        {
            let matches = build_command().try_get_matches_from(split_words(&format!("cairn {line}"))).unwrap();
            assert_eq!(matches.subcommand().unwrap().1.subcommand_name(), Some(expected));
        }
    }
}
