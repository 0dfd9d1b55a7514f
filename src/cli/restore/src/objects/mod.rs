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
use cairn_cli_backup::progress::Progress;
use cairn_cli_backup::repository::{Index, Repository};
use cairn_cli_common::confirm::{confirm_async, count, must_ask};
use cairn_cli_common::scope::Scope;
use cairn_cli_common::terminal::printable;
use cairn_cli_common::{errln, json::show, outln};
use cairn_gateway_sse::offline::{NamedKeys, ObjectKeys};
use cairn_storage::seal::{Keyring, PortableKey};
use cairn_storage_api::meta::record::{Setting, VersionSelector};
use serde_json::json;

use self::pass::{Pass, Target, Totals};
use self::reader::Reader;
use crate::arguments::Restore;
use crate::source::Source;

/// The operator's keys of the cluster that was backed up. A default installation has none.
pub struct OperatorKeys {
    pub master: Keyring,
    pub kms: NamedKeys,
}

pub(crate) async fn restore(repository: &Repository, arguments: &Restore, keys: OperatorKeys) -> Result<()> {
    let (name, options) = (arguments.bucket.as_deref().context("--bucket is required")?, &arguments.objects);
    let which = match options.version_id.as_deref() {
        None => VersionSelector::Current,
        Some("null") => VersionSelector::Null,
        Some(id) => VersionSelector::Id(id.parse().ok().with_context(|| format!("{id} is not a version id"))?),
    };
    let index = arguments.choose_backup(repository).await?;
    let source = Source::open(repository, &index, name).await?;
    let scope = scope(&source, &index, arguments, which)?;
    let (keys, progress) = (object_keys(&source, &index, keys)?, Progress::new("Restoring", None));
    let reader = Reader { repository, source: &source, keys, which, progress };
    let target = match &options.to {
        Some(path) if path.as_os_str() == "-" => return print_object(&reader, &scope, arguments).await,
        Some(path) => Target::Directory(path.clone()),
        None => {
            let owner = arguments.new_name.is_none().then_some(source.entry.owner);
            let bucket = upload::Bucket::connect(&arguments.endpoint, arguments.target_name(name)?, owner);
            Target::Bucket(Box::new(Box::pin(bucket).await?))
        }
    };

    let (skips_existing, scope) = (options.skip_existing, &scope);
    let check = Pass { reader: &reader, target: &target, scope, skips_existing, may_replace: false, writes: false };
    let mut totals = check.run().await?;
    ensure_possible(&totals, &target, arguments)?;
    if !options.dry_run {
        let may_replace = totals.replaced.count() > 0;
        if may_replace && must_ask(options.yes) {
            confirm_async(format!("This restores {}.", describe(&totals, &target, &index))).await?;
        }
        let written = Pass { may_replace, writes: true, ..check }.run().await;
        totals = written.context("the restore stopped; repeat it with --skip-existing or --overwrite")?;
    }
    // Output to a closed pipe ends the process, so remove the unpacked metadata first.
    drop(reader);
    drop(source);
    report(&totals, &target, &index, arguments)
}

fn scope(source: &Source, index: &Index, arguments: &Restore, which: VersionSelector) -> Result<Scope> {
    let options = &arguments.objects;
    let prefix = options.prefix.as_deref().filter(|prefix| *prefix != "/");
    let path = options.key.as_deref().or(prefix).unwrap_or_default();
    let (scope, kind) = if options.key.is_some() {
        let kind = if options.version_id.is_some() { "such version of" } else { "object" };
        (source.object(path, which)?.map(|_| Scope::Key(path.to_owned())), kind)
    } else {
        let found = source.find(path)?;
        (Scope::resolve(path, found, "use --key")?.filter(|_| found.key || found.folder), "objects in")
    };
    scope.with_context(|| {
        let (backup, bucket, path) = (&index.name, &source.entry.name, printable(path));
        format!(
            "backup {backup} has no {kind} s3://{bucket}/{path}; look for it with `cairn backup ls --versions`, or \
             choose an earlier backup with --backup"
        )
    })
}

fn object_keys(source: &Source, index: &Index, keys: OperatorKeys) -> Result<ObjectKeys> {
    let old = PortableKey::from_bytes(index.portable_key()).context("the backup's master key has an unknown format")?;
    let setting = source.settings.iter().find(|(setting, _)| *setting == Setting::Keys).map(|(_, value)| value);
    Ok(ObjectKeys::new(&keys.master.with_portable_key(&old)?, source.entry.id, setting, keys.kms))
}

async fn print_object(reader: &Reader<'_>, scope: &Scope, arguments: &Restore) -> Result<()> {
    ensure!(matches!(scope, Scope::Key(_)), "`--to -` prints one object; name it with --key");
    ensure!(!arguments.endpoint.json && !arguments.objects.dry_run, "`--to -` cannot be used with --json or --dry-run");
    let failed = || format!("failed to restore key {:?}", scope.path());
    let object = reader.open(scope.path()).with_context(failed)?;
    files::copy(reader, &object, std::io::stdout()).await.map(drop).with_context(failed)
}

/// Refuses a restore whose first pass found anything that the operator has not agreed to.
fn ensure_possible(totals: &Totals, target: &Target, arguments: &Restore) -> Result<()> {
    totals.failed.ensure_none(&format!("objects that cannot be checked in {target}"), "Nothing was changed.")?;
    if !arguments.allow_missing {
        let advice = "Nothing was changed. To restore all the rest, add --allow-missing.";
        totals.missing.ensure_none("objects that cannot be restored", advice)?;
    }
    if !arguments.objects.overwrite {
        let advice = "Nothing was changed. Keep them with --skip-existing, or replace them with --overwrite.";
        totals.replaced.ensure_none(&format!("objects that already exist in {target}"), advice)?;
    }
    Ok(())
}

fn describe(totals: &Totals, target: &Target, index: &Index) -> String {
    let left_out = match totals.missing.count() + totals.failed.count() {
        0 => String::new(),
        number => format!(", without {} that cannot be restored", count(number, "object")),
    };
    format!(
        "{} ({}) from backup {} to {target}, replacing {} and skipping {} that exist{left_out}",
        count(totals.restored, "object"),
        ByteSize(totals.bytes),
        index.name,
        totals.replaced.count(),
        totals.skipped
    )
}

fn report(totals: &Totals, target: &Target, index: &Index, arguments: &Restore) -> Result<()> {
    let is_dry_run = arguments.objects.dry_run;
    let report = json!({
        "backup": index.name,
        "time": index.time(),
        "target": target.to_string(),
        "dry_run": is_dry_run,
        "restored": totals.restored,
        "bytes": totals.bytes,
        "replaced": totals.replaced.count(),
        "skipped": totals.skipped,
        "not_restored": totals.missing.count() + totals.failed.count(),
        "attributes_left_out": totals.attributes_left_out,
    });
    show(&arguments.endpoint, &report, || match is_dry_run {
        true => outln!("Would restore {}. The data was not read.", describe(totals, target, index)),
        false => outln!("Restored {}.", describe(totals, target, index)),
    });
    if totals.attributes_left_out > 0 {
        let objects = count(totals.attributes_left_out, "object");
        errln!("warning: {objects} had an ACL, a lock or annotations, which only the restore of a whole bucket keeps");
    }
    totals.missing.warn("objects that cannot be restored", "An earlier backup may have them; choose it with --backup.");
    let advice = "Remove the cause, and repeat the restore with --skip-existing or --overwrite.";
    totals.failed.ensure_none("objects that could not be written", advice)?;
    if totals.missing.count() > 0 {
        ensure!(totals.restored + totals.skipped > 0, "none of the selected objects can be restored");
        ensure!(arguments.allow_missing, "the restore is incomplete");
    }
    Ok(())
}
