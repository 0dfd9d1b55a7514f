//! Lists directories and buckets as streams of entries in the same order, one page or directory at a time, and resolves
//! arguments to the entries that they select.

use std::cmp::Ordering;
use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::time::SystemTime;

use anyhow::{Context, Result, anyhow, bail, ensure};
use cairn_cli_client_arguments::ListingOptions;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt, future};

use crate::entry::{Entry, Kind, split_name};
use crate::error::Missing;
use crate::filter::{Filter, Glob};
use crate::local;
use crate::names::Names;
use crate::place::Place;
use crate::s3::{Cursor, Listed, Object};
use crate::session::Session;

impl Entry {
    pub fn of_file(name: String, metadata: &Metadata) -> Result<Self> {
        let (modified, etag) = (metadata.modified()?.max(SystemTime::UNIX_EPOCH), Some(local::stamp(metadata)));
        Ok(Self { size: metadata.len(), modified, etag, ..Self::new(Kind::Object, name) })
    }

    /// Returns the object or version that this entry refers to.
    pub fn object(&self, folder: &Object) -> Object {
        Object { version: self.id.clone(), ..folder.with_key(&format!("{}{}", folder.key, self.name)) }
    }
}

pub type Entries<'a> = LocalBoxStream<'a, Result<Entry>>;

impl From<&ListingOptions> for Listed {
    fn from(options: &ListingOptions) -> Self {
        match (options.versions, options.incomplete) {
            (true, _) => Self::Versions,
            (_, true) => Self::Uploads,
            _ => Self::Objects,
        }
    }
}

/// How a command interprets a path argument.
#[derive(Clone, Default)]
pub struct Query {
    /// List folders recursively, without entries for the folders themselves.
    pub deep: bool,
    /// Whether a folder argument without `deep` selects the folder's direct children. If not, it is an error.
    pub browse: bool,
    pub listed: Listed,
    pub filter: Filter,
    pub version: Option<String>,
}

/// Lists a folder. An error from a store ends the stream. An unreadable local directory is skipped and reported as a
/// failure of the command.
pub fn list<'a>(session: &'a Session, folder: &Place, query: &Query) -> Entries<'a> {
    let entries = match folder {
        Place::Remote(prefix) => list_remote(prefix.clone(), query.listed, query.deep),
        Place::Local(_) => list_local(session, folder.clone(), query.clone()),
    };
    filtered(entries, query.filter.clone())
}

fn filtered(entries: Entries<'_>, filter: Filter) -> Entries<'_> {
    entries.try_filter(move |entry| future::ready(filter.takes(&entry.name))).boxed_local()
}

/// Lists the keys under a prefix. Entry names leave out the prefix up to and including its last slash.
fn list_remote(prefix: Object, listed: Listed, deep: bool) -> Entries<'static> {
    let pages = stream::try_unfold((prefix, Some(Cursor::default())), move |(prefix, at)| async move {
        let Some(at) = at else { return anyhow::Ok(None) };
        let (mut entries, next) =
            prefix.page(listed, deep, at).await.with_context(|| format!("cannot list {prefix}"))?;
        for entry in &mut entries {
            let name = entry.name.strip_prefix(split_name(&prefix.key).0);
            entry.name = name.context("the store lists a key outside of the folder")?.to_owned();
        }
        Ok(Some((stream::iter(entries).map(Ok), (prefix, next))))
    });
    pages.try_flatten().boxed_local()
}

fn list_local(session: &Session, root: Place, query: Query) -> Entries<'_> {
    let mut pending = vec![Entry::new(Kind::Folder, String::new())];
    let walk = std::iter::from_fn(move || {
        loop {
            let entry = pending.pop()?;
            if entry.kind != Kind::Folder || !(query.deep || entry.name.is_empty()) {
                return Some(entry);
            }
            match read_directory(session, &root, &entry.name, &query.filter) {
                Ok(entries) => pending.extend(entries.into_iter().rev()),
                Err(error) => session.out.fail(&error.context(format!("cannot list {}", root.join(&entry.name)))),
            }
        }
    });
    // Yield regularly: nothing here awaits, so signals would otherwise go unhandled.
    let yielding = stream::iter(walk).then(|entry| async {
        tokio::task::consume_budget().await;
        Ok(entry)
    });
    yielding.boxed_local()
}

/// Reads one directory, sorted as a bucket would list it.
fn read_directory(session: &Session, root: &Place, folder: &str, filter: &Filter) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for found in fs::read_dir(root.join(folder).local_path())? {
        let found = found?;
        let name = format!("{folder}{}", found.file_name().to_string_lossy());
        let slash = if found.file_type().is_ok_and(|kind| kind.is_dir()) { "/" } else { "" };
        if local::is_partial(&name) || filter.excludes(&format!("{name}{slash}")) {
            continue;
        }
        if found.file_name().to_str().is_none() {
            session.out.fail(&anyhow!("{}: the name is not UTF-8; rename or exclude it", root.join(&name)));
            continue;
        }
        let entry = match found.metadata() {
            Ok(metadata) if metadata.is_dir() => Entry::new(Kind::Folder, name + "/"),
            Ok(metadata) if metadata.is_file() => Entry::of_file(name, &metadata)?,
            Ok(_) => {
                session.out.warn(&format!("skipping {}: it is a symbolic link or a special file", root.join(&name)));
                continue;
            }
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(error.into()),
        };
        entries.push((session.names.stored(&entry.name[folder.len()..])?, entry));
    }
    entries.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    Ok(entries.into_iter().map(|(_, entry)| entry).collect())
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    One,
    Folder,
    /// A glob. `deep` is set if it also matches entries in subfolders.
    Glob {
        deep: bool,
    },
}

pub struct Selection<'a> {
    /// The folder that the entries' names are relative to.
    pub folder: Place,
    pub shape: Shape,
    pub entries: Entries<'a>,
}

/// Resolves a path argument to the entries that it selects: as a folder if the command accepts folders, else as the
/// object of that name, else as a glob.
///
/// # Errors
/// [`Missing`] if nothing matches; the argument is a folder that the command does not accept; or a request fails.
pub async fn select<'a>(session: &'a Session, place: &Place, query: &Query) -> Result<Selection<'a>> {
    let has_versions = query.listed != Listed::Objects || query.version.is_some();
    ensure!(place.remote().is_some() || !has_versions, "{place} is local: it has no versions and no uploads");
    let takes_folders = query.deep || query.browse;
    let selection =
        |folder, shape, entries| Selection { folder, shape, entries: filtered(entries, query.filter.clone()) };
    if takes_folders && let Some(entries) = of_folder(session, place, query).await? {
        return Ok(selection(place.as_folder(), Shape::Folder, entries));
    }
    if let Some(entries) = Box::pin(of_name(place, query)).await.with_context(|| place.to_string())? {
        return Ok(selection(place.split().0, Shape::One, entries));
    }
    if let Some(star) = place.path().find('*').filter(|_| !session.options.no_glob && query.version.is_none()) {
        let (folder, pattern) = place.path().split_at(split_name(&place.path()[..star]).0.len());
        let (folder, glob) = (place.with_path(folder), Glob::new(pattern)?);
        let (recursive, browse) = (query.deep, query.browse);
        let deep = recursive || pattern.contains('/') || pattern.contains("**");
        let matching = list(session, &folder, &Query { deep, ..query.clone() }).try_filter(move |entry| {
            future::ready(match entry.kind {
                Kind::Folder => browse && glob.covers(&entry.name),
                _ if recursive => glob.covers(&entry.name),
                _ => !entry.is_folder_marker() && glob.matches(&entry.name),
            })
        });
        let entries =
            unless_empty(matching.boxed_local()).await?.context(Missing(format!("nothing matches {place}")))?;
        return Ok(Selection { folder, shape: Shape::Glob { deep }, entries });
    }
    // This also distinguishes a missing bucket from a missing key, which a HEAD response does not.
    if !takes_folders && of_folder(session, place, query).await?.is_some() {
        bail!("{place} is a folder; name an object in it, or use --recursive if the command supports it");
    }
    Err(missing(place).into())
}

pub fn missing(place: &Place) -> Missing {
    match place {
        Place::Local(path) if !path.starts_with(['/', '.']) => {
            Missing(format!("{path} does not exist locally, and does not start with s3:// or an alias"))
        }
        _ => Missing(format!("{place} does not exist")),
    }
}

async fn of_folder<'a>(session: &'a Session, place: &Place, query: &Query) -> Result<Option<Entries<'a>>> {
    match place.as_folder() {
        Place::Remote(bucket) if bucket.key.is_empty() => {
            let entries = unless_empty(list_remote(bucket, query.listed, query.deep)).await?;
            let all_foreign = entries.is_none() && session.names.saw_foreign_name();
            ensure!(!all_foreign, "no name in {place} was encrypted with this --names-key");
            Ok(Some(entries.unwrap_or_else(|| stream::empty().boxed_local())))
        }
        Place::Remote(prefix) => unless_empty(list_remote(prefix, query.listed, query.deep)).await,
        folder => Ok(folder.local_path().is_dir().then(|| list_local(session, folder, query.clone()))),
    }
}

async fn of_name(place: &Place, query: &Query) -> Result<Option<Entries<'static>>> {
    let name = place.split().1;
    let entry = match place {
        _ if name.is_empty() => return Ok(None),
        Place::Local(path) => match fs::metadata(path) {
            Ok(metadata) if metadata.is_file() => Entry::of_file(name, &metadata)?,
            Ok(metadata) if !metadata.is_dir() => {
                bail!("the source is not a regular file; pipe it to standard input and use - as the source")
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            _ => return Ok(None),
        },
        Place::Remote(object) if query.listed == Listed::Objects => {
            let object = Object { version: query.version.clone(), ..object.clone() };
            let Some(head) = object.head_if_exists().await? else { return Ok(None) };
            let (size, modified, etag) = (head.size, head.modified, Some(head.etag));
            Entry { size, modified, etag, id: object.version, ..Entry::new(Kind::Object, name) }
        }
        Place::Remote(object) => {
            let version = query.version.clone();
            let own = list_remote(object.clone(), query.listed, false)
                .try_take_while(move |entry| future::ok(entry.name == name))
                .try_filter(move |entry| future::ready(version.is_none() || entry.id == version));
            return unless_empty(own.boxed_local()).await;
        }
    };
    Ok(Some(stream::iter([Ok(entry)]).boxed_local()))
}

/// Reads one entry ahead, and returns `None` if there is none.
pub async fn unless_empty(mut entries: Entries<'_>) -> Result<Option<Entries<'_>>> {
    Ok(entries.try_next().await?.map(|first| stream::iter([Ok(first)]).chain(entries).boxed_local()))
}

/// The entries for one name when two folders are compared: in the source only, the target only, or both.
#[derive(Debug)]
pub enum Pair {
    Source(Entry),
    Target(Entry),
    Both(Entry, Entry),
}

struct Side<'a> {
    entries: stream::Fuse<Entries<'a>>,
    next: Option<Entry>,
    /// The name of the entry that was read last, in its stored form (encrypted with `--names-key`), which is the order
    /// of the listing.
    at: Option<String>,
}

impl Side<'_> {
    async fn fill(&mut self, names: &Names) -> Result<()> {
        if self.next.is_none()
            && let Some(entry) = self.entries.try_next().await?
        {
            let at = Some(names.stored(&entry.name)?);
            ensure!(at > self.at, "the store does not list its keys in order, so folders cannot be compared");
            (self.next, self.at) = (Some(entry), at);
        }
        Ok(())
    }
}

/// Joins two listings by name. Ends with an error as soon as either listing fails or is out of order.
pub fn pair<'a>(source: Entries<'a>, target: Entries<'a>, names: &'a Names) -> LocalBoxStream<'a, Result<Pair>> {
    let sides = [source, target].map(|entries| Side { entries: entries.fuse(), next: None, at: None });
    let pairs = stream::try_unfold(sides, move |[mut source, mut target]| async move {
        source.fill(names).await?;
        target.fill(names).await?;
        let pair = match (source.next.is_some(), target.next.is_some(), source.at.cmp(&target.at)) {
            (true, true, Ordering::Equal) => {
                source.next.take().zip(target.next.take()).map(|both| Pair::Both(both.0, both.1))
            }
            (true, true, Ordering::Less) | (_, false, _) => source.next.take().map(Pair::Source),
            _ => target.next.take().map(Pair::Target),
        };
        Ok(pair.map(|pair| (pair, [source, target])))
    });
    pairs.boxed_local()
}
