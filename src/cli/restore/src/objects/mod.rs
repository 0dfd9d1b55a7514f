//! `cairn restore --bucket` with `--key`, `--prefix` or `--to`: restores objects into an existing bucket, or as files.
//!
//! The objects are visited twice. The first pass changes nothing: it finds those that lack a chunk or cannot be
//! decrypted or placed, and those that would replace something. The second repeats each check, and writes.

mod files;
mod pass;
mod reader;
mod upload;

use anyhow::{Context, Result, ensure};
use bytesize::ByteSize;
use cairn_cli_backup::progress::ByteProgress;
use cairn_cli_backup::repository::{BackupIndex, Repository};
use cairn_cli_common::confirm::{format_count, needs_confirmation, require_typed_yes_async};
use cairn_cli_common::scope::KeyOrFolder;
use cairn_cli_common::terminal::escape_for_terminal;
use cairn_cli_common::{errln, json::print_json_or_text, outln};
use cairn_gateway_sse::offline::{KmsKeys, OfflineObjectKeys};
use cairn_storage::seal::{Keyring, PortableKey};
use cairn_storage_api::meta::record::{BucketSetting, VersionSelector};
use serde_json::json;

use self::pass::{ObjectRestorePass, ObjectRestoreTarget, ObjectRestoreTotals};
use self::reader::BackupObjectReader;
use crate::arguments::RestoreArgs;
use crate::source::BackupBucket;

/// The operator's keys of the cluster that was backed up. A default installation has none.
pub struct OperatorKeys {
    pub master: Keyring,
    pub kms: KmsKeys,
}

pub(crate) async fn restore(repository: &Repository, arguments: &RestoreArgs, keys: OperatorKeys) -> Result<()> {
    let name = arguments.bucket.as_deref().context("--bucket is required")?;
    let options = &arguments.objects;
    let selector = match options.version_id.as_deref() {
        None => VersionSelector::Current,
        Some("null") => VersionSelector::Null,
        Some(id) => VersionSelector::Id(id.parse().ok().with_context(|| format!("{id} is not a version id"))?),
    };
    let index = arguments.choose_backup(repository).await?;
    let source = BackupBucket::unpack_from_backup(repository, &index, name).await?;
    let scope = resolve_scope(&source, &index, arguments, selector)?;
    let keys = build_object_keys(&source, &index, keys)?;
    let progress = ByteProgress::new("Restoring", None);
    let reader = BackupObjectReader { repository, source: &source, keys, selector, progress };
    let target = match &options.to {
        Some(path) if path.as_os_str() == "-" => return write_object_to_stdout(&reader, &scope, arguments).await,
        Some(path) => ObjectRestoreTarget::Directory(path.clone()),
        None => {
            let owner = arguments.new_name.is_none().then_some(source.entry.owner);
            let bucket =
                upload::RestoreBucketClient::connect(&arguments.endpoint, arguments.target_bucket_name(name)?, owner);
            ObjectRestoreTarget::Bucket(Box::new(Box::pin(bucket).await?))
        }
    };

    let skips_existing = options.skip_existing;
    let scope = &scope;
    let check_pass = ObjectRestorePass {
        reader: &reader,
        target: &target,
        scope,
        skips_existing,
        may_replace: false,
        writes: false,
    };
    let mut totals = check_pass.run().await?;
    reject_unapproved_problems(&totals, &target, arguments)?;
    if !options.dry_run {
        let may_replace = totals.replaced.count() > 0;
        if may_replace && needs_confirmation(options.yes) {
            require_typed_yes_async(format!("This restores {}.", describe_totals(&totals, &target, &index))).await?;
        }
        let result = ObjectRestorePass { may_replace, writes: true, ..check_pass }.run().await;
        totals = result.context("the restore stopped; repeat it with --skip-existing or --overwrite")?;
    }
    // Output to a closed pipe ends the process, so remove the unpacked metadata first.
    drop(reader);
    drop(source);
    print_totals_and_fail_on_problems(&totals, &target, &index, arguments)
}

fn resolve_scope(
    source: &BackupBucket,
    index: &BackupIndex,
    arguments: &RestoreArgs,
    selector: VersionSelector,
) -> Result<KeyOrFolder> {
    let options = &arguments.objects;
    let prefix = options.prefix.as_deref().filter(|prefix| *prefix != "/");
    let path = options.key.as_deref().or(prefix).unwrap_or_default();
    let (scope, kind) = if options.key.is_some() {
        let kind = if options.version_id.is_some() { "such version of" } else { "object" };
        (source.find_object(path, selector)?.map(|_| KeyOrFolder::Key(path.to_owned())), kind)
    } else {
        let path_matches = source.match_path(path)?;
        (
            KeyOrFolder::resolve(path, path_matches, "use --key")?
                .filter(|_| path_matches.is_key || path_matches.is_folder),
            "objects in",
        )
    };
    scope.with_context(|| {
        let backup = &index.name;
        let bucket = &source.entry.name;
        let path = escape_for_terminal(path);
        format!(
            "backup {backup} has no {kind} s3://{bucket}/{path}; look for it with `cairn backup ls --versions`, or \
             choose an earlier backup with --backup"
        )
    })
}

fn build_object_keys(source: &BackupBucket, index: &BackupIndex, keys: OperatorKeys) -> Result<OfflineObjectKeys> {
    let backup_key =
        PortableKey::from_bytes(index.portable_key()).context("the backup's master key has an unknown format")?;
    let setting = source.settings.iter().find(|(setting, _)| *setting == BucketSetting::Keys).map(|(_, value)| value);
    Ok(OfflineObjectKeys::new(&keys.master.with_portable_key(&backup_key)?, source.entry.id, setting, keys.kms))
}

async fn write_object_to_stdout(
    reader: &BackupObjectReader<'_>,
    scope: &KeyOrFolder,
    arguments: &RestoreArgs,
) -> Result<()> {
    ensure!(matches!(scope, KeyOrFolder::Key(_)), "`--to -` prints one object; name it with --key");
    ensure!(!arguments.endpoint.json && !arguments.objects.dry_run, "`--to -` cannot be used with --json or --dry-run");
    let error_context = || format!("failed to restore key {:?}", scope.path());
    let object = reader.open_object(scope.path()).with_context(error_context)?;
    files::copy_to_writer(reader, &object, std::io::stdout()).await.map(drop).with_context(error_context)
}

/// Refuses a restore whose first pass found anything that the operator has not agreed to.
fn reject_unapproved_problems(
    totals: &ObjectRestoreTotals,
    target: &ObjectRestoreTarget,
    arguments: &RestoreArgs,
) -> Result<()> {
    totals.failed.fail_if_any(&format!("objects that cannot be checked in {target}"), "Nothing was changed.")?;
    if !arguments.allow_missing {
        let advice = "Nothing was changed. To restore all the rest, add --allow-missing.";
        totals.missing.fail_if_any("objects that cannot be restored", advice)?;
    }
    if !arguments.objects.overwrite {
        let advice = "Nothing was changed. Keep them with --skip-existing, or replace them with --overwrite.";
        totals.replaced.fail_if_any(&format!("objects that already exist in {target}"), advice)?;
    }
    Ok(())
}

fn describe_totals(totals: &ObjectRestoreTotals, target: &ObjectRestoreTarget, index: &BackupIndex) -> String {
    let left_out = match totals.missing.count() + totals.failed.count() {
        0 => String::new(),
        number => format!(", without {} that cannot be restored", format_count(number, "object")),
    };
    format!(
        "{} ({}) from backup {} to {target}, replacing {} and skipping {} that exist{left_out}",
        format_count(totals.restored, "object"),
        ByteSize(totals.bytes),
        index.name,
        totals.replaced.count(),
        totals.skipped
    )
}

fn print_totals_and_fail_on_problems(
    totals: &ObjectRestoreTotals,
    target: &ObjectRestoreTarget,
    index: &BackupIndex,
    arguments: &RestoreArgs,
) -> Result<()> {
    let is_dry_run = arguments.objects.dry_run;
    let report = json!({
        "backup": index.name,
        "time": index.formatted_time(),
        "target": target.to_string(),
        "dry_run": is_dry_run,
        "restored": totals.restored,
        "bytes": totals.bytes,
        "replaced": totals.replaced.count(),
        "skipped": totals.skipped,
        "not_restored": totals.missing.count() + totals.failed.count(),
        "attributes_left_out": totals.attributes_left_out,
    });
    print_json_or_text(&arguments.endpoint, &report, || match is_dry_run {
        true => outln!("Would restore {}. The data was not read.", describe_totals(totals, target, index)),
        false => outln!("Restored {}.", describe_totals(totals, target, index)),
    });
    if totals.attributes_left_out > 0 {
        let objects = format_count(totals.attributes_left_out, "object");
        errln!("warning: {objects} had an ACL, a lock or annotations, which only the restore of a whole bucket keeps");
    }
    totals
        .missing
        .warn_if_any("objects that cannot be restored", "An earlier backup may have them; choose it with --backup.");
    let advice = "Remove the cause, and repeat the restore with --skip-existing or --overwrite.";
    totals.failed.fail_if_any("objects that could not be written", advice)?;
    if totals.missing.count() > 0 {
        ensure!(totals.restored + totals.skipped > 0, "none of the selected objects can be restored");
        ensure!(arguments.allow_missing, "the restore is incomplete");
    }
    Ok(())
}
