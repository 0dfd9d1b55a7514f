//! `cp`, `mv`, `put`, `get` and `cat`: maps each source to its target.

use std::cell::OnceCell;
use std::collections::HashSet;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_common::confirm::require_typed_yes_async;
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt, future};

use super::preview::EntryTotals;
use super::{check_no_overlap, probe_remote_folders_overlap, run_parallel_reporting_errors};
use crate::arguments::{CatArgs, ClientWriteOptions, CpArgs};
use crate::filter::NameFilter;
use crate::listing::{EntrySelection, SelectionQuery, SelectionShape, none_if_empty, select_entries};
use crate::place::ClientPath;
use crate::session::ClientSession;
use crate::transfer::{CopyJob, OpenedEntry, TransferContext};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum CopyVerb {
    Copy,
    Move,
    Put,
    Get,
}

pub async fn run(session: &ClientSession, args: CpArgs, verb: CopyVerb) -> Result<()> {
    let CpArgs { mut paths, recursive, version_id, patterns, write_options } = args;
    match (verb, paths.len()) {
        (CopyVerb::Put, 1) => paths.insert(0, "-".to_owned()),
        (CopyVerb::Get, 1) => paths.push("./".to_owned()),
        _ => {}
    }
    let Some((target, sources @ [_, ..])) = paths.split_last() else { bail!("name a source and a target") };
    let is_move = verb == CopyVerb::Move;
    ensure!(!is_move || paths.iter().all(|path| path != "-"), "mv cannot verify data in a pipe; use `cairn cp`");
    ensure!(!is_move || version_id.is_none(), "a version cannot be moved; use `cairn cp` and `cairn rm`");
    let query = SelectionQuery {
        recursive,
        filter: NameFilter::new(&patterns)?,
        version: version_id,
        ..SelectionQuery::default()
    };
    if target == "-" {
        return write_objects_to_stdout(session, sources, &query, &write_options).await;
    }
    let target = session.resolve_path(target).await?;
    let is_upload = target.as_remote().is_some();
    ensure!(
        verb != CopyVerb::Get || !is_upload,
        "{target} is remote, but the last path is the target, which must be local for `get`; add . or a directory"
    );
    ensure!(
        verb != CopyVerb::Put || is_upload,
        "cannot upload to the local path {target}; the last path is the target: s3://BUCKET/KEY or ALIAS/BUCKET/KEY"
    );
    let transfer = &TransferContext::new(session, &write_options, is_upload)?;
    let into_folder = target.is_written_as_folder() || (!is_upload && target.local_path().is_dir());
    ensure!(into_folder || sources.len() == 1, "several sources need a folder as their target; write {target}/");

    // All sources are looked up before anything is changed.
    let mut jobs = Vec::new();
    let mut folders = Vec::new();
    let mut is_deep = recursive;
    let mut is_bulk = false;
    for source in sources {
        let place = session.resolve_path(source).await?;
        transfer.check_source_and_target(&place, &target)?;
        if let ("-", Some(target)) = (source.as_str(), target.as_remote()) {
            ensure!(!into_folder, "standard input has no name; write {target}NAME");
            return transfer.upload_stdin(target).await.with_context(|| target.to_string());
        }
        let selection = select_entries(session, &place, &query).await?;
        is_deep |= selection.shape == SelectionShape::Glob { deep: true };
        is_bulk |= selection.shape != SelectionShape::SingleObject;
        folders.push(selection.folder.clone());
        jobs.push(plan_copy_jobs(session, &place, selection, &target, into_folder).await?);
    }
    for (source, folder) in sources.iter().zip(&folders) {
        let may_be_overwritten =
            folder.path().strip_prefix(target.path()).is_some_and(|below| is_deep || below.is_empty());
        ensure!(
            !(sources.len() > 1
                && may_be_overwritten
                && probe_remote_folders_overlap(session, folder, &target).await?),
            "{source} is already in {target}, where another source could overwrite it; copy it separately"
        );
    }
    if is_move && is_bulk && session.needs_confirmation() {
        Box::pin(confirm_move(session, sources, &query, &target)).await?;
    }
    let mut target_names = HashSet::new();
    let jobs = stream::iter(jobs).flatten().map(|job| {
        let job = job?;
        if sources.len() > 1 && !job.entry.is_folder_marker() {
            let source = job.source_folder.join(&job.entry.name);
            let target = job.target_folder.join(&job.target_name);
            ensure!(
                target_names.insert(blake3::hash(job.target_name.as_bytes())),
                "skipping {source}: another source is copied to {target}"
            );
        }
        session.out.get_or_show_progress_bar().inc_length(job.entry.size);
        Ok(job)
    });
    run_parallel_reporting_errors(session, jobs.boxed_local(), &|job| {
        async move { transfer.copy_or_move_entry(&job, is_move).await }.boxed_local()
    })
    .await?;
    let outcome = if is_move { "moved" } else { "copied" };
    session.out.report_if_no_results(&format!("nothing matches at {}, so nothing was {outcome}", sources.join(", ")));
    Ok(())
}

async fn confirm_move(
    session: &ClientSession,
    sources: &[String],
    query: &SelectionQuery,
    target: &ClientPath,
) -> Result<()> {
    let mut totals = EntryTotals::default();
    for source in sources {
        let mut entries = select_entries(session, &session.resolve_path(source).await?, query).await?.entries;
        while let Some(entry) = entries.try_next().await? {
            totals.add(&entry);
        }
    }
    if totals.is_empty() {
        return Ok(());
    }
    require_typed_yes_async(format!("This moves {totals} to {target}.")).await
}

/// Returns the copy jobs for one source.
async fn plan_copy_jobs<'a>(
    session: &'a ClientSession,
    source: &ClientPath,
    selection: EntrySelection<'a>,
    target: &ClientPath,
    into_folder: bool,
) -> Result<LocalBoxStream<'a, Result<CopyJob>>> {
    let EntrySelection { folder: from, shape, entries } = selection;
    let (to, new_name) = match target.split_parent() {
        (folder, name) if shape == SelectionShape::SingleObject && !into_folder => (folder, Some(name)),
        _ => (target.with_trailing_slash(), None),
    };
    let name_prefix = match source.split_parent().1 {
        name if shape == SelectionShape::Folder && !matches!(name.as_str(), "" | "." | "..") => name + "/",
        _ => String::new(),
    };
    if matches!(shape, SelectionShape::Folder | SelectionShape::Glob { deep: true }) {
        check_no_overlap(session, &from, &to.join(&name_prefix)).await?;
    }
    let jobs = entries.map_ok(move |entry| {
        let name = new_name.clone().unwrap_or_else(|| format!("{name_prefix}{}", entry.name));
        CopyJob {
            source_folder: from.clone(),
            entry,
            target_folder: to.clone(),
            target_name: name,
            downloaded_file: OnceCell::new(),
        }
    });
    // The root of a bucket has no folder marker.
    let is_bucket_root =
        |job: &CopyJob| job.entry.is_folder_marker() && job.target_folder.join(&job.target_name).path().is_empty();
    Ok(jobs.try_filter(move |job| future::ready(!is_bucket_root(job))).boxed_local())
}

pub async fn run_cat(session: &ClientSession, args: CatArgs) -> Result<()> {
    let query = SelectionQuery { version: args.version_id, ..SelectionQuery::default() };
    write_objects_to_stdout(
        session,
        &args.paths,
        &query,
        &ClientWriteOptions { secrets: args.secrets, ..ClientWriteOptions::default() },
    )
    .await
}

/// Writes objects to standard output. Stops at the first error, because a reader would mistake the next object's data
/// for the missing bytes.
async fn write_objects_to_stdout(
    session: &ClientSession,
    paths: &[String],
    query: &SelectionQuery,
    write_options: &ClientWriteOptions,
) -> Result<()> {
    let transfer = TransferContext::new(session, write_options, false)?;
    for path in paths {
        let selection =
            select_entries(session, &ClientPath::Remote(session.resolve_remote(path).await?), query).await?;
        let Some(mut entries) = none_if_empty(selection.entries).await? else {
            session.out.report_no_match(&format!("nothing matches at {path}"));
            continue;
        };
        while let Some(entry) = entries.try_next().await? {
            let write_object = async {
                let source = OpenedEntry::stat_file_or_object(&selection.folder, &entry.name, entry.id.clone()).await?;
                transfer.reject_if_undecryptable(&source)?;
                let mut body = transfer.stream_content(&source).await?;
                while let Some(bytes) = body.try_next().await? {
                    session.out.write_to_stdout(&bytes);
                }
                anyhow::Ok(())
            };
            write_object.await.with_context(|| selection.folder.join(&entry.name).to_string())?;
        }
    }
    Ok(())
}
