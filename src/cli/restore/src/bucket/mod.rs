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
use cairn_cli_backup::repository::{BackupIndex, Repository};
use cairn_cli_backup::task::retry_transient;
use cairn_cli_common::confirm::format_count_as;
use cairn_cli_common::endpoint::AdminEndpoint;
use cairn_cli_common::{json::print_json_or_text, outln};
use cairn_gateway_admin_types::routes;
use cairn_gateway_maintenance::restore::key;
use cairn_gateway_maintenance::restore::wire::{
    BeginRestoreRequest, BucketRestoreStep, KeyAgreementRequest, RestoreOwner, SealedBackupKey, SettingRestorePhase,
};
use cairn_storage::seal::PortableKey;
use cairn_storage::seal::transport::EphemeralKeyPair;
use cairn_storage_api::meta::record::BucketSetting;
use serde_json::json;

use self::copy::{BucketRestoreTotals, BucketRestorer};
use crate::arguments::RestoreArgs;
use crate::source::BackupBucket;
use crate::{api, rules};

/// The settings of the new bucket.
#[derive(Default)]
struct RestoredBucketSettings {
    at_begin: Vec<(BucketSetting, Bytes)>,
    at_finish: Vec<(BucketSetting, Bytes)>,
    is_lifecycle_disabled: bool,
    /// The kinds of rules that the bucket had, and does not get.
    left_out: Vec<&'static str>,
}

pub async fn restore(repository: &Repository, arguments: &RestoreArgs, old_name: &str) -> Result<()> {
    let endpoint = &arguments.endpoint;
    let name = arguments.target_bucket_name(old_name)?;
    // Not retried, so that a wrong endpoint or key is reported at once.
    let workers = arguments.worker_count(endpoint.call(routes::status()).await?.disks.len());
    let index = arguments.choose_backup(repository).await?;
    let source = BackupBucket::unpack_from_backup(repository, &index, old_name).await?;
    let settings = plan_settings(&source, name, arguments.keep_lifecycle)?;
    let totals = BucketRestoreTotals::new();
    let fault_heading = format!("keys whose data is damaged or missing in backup {}", index.name);
    let attempt = || async {
        let begin_request = build_begin_request(arguments, &index, &source, &settings).await?;
        let restore_run =
            api::post_restore_request(endpoint, |body| routes::begin_restore(name, body), &begin_request).await?;
        let mut restorer = BucketRestorer::new(arguments, name, restore_run, repository, &source, &totals, workers);
        let faults = Box::pin(restorer.copy_all()).await?;
        if !arguments.allow_missing {
            faults.fail_if_any(
                &fault_heading,
                "All other keys are restored, and the bucket is still closed to S3 requests. Repair the repository \
                 and repeat the restore, or repeat it with --allow-missing to finish without that data.",
            )?;
        }
        restorer
            .send_step::<()>(BucketRestoreStep::Finish { settings: settings.at_finish.clone(), quota: source.quota })
            .await?;
        anyhow::Ok(faults)
    };
    let faults = retry_transient(api::status_for_retry, || Box::pin(attempt())).await;
    let faults = faults.with_context(|| format!("bucket {name} was not restored"))?;
    faults.warn_if_any(&fault_heading, "In a versioned bucket, a delete marker takes the place of each lost version.");

    let versions = totals.versions();
    let bytes = totals.bytes();
    let report = json!({
        "bucket": name,
        "backup": index.name,
        "time": index.formatted_time(),
        "versions_written": versions,
        "bytes_written": bytes,
        "not_restored": faults.count(),
        "lifecycle_disabled": settings.is_lifecycle_disabled,
        "left_out": settings.left_out,
    });
    print_json_or_text(endpoint, &report, || {
        outln!("Restored bucket {name} from backup {} of {}.", index.name, index.formatted_time());
        let written = format_count_as(versions, "version or delete marker", "versions and delete markers");
        outln!("This run wrote {written} ({}).", ByteSize(bytes));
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

pub async fn abandon(arguments: &RestoreArgs, old_name: &str) -> Result<()> {
    let name = arguments.target_bucket_name(old_name)?;
    arguments.endpoint.call(routes::abandon_restore(name)).await?;
    print_json_or_text(&arguments.endpoint, &json!({ "bucket": name, "abandoned": true }), || {
        outln!(
            "Bucket {name} now accepts S3 requests, but is incomplete. It may lack versions, its quota, and its \
             versioning, Object Lock, lifecycle and inventory settings."
        );
    });
    Ok(())
}

fn plan_settings(source: &BackupBucket, name: &str, keeps_lifecycle: bool) -> Result<RestoredBucketSettings> {
    let mut settings = RestoredBucketSettings::default();
    let old_name = &source.entry.name;
    for (setting, value) in &source.settings {
        let mut value = value.clone();
        match setting {
            BucketSetting::Policy if name != old_name => {
                value = rules::rename_bucket_in_policy(&value, old_name, name).with_context(|| {
                    format!("the policy of {old_name} cannot be given to another bucket, so restore it without --as")
                })?;
            }
            BucketSetting::Lifecycle if !keeps_lifecycle => {
                if let Some(disabled) = rules::disable_lifecycle(&value)? {
                    (value, settings.is_lifecycle_disabled) = (disabled, true);
                }
            }
            _ => {}
        }
        match SettingRestorePhase::for_setting(*setting) {
            SettingRestorePhase::AtBegin => settings.at_begin.push((*setting, value)),
            SettingRestorePhase::AtFinish => settings.at_finish.push((*setting, value)),
            SettingRestorePhase::Never => settings.left_out.extend(SettingRestorePhase::omitted_setting_name(*setting)),
        }
    }
    Ok(settings)
}

async fn build_begin_request(
    arguments: &RestoreArgs,
    index: &BackupIndex,
    source: &BackupBucket,
    settings: &RestoredBucketSettings,
) -> Result<BeginRestoreRequest> {
    let entry = &source.entry;
    let is_encrypted = settings.at_begin.iter().any(|(setting, _)| *setting == BucketSetting::Keys);
    Ok(BeginRestoreRequest {
        source: format!("bucket {} in backup {} of cluster {}", entry.name, index.name, index.cluster),
        id: entry.id,
        group: entry.group,
        owner: arguments.owner.clone().map_or_else(|| source.owner.clone(), RestoreOwner::Named),
        region: entry.region.clone(),
        settings: settings.at_begin.clone(),
        key: if is_encrypted { Some(wrap_backup_key(&arguments.endpoint, index).await?) } else { None },
    })
}

async fn wrap_backup_key(endpoint: &AdminEndpoint, index: &BackupIndex) -> Result<SealedBackupKey> {
    let backup_key =
        PortableKey::from_bytes(index.portable_key()).context("the backup's master key has an unknown format")?;
    let receiver = EphemeralKeyPair::new()?;
    let key_response = api::post_restore_request(
        endpoint,
        routes::restore_key,
        &KeyAgreementRequest { public_key: receiver.public_key() },
    )
    .await?;
    key::wrap_master_key(receiver, key_response, &backup_key)
        .context("failed to encrypt the backup's master key for the cluster")
}
