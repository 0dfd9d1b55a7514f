//! `ls`, `stat`, `du`, `find` and `tree`. They print while they list, without holding the listing in memory.

use std::io::IsTerminal;
use std::time::SystemTime;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, future};
use serde_json::{Value, json};

use crate::arguments::{DuArgs, FindArgs, LsArgs, StatArgs, TreeArgs};
use crate::entry::{ListedEntry, ListedEntryKind};
use crate::filter::{NameFilter, is_within_bounds};
use crate::listing::{EntrySelection, EntryStream, SelectionQuery, list_folder, select_entries};
use crate::output::{format_size, format_time};
use crate::place::ClientPath;
use crate::s3::{ListKind, SdkStore};
use crate::session::ClientSession;

fn entry_to_json(folder: &ClientPath, entry: &ListedEntry) -> Value {
    let mut json = json!({ "type": entry.kind, "name": entry.name, "path": folder.join(&entry.name).to_string() });
    if entry.kind != ListedEntryKind::Folder {
        json["size"] = entry.size.into();
        json["modified"] = format_time(entry.modified).into();
        json["etag"] = folder.as_remote().and(entry.etag.as_deref()).map(|etag| etag.trim_matches('"')).into();
    }
    if let Some(id) = &entry.id {
        json["id"] = id.as_str().into();
        json["latest"] = entry.latest.into();
    }
    json
}

pub async fn run_ls(session: &ClientSession, args: LsArgs) -> Result<()> {
    let place = session.resolve_path_or_store(&args.path).await?;
    if let Some(store_root) = place.as_remote().filter(|object| object.bucket.is_empty()) {
        anyhow::ensure!(!args.recursive, "--recursive requires a bucket name");
        return print_buckets(session, &store_root.store).await;
    }
    let query = SelectionQuery {
        recursive: args.recursive,
        lists_children: true,
        list_kind: ListKind::from(&args.listing_kind),
        ..SelectionQuery::default()
    };
    let EntrySelection { folder, mut entries, .. } = select_entries(session, &place, &query).await?;
    while let Some(entry) = entries.try_next().await? {
        let (time, size_label) = match entry.kind {
            ListedEntryKind::Folder => (String::new(), "DIR".to_owned()),
            ListedEntryKind::Object => (format_time(entry.modified), format_size(entry.size)),
            ListedEntryKind::DeleteMarker => (format_time(entry.modified), "DELETED".to_owned()),
            ListedEntryKind::Upload => (format_time(entry.modified), "UPLOAD".to_owned()),
        };
        let id = entry.id.as_ref().map(|id| format!("{id}  ")).unwrap_or_default();
        let name = if entry.name.is_empty() { "./" } else { &entry.name };
        session.out.print_result(&format!("{time:<20} {size_label:>10}  {id}{name}"), &entry_to_json(&folder, &entry));
    }
    Ok(())
}

async fn print_buckets(session: &ClientSession, store: &SdkStore) -> Result<()> {
    let mut token = None;
    loop {
        let (buckets, next) = store.list_buckets_page(token).await?;
        for (name, created) in buckets {
            let created = format_time(created);
            session.out.print_result(
                &format!("{created}  {name}/"),
                &json!({ "type": "bucket", "name": name, "created": created }),
            );
        }
        let Some(next) = next else { return Ok(()) };
        token = Some(next);
    }
}

pub async fn run_stat(session: &ClientSession, args: StatArgs) -> Result<()> {
    let argument = session.resolve_remote(&args.path).await?;
    if argument.key.is_empty() {
        let versioning = argument.fetch_versioning().await.context(args.path)?;
        print_stat_fields(
            session,
            &json!({ "path": argument.to_string(), "endpoint": argument.store.endpoint, "versioning": versioning }),
        );
        return Ok(());
    }
    let query = SelectionQuery { version: args.version_id, ..SelectionQuery::default() };
    let EntrySelection { folder, mut entries, .. } =
        select_entries(session, &ClientPath::Remote(argument.clone()), &query).await?;
    while let Some(entry) = entries.try_next().await? {
        let object = entry.to_object_in(&argument.with_key(folder.path()));
        let head = object.head().await.with_context(|| object.to_string())?;
        let mut json = json!(object.fetch_attributes(&head).await?);
        json["path"] = object.to_string().into();
        json["size"] = head.size.into();
        json["modified"] = format_time(head.modified).into();
        json["etag"] = head.etag.trim_matches('"').into();
        json["version_id"] = head.version.into();
        json["checksum"] = json!(head.checksum);
        print_stat_fields(session, &json);
    }
    Ok(())
}

/// Prints the path, followed by a line for each other field that has a value.
fn print_stat_fields(session: &ClientSession, json: &Value) {
    let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
    session.out.print_result(&text(&json["path"]), json);
    let line = |name: &str, value: &Value| session.out.print_result(&format!("  {name:<26} {}", text(value)), value);
    for (name, value) in json.as_object().filter(|_| !session.options.json).into_iter().flatten() {
        match value {
            Value::Object(fields) => fields.iter().for_each(|(field, value)| line(&format!("{name}.{field}"), value)),
            _ if value.is_null() || name == "path" => {}
            _ => line(name, value),
        }
    }
}

pub async fn run_du(session: &ClientSession, args: DuArgs) -> Result<()> {
    let place = session.resolve_path_or_store(&args.path).await?;
    let Some(store_root) = place.as_remote().filter(|object| object.bucket.is_empty()) else {
        return print_usage(session, &place, &args.path, &args).await;
    };
    if !args.versions {
        session.out.add_exit_note("Earlier versions are not counted. To count them, add --versions.");
    }
    let mut token = None;
    loop {
        let (buckets, next) = store_root.store.list_buckets_page(token).await?;
        for (bucket, _) in buckets {
            let separator = if args.path.ends_with('/') { "" } else { "/" };
            let path = format!("{}{separator}{bucket}", args.path);
            let usage = async { print_usage(session, &session.resolve_path(&path).await?, &path, &args).await };
            if let Err(error) = usage.await {
                session.out.print_error_and_set_status(&error);
            }
        }
        let Some(next) = next else { return Ok(()) };
        token = Some(next);
    }
}

/// Prints the totals of `place`, under the name `label`, and those of its folders.
async fn print_usage(session: &ClientSession, place: &ClientPath, label: &str, args: &DuArgs) -> Result<()> {
    let list_kind = if args.versions { ListKind::Versions } else { ListKind::Objects };
    let query = SelectionQuery {
        recursive: true,
        list_kind,
        filter: NameFilter::new(&args.patterns)?,
        ..SelectionQuery::default()
    };
    let EntrySelection { folder, mut entries, .. } = select_entries(session, place, &query).await?;
    let print = |(name, objects, bytes): (String, u64, u64)| {
        let path = if name.is_empty() { label.to_owned() } else { folder.join(&name).to_string() };
        let text = format!("{:>10} {objects:>9} objects  {path}", format_size(bytes));
        session.out.print_result(&text, &json!({ "path": path, "objects": objects, "size": bytes }));
    };
    // Running totals of the folders that contain the last entry. A listing returns a folder's entries consecutively.
    let mut open_folders = vec![(String::new(), 0, 0_u64)];
    while let Some(entry) = entries.try_next().await? {
        while let Some(sum) = open_folders.pop_if(|(name, ..)| !entry.name.starts_with(name.as_str())) {
            print(sum);
        }
        let entered_folders = entry.name.match_indices('/').take(args.depth).skip(open_folders.len() - 1);
        open_folders.extend(entered_folders.map(|(slash, _)| (entry.name[..=slash].to_owned(), 0, 0)));
        for (_, objects, bytes) in &mut open_folders {
            *objects += u64::from(entry.kind == ListedEntryKind::Object);
            *bytes = bytes.saturating_add(entry.size);
        }
    }
    open_folders.into_iter().rev().for_each(print);
    Ok(())
}

pub async fn run_find(session: &ClientSession, args: FindArgs) -> Result<()> {
    let query =
        SelectionQuery { recursive: true, filter: NameFilter::new(&args.patterns)?, ..SelectionQuery::default() };
    let EntrySelection { folder, mut entries, .. } =
        select_entries(session, &session.resolve_path(&args.path).await?, &query).await?;
    let now = SystemTime::now();
    let prints_raw = args.print0 && !std::io::stdout().is_terminal();
    while let Some(entry) = entries.try_next().await? {
        let path = folder.join(&entry.name).to_string();
        match is_within_bounds(&args.bounds, &entry, now) {
            false => {}
            true if !prints_raw => session.out.print_result(&path, &entry_to_json(&folder, &entry)),
            // A path with a NUL would be read as two paths, the second chosen by whoever wrote the object key.
            true if path.contains('\0') => session
                .out
                .print_error_and_set_status(&anyhow::anyhow!("{path} has a NUL character in its name; use --json")),
            true => session.out.write_to_stdout((path + "\0").as_bytes()),
        }
    }
    Ok(())
}

/// A folder that `tree` is printing. It is read one entry ahead, because the last entry gets a different branch.
struct TreeLevel<'a> {
    folder: ClientPath,
    entries: EntryStream<'a>,
    next: Option<ListedEntry>,
    indent: String,
}

impl<'a> TreeLevel<'a> {
    async fn new(folder: ClientPath, entries: EntryStream<'a>, indent: String, only_folders: bool) -> Result<Self> {
        let is_shown = move |entry: &ListedEntry| {
            !entry.name.is_empty() && (entry.kind == ListedEntryKind::Folder || !only_folders)
        };
        let mut entries = entries.try_filter(move |entry| future::ready(is_shown(entry))).boxed_local();
        Ok(Self { next: entries.try_next().await?, folder, entries, indent })
    }
}

pub async fn run_tree(session: &ClientSession, args: TreeArgs) -> Result<()> {
    let query = SelectionQuery { lists_children: true, ..SelectionQuery::default() };
    let EntrySelection { folder, entries, .. } =
        select_entries(session, &session.resolve_path(&args.path).await?, &query).await?;
    let mut levels = vec![TreeLevel::new(folder.clone(), entries, String::new(), args.folders).await?];
    session.out.print_result(
        &folder.to_string(),
        &entry_to_json(&folder, &ListedEntry::new(ListedEntryKind::Folder, String::new())),
    );
    while let Some(mut level) = levels.pop() {
        let Some(entry) = level.next.take() else { continue };
        level.next = level.entries.try_next().await?;
        let (branch, child_indent) =
            if level.next.is_some() { ("├── ", "│   ") } else { ("└── ", "    ") };
        session
            .out
            .print_result(&format!("{}{branch}{}", level.indent, entry.name), &entry_to_json(&level.folder, &entry));
        let subfolder = level.folder.join(&entry.name);
        let indent = format!("{}{child_indent}", level.indent);
        levels.push(level);
        if entry.kind == ListedEntryKind::Folder && args.depth.is_none_or(|depth| levels.len() < depth) {
            let entries = list_folder(session, &subfolder, &query);
            levels.push(TreeLevel::new(subfolder, entries, indent, args.folders).await?);
        }
    }
    Ok(())
}
