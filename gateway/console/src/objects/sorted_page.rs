//! Lists one page of a folder. S3 lists only by key and prefix, so searching and sorting scan the whole folder, and
//! are refused for a large one.

use std::cmp::Ordering;

use cairn_gateway_console_calls::listing::{ListedObject, ListedObjectsPage, ListingDepth, list_objects_page};
use cairn_gateway_protocol::error::S3Error;

use super::query::{FolderQuery, SortColumn, SortOrder};
use crate::ConsoleRequest;

pub(super) const MAX_SCANNED_ENTRIES: usize = 10_000;
const ENTRIES_PER_LISTING: usize = 1_000;

pub(super) struct FolderPage {
    pub listing: ListedObjectsPage,
    /// Whether the search text was used as a prefix, because the folder is too large to scan.
    pub is_search_by_prefix: bool,
    /// Whether the requested order was ignored, because there are too many entries.
    pub is_unsorted: bool,
}

pub(super) async fn list_folder_page(
    request: &ConsoleRequest,
    query: FolderQuery<'_>,
    page_len: usize,
) -> Result<FolderPage, S3Error> {
    let mut query = query;
    let mut is_search_by_prefix = false;
    if query.search.trim_end_matches('/').contains('/') {
        // No name contains a slash, so this is the start of a path.
        query = FolderQuery { prefix: query.search, search: "", ..query };
    } else if !query.search.is_empty() {
        if let Some(listing) = scan_for_page(request, query, page_len).await? {
            return Ok(FolderPage { listing, is_search_by_prefix, is_unsorted: false });
        }
        query = FolderQuery { prefix: query.search, search: "", ..query };
        is_search_by_prefix = true;
    }
    let needs_sorting = query.order != SortOrder::default();
    if needs_sorting && let Some(listing) = scan_for_page(request, query, page_len).await? {
        return Ok(FolderPage { listing, is_search_by_prefix, is_unsorted: false });
    }
    // The folder may have outgrown the scan since the previous page.
    let token = if SortPosition::parse(query.after).is_some() { "" } else { query.after };
    let listing = list_in_key_order(request, query, token, page_len).await?;
    Ok(FolderPage { listing, is_search_by_prefix, is_unsorted: needs_sorting })
}

async fn list_in_key_order(
    request: &ConsoleRequest,
    FolderQuery { location, prefix, .. }: FolderQuery<'_>,
    token: &str,
    max_keys: usize,
) -> Result<ListedObjectsPage, S3Error> {
    let prefix = [location.folder, prefix].concat();
    list_objects_page(request, location.bucket, &prefix, token, max_keys, ListingDepth::OneLevel).await
}

/// Returns `None` if there are more than [`MAX_SCANNED_ENTRIES`].
async fn scan_for_page(
    request: &ConsoleRequest,
    query: FolderQuery<'_>,
    page_len: usize,
) -> Result<Option<ListedObjectsPage>, S3Error> {
    let mut selector = PageSelector::new(query, page_len);
    let mut token = String::new();
    for _ in 0..MAX_SCANNED_ENTRIES / ENTRIES_PER_LISTING {
        let ListedObjectsPage { folders, objects, next } =
            list_in_key_order(request, query, &token, ENTRIES_PER_LISTING).await?;
        selector.add(folders, objects);
        if next.is_empty() {
            return Ok(Some(selector.into_page()));
        }
        token = next;
    }
    Ok(None)
}

/// The place of an entry in a sorted folder.
struct SortPosition {
    /// The object's value in the sorted column, as text that sorts alike. `None` for a folder.
    value: Option<String>,
    key: String,
}

impl SortPosition {
    fn of_object(object: &ListedObject, column: SortColumn) -> Self {
        let value = match column {
            SortColumn::Name => String::new(),
            SortColumn::Size => format!("{:020}", object.size),
            SortColumn::Modified => object.modified.clone(),
        };
        Self { value: Some(value), key: object.key.clone() }
    }

    /// Unlike a continuation token, the result contains a space.
    fn encode(&self) -> String {
        match &self.value {
            None => format!("folder {}", self.key),
            Some(value) => format!("object {value} {}", self.key),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        match text.split_once(' ')? {
            ("folder", key) => Some(Self { value: None, key: key.to_owned() }),
            ("object", rest) => {
                rest.split_once(' ').map(|(value, key)| Self { value: Some(value.to_owned()), key: key.to_owned() })
            }
            _ => None,
        }
    }

    /// Folders come first. They have no size or time, so only the column of names can reverse them.
    fn compare(&self, other: &Self, order: SortOrder) -> Ordering {
        let is_reversed = order.is_descending && (self.value.is_some() || order.column == SortColumn::Name);
        let ascending = (&self.value, &self.key).cmp(&(&other.value, &other.key));
        self.value.is_some().cmp(&other.value.is_some()).then(if is_reversed { ascending.reverse() } else { ascending })
    }
}

/// Keeps the entries of one page while a folder is scanned, so that memory does not grow with the folder.
struct PageSelector<'a> {
    query: FolderQuery<'a>,
    page_len: usize,
    /// Up to one more than a page, in order. A folder has no object.
    entries: Vec<(SortPosition, Option<ListedObject>)>,
}

impl<'a> PageSelector<'a> {
    fn new(query: FolderQuery<'a>, page_len: usize) -> Self {
        Self { query, page_len, entries: Vec::new() }
    }

    fn add(&mut self, folders: Vec<String>, objects: Vec<ListedObject>) {
        let FolderQuery { location, search, order, after, .. } = self.query;
        let search = search.to_lowercase();
        let after = SortPosition::parse(after);
        let folders = folders.into_iter().map(|key| (SortPosition { value: None, key }, None));
        let objects = objects.into_iter().map(|object| (SortPosition::of_object(&object, order.column), Some(object)));
        self.entries.extend(folders.chain(objects).filter(|(position, _)| {
            let name = position.key.strip_prefix(location.folder).unwrap_or(&position.key);
            name.to_lowercase().contains(&search)
                && after.as_ref().is_none_or(|after| position.compare(after, order).is_gt())
        }));
        self.entries.sort_by(|(left, _), (right, _)| left.compare(right, order));
        self.entries.truncate(self.page_len + 1);
    }

    fn into_page(mut self) -> ListedObjectsPage {
        let has_more = self.entries.len() > self.page_len;
        self.entries.truncate(self.page_len);
        let next = self.entries.last().filter(|_| has_more).map(|(position, _)| position.encode()).unwrap_or_default();
        let mut page = ListedObjectsPage { folders: Vec::new(), objects: Vec::new(), next };
        for (position, object) in self.entries {
            match object {
                Some(object) => page.objects.push(object),
                None => page.folders.push(position.key),
            }
        }
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::entries::FolderLocation;

    /// Returns the names on all pages of `page_len` entries, scanning the folder in two listings for each.
    fn names_on_all_pages(search: &str, order: SortOrder, page_len: usize) -> String {
        let object = |(name, size, year): (&str, u64, &str)| ListedObject {
            key: format!("docs/{name}"),
            size,
            etag: String::new(),
            modified: format!("{year}-01-01T00:00:00.000Z"),
        };
        let location = FolderLocation { bucket: "bucket", folder: "docs/", view: "" };
        let mut names = Vec::new();
        let mut after = String::new();
        loop {
            let mut selector =
                PageSelector::new(FolderQuery { location, prefix: "", search, order, after: &after }, page_len);
            selector.add(vec!["docs/b/".to_owned()], [("a 1", 9, "2026"), ("c", 10, "2024")].map(object).into());
            selector.add(vec!["docs/e/".to_owned()], [("dA", 9, "2025")].map(object).into());
            let page = selector.into_page();
            names.extend(page.folders.into_iter().chain(page.objects.into_iter().map(|object| object.key)));
            if page.next.is_empty() {
                return names.join(",").replace("docs/", "");
            }
            after = page.next;
        }
    }

    #[test]
    fn pages_of_any_length_show_each_match_once_and_in_order() {
        for (search, column, is_descending, expected) in [
            ("", SortColumn::Name, true, "e/,b/,dA,c,a 1"),
            ("", SortColumn::Size, false, "b/,e/,a 1,dA,c"),
            ("", SortColumn::Size, true, "b/,e/,c,dA,a 1"),
            ("", SortColumn::Modified, true, "b/,e/,a 1,dA,c"),
            ("A", SortColumn::Name, false, "a 1,dA"),
            ("docs", SortColumn::Name, false, ""),
        ] {
            for page_len in 1..=6 {
                assert_eq!(names_on_all_pages(search, SortOrder { column, is_descending }, page_len), expected);
            }
        }
    }
}
