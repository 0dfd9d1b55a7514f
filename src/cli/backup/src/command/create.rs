//! `cairn backup DEST`.

use std::time::Instant;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::format_count;
use cairn_cli_common::outln;
use cairn_cli_common::shutdown::ShutdownSignal;

use super::{backup_to_json, format_needed_keys};
use crate::arguments::CreateBackupArgs;
use crate::create::{CopiedChunks, DestinationRepository, create_backup};
use crate::repository::LockPurpose;

pub(super) async fn run(arguments: &CreateBackupArgs) -> Result<()> {
    let started_at = Instant::now();
    let destination = DestinationRepository::open_or_create(arguments).await?;
    if destination.is_new && !arguments.endpoint.json {
        outln!("Created a new repository in {}", destination.address);
    }
    let shutdown = ShutdownSignal::listen()?;
    let lock = destination.repository.lock(LockPurpose::Backup).await?;
    let result = Box::pin(create_backup(arguments, &destination, &lock, &shutdown)).await;
    lock.release().await;
    let (index, CopiedChunks { chunks, bytes, repaired }) = result?;

    let name = &index.name;
    let seconds = started_at.elapsed().as_secs_f64();
    if arguments.endpoint.json {
        let mut summary = backup_to_json(&index);
        summary["new_repository"] = destination.is_new.into();
        summary["copied_chunks"] = chunks.into();
        summary["copied_bytes"] = bytes.into();
        summary["repaired_chunks"] = repaired.into();
        summary["seconds"] = seconds.into();
        outln!("{summary}");
    } else {
        outln!("Backup    {name} in {}{}", destination.repository, if index.is_partial() { " (partial)" } else { "" });
        outln!("Moment    {}", index.formatted_time());
        outln!("Metadata  {}", ByteSize(index.metadata_bytes()));
        outln!("Data      {} in {}", ByteSize(index.chunk_bytes), format_count(index.chunks, "chunk"));
        outln!("Copied    {} in {}, in {seconds:.1} s", ByteSize(bytes), format_count(chunks, "chunk"));
        if repaired > 0 {
            outln!("Repaired  {} in the destination", format_count(repaired, "damaged chunk"));
        }
        if let Some(keys) = index.keys.as_ref().and_then(format_needed_keys) {
            outln!("Needs     {keys} (not in the backup; keep a copy elsewhere)");
        }
    }
    ensure!(
        !index.is_partial(),
        "backup {name} is partial: the cluster has lost {} that the repository does not have either. Everything else \
         is stored. `cairn backup ls DEST --backup {name} --damaged` names the affected objects",
        format_count(index.lost_chunks, "chunk")
    );
    Ok(())
}
