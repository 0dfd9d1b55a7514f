//! The keys that a comparison or a restore covers. As in `cairn rm -r`, a path names a folder or one object, so `user1`
//! never covers `user10/`.

use cairn_gateway_admin_types::history::HistoryRestoreRequest;
use cairn_gateway_console_calls::listing::{ListingDepth, list_objects_page};
use cairn_gateway_protocol::bucket_name::history_view_name;
use cairn_gateway_protocol::error::{Code, S3Error};

use super::mode::RestoreMode;
use crate::language::{t, tf};
use crate::{ConsoleRequest, console_url};

pub(super) struct RestoreScope {
    /// An object key if `is_exact`; otherwise empty, or a prefix that ends with a slash.
    pub path: String,
    pub is_exact: bool,
}

impl RestoreScope {
    /// Reads the scope from a URL built by [`Self::changes_url`].
    ///
    /// # Errors
    /// `InvalidArgument` if the URL has a bare prefix.
    pub fn from_query(request: &ConsoleRequest) -> Result<Self, S3Error> {
        let path = request.query_param_or_empty("prefix");
        let is_exact = !request.query_param_or_empty("exact").is_empty();
        if is_exact || path.is_empty() || path.ends_with('/') {
            return Ok(Self { path: path.to_owned(), is_exact });
        }
        Err(S3Error::with_message(Code::InvalidArgument, t("A folder's name must end with a slash.")))
    }

    /// Resolves a typed path against the bucket now and at `point`. Returns `None` if it is both an object and a folder.
    pub async fn resolve_unless_ambiguous(
        request: &ConsoleRequest,
        bucket: &str,
        point: &str,
    ) -> Result<Option<Self>, S3Error> {
        if let Ok(scope) = Self::from_query(request) {
            return Ok(Some(scope));
        }
        let [folder, object] = Self::candidates_for_path(request.query_param_or_empty("prefix"));
        let mut is_folder = false;
        let mut is_object = false;
        for bucket in [bucket.to_owned(), history_view_name(bucket, point)] {
            is_folder |= !list_objects_page(request, &bucket, &folder.path, "", 1, ListingDepth::Recursive)
                .await?
                .objects
                .is_empty();
            is_object |= match list_objects_page(request, &bucket, &object.path, "", 1, ListingDepth::Recursive).await {
                // A policy may allow listing only inside the folder.
                Err(error) if error.code == Code::AccessDenied => false,
                page => page?.objects.iter().any(|first| first.key == object.path),
            };
        }
        Ok(if is_object { (!is_folder).then_some(object) } else { Some(folder) })
    }

    /// Returns the folder and the object that a path without a trailing slash can name.
    pub fn candidates_for_path(path: &str) -> [Self; 2] {
        [Self { path: format!("{path}/"), is_exact: false }, Self { path: path.to_owned(), is_exact: true }]
    }

    /// Returns the URL of the changes in this scope since `point`.
    pub fn changes_url(&self, bucket: &str, point: &str) -> String {
        self.changes_url_with(bucket, &[("from", point)])
    }

    pub fn changes_url_with(&self, bucket: &str, extra_params: &[(&str, &str)]) -> String {
        let scope_params =
            [("bucket", bucket), ("prefix", self.path.as_str()), ("exact", if self.is_exact { "1" } else { "" })];
        console_url("history", &[&scope_params[..], extra_params].concat())
    }

    pub fn label(&self) -> String {
        match self.path.as_str() {
            path if self.is_exact => tf("Only the object “{path}”", &[("path", &path)]),
            "" => t("The whole bucket").to_owned(),
            path => tf("Everything in the folder “{path}”", &[("path", &path)]),
        }
    }

    /// Builds the request for the next step of the posted restore.
    pub fn restore_request(&self, request: &ConsoleRequest, mode: RestoreMode, dry_run: bool) -> HistoryRestoreRequest {
        let to = request.query_param_or_empty("from").to_owned();
        let cursor = request.form.get("cursor").map(str::to_owned);
        HistoryRestoreRequest {
            to,
            prefix: self.path.clone(),
            exact: self.is_exact,
            missing_only: mode == RestoreMode::MissingOnly,
            dry_run,
            no_undo: false,
            cursor,
        }
    }
}
