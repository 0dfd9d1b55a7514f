//! `cairn backup DEST`.

use std::time::Instant;

use anyhow::{Result, ensure};
use bytesize::ByteSize;
use cairn_cli_common::confirm::count;
use cairn_cli_common::outln;
use cairn_cli_common::shutdown::Shutdown;

use super::{describe, name_keys};
use crate::arguments::Create;
use crate::create::{Copied, Destination, back_up};
use crate::repository::Purpose;

pub(super) async fn run(arguments: &Create) -> Result<()> {
    let began = Instant::now();
    let destination = Destination::open(arguments).await?;
    if destination.is_new && !arguments.endpoint.json {
        outln!("Created a new repository in {}", destination.address);
    }
    let shutdown = Shutdown::listen()?;
    let lock = destination.repository.lock(Purpose::Backup).await?;
    let result = Box::pin(back_up(arguments, &destination, &lock, &shutdown)).await;
    lock.release().await;
    let (index, Copied { chunks, bytes, repaired }) = result?;

    let (name, seconds) = (&index.name, began.elapsed().as_secs_f64());
    if arguments.endpoint.json {
        let mut summary = describe(&index);
        summary["new_repository"] = destination.is_new.into();
        summary["copied_chunks"] = chunks.into();
        summary["copied_bytes"] = bytes.into();
        summary["repaired_chunks"] = repaired.into();
        summary["seconds"] = seconds.into();
        outln!("{summary}");
    } else {
        outln!("Backup    {name} in {}{}", destination.repository, if index.is_partial() { " (partial)" } else { "" });
        outln!("Moment    {}", index.time());
        outln!("Metadata  {}", ByteSize(index.metadata_bytes()));
        outln!("Data      {} in {}", ByteSize(index.chunk_bytes), count(index.chunks, "chunk"));
        outln!("Copied    {} in {}, in {seconds:.1} s", ByteSize(bytes), count(chunks, "chunk"));
        if repaired > 0 {
            outln!("Repaired  {} in the destination", count(repaired, "damaged chunk"));
        }
        if let Some(keys) = index.keys.as_ref().and_then(name_keys) {
            outln!("Needs     {keys} (not in the backup; keep a copy elsewhere)");
        }
    }
    ensure!(
        !index.is_partial(),
        "backup {name} is partial: the cluster has lost {} that the repository does not have either. Everything else \
         is stored. `cairn backup ls DEST --backup {name} --damaged` names the affected objects",
        count(index.lost_chunks, "chunk")
    );
    Ok(())
}
