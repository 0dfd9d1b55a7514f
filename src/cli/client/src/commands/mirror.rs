//! `cairn mirror`: a `sync` followed by removals, once or repeatedly.

use std::cell::RefCell;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Error, Result, bail, ensure};
use cairn_cli_client_arguments::Mirror;
use cairn_cli_common::confirm::{ask, confirm_async, count};
use futures::{StreamExt, TryStreamExt, future};

use super::preview::{Preview, Spool};
use super::sync::{Comparison, Extra};
use crate::error::{ErrorResponse, Unreachable};
use crate::listing::Pair;
use crate::output::printable;
use crate::session::Session;
use crate::watch::{Absences, Mirrored, Mounts};

/// Maximum number of names that `--interactive` shows.
const MAX_SHOWN: usize = 50;

pub async fn run(session: &Session, args: Mirror) -> Result<()> {
    ensure!(
        !args.sync.writing.no_clobber,
        "mirror removes files, so it does not accept --no-clobber; use `cairn sync`, or --dry-run to change nothing"
    );
    let both = Comparison::for_copying(session, &args.sync).await?;
    let asks_first = session.must_ask() && !args.interactive;
    let confirmed = if asks_first { Some(Box::pin(confirm_first(&both, &args)).await?) } else { None };
    if args.watch {
        return watch(session, &both, &args).await;
    }
    let Some(extra) = both.copy(&args.sync.folders, Extra::Remove, None).await? else { return Ok(()) };
    if let Some(confirmed) = confirmed {
        return both.remove(both.still_removable(&confirmed)?).await;
    }
    if !args.interactive || session.options.dry_run {
        return both.remove(both.removable(&extra)?).await;
    }
    let Some(confirmed) = confirm(session, &both, &extra).await? else { return Ok(()) };
    both.remove(both.still_removable(&confirmed)?).await
}

/// Asks before the first copy if anything would be removed. Returns the entries that may be removed.
async fn confirm_first(both: &Comparison<'_>, args: &Mirror) -> Result<Spool> {
    let (mut preview, mut new, mut shared) = (Preview::new()?, 0_u64, 0_u64);
    let extra = both.pairs(&args.sync.folders).await?.try_filter_map(|pair| {
        match pair {
            Pair::Target(entry) => return future::ok(both.is_gone(&entry.name).then_some(entry)),
            Pair::Source(_) => new += 1,
            Pair::Both(..) => shared += 1,
        }
        future::ok(None)
    });
    preview.add(extra.boxed_local()).await?;
    let (spool, totals) = preview.finish()?;
    if !totals.is_empty() {
        ensure!(
            new + shared > 0 || args.watch,
            "{} is empty, so nothing was removed; to empty the target, use rm",
            both.source
        );
        let (target, new, shared) = (&both.target, count(new, "object"), count(shared, "object"));
        confirm_async(format!("This removes {totals} from {target}, adds {new}, and overwrites up to {shared}."))
            .await?;
    }
    Ok(spool)
}

/// Shows what would be removed, and returns exactly those entries if the user agrees.
async fn confirm(session: &Session, both: &Comparison<'_>, extra: &Spool) -> Result<Option<Spool>> {
    let mut offered = BufWriter::new(Spool::create_file()?);
    let (mut entries, mut count, mut prompt) = (both.removable(extra)?, 0, String::new());
    while let Some(entry) = entries.try_next().await? {
        serde_json::to_writer(&mut offered, &entry)?;
        count += 1;
        if count <= MAX_SHOWN {
            prompt += &format!("  {}\n", printable(&both.target.join(&entry.name).to_string()));
        }
    }
    if count == 0 {
        return Ok(None);
    }
    let offered = Spool(offered.into_inner()?);
    if count > MAX_SHOWN {
        prompt += &format!("  and {} more; --dry-run lists them all\n", count - MAX_SHOWN);
    }
    let kind = if both.target.remote().is_some() { "object" } else { "file" };
    prompt +=
        &format!("Remove {count} {kind}{} that the source does not have? [y/N] ", if count == 1 { "" } else { "s" });
    session.out.hide_progress();
    // Read on another thread, so that signals are handled.
    let reply = tokio::task::spawn_blocking(move || ask(&prompt));
    let reply = reply.await?.context("nothing was removed, because the reply to --interactive cannot be read")?;
    ensure!(!reply.is_empty(), "nothing was removed, because --interactive got no reply on standard input");
    let agrees = matches!(reply.trim().to_ascii_lowercase().as_str(), "y" | "yes");
    if !agrees {
        session.out.warn(&format!("nothing was removed from {}", both.target));
    }
    Ok(agrees.then_some(offered))
}

/// Mirrors until the future is dropped. Fails only at the start, for a mistake such as a wrong path or wrong keys.
async fn watch(session: &Session, both: &Comparison<'_>, args: &Mirror) -> Result<()> {
    ensure!(!args.interval.is_zero(), "--interval must be longer than 0s");
    let out = &session.out;
    out.hide_progress();
    out.next_pass();
    let mut watch = Watch {
        session,
        both,
        args,
        mirrored: RefCell::default(),
        absences: Absences::default(),
        mounts: Mounts::default(),
    };
    match async { both.pairs(&args.sync.folders).await?.try_next().await }.await {
        Err(error) if !is_transient(&error) => return Err(error),
        _ => {}
    }
    let mut was_failing = false;
    loop {
        out.next_pass();
        watch.mirrored.get_mut().next_pass();
        watch.absences.next_pass();
        session.names.next_pass();
        if let Err(error) = watch.pass().await {
            out.fail(&error);
        }
        if out.has_failed() {
            watch.mirrored.get_mut().keep_earlier();
        }
        session.close().await;
        match (std::mem::replace(&mut was_failing, out.has_failed()), out.has_failed()) {
            (false, true) => out.warn(&format!("still watching; trying again every {}", args.interval)),
            (true, false) => out.warn("mirroring works again"),
            _ => {}
        }
        tokio::time::sleep(*args.interval).await;
    }
}

fn is_transient(error: &Error) -> bool {
    let status = error.downcast_ref::<ErrorResponse>().map(|response| response.status);
    error.is::<Unreachable>() || matches!(status, Some(408 | 429 | 500..))
}

struct Watch<'a> {
    session: &'a Session,
    both: &'a Comparison<'a>,
    args: &'a Mirror,
    mirrored: RefCell<Mirrored>,
    absences: Absences,
    mounts: Mounts,
}

impl Watch<'_> {
    /// Copies what has changed, and removes what has been absent for long enough. A pass that fails records no absence,
    /// so the wait starts again.
    async fn pass(&mut self) -> Result<()> {
        let (both, began, delay) = (self.both, Instant::now(), *self.args.remove_after);
        let mut unmounted = self.unmounted_folders()?;
        let extra = both.copy(&self.args.sync.folders, Extra::Remove, Some(&self.mirrored)).await?;
        unmounted.extend(self.unmounted_folders()?);
        let Some(extra) = extra else { return Ok(()) };
        let due = both.removable(&extra)?.try_filter(|entry| {
            let is_hidden = unmounted.iter().any(|folder| Path::new(&entry.name).starts_with(folder));
            future::ready(!is_hidden && self.absences.is_due(&entry.name, began, delay))
        });
        both.remove(due.boxed_local()).await
    }

    /// Returns the folders of a local source that are no longer mounted.
    ///
    /// # Errors
    /// The source as a whole is no longer mounted.
    fn unmounted_folders(&mut self) -> Result<Vec<PathBuf>> {
        let mut folders = Vec::new();
        if self.both.source.remote().is_some() {
            return Ok(folders);
        }
        for (point, folder) in self.mounts.unmounted(&self.both.source.local_path()) {
            let problem = format!("{} is no longer mounted", point.display());
            if folder.as_os_str().is_empty() {
                bail!("{problem}, so nothing is copied or removed; mount it, or restart the command");
            }
            self.session
                .out
                .warn(&format!("{problem}, so its files are not removed; mount it, or restart the command"));
            folders.push(folder);
        }
        Ok(folders)
    }
}
