//! `cairn backup verify`.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::{errln, outln};
use serde_json::{Value, json};

use super::{format_needed_keys, with_repository_lock};
use crate::arguments::VerifyBackupArgs;
use crate::repository::{BackupCheckReport, CheckDepth, LockPurpose, NeededKeys, Repository};

/// The result of verifying one backup.
#[derive(Default)]
struct BackupVerdict {
    report: BackupCheckReport,
    lost_chunks: u64,
    /// `None` if damage hides them.
    keys: Option<NeededKeys>,
    /// The needed master keys that were not given; `None` if they were not checked.
    missing_keys: Option<BTreeSet<String>>,
}

impl BackupVerdict {
    fn lacks_keys(&self) -> bool {
        self.missing_keys.as_ref().is_some_and(|ids| !ids.is_empty())
    }

    /// A partial backup becomes complete if a later one stores the chunks that it lacks.
    fn is_partial(&self) -> bool {
        self.lost_chunks > 0 && !self.report.is_complete()
    }

    fn to_json(&self) -> Value {
        let BackupCheckReport { name, missing, damaged, faults, .. } = &self.report;
        json!({
            "name": name,
            "complete": self.report.is_complete() && !self.lacks_keys(),
            "partial": self.is_partial(),
            "missing": missing,
            "damaged": damaged,
            "faults": faults,
            "keys": self.keys,
            "missing_master_keys": self.missing_keys,
        })
    }

    fn print(&self, depth_note: &str) {
        let name = &self.report.name;
        let mut unchecked = self.keys.clone().unwrap_or_default();
        if self.missing_keys.is_some() {
            unchecked.master.clear();
        }
        let unchecked_names = format_needed_keys(&unchecked);
        match self.report.ensure_complete() {
            Err(error) => outln!("{error}"),
            Ok(()) if self.lacks_keys() || unchecked_names.is_some() => {
                outln!("backup {name} has all its data: {depth_note}")
            }
            Ok(()) => outln!("backup {name} is complete: {depth_note}"),
        }
        if self.is_partial() {
            outln!("  it is partial, because the cluster had lost {}", format_count(self.lost_chunks, "chunk"));
        }
        for id in self.missing_keys.iter().flatten() {
            outln!("  it needs master key {id}, which is not among the given keys");
        }
        if let Some(names) = unchecked_names {
            let hint = if unchecked.master.is_empty() { "" } else { "; `--master-key-file FILE` checks master keys" };
            outln!("  it also needs {names} (not checked{hint})");
        }
    }
}

pub(super) async fn run(arguments: &VerifyBackupArgs) -> Result<()> {
    let destination = &arguments.destination;
    let repository = Repository::open(&destination.location, &destination.options).await?;
    let verdicts =
        with_repository_lock(&repository, LockPurpose::Verify, async |_| verify_backups(&repository, arguments).await)
            .await?;
    for name in repository.find_faulty_headers().await? {
        errln!("warning: {name} is missing or damaged; the other copy is intact, and the next backup replaces it");
    }
    for fault in repository.faulty_blocks() {
        errln!(
            "warning: {fault}; parity makes up for it, and the next backup replaces it if that metadata is unchanged"
        );
    }
    let incomplete = verdicts.iter().filter(|verdict| !verdict.report.is_complete()).count();
    let without_keys = verdicts.iter().filter(|verdict| verdict.lacks_keys()).count();
    if destination.json {
        let backups: Vec<_> = verdicts.iter().map(BackupVerdict::to_json).collect();
        let complete = incomplete + without_keys == 0;
        outln!("{}", json!({ "complete": complete, "read_data": arguments.read_data, "backups": backups }));
    } else {
        let depth = if arguments.read_data { "every byte was verified" } else { "all chunks are present" };
        for verdict in &verdicts {
            verdict.print(depth);
        }
    }
    let total = verdicts.len();
    ensure!(
        incomplete == 0,
        "{incomplete} of {total} backups cannot be restored in full. `cairn backup ls DEST --backup NAME --damaged{}` \
         names the affected objects, `cairn restore --allow-missing` restores the rest, and `cairn backup DEST --repair` \
         replaces the data that the cluster still has",
        if arguments.read_data { " --read-data" } else { "" }
    );
    ensure!(
        without_keys == 0,
        "{without_keys} of {total} backups need a master key that was not given, for users' secrets and SSE-S3 objects. \
         Add the keys from before `cairn key rotate`, one per line"
    );
    Ok(())
}

async fn verify_backups(repository: &Repository, arguments: &VerifyBackupArgs) -> Result<Vec<BackupVerdict>> {
    let mut names = repository.list_backup_names().await?;
    if let Some(name) = &arguments.backup {
        repository.ensure_backup_listed(&names, name)?;
        names = vec![name.clone()];
    }
    ensure!(!names.is_empty(), "{repository} holds no complete backup");
    let mut indexes = Vec::new();
    let mut verdicts = Vec::new();
    for name in &names {
        match repository.read_index(name).await {
            Ok(index) => indexes.push(index),
            Err(error) => {
                let mut report = BackupCheckReport::new(name);
                report.count_and_list_fault(error.downcast()?);
                verdicts.push(BackupVerdict { report, ..BackupVerdict::default() });
            }
        }
    }
    let depth = if arguments.read_data { CheckDepth::Data } else { CheckDepth::Presence };
    let given_keyring = Some(&arguments.master_keys.loaded).filter(|keyring| !keyring.key_ids().is_empty());
    for (index, report) in indexes.iter().zip(repository.check_backups(&indexes, depth).await?) {
        let keys =
            if report.lacks_metadata { index.keys.clone() } else { Some(repository.load_needed_keys(index).await?) };
        let missing_keys =
            keys.as_ref().zip(given_keyring).map(|(keys, given_keyring)| keys.missing_master_keys(given_keyring));
        verdicts.push(BackupVerdict { report, lost_chunks: index.lost_chunks, keys, missing_keys });
    }
    verdicts.sort_by(|a, b| a.report.name.cmp(&b.report.name));
    Ok(verdicts)
}
