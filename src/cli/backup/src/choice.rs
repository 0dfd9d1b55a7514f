//! Chooses the backup that a command reads.
//!
//! A server that starts on empty disks forms a new cluster, and a scheduled job then backs that up. So in a repository
//! with several clusters, the newest backup may not be the one with the data.

use anyhow::{Context, Result, bail};
use bytesize::ByteSize;
use cairn_cli_common::{confirm, errln};
use cairn_storage_meta::archive::frame_has_objects;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};

use crate::repository::{BackupIndex, PARALLEL_REQUESTS, Repository, RepositoryFault};

/// The newest backup of one cluster.
struct BackupCandidate {
    index: BackupIndex,
    /// `None` if damaged metadata hides the answer.
    is_empty: Option<bool>,
}

/// Returns the backup called `name`, or else the newest. If the repository has several clusters, lists them on
/// standard error, and lets the user choose if `is_interactive`.
///
/// # Errors
/// There is no such backup, or the user chose none. Without a user: the newest backup has no objects, and that of
/// another cluster may have some.
#[inline(never)]
pub fn choose_backup<'a>(
    repository: &'a Repository,
    name: Option<&'a str>,
    is_interactive: bool,
) -> BoxFuture<'a, Result<BackupIndex>> {
    Box::pin(async move {
        let selected = repository.read_index_or_newest(name).await?;
        if name.is_some() {
            return Ok(selected);
        }
        let indexes = read_newest_index_per_cluster(repository, &selected).await?;
        if indexes.len() == 1 {
            return Ok(selected);
        }
        let mut candidates = Vec::new();
        for index in indexes {
            let is_empty = match fetch_has_no_objects(repository, &index).await {
                Err(error) if error.is::<RepositoryFault>() => None,
                result => Some(result?),
            };
            candidates.push(BackupCandidate { index, is_empty });
        }
        print_candidates(repository, &candidates);
        if is_interactive {
            return prompt_for_backup(candidates).await;
        }
        if let Some(BackupCandidate { index, .. }) =
            candidates.iter().find(|candidate| candidate.is_empty != Some(true))
            && index.name != selected.name
        {
            bail!(
                "the newest backup has no objects, as when a server has started on empty disks. Pass `--backup {}` for the \
             data of cluster {}, or `--backup {}` for the empty one",
                index.name,
                index.cluster,
                selected.name
            );
        }
        errln!("Using the newest, {}. Choose another with `--backup NAME`.", selected.name);
        Ok(selected)
    })
}

/// Returns one backup for each cluster, newest first. An unreadable older index does not prevent a restore.
async fn read_newest_index_per_cluster(repository: &Repository, newest: &BackupIndex) -> Result<Vec<BackupIndex>> {
    let older = repository.list_backup_names().await?.into_iter().rev().filter(|name| *name < newest.name);
    let reads = stream::iter(older).map(|name| async move { repository.read_index(&name).await });
    let mut reads = reads.buffered(PARALLEL_REQUESTS);
    let mut indexes = vec![newest.clone()];
    while let Some(result) = reads.next().await {
        match result {
            Ok(index) if indexes.iter().all(|newer| newer.cluster != index.cluster) => indexes.push(index),
            Ok(_) => {}
            Err(error) => errln!("warning: ignoring an older backup, which may be of another cluster: {error:#}"),
        }
    }
    Ok(indexes)
}

/// Returns whether a backup has no objects. Buckets and users do not count, because a new server's configuration may
/// create them. Small objects have no chunks, so the metadata is read up to the first object.
async fn fetch_has_no_objects(repository: &Repository, index: &BackupIndex) -> Result<bool> {
    if index.chunks > 0 {
        return Ok(false);
    }
    for group in &index.groups {
        let mut frames = repository.stream_frames(index, group.group);
        while let Some(frame) = frames.try_next().await? {
            if frame_has_objects(&frame)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

fn print_candidates(repository: &Repository, candidates: &[BackupCandidate]) {
    let row = |[number, name, time, cluster, contents]: [&str; 5]| {
        errln!("{number:>3}  {name:<25}{time:<22}{cluster:<34}{contents}");
    };
    errln!("{repository} holds backups of {} clusters. The newest of each:", candidates.len());
    row(["", "NAME", "MOMENT", "CLUSTER", "CONTENTS"]);
    for (number, BackupCandidate { index, is_empty }) in (1_usize..).zip(candidates) {
        let size = ByteSize(index.chunk_bytes.saturating_add(index.metadata_bytes()));
        let contents = match is_empty {
            Some(true) => "no objects".to_owned(),
            Some(false) if index.is_partial() => format!("{size}, partial"),
            Some(false) => size.to_string(),
            None => format!("{size}, damaged"),
        };
        row([&number.to_string(), &index.name, &index.formatted_time(), &index.cluster, &contents]);
    }
}

async fn prompt_for_backup(candidates: Vec<BackupCandidate>) -> Result<BackupIndex> {
    let prompt = format!("Which backup? Type a number from 1 to {}: ", candidates.len());
    let (sender, receiver) = tokio::sync::oneshot::channel();
    // The caller goes on renewing its lock. With `spawn_blocking`, a shutdown would wait for the reply.
    std::thread::Builder::new().spawn(move || drop(sender.send(confirm::prompt_line(&prompt))))?;
    let reply = receiver.await?.context("failed to read the reply; nothing was changed")?;
    let position = reply.trim().parse::<usize>().ok().and_then(|number| number.checked_sub(1));
    let choice = position.and_then(|position| candidates.into_iter().nth(position));
    Ok(choice.context("no backup was chosen, and nothing was changed; type its number, or pass `--backup NAME`")?.index)
}
