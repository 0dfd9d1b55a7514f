//! The query parameters of the object browser: which entries of a folder it shows, and in which order.

use super::entries::FolderLocation;
use crate::language::t;
use crate::{ConsoleRequest, console_url};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum SortColumn {
    #[default]
    Name,
    Size,
    Modified,
}

impl SortColumn {
    pub const ALL: [Self; 3] = [Self::Name, Self::Size, Self::Modified];

    fn param_value(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Size => "size",
            Self::Modified => "modified",
        }
    }

    pub fn label(self) -> &'static str {
        match self {
            Self::Name => t("Name"),
            Self::Size => t("Size"),
            Self::Modified => t("Last modified"),
        }
    }
}

/// The default is the order of S3's listings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SortOrder {
    pub column: SortColumn,
    pub is_descending: bool,
}

impl SortOrder {
    pub fn query_params(self) -> [(&'static str, &'static str); 2] {
        [("sort", self.column.param_value()), ("order", if self.is_descending { "desc" } else { "asc" })]
    }
}

#[derive(Clone, Copy)]
pub(super) struct FolderQuery<'a> {
    pub location: FolderLocation<'a>,
    /// The text that names must start with.
    pub prefix: &'a str,
    /// The text that names must contain, in any case.
    pub search: &'a str,
    pub order: SortOrder,
    /// The end of the previous page.
    pub after: &'a str,
}

impl<'a> FolderQuery<'a> {
    pub fn from_request(request: &'a ConsoleRequest, bucket: &'a str, folder: &'a str) -> Self {
        let param = |name| request.query_param_or_empty(name);
        let view = if param("view") == "grid" { "grid" } else { "" };
        let column = SortColumn::ALL.into_iter().find(|column| column.param_value() == param("sort"));
        let prefix = param("filter");
        Self {
            location: FolderLocation { bucket, folder, view },
            prefix,
            // The page has one field for both.
            search: if prefix.is_empty() { param("search") } else { "" },
            order: SortOrder { column: column.unwrap_or_default(), is_descending: param("order") == "desc" },
            after: param("after"),
        }
    }

    pub fn with_view(self, view: &'a str) -> Self {
        Self { location: FolderLocation { view, ..self.location }, ..self }
    }

    pub fn in_key_order(self) -> Self {
        Self { order: SortOrder::default(), ..self }
    }

    /// Returns the query after a click on a column's heading. Sizes and times start with the largest.
    pub fn sorted_by(self, column: SortColumn) -> Self {
        let is_descending =
            if column == self.order.column { !self.order.is_descending } else { column != SortColumn::Name };
        Self { order: SortOrder { column, is_descending }, ..self }
    }

    /// Returns the URL of the page that follows the position `after`, or of the first page if that is empty.
    pub fn page_url(self, after: &str) -> String {
        let FolderLocation { bucket, folder, view } = self.location;
        let mut params =
            vec![("bucket", bucket), ("folder", folder), ("filter", self.prefix), ("view", view), ("after", after)];
        if !self.search.is_empty() {
            params.push(("search", self.search));
        }
        if self.order != SortOrder::default() {
            params.extend(self.order.query_params());
        }
        console_url("objects", &params)
    }
}
