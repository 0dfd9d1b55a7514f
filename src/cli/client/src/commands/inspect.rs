//! `ls`, `stat`, `du`, `find` and `tree`. They print while they list, without holding the listing in memory.

use std::io::IsTerminal;
use std::time::SystemTime;

use anyhow::{Context, Result};
use cairn_cli_client_arguments::{Du, Find, Ls, Stat, Tree};
use futures::{StreamExt, TryStreamExt, future};
use serde_json::{Value, json};

use crate::entry::{Entry, Kind};
use crate::filter::{Filter, is_within};
use crate::listing::{Entries, Query, Selection, list, select};
use crate::output::{date, size};
use crate::place::Place;
use crate::s3::{Listed, Store};
use crate::session::Session;

fn describe(folder: &Place, entry: &Entry) -> Value {
    let mut json = json!({ "type": entry.kind, "name": entry.name, "path": folder.join(&entry.name).to_string() });
    if entry.kind != Kind::Folder {
        json["size"] = entry.size.into();
        json["modified"] = date(entry.modified).into();
        json["etag"] = folder.remote().and(entry.etag.as_deref()).map(|etag| etag.trim_matches('"')).into();
    }
    if let Some(id) = &entry.id {
        json["id"] = id.as_str().into();
        json["latest"] = entry.latest.into();
    }
    json
}

pub async fn ls(session: &Session, args: Ls) -> Result<()> {
    let place = session.place_or_store(&args.path).await?;
    if let Some(top) = place.remote().filter(|object| object.bucket.is_empty()) {
        anyhow::ensure!(!args.recursive, "--recursive requires a bucket name");
        return buckets(session, &top.store).await;
    }
    let query = Query { deep: args.recursive, browse: true, listed: Listed::from(&args.which), ..Query::default() };
    let Selection { folder, mut entries, .. } = select(session, &place, &query).await?;
    while let Some(entry) = entries.try_next().await? {
        let (time, what) = match entry.kind {
            Kind::Folder => (String::new(), "DIR".to_owned()),
            Kind::Object => (date(entry.modified), size(entry.size)),
            Kind::DeleteMarker => (date(entry.modified), "DELETED".to_owned()),
            Kind::Upload => (date(entry.modified), "UPLOAD".to_owned()),
        };
        let id = entry.id.as_ref().map(|id| format!("{id}  ")).unwrap_or_default();
        let name = if entry.name.is_empty() { "./" } else { &entry.name };
        session.out.line(&format!("{time:<20} {what:>10}  {id}{name}"), &describe(&folder, &entry));
    }
    Ok(())
}

async fn buckets(session: &Session, store: &Store) -> Result<()> {
    let mut token = None;
    loop {
        let (buckets, next) = store.buckets(token).await?;
        for (name, created) in buckets {
            let created = date(created);
            session
                .out
                .line(&format!("{created}  {name}/"), &json!({ "type": "bucket", "name": name, "created": created }));
        }
        let Some(next) = next else { return Ok(()) };
        token = Some(next);
    }
}

pub async fn stat(session: &Session, args: Stat) -> Result<()> {
    let named = session.remote(&args.path).await?;
    if named.key.is_empty() {
        let versioning = named.versioning().await.context(args.path)?;
        show(
            session,
            &json!({ "path": named.to_string(), "endpoint": named.store.endpoint, "versioning": versioning }),
        );
        return Ok(());
    }
    let query = Query { version: args.version_id, ..Query::default() };
    let Selection { folder, mut entries, .. } = select(session, &Place::Remote(named.clone()), &query).await?;
    while let Some(entry) = entries.try_next().await? {
        let object = entry.object(&named.with_key(folder.path()));
        let head = object.head().await.with_context(|| object.to_string())?;
        let mut json = json!(object.attributes(&head).await?);
        json["path"] = object.to_string().into();
        json["size"] = head.size.into();
        json["modified"] = date(head.modified).into();
        json["etag"] = head.etag.trim_matches('"').into();
        json["version_id"] = head.version.into();
        json["checksum"] = json!(head.checksum);
        show(session, &json);
    }
    Ok(())
}

/// Prints the path, followed by a line for each other field that has a value.
fn show(session: &Session, json: &Value) {
    let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
    session.out.line(&text(&json["path"]), json);
    let line = |name: &str, value: &Value| session.out.line(&format!("  {name:<26} {}", text(value)), value);
    for (name, value) in json.as_object().filter(|_| !session.options.json).into_iter().flatten() {
        match value {
            Value::Object(fields) => fields.iter().for_each(|(field, value)| line(&format!("{name}.{field}"), value)),
            _ if value.is_null() || name == "path" => {}
            _ => line(name, value),
        }
    }
}

pub async fn du(session: &Session, args: Du) -> Result<()> {
    let listed = if args.versions { Listed::Versions } else { Listed::Objects };
    let query = Query { deep: true, listed, filter: Filter::new(&args.patterns)?, ..Query::default() };
    let Selection { folder, mut entries, .. } = select(session, &session.place(&args.path).await?, &query).await?;
    let print = |(name, objects, bytes): (String, u64, u64)| {
        let path = if name.is_empty() { args.path.clone() } else { folder.join(&name).to_string() };
        let text = format!("{:>10} {objects:>9} objects  {path}", size(bytes));
        session.out.line(&text, &json!({ "path": path, "objects": objects, "size": bytes }));
    };
    // Running totals of the folders that contain the last entry. A listing returns a folder's entries consecutively.
    let mut open = vec![(String::new(), 0, 0_u64)];
    while let Some(entry) = entries.try_next().await? {
        while let Some(sum) = open.pop_if(|(name, ..)| !entry.name.starts_with(name.as_str())) {
            print(sum);
        }
        let entered = entry.name.match_indices('/').take(args.depth).skip(open.len() - 1);
        open.extend(entered.map(|(slash, _)| (entry.name[..=slash].to_owned(), 0, 0)));
        for (_, objects, bytes) in &mut open {
            *objects += u64::from(entry.kind == Kind::Object);
            *bytes = bytes.saturating_add(entry.size);
        }
    }
    open.into_iter().rev().for_each(print);
    Ok(())
}

pub async fn find(session: &Session, args: Find) -> Result<()> {
    let query = Query { deep: true, filter: Filter::new(&args.patterns)?, ..Query::default() };
    let Selection { folder, mut entries, .. } = select(session, &session.place(&args.path).await?, &query).await?;
    let (now, exact) = (SystemTime::now(), args.print0 && !std::io::stdout().is_terminal());
    while let Some(entry) = entries.try_next().await? {
        let path = folder.join(&entry.name).to_string();
        match is_within(&args.bounds, &entry, now) {
            false => {}
            true if !exact => session.out.line(&path, &describe(&folder, &entry)),
            // A path with a NUL would be read as two paths, the second chosen by whoever wrote the object key.
            true if path.contains('\0') => session.out.fail(&anyhow::anyhow!("{path} has a zero byte; use --json")),
            true => session.out.bytes((path + "\0").as_bytes()),
        }
    }
    Ok(())
}

/// A folder that `tree` is printing. It is read one entry ahead, because the last entry gets a different branch.
struct Level<'a> {
    folder: Place,
    entries: Entries<'a>,
    next: Option<Entry>,
    indent: String,
}

impl<'a> Level<'a> {
    async fn new(folder: Place, entries: Entries<'a>, indent: String, only_folders: bool) -> Result<Self> {
        let shown = move |entry: &Entry| !entry.name.is_empty() && (entry.kind == Kind::Folder || !only_folders);
        let mut entries = entries.try_filter(move |entry| future::ready(shown(entry))).boxed_local();
        Ok(Self { next: entries.try_next().await?, folder, entries, indent })
    }
}

pub async fn tree(session: &Session, args: Tree) -> Result<()> {
    let query = Query { browse: true, ..Query::default() };
    let Selection { folder, entries, .. } = select(session, &session.place(&args.path).await?, &query).await?;
    let mut levels = vec![Level::new(folder.clone(), entries, String::new(), args.folders).await?];
    session.out.line(&folder.to_string(), &describe(&folder, &Entry::new(Kind::Folder, String::new())));
    while let Some(mut level) = levels.pop() {
        let Some(entry) = level.next.take() else { continue };
        level.next = level.entries.try_next().await?;
        let (branch, below) = if level.next.is_some() { ("├── ", "│   ") } else { ("└── ", "    ") };
        session.out.line(&format!("{}{branch}{}", level.indent, entry.name), &describe(&level.folder, &entry));
        let (inner, indent) = (level.folder.join(&entry.name), format!("{}{below}", level.indent));
        levels.push(level);
        if entry.kind == Kind::Folder && args.depth.is_none_or(|depth| levels.len() < depth) {
            let entries = list(session, &inner, &query);
            levels.push(Level::new(inner, entries, indent, args.folders).await?);
        }
    }
    Ok(())
}
