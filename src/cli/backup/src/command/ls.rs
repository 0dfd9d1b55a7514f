//! `cairn backup ls`: lists the buckets or objects in a backup. With `--json`, each line is one JSON object.

use std::io::{self, ErrorKind, Write};

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::scope::{folder_prefix, is_folder};
use cairn_cli_common::terminal::escape_for_terminal;
use cairn_cli_common::{errln, place};
use cairn_storage_api::meta::query::VersionEntry;
use cairn_storage_base::types::ROOT_GROUP;
use serde_json::{Value, json};

use super::with_repository_lock;
use crate::arguments::BackupLsArgs;
use crate::choice::choose_backup;
use crate::contents::{BackupDamage, UnpackedGroup, s3_version_id};
use crate::repository::{BackupIndex, CheckDepth, LockPurpose, Repository, format_time};

pub(super) async fn run(arguments: &BackupLsArgs) -> Result<()> {
    let destination = &arguments.destination;
    let repository = Repository::open(&destination.location, &destination.options).await?;
    match with_repository_lock(&repository, LockPurpose::Verify, async |_| print_contents(&repository, arguments).await)
        .await
    {
        Err(error) if error.downcast_ref::<io::Error>().is_some_and(|io| io.kind() == ErrorKind::BrokenPipe) => Ok(()),
        result => result,
    }
}

async fn print_contents(repository: &Repository, arguments: &BackupLsArgs) -> Result<()> {
    // A listing is often piped to a pager, which would compete with a prompt for the terminal.
    let index = choose_backup(repository, arguments.backup.as_deref(), false).await?;
    print_note_unless_json(arguments, &format!("Backup {} of {}", index.name, index.formatted_time()));
    if arguments.damaged {
        return find_and_print_damage(repository, &index, arguments).await;
    }
    let root = UnpackedGroup::unpack_to_temp_dir(repository, &index, ROOT_GROUP).await?;
    let Some(location) = &arguments.path else {
        let buckets = root.list_buckets()?;
        if buckets.is_empty() {
            print_note_unless_json(arguments, "It has no buckets.");
        }
        return buckets.iter().try_for_each(|bucket| {
            let name = &bucket.name;
            let created = format_time(bucket.created_ms);
            print_line(arguments, &json!({ "bucket": name, "created": created }), &format!("{created}  {name}"))
        });
    };
    let (name, path) = place::split_bucket_and_path(location)?;
    let bucket = root.find_bucket(&index, name)?;
    let group = UnpackedGroup::unpack_to_temp_dir(repository, &index, bucket.group).await?;
    let mut is_found = false;

    // The versions of the key itself sort before all other keys that start with it.
    let mut listing = group.start_listing(bucket.id, path).with_versions(arguments.versions);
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
    let mut listing = group
        .start_listing(bucket.id, &folder_prefix(path))
        .with_versions(arguments.versions)
        .with_folders(!arguments.recursive);
    while let Some(page) = listing.next_page().await? {
        is_found |= !page.is_empty();
        page.iter().try_for_each(|entry| print_entry(arguments, entry))?;
    }
    if !is_found {
        ensure!(
            path.is_empty(),
            "backup {} has no object or folder s3://{name}/{}",
            index.name,
            escape_for_terminal(path)
        );
        let kind = if arguments.versions { "versions" } else { "current objects" };
        print_note_unless_json(arguments, &format!("Bucket {name} has no {kind} in it."));
    }
    Ok(())
}

async fn find_and_print_damage(repository: &Repository, index: &BackupIndex, arguments: &BackupLsArgs) -> Result<()> {
    let depth = if arguments.read_data { CheckDepth::Data } else { CheckDepth::Presence };
    let damage = BackupDamage::check_backup(repository, index, depth).await?;
    let mut print_result = Ok(());
    if damage.is_empty() {
        let message_end =
            if arguments.read_data { " or damaged." } else { ". Add --read-data to check the chunks for damage." };
        print_note_unless_json(arguments, &format!("Nothing is missing{message_end}"));
    }
    let report_losses = damage.for_each_loss(repository, index, |loss| {
        if print_result.is_ok() {
            print_result = print_line(arguments, &json!(loss), &loss.to_string());
        }
    });
    report_losses.await?;
    print_result
}

fn print_entry(arguments: &BackupLsArgs, entry: &VersionEntry) -> Result<()> {
    let (key, record, is_latest) = match entry {
        VersionEntry::CommonPrefix(prefix) => {
            return print_line(arguments, &json!({ "prefix": prefix }), &format!("{:>32}  {prefix}", "folder"));
        }
        VersionEntry::Version { key, record, is_latest } => (key, record, is_latest),
    };
    let modified = format_time(record.modified_ms);
    let version = s3_version_id(record);
    let is_marker = record.is_delete_marker();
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
    print_line(arguments, &value, &format!("{modified}  {size:>10}  {version}{key}"))
}

fn print_note_unless_json(arguments: &BackupLsArgs, text: &str) {
    if !arguments.destination.json {
        errln!("{text}");
    }
}

/// Prints one line. `outln!` would exit on a closed pipe, and leave the unencrypted metadata and the lock behind.
fn print_line(arguments: &BackupLsArgs, value: &Value, text: &str) -> Result<()> {
    let line =
        if arguments.destination.json { escape_for_terminal(&value.to_string()) } else { escape_for_terminal(text) };
    Ok(writeln!(io::stdout(), "{line}")?)
}
