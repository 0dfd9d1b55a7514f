//! `cairn restore --bucket`: creates one bucket of a backup in a running cluster, and writes its versions.
//!
//! A step whose response is lost may have taken effect, so no step is retried. Instead a new run begins, which fences
//! the old one and counts the versions that each key already has.

mod batch;
mod copy;
mod plan;

use anyhow::{Context, Result};
use bytes::Bytes;
use bytesize::ByteSize;
use cairn_cli_backup::repository::{Index, Repository};
use cairn_cli_backup::task::retry;
use cairn_cli_common::endpoint::Endpoint;
use cairn_cli_common::{json::show, outln};
use cairn_gateway_admin_types::routes;
use cairn_gateway_maintenance::restore::key;
use cairn_gateway_maintenance::restore::wire::{Begin, KeyRequest, Owner, Restored, Step, WrappedKey};
use cairn_storage::seal::PortableKey;
use cairn_storage::seal::transport::Receiver;
use cairn_storage_api::meta::record::Setting;
use serde_json::json;

use self::copy::{Copier, Totals};
use crate::arguments::Restore;
use crate::source::Source;
use crate::{api, rules};

/// The settings of the new bucket.
#[derive(Default)]
struct Settings {
    at_begin: Vec<(Setting, Bytes)>,
    at_finish: Vec<(Setting, Bytes)>,
    is_lifecycle_disabled: bool,
    /// The kinds of rules that the bucket had, and does not get.
    left_out: Vec<&'static str>,
}

pub async fn restore(repository: &Repository, arguments: &Restore, old_name: &str) -> Result<()> {
    let (endpoint, name) = (&arguments.endpoint, arguments.target_name(old_name)?);
    // Not retried, so that a wrong endpoint or key is reported at once.
    let workers = arguments.workers(endpoint.call(routes::status()).await?.disks.len());
    let index = arguments.choose_backup(repository).await?;
    let source = Source::open(repository, &index, old_name).await?;
    let settings = settings(&source, name, arguments.keep_lifecycle)?;
    let totals = Totals::new();
    let incomplete = format!("keys whose data is damaged or missing in backup {}", index.name);
    let run = || async {
        let begin = begin(arguments, &index, &source, &settings).await?;
        let begun = api::post(endpoint, |body| routes::begin_restore(name, body), &begin).await?;
        let mut copier = Copier::new(arguments, name, begun, (repository, &source), &totals, workers);
        let faults = Box::pin(copier.copy_all()).await?;
        if !arguments.allow_missing {
            faults.ensure_none(
                &incomplete,
                "All other keys are restored, and the bucket is still closed. Repair the repository and repeat the \
                 restore, or repeat it with --allow-missing to finish without that data.",
            )?;
        }
        copier.step::<()>(Step::Finish { settings: settings.at_finish.clone(), quota: source.quota }).await?;
        anyhow::Ok(faults)
    };
    let faults = retry(api::retry_status, || Box::pin(run())).await;
    let faults = faults.with_context(|| format!("bucket {name} was not restored"))?;
    faults.warn(&incomplete, "In a versioned bucket, a delete marker takes the place of each lost version.");

    let (versions, bytes) = totals.get();
    let report = json!({
        "bucket": name,
        "backup": index.name,
        "time": index.time(),
        "versions_written": versions,
        "bytes_written": bytes,
        "not_restored": faults.count(),
        "lifecycle_disabled": settings.is_lifecycle_disabled,
        "left_out": settings.left_out,
    });
    show(endpoint, &report, || {
        outln!("Restored bucket {name} from backup {} of {}.", index.name, index.time());
        outln!("This run wrote {versions} versions and delete markers ({}).", ByteSize(bytes));
        if faults.count() > 0 {
            outln!("The restore is partial: it lacks {} of the backup's versions or annotations.", faults.count());
        }
        if settings.is_lifecycle_disabled {
            outln!("Its lifecycle rules were disabled, so that nothing expires before you enable them.");
        }
        if !settings.left_out.is_empty() {
            outln!("Its {} rules were not restored.", settings.left_out.join(" and "));
        }
    });
    Ok(())
}

pub async fn abandon(arguments: &Restore, old_name: &str) -> Result<()> {
    let name = arguments.target_name(old_name)?;
    arguments.endpoint.call(routes::abandon_restore(name)).await?;
    show(&arguments.endpoint, &json!({ "bucket": name, "abandoned": true }), || {
        outln!(
            "Bucket {name} is open, and incomplete. It may lack versions, its quota, and its versioning, Object Lock, \
             lifecycle and inventory settings."
        );
    });
    Ok(())
}

fn settings(source: &Source, name: &str, keeps_lifecycle: bool) -> Result<Settings> {
    let (mut settings, old_name) = (Settings::default(), &source.entry.name);
    for (setting, value) in &source.settings {
        let mut value = value.clone();
        match setting {
            Setting::Policy if name != old_name => {
                value = rules::rename_in_policy(&value, old_name, name).with_context(|| {
                    format!("the policy of {old_name} cannot be given to another bucket, so restore it without --as")
                })?;
            }
            Setting::Lifecycle if !keeps_lifecycle => {
                if let Some(disabled) = rules::disable_lifecycle(&value)? {
                    (value, settings.is_lifecycle_disabled) = (disabled, true);
                }
            }
            _ => {}
        }
        match Restored::of(*setting) {
            Restored::AtBegin => settings.at_begin.push((*setting, value)),
            Restored::AtFinish => settings.at_finish.push((*setting, value)),
            Restored::Never => settings.left_out.extend(Restored::left_out(*setting)),
        }
    }
    Ok(settings)
}

async fn begin(arguments: &Restore, index: &Index, source: &Source, settings: &Settings) -> Result<Begin> {
    let entry = &source.entry;
    let is_encrypted = settings.at_begin.iter().any(|(setting, _)| *setting == Setting::Keys);
    Ok(Begin {
        source: format!("bucket {} in backup {} of cluster {}", entry.name, index.name, index.cluster),
        id: entry.id,
        group: entry.group,
        owner: arguments.owner.clone().map_or_else(|| source.owner.clone(), Owner::Named),
        region: entry.region.clone(),
        settings: settings.at_begin.clone(),
        key: if is_encrypted { Some(wrap_key(&arguments.endpoint, index).await?) } else { None },
    })
}

async fn wrap_key(endpoint: &Endpoint, index: &Index) -> Result<WrappedKey> {
    let old = PortableKey::from_bytes(index.portable_key()).context("the backup's master key has an unknown format")?;
    let receiver = Receiver::new()?;
    let agreed = api::post(endpoint, routes::restore_key, &KeyRequest { public_key: receiver.public_key() }).await?;
    key::wrap(receiver, agreed, &old).context("failed to encrypt the backup's master key for the cluster")
}
