//! Object listings at a mark. Besides the entries returned, a page steps over the keys that were absent at the mark.

use cairn_storage_api::meta::query::ListEntry;

use super::cursor::Cursor;
use crate::error::MetaError;
use crate::list::{Rules, common_prefix, text};
use crate::schema::history::Mark;
use crate::stored::Listed;
use crate::view::View;

/// Returns a page of the keys at `mark` (now, if `None`), and whether there are more.
pub(super) fn objects(
    view: &View<'_>,
    rules: &Rules<'_>,
    mark: Option<Mark>,
) -> Result<(Vec<ListEntry>, bool), MetaError> {
    let mut entries = Vec::new();
    if rules.limit == 0 {
        return Ok((entries, false));
    }
    let mut cursor = Cursor::new(view, (rules.bucket, rules.prefix), rules.from, mark)?;
    while let Some((key, version)) = cursor.step()? {
        let Some(Listed(record)) = version else { continue };
        if entries.len() == rules.limit {
            return Ok((entries, true));
        }
        entries.push(match common_prefix(&key, rules).and_then(|length| key.get(..length)) {
            Some(prefix) => {
                cursor.skip_prefix(prefix);
                ListEntry::CommonPrefix(text(prefix, prefix)?)
            }
            None => ListEntry::Key(text(&key, &key)?, record),
        });
    }
    Ok((entries, false))
}
