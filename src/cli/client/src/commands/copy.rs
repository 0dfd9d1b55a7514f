//! `cp`, `mv`, `put`, `get` and `cat`: maps each source to its target.

use std::cell::OnceCell;
use std::collections::HashSet;

use anyhow::{Context, Result, bail, ensure};
use cairn_cli_client_arguments::{Cat, Cp, WriteOptions};
use cairn_cli_common::confirm::confirm_async;
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt, future};

use super::preview::Totals;
use super::{check_no_overlap, each, overlap};
use crate::filter::Filter;
use crate::listing::{Query, Selection, Shape, select, unless_empty};
use crate::place::Place;
use crate::session::Session;
use crate::transfer::{Job, Opened, Transfer};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Copy,
    Move,
    Put,
    Get,
}

pub async fn run(session: &Session, args: Cp, verb: Verb) -> Result<()> {
    let Cp { mut paths, recursive, version_id, patterns, writing } = args;
    match (verb, paths.len()) {
        (Verb::Put, 1) => paths.insert(0, "-".to_owned()),
        (Verb::Get, 1) => paths.push("./".to_owned()),
        _ => {}
    }
    let Some((target, sources @ [_, ..])) = paths.split_last() else { bail!("name a source and a target") };
    let moves = verb == Verb::Move;
    ensure!(!moves || paths.iter().all(|path| path != "-"), "mv cannot verify data in a pipe; use `cairn cp`");
    ensure!(!moves || version_id.is_none(), "a version cannot be moved; use `cairn cp` and `cairn rm`");
    let query = Query { deep: recursive, filter: Filter::new(&patterns)?, version: version_id, ..Query::default() };
    if target == "-" {
        return print(session, sources, &query, &writing).await;
    }
    let target = session.place(target).await?;
    let uploads = target.remote().is_some();
    ensure!(
        verb != Verb::Get || !uploads,
        "{target} is remote, but the last path is the target, which must be local for `get`; add . or a directory"
    );
    ensure!(
        verb != Verb::Put || uploads,
        "cannot upload to the local path {target}; the last path is the target: s3://BUCKET/KEY or ALIAS/BUCKET/KEY"
    );
    let transfer = &Transfer::new(session, &writing, uploads)?;
    let into_folder = target.is_written_as_folder() || (!uploads && target.local_path().is_dir());
    ensure!(into_folder || sources.len() == 1, "several sources need a folder as their target; write {target}/");

    // All sources are looked up before anything is changed.
    let (mut jobs, mut folders, mut deep) = (Vec::new(), Vec::new(), recursive);
    let mut is_bulk = false;
    for source in sources {
        let place = session.place(source).await?;
        transfer.check_route(&place, &target)?;
        if let ("-", Some(target)) = (source.as_str(), target.remote()) {
            ensure!(!into_folder, "standard input has no name; write {target}NAME");
            return transfer.send_input(target).await.with_context(|| target.to_string());
        }
        let selection = select(session, &place, &query).await?;
        deep |= selection.shape == Shape::Glob { deep: true };
        is_bulk |= selection.shape != Shape::One;
        folders.push(selection.folder.clone());
        jobs.push(plan(session, &place, selection, &target, into_folder).await?);
    }
    for (source, folder) in sources.iter().zip(&folders) {
        let in_reach = folder.path().strip_prefix(target.path()).is_some_and(|below| deep || below.is_empty());
        ensure!(
            !(sources.len() > 1 && in_reach && overlap(session, folder, &target).await?),
            "{source} is already in {target}, where another source could overwrite it; copy it separately"
        );
    }
    if moves && is_bulk && session.must_ask() {
        Box::pin(confirm_move(session, sources, &query, &target)).await?;
    }
    let mut taken = HashSet::new();
    let jobs = stream::iter(jobs).flatten().map(|job| {
        let job = job?;
        if sources.len() > 1 && !job.entry.is_folder_marker() {
            let (source, target) = (job.from.join(&job.entry.name), job.to.join(&job.name));
            ensure!(
                taken.insert(blake3::hash(job.name.as_bytes())),
                "skipping {source}: another source is copied to {target}"
            );
        }
        session.out.progress().inc_length(job.entry.size);
        Ok(job)
    });
    each(session, jobs.boxed_local(), &|job| async move { transfer.run(&job, moves).await }.boxed_local()).await?;
    let outcome = if moves { "moved" } else { "copied" };
    session.out.report_if_no_results(&format!("nothing matches at {}, so nothing was {outcome}", sources.join(", ")));
    Ok(())
}

async fn confirm_move(session: &Session, sources: &[String], query: &Query, target: &Place) -> Result<()> {
    let mut totals = Totals::default();
    for source in sources {
        let mut entries = select(session, &session.place(source).await?, query).await?.entries;
        while let Some(entry) = entries.try_next().await? {
            totals.add(&entry);
        }
    }
    if totals.is_empty() {
        return Ok(());
    }
    confirm_async(format!("This moves {totals} to {target}.")).await
}

/// Returns the copy jobs for one source.
async fn plan<'a>(
    session: &'a Session,
    source: &Place,
    selection: Selection<'a>,
    target: &Place,
    into_folder: bool,
) -> Result<LocalBoxStream<'a, Result<Job>>> {
    let Selection { folder: from, shape, entries } = selection;
    let (to, renamed) = match target.split() {
        (folder, name) if shape == Shape::One && !into_folder => (folder, Some(name)),
        _ => (target.as_folder(), None),
    };
    let under = match source.split().1 {
        name if shape == Shape::Folder && !matches!(name.as_str(), "" | "." | "..") => name + "/",
        _ => String::new(),
    };
    if matches!(shape, Shape::Folder | Shape::Glob { deep: true }) {
        check_no_overlap(session, &from, &to.join(&under)).await?;
    }
    let jobs = entries.map_ok(move |entry| {
        let name = renamed.clone().unwrap_or_else(|| format!("{under}{}", entry.name));
        Job { from: from.clone(), entry, to: to.clone(), name, downloaded: OnceCell::new() }
    });
    // The root of a bucket has no folder marker.
    let is_top = |job: &Job| job.entry.is_folder_marker() && job.to.join(&job.name).path().is_empty();
    Ok(jobs.try_filter(move |job| future::ready(!is_top(job))).boxed_local())
}

pub async fn cat(session: &Session, args: Cat) -> Result<()> {
    let query = Query { version: args.version_id, ..Query::default() };
    print(session, &args.paths, &query, &WriteOptions { secrets: args.secrets, ..WriteOptions::default() }).await
}

/// Writes objects to standard output. Stops at the first error, because a reader would mistake the next object's data
/// for the missing bytes.
async fn print(session: &Session, paths: &[String], query: &Query, writing: &WriteOptions) -> Result<()> {
    let transfer = Transfer::new(session, writing, false)?;
    for path in paths {
        let selection = select(session, &Place::Remote(session.remote(path).await?), query).await?;
        let Some(mut entries) = unless_empty(selection.entries).await? else {
            session.out.report_no_match(&format!("nothing matches at {path}"));
            continue;
        };
        while let Some(entry) = entries.try_next().await? {
            let printed = async {
                let source = Opened::new(&selection.folder, &entry.name, entry.id.clone()).await?;
                transfer.check_readable(&source)?;
                let mut body = transfer.read(&source).await?;
                while let Some(bytes) = body.try_next().await? {
                    session.out.bytes(&bytes);
                }
                anyhow::Ok(())
            };
            printed.await.with_context(|| selection.folder.join(&entry.name).to_string())?;
        }
    }
    Ok(())
}
