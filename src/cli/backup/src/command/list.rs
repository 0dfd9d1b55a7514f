//! `cairn backup list`.

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use serde_json::json;

use super::backup_to_json;
use crate::arguments::BackupDestinationArgs;
use crate::repository::{BackupIndex, Repository, RepositoryFault};
use cairn_cli_common::{errln, outln};

pub(super) async fn run(destination: &BackupDestinationArgs) -> Result<()> {
    let repository = Repository::open(&destination.location, &destination.options).await?;
    let mut backups = Vec::new();
    let mut damaged = Vec::new();
    for name in repository.list_backup_names().await? {
        match repository.read_index(&name).await {
            Ok(index) => backups.push(index),
            Err(error) => match error.downcast()? {
                RepositoryFault::Damaged(_) => damaged.push(name),
                // A listing takes no lock, so a prune may have deleted the backup meanwhile.
                RepositoryFault::Missing(_) => {}
            },
        }
    }
    // Credentials that only read backups may have no access to the locks.
    let holds = repository.list_holds().await.inspect_err(|error| errln!("warning: {error:#}")).ok();
    let awaited_by = |index: &BackupIndex| -> Option<Vec<&str>> {
        let backup_holds = holds.as_ref()?.iter().filter(|hold| hold.backup == index.name);
        Some(backup_holds.map(|hold| hold.cluster.as_str()).collect())
    };
    if destination.json {
        let entry = |index: &BackupIndex| {
            let mut entry = backup_to_json(index);
            entry["awaited_by"] = json!(awaited_by(index));
            entry
        };
        outln!("{}", json!({ "backups": backups.iter().map(entry).collect::<Vec<_>>(), "damaged": damaged }));
    } else if backups.is_empty() {
        outln!("{repository} holds no complete backup.");
    } else {
        let row = |[name, time, data, metadata, cluster, notes]: [&str; 6]| {
            outln!("{}", format!("{name:<25}{time:<22}{data:<12}{metadata:<12}{cluster:<33} {notes}").trim_end());
        };
        row(["NAME", "MOMENT", "DATA", "METADATA", "CLUSTER", "NOTES"]);
        for index in &backups {
            let [data, metadata] = [index.chunk_bytes, index.metadata_bytes()].map(|bytes| ByteSize(bytes).to_string());
            let notes = format_notes(index, &awaited_by(index).unwrap_or_default());
            row([&index.name, &index.formatted_time(), &data, &metadata, &index.cluster, &notes]);
        }
    }
    ensure!(damaged.is_empty(), "these backups have a damaged index and cannot be restored: {}", damaged.join(", "));
    Ok(())
}

fn format_notes(index: &BackupIndex, awaited_by: &[&str]) -> String {
    let holds = awaited_by.iter().map(|cluster| format!("awaited by cluster {cluster}"));
    let keys = index.keys.iter().flat_map(|keys| &keys.master).map(|id| format!("needs master key {id}"));
    index.is_partial().then(|| "partial".to_owned()).into_iter().chain(keys).chain(holds).collect::<Vec<_>>().join(", ")
}
