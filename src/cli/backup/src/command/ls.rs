//! `cairn backup ls`: lists the buckets or objects in a backup. With `--json`, each line is one JSON object.

use std::io::{self, ErrorKind, Write};

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::scope::{folder_prefix, is_folder};
use cairn_cli_common::terminal::printable;
use cairn_cli_common::{errln, place};
use cairn_storage_api::meta::query::VersionEntry;
use cairn_storage_base::types::ROOT_GROUP;
use serde_json::{Value, json};

use super::locked;
use crate::arguments::Ls;
use crate::choice::choose_backup;
use crate::contents::{Damage, Group, version_name};
use crate::repository::{Depth, Index, Purpose, Repository, format_time};

pub(super) async fn run(arguments: &Ls) -> Result<()> {
    let destination = &arguments.destination;
    let repository = Repository::open(&destination.location, &destination.options).await?;
    match locked(&repository, Purpose::Verify, async |_| list(&repository, arguments).await).await {
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == ErrorKind::BrokenPipe) => Ok(()),
        result => result,
    }
}

async fn list(repository: &Repository, arguments: &Ls) -> Result<()> {
    // A listing is often piped to a pager, which would compete with a prompt for the terminal.
    let index = Box::pin(choose_backup(repository, arguments.backup.as_deref(), false)).await?;
    note(arguments, &format!("Backup {} of {}", index.name, index.time()));
    if arguments.damaged {
        return list_damaged(repository, &index, arguments).await;
    }
    let root = Group::unpack(repository, &index, ROOT_GROUP).await?;
    let Some(location) = &arguments.path else {
        let buckets = root.buckets()?;
        if buckets.is_empty() {
            note(arguments, "It has no buckets.");
        }
        return buckets.iter().try_for_each(|bucket| {
            let (name, created) = (&bucket.name, format_time(bucket.created_ms));
            print(arguments, &json!({ "bucket": name, "created": created }), &format!("{created}  {name}"))
        });
    };
    let (name, path) = place::split(location)?;
    let bucket = root.bucket(&index, name)?;
    let group = Group::unpack(repository, &index, bucket.group).await?;
    let mut is_found = false;

    // The versions of the key itself sort before all other keys that start with it.
    let mut listing = group.list(bucket.id, path).versions(arguments.versions);
    'key: while !is_folder(path)
        && let Some(page) = listing.next_page().await?
    {
        for entry in &page {
            if !matches!(entry, VersionEntry::Version { key, .. } if key == path) {
                break 'key;
            }
            is_found = true;
            print_entry(arguments, entry)?;
        }
    }
    let mut listing =
        group.list(bucket.id, &folder_prefix(path)).versions(arguments.versions).folders(!arguments.recursive);
    while let Some(page) = listing.next_page().await? {
        is_found |= !page.is_empty();
        page.iter().try_for_each(|entry| print_entry(arguments, entry))?;
    }
    if !is_found {
        ensure!(path.is_empty(), "backup {} has no object or folder s3://{name}/{}", index.name, printable(path));
        let kind = if arguments.versions { "versions" } else { "current objects" };
        note(arguments, &format!("Bucket {name} has no {kind} in it."));
    }
    Ok(())
}

async fn list_damaged(repository: &Repository, index: &Index, arguments: &Ls) -> Result<()> {
    let depth = if arguments.read_data { Depth::Data } else { Depth::Presence };
    let (damage, mut printed) = (Damage::find(repository, index, depth).await?, Ok(()));
    if damage.is_empty() {
        let checked =
            if arguments.read_data { " or damaged." } else { ". Add --read-data to check the chunks for damage." };
        note(arguments, &format!("Nothing is missing{checked}"));
    }
    let named = damage.name(repository, index, |loss| {
        if printed.is_ok() {
            printed = print(arguments, &json!(loss), &loss.to_string());
        }
    });
    named.await?;
    printed
}

fn print_entry(arguments: &Ls, entry: &VersionEntry) -> Result<()> {
    let (key, record, is_latest) = match entry {
        VersionEntry::CommonPrefix(prefix) => {
            return print(arguments, &json!({ "prefix": prefix }), &format!("{:>32}  {prefix}", "folder"));
        }
        VersionEntry::Version { key, record, is_latest } => (key, record, is_latest),
    };
    let (modified, version, is_marker) =
        (format_time(record.modified_ms), version_name(record), record.is_delete_marker());
    let value = json!({
        "key": key,
        "size": record.size,
        "modified": modified,
        "etag": (!is_marker).then(|| record.etag.to_string()),
        "version_id": version,
        "latest": is_latest,
        "delete_marker": is_marker,
    });
    let size = if is_marker { "deleted".to_owned() } else { ByteSize(record.size).to_string() };
    let version = if arguments.versions { format!("{version:24}  ") } else { String::new() };
    print(arguments, &value, &format!("{modified}  {size:>10}  {version}{key}"))
}

fn note(arguments: &Ls, text: &str) {
    if !arguments.destination.json {
        errln!("{text}");
    }
}

/// Prints one line. `outln!` would exit on a closed pipe, and leave the unencrypted metadata and the lock behind.
fn print(arguments: &Ls, value: &Value, text: &str) -> Result<()> {
    let line = if arguments.destination.json { printable(&value.to_string()) } else { printable(text) };
    Ok(writeln!(io::stdout(), "{line}")?)
}
