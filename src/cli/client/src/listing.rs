//! Lists directories and buckets as streams of entries in the same order, one page or directory at a time, and resolves
//! arguments to the entries that they select.

use std::cmp::Ordering;
use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::time::SystemTime;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt, TryStreamExt, future};

use crate::arguments::ListingKindArgs;
use crate::entry::{ListedEntry, ListedEntryKind, split_folder_and_name};
use crate::error::NotFoundError;
use crate::filter::{NameFilter, PathGlob};
use crate::local;
use crate::names::NameCipher;
use crate::place::ClientPath;
use crate::s3::{ClientListCursor, ListKind, RemoteObject};
use crate::session::ClientSession;

impl ListedEntry {
    pub fn from_file(name: String, metadata: &Metadata) -> Result<Self> {
        let modified = metadata.modified()?.max(SystemTime::UNIX_EPOCH);
        let etag = Some(local::file_fingerprint(metadata));
        Ok(Self { size: metadata.len(), modified, etag, ..Self::new(ListedEntryKind::Object, name) })
    }

    /// Returns the object or version that this entry refers to.
    pub fn to_object_in(&self, folder: &RemoteObject) -> RemoteObject {
        RemoteObject { version: self.id.clone(), ..folder.with_key(&format!("{}{}", folder.key, self.name)) }
    }
}

pub type EntryStream<'a> = LocalBoxStream<'a, Result<ListedEntry>>;

impl From<&ListingKindArgs> for ListKind {
    fn from(options: &ListingKindArgs) -> Self {
        match (options.versions, options.incomplete) {
            (true, _) => Self::Versions,
            (_, true) => Self::Uploads,
            _ => Self::Objects,
        }
    }
}

/// How a command interprets a path argument.
#[derive(Clone, Default)]
pub struct SelectionQuery {
    /// List folders recursively, without entries for the folders themselves.
    pub recursive: bool,
    /// Whether a folder argument without `recursive` selects the folder's direct children. If not, it is an error.
    pub lists_children: bool,
    pub list_kind: ListKind,
    pub filter: NameFilter,
    pub version: Option<String>,
}

/// Lists a folder. An error from a store ends the stream. An unreadable local directory is skipped and reported as a
/// failure of the command.
pub fn list_folder<'a>(session: &'a ClientSession, folder: &ClientPath, query: &SelectionQuery) -> EntryStream<'a> {
    let entries = match folder {
        ClientPath::Remote(prefix) => list_remote(prefix.clone(), query.list_kind, query.recursive),
        ClientPath::Local(_) => list_local(session, folder.clone(), query.clone()),
    };
    apply_filter(entries, query.filter.clone())
}

fn apply_filter(entries: EntryStream<'_>, filter: NameFilter) -> EntryStream<'_> {
    entries.try_filter(move |entry| future::ready(filter.selects(&entry.name))).boxed_local()
}

/// Lists the keys under a prefix. Entry names leave out the prefix up to and including its last slash.
fn list_remote(prefix: RemoteObject, list_kind: ListKind, recursive: bool) -> EntryStream<'static> {
    let pages = stream::try_unfold((prefix, Some(ClientListCursor::default())), move |(prefix, cursor)| async move {
        let Some(cursor) = cursor else { return anyhow::Ok(None) };
        let (mut entries, next) =
            prefix.list_page(list_kind, recursive, cursor).await.with_context(|| format!("cannot list {prefix}"))?;
        for entry in &mut entries {
            let name = entry.name.strip_prefix(split_folder_and_name(&prefix.key).0);
            entry.name = name.context("the store lists a key outside of the folder")?.to_owned();
        }
        Ok(Some((stream::iter(entries).map(Ok), (prefix, next))))
    });
    pages.try_flatten().boxed_local()
}

fn list_local(session: &ClientSession, root: ClientPath, query: SelectionQuery) -> EntryStream<'_> {
    let mut pending = vec![ListedEntry::new(ListedEntryKind::Folder, String::new())];
    let traversal = std::iter::from_fn(move || {
        loop {
            let entry = pending.pop()?;
            if entry.kind != ListedEntryKind::Folder || !(query.recursive || entry.name.is_empty()) {
                return Some(entry);
            }
            match read_filtered_sorted_directory(session, &root, &entry.name, &query.filter) {
                Ok(entries) => pending.extend(entries.into_iter().rev()),
                Err(error) => session
                    .out
                    .print_error_and_set_status(&error.context(format!("cannot list {}", root.join(&entry.name)))),
            }
        }
    });
    // Yield regularly: nothing here awaits, so signals would otherwise go unhandled.
    let entries_stream = stream::iter(traversal).then(|entry| async {
        tokio::task::consume_budget().await;
        Ok(entry)
    });
    entries_stream.boxed_local()
}

/// Reads one directory, sorted as a bucket would list it.
fn read_filtered_sorted_directory(
    session: &ClientSession,
    root: &ClientPath,
    folder: &str,
    filter: &NameFilter,
) -> Result<Vec<ListedEntry>> {
    let mut entries = Vec::new();
    for dir_entry in fs::read_dir(root.join(folder).local_path())? {
        let dir_entry = dir_entry?;
        let name = format!("{folder}{}", dir_entry.file_name().to_string_lossy());
        let slash = if dir_entry.file_type().is_ok_and(|kind| kind.is_dir()) { "/" } else { "" };
        if local::is_partial_download(&name) || filter.excludes(&format!("{name}{slash}")) {
            continue;
        }
        if dir_entry.file_name().to_str().is_none() {
            session.out.print_error_and_set_status(&anyhow!(
                "{}: the name is not UTF-8; rename or exclude it",
                root.join(&name)
            ));
            continue;
        }
        let entry = match dir_entry.metadata() {
            Ok(metadata) if metadata.is_dir() => ListedEntry::new(ListedEntryKind::Folder, name + "/"),
            Ok(metadata) if metadata.is_file() => ListedEntry::from_file(name, &metadata)?,
            Ok(_) => {
                session.out.warn(&format!("skipping {}: it is a symbolic link or a special file", root.join(&name)));
                continue;
            }
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(error.into()),
        };
        entries.push((session.names.to_stored_name(&entry.name[folder.len()..])?, entry));
    }
    entries.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    Ok(entries.into_iter().map(|(_, entry)| entry).collect())
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SelectionShape {
    SingleObject,
    Folder,
    /// A glob. `deep` is set if it also matches entries in subfolders.
    Glob {
        deep: bool,
    },
}

pub struct EntrySelection<'a> {
    /// The folder that the entries' names are relative to.
    pub folder: ClientPath,
    pub shape: SelectionShape,
    pub entries: EntryStream<'a>,
}

/// Resolves a path argument to the entries that it selects: as a folder if the command accepts folders, else as the
/// object of that name, else as a glob.
///
/// # Errors
/// [`NotFoundError`] if nothing matches; the argument is a folder that the command does not accept; or a request fails.
pub async fn select_entries<'a>(
    session: &'a ClientSession,
    place: &ClientPath,
    query: &SelectionQuery,
) -> Result<EntrySelection<'a>> {
    let has_versions = query.list_kind != ListKind::Objects || query.version.is_some();
    ensure!(place.as_remote().is_some() || !has_versions, "{place} is local: it has no versions and no uploads");
    let takes_folders = query.recursive || query.lists_children;
    let selection =
        |folder, shape, entries| EntrySelection { folder, shape, entries: apply_filter(entries, query.filter.clone()) };
    if takes_folders && let Some(entries) = list_if_folder(session, place, query).await? {
        return Ok(selection(place.with_trailing_slash(), SelectionShape::Folder, entries));
    }
    if let Some(entries) = Box::pin(list_if_object(place, query)).await.with_context(|| place.to_string())? {
        return Ok(selection(place.split_parent().0, SelectionShape::SingleObject, entries));
    }
    if let Some(star) = place.path().find('*').filter(|_| !session.options.no_glob && query.version.is_none()) {
        let (folder, pattern) = place.path().split_at(split_folder_and_name(&place.path()[..star]).0.len());
        let folder = place.with_path(folder);
        let glob = PathGlob::new(pattern)?;
        let recursive = query.recursive;
        let browse = query.lists_children;
        let deep = recursive || pattern.contains('/') || pattern.contains("**");
        let matching = list_folder(session, &folder, &SelectionQuery { recursive: deep, ..query.clone() }).try_filter(
            move |entry| {
                future::ready(match entry.kind {
                    ListedEntryKind::Folder => browse && glob.matches_name_or_parent(&entry.name),
                    _ if recursive => glob.matches_name_or_parent(&entry.name),
                    _ => !entry.is_folder_marker() && glob.matches(&entry.name),
                })
            },
        );
        let entries =
            none_if_empty(matching.boxed_local()).await?.context(NotFoundError(format!("nothing matches {place}")))?;
        return Ok(EntrySelection { folder, shape: SelectionShape::Glob { deep }, entries });
    }
    // This also distinguishes a missing bucket from a missing key, which a HEAD response does not.
    if !takes_folders && list_if_folder(session, place, query).await?.is_some() {
        bail!("{place} is a folder; name an object in it, or use --recursive if the command supports it");
    }
    Err(not_found_error(place).into())
}

pub fn not_found_error(place: &ClientPath) -> NotFoundError {
    match place {
        ClientPath::Local(path) if !path.starts_with(['/', '.']) => {
            NotFoundError(format!("{path} does not exist locally, and does not start with s3:// or an alias"))
        }
        _ => NotFoundError(format!("{place} does not exist")),
    }
}

async fn list_if_folder<'a>(
    session: &'a ClientSession,
    place: &ClientPath,
    query: &SelectionQuery,
) -> Result<Option<EntryStream<'a>>> {
    match place.with_trailing_slash() {
        ClientPath::Remote(bucket) if bucket.key.is_empty() => {
            let entries = none_if_empty(list_remote(bucket, query.list_kind, query.recursive)).await?;
            let all_foreign = entries.is_none() && session.names.saw_foreign_name();
            ensure!(!all_foreign, "no name in {place} was encrypted with this --names-key");
            Ok(Some(entries.unwrap_or_else(|| stream::empty().boxed_local())))
        }
        ClientPath::Remote(prefix) => none_if_empty(list_remote(prefix, query.list_kind, query.recursive)).await,
        folder => Ok(folder.local_path().is_dir().then(|| list_local(session, folder, query.clone()))),
    }
}

async fn list_if_object(place: &ClientPath, query: &SelectionQuery) -> Result<Option<EntryStream<'static>>> {
    let name = place.split_parent().1;
    let entry = match place {
        _ if name.is_empty() => return Ok(None),
        ClientPath::Local(path) => match fs::metadata(path) {
            Ok(metadata) if metadata.is_file() => ListedEntry::from_file(name, &metadata)?,
            Ok(metadata) if !metadata.is_dir() => {
                bail!("the source is not a regular file; pipe it to standard input and use - as the source")
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            _ => return Ok(None),
        },
        ClientPath::Remote(object) if query.list_kind == ListKind::Objects => {
            let object = RemoteObject { version: query.version.clone(), ..object.clone() };
            let Some(head) = object.head_if_exists().await? else { return Ok(None) };
            let size = head.size;
            let modified = head.modified;
            let etag = Some(head.etag);
            ListedEntry { size, modified, etag, id: object.version, ..ListedEntry::new(ListedEntryKind::Object, name) }
        }
        ClientPath::Remote(object) => {
            let version = query.version.clone();
            let same_name_entries = list_remote(object.clone(), query.list_kind, false)
                .try_take_while(move |entry| future::ok(entry.name == name))
                .try_filter(move |entry| future::ready(version.is_none() || entry.id == version));
            return none_if_empty(same_name_entries.boxed_local()).await;
        }
    };
    Ok(Some(stream::iter([Ok(entry)]).boxed_local()))
}

/// Reads one entry ahead, and returns `None` if there is none.
pub async fn none_if_empty(mut entries: EntryStream<'_>) -> Result<Option<EntryStream<'_>>> {
    Ok(entries.try_next().await?.map(|first| stream::iter([Ok(first)]).chain(entries).boxed_local()))
}

/// The entries for one name when two folders are compared: in the source only, the target only, or both.
#[derive(Debug)]
pub enum EntryPair {
    SourceOnly(ListedEntry),
    TargetOnly(ListedEntry),
    Both(ListedEntry, ListedEntry),
}

struct JoinSide<'a> {
    entries: stream::Fuse<EntryStream<'a>>,
    next: Option<ListedEntry>,
    /// The name of the entry that was read last, in its stored form (encrypted with `--names-key`), which is the order
    /// of the listing.
    last_stored_name: Option<String>,
}

impl JoinSide<'_> {
    async fn fill_next_if_empty(&mut self, names: &NameCipher) -> Result<()> {
        if self.next.is_none()
            && let Some(entry) = self.entries.try_next().await?
        {
            let stored_name = Some(names.to_stored_name(&entry.name)?);
            ensure!(
                stored_name > self.last_stored_name,
                "the store does not list its keys in order, so folders cannot be compared"
            );
            (self.next, self.last_stored_name) = (Some(entry), stored_name);
        }
        Ok(())
    }
}

/// Joins two listings by name. Ends with an error as soon as either listing fails or is out of order.
pub fn join_listings<'a>(
    source: EntryStream<'a>,
    target: EntryStream<'a>,
    names: &'a NameCipher,
) -> LocalBoxStream<'a, Result<EntryPair>> {
    let sides =
        [source, target].map(|entries| JoinSide { entries: entries.fuse(), next: None, last_stored_name: None });
    let pairs = stream::try_unfold(sides, move |[mut source, mut target]| async move {
        source.fill_next_if_empty(names).await?;
        target.fill_next_if_empty(names).await?;
        let pair =
            match (source.next.is_some(), target.next.is_some(), source.last_stored_name.cmp(&target.last_stored_name))
            {
                (true, true, Ordering::Equal) => {
                    source.next.take().zip(target.next.take()).map(|(source, target)| EntryPair::Both(source, target))
                }
                (true, true, Ordering::Less) | (_, false, _) => source.next.take().map(EntryPair::SourceOnly),
                _ => target.next.take().map(EntryPair::TargetOnly),
            };
        Ok(pair.map(|pair| (pair, [source, target])))
    });
    pairs.boxed_local()
}
