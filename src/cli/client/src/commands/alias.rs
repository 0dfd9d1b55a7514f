//! `cairn alias`: sets, lists and removes aliases.

use std::io::{self, BufRead, IsTerminal, Read};

use anyhow::{Context, Result, ensure};
use cairn_storage_base::text_file;
use serde_json::json;

use crate::alias::{EndpointAlias, edit_aliases, load_all};
use crate::arguments;
use crate::error::NotFoundError;
use crate::output::ClientOutput;
use crate::s3;

/// Runs `cairn alias`.
pub fn run(out: &ClientOutput, command: arguments::AliasCommand) -> Result<()> {
    match command {
        arguments::AliasCommand::Set { name, url, access_key, secret_key, region, profile, ca, virtual_hosts } => {
            let is_valid = name.starts_with(char::is_alphanumeric)
                && name.chars().all(|character| character.is_alphanumeric() || "-_".contains(character));
            ensure!(
                is_valid,
                "an alias name must start with a letter or digit, and contain only letters, digits, - and _: {name:?}"
            );
            s3::parse_endpoint(&url)?;
            let secret_key = match (&access_key, secret_key) {
                (Some(_), None) => Some(prompt_secret_key()?),
                (_, given) => given,
            };
            let ca = ca.map(std::path::absolute).transpose()?;
            let alias = EndpointAlias { url, access_key, secret_key, region, profile, ca, virtual_hosts };
            edit_aliases(|aliases| {
                aliases.insert(name.clone(), alias);
                Ok(())
            })?;
            out.write_to_stdout(format!("Saved. Try it with: cairn ls {name}\n").as_bytes());
        }
        arguments::AliasCommand::List { .. } => {
            for (name, EndpointAlias { url, access_key, region, profile, .. }) in load_all()? {
                out.print_result(
                    &format!("{name:<15} {url:<35} {}", access_key.as_deref().or(profile.as_deref()).unwrap_or("-")),
                    &json!({ "name": name, "url": url, "access_key": access_key, "region": region, "profile": profile }),
                );
            }
        }
        arguments::AliasCommand::Remove { name } => edit_aliases(|aliases| {
            aliases
                .remove(&name)
                .map(drop)
                .context(NotFoundError(format!("there is no alias {name}; see `cairn alias list`")))
        })?,
    }
    Ok(())
}

fn prompt_secret_key() -> Result<String> {
    let secret = if io::stdin().is_terminal() {
        rpassword::prompt_password("Secret key: ")?
    } else {
        let line = io::stdin().lock().take(4096).split(b'\n').next().transpose()?.unwrap_or_default();
        text_file::decode(&line).context("cannot read the secret key from standard input")?.trim().to_owned()
    };
    ensure!(!secret.is_empty(), "the secret key is missing: provide it on standard input");
    Ok(secret)
}
