//! `cairn backup list`.

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use serde_json::json;

use super::describe;
use crate::arguments::Destination;
use crate::repository::{Fault, Index, Repository};
use cairn_cli_common::outln;

pub(super) async fn run(destination: &Destination) -> Result<()> {
    let repository = Repository::open(&destination.location, &destination.options).await?;
    let (mut backups, mut damaged) = (Vec::new(), Vec::new());
    for name in repository.names().await? {
        match repository.index(&name).await {
            Ok(index) => backups.push(index),
            Err(error) => match error.downcast()? {
                Fault::Damaged(_) => damaged.push(name),
                // A listing takes no lock, so a prune may have deleted the backup meanwhile.
                Fault::Missing(_) => {}
            },
        }
    }
    if destination.json {
        outln!("{}", json!({ "backups": backups.iter().map(describe).collect::<Vec<_>>(), "damaged": damaged }));
    } else if backups.is_empty() {
        outln!("{repository} holds no complete backup.");
    } else {
        let row = |[name, time, data, metadata, cluster, notes]: [&str; 6]| {
            outln!("{}", format!("{name:<25}{time:<22}{data:<12}{metadata:<12}{cluster:<33} {notes}").trim_end());
        };
        row(["NAME", "MOMENT", "DATA", "METADATA", "CLUSTER", "NOTES"]);
        for index in &backups {
            let [data, metadata] = [index.chunk_bytes, index.metadata_bytes()].map(|bytes| ByteSize(bytes).to_string());
            row([&index.name, &index.time(), &data, &metadata, &index.cluster, &notes(index)]);
        }
    }
    ensure!(damaged.is_empty(), "these backups have a damaged index and cannot be restored: {}", damaged.join(", "));
    Ok(())
}

fn notes(index: &Index) -> String {
    let keys = index.keys.iter().flat_map(|keys| &keys.master).map(|id| format!("needs master key {id}"));
    index.is_partial().then(|| "partial".to_owned()).into_iter().chain(keys).collect::<Vec<_>>().join(", ")
}
