//! The selection of objects and folders to download, delete, copy or move, and its size.

use std::time::Duration;

use cairn_gateway_console_calls::call::S3Call;
use cairn_gateway_console_calls::listing::{ListedObject, ListingDepth, list_objects_page, percent_decode};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::RequestedVersion;
use http::Method;
use maud::{Markup, html};

use super::form::{self, hidden_input, posted_total_plus};
use super::formatting::format_size;
use super::language::{t, tf, tn};
use super::{ConsolePage, ConsoleRequest, FormOutcome, console_url, param_values};
use crate::language::format_number;

/// Counting stops after this many objects; the page then shows a lower bound.
const MAX_COUNTED_OBJECTS: usize = 10_000;

/// How many selected names are shown, and (below) how many can be selected (the limit of one DeleteObjects request).
const MAX_SHOWN_NAMES: usize = 10;
pub(crate) const MAX_SELECTED: usize = 1_000;

/// How long one request works before it returns a progress page.
pub(crate) const BATCH_DURATION: Duration = Duration::from_secs(3);

pub(crate) struct ObjectSelection {
    pub bucket: String,
    /// The folder in which the selection was made.
    pub folder: String,
    pub keys: Vec<String>,
    pub prefixes: Vec<String>,
    /// The view of the folder to return to.
    pub view: String,
}

impl ObjectSelection {
    /// Parses the selection from the posted form.
    ///
    /// # Errors
    /// `InvalidArgument` if the bucket or a name is empty, or if nothing or too much is selected.
    pub fn from_form(request: &ConsoleRequest) -> Result<Self, S3Error> {
        let [keys, prefixes] =
            ["key", "prefix"].map(|name| param_values(&request.form, name).map(percent_decode).collect());
        let [bucket, view] = ["bucket", "view"].map(|name| request.form_field_or_empty(name).to_owned());
        let selection =
            Self { bucket, folder: percent_decode(request.form_field_or_empty("folder")), keys, prefixes, view };
        let names = selection.prefixes_and_keys();
        if selection.bucket.is_empty() || !(1..=MAX_SELECTED).contains(&names.len()) || names.contains(&"") {
            return Err(S3Error::with_message(Code::InvalidArgument, t("Nothing is selected.")));
        }
        // Without its slash, the folder `user1` would include `user10/`.
        if let Some(prefix) = selection.prefixes.iter().find(|prefix| !prefix.ends_with('/')) {
            return Err(S3Error::with_message(Code::InvalidArgument, t("A folder's name must end with a slash."))
                .with_detail("Prefix", prefix));
        }
        Ok(selection)
    }

    pub fn prefixes_and_keys(&self) -> Vec<&str> {
        self.prefixes.iter().chain(&self.keys).map(String::as_str).collect()
    }

    /// Renders the selection as hidden fields. Keys are percent-encoded, because browsers normalize line endings.
    pub fn hidden_fields(&self) -> Markup {
        html! {
            (hidden_input("bucket", &self.bucket)) (hidden_input("folder", &uri_encode(&self.folder))) (hidden_input("view", &self.view))
            @for key in &self.keys { (hidden_input("key", &uri_encode(key))) }
            @for prefix in &self.prefixes { (hidden_input("prefix", &uri_encode(prefix))) }
        }
    }

    /// Returns the URL of the folder, with the confirmation message named by `message`.
    pub fn folder_url_with_message(&self, message: &str) -> String {
        console_url(
            "objects",
            &[("bucket", &self.bucket), ("folder", &self.folder), ("view", &self.view), ("done", message)],
        )
    }

    /// Returns to the folder with the confirmation message `message`, unless no object was processed. `done_count` is the
    /// number of objects that this request processed.
    pub fn redirect_to_folder(&self, request: &ConsoleRequest, message: &str, done_count: usize) -> FormOutcome {
        FormOutcome::Redirect(self.folder_url_with_message(
            if posted_total_plus(request, "count", done_count as u64) == 0 { "no-objects" } else { message },
        ))
    }

    /// Calls `on_object` with the selected objects that exist. Returns whether those were all: the scan ends after about
    /// [`MAX_COUNTED_OBJECTS`] objects, and skips single keys that the user may not list.
    pub async fn for_each_object_up_to_limit(
        &self,
        request: &ConsoleRequest,
        on_object: &mut (dyn FnMut(ListedObject) + Send),
    ) -> Result<bool, S3Error> {
        let mut objects = self.keys.len();
        let mut is_complete = true;
        for key in &self.keys {
            // A key sorts before all longer keys with that prefix.
            match list_objects_page(request, &self.bucket, key, "", 1, ListingDepth::OneLevel).await {
                Ok(page) => page.objects.into_iter().filter(|object| object.key == *key).for_each(&mut *on_object),
                Err(error) if error.code == Code::AccessDenied => is_complete = false,
                Err(error) => return Err(error),
            }
        }
        for prefix in &self.prefixes {
            let mut next = String::new();
            loop {
                if objects >= MAX_COUNTED_OBJECTS {
                    return Ok(false);
                }
                let page =
                    list_objects_page(request, &self.bucket, prefix, &next, MAX_SELECTED, ListingDepth::Recursive)
                        .await?;
                objects += page.objects.len();
                for object in page.objects {
                    // `on_object` may evaluate a large policy.
                    tokio::task::coop::consume_budget().await;
                    on_object(object);
                }
                next = page.next;
                if next.is_empty() {
                    break;
                }
            }
        }
        Ok(is_complete)
    }

    /// Checks that the user may delete all objects that [`Self::for_each_object_up_to_limit`] finds, with `If-Match` if `is_conditional`.
    ///
    /// # Errors
    /// `AccessDenied`, with the number of denied objects and the first of them.
    pub async fn check_deletable(&self, request: &ConsoleRequest, is_conditional: bool) -> Result<(), S3Error> {
        let access =
            request.authorize_call(S3Call::new(Method::POST, &self.bucket, "").with_query("delete", "")).await?;
        access.refresh_bucket().await?;
        let mut denied = 0;
        let mut first_denied = None;
        let mut check = |object: ListedObject| {
            let etag = is_conditional.then_some(object.etag.as_str());
            if access
                .authorize_batch_entry_if_match("s3:DeleteObject", &object.key, &RequestedVersion::Current, etag)
                .is_err()
            {
                denied += 1;
                first_denied.get_or_insert(object.key);
            }
        };
        self.for_each_object_up_to_limit(request, &mut check).await?;
        let Some(key) = first_denied else { return Ok(()) };
        let message = tf(
            "Nothing was changed. Selected objects that you may not delete: {count}.",
            &[("count", &format_number(denied))],
        );
        // The audit log must show a denied deletion, not the listing that found it.
        let call = S3Call::new(Method::DELETE, &self.bucket, &key);
        let error = S3Error::with_message(Code::AccessDenied, message).with_detail("Key", key);
        request.run_audited("DeleteObject", call, |_| std::future::ready(Err(error))).await.map(drop)
    }

    /// Returns the number of objects as text, and a rendered list of the selection with its total size.
    pub async fn count_and_render_summary(&self, request: &ConsoleRequest) -> Result<(String, Markup), S3Error> {
        let mut objects = self.keys.len();
        let mut bytes = 0_u64;
        let mut add = |object: ListedObject| {
            objects += usize::from(!self.keys.contains(&object.key));
            bytes = bytes.saturating_add(object.size);
        };
        let is_complete = self.for_each_object_up_to_limit(request, &mut add).await?;
        let qualify =
            |amount: String| if is_complete { amount } else { tf("at least {amount}", &[("amount", &amount)]) };
        let names = self.prefixes_and_keys();
        let list = html! {
            ul.plain {
                @for name in names.iter().take(MAX_SHOWN_NAMES) { li { code { (name) } } }
                @if names.len() > MAX_SHOWN_NAMES { li { (tf("and {count} more", &[("count", &(names.len() - MAX_SHOWN_NAMES))])) } }
            }
            p { (tf("Total size: {size}.", &[("size", &qualify(format_size(bytes)))])) }
        };
        let number = tn("{count} object", "{count} objects", objects as u64);
        Ok((if self.prefixes.is_empty() { number } else { qualify(number) }, list))
    }

    /// Renders the progress page, which posts the selection to `action` again. `done_count` is the number of objects that
    /// this request processed, which is added to the total.
    pub fn progress_page(
        &self,
        request: &ConsoleRequest,
        action: &str,
        done_count: usize,
        extra_fields: Markup,
    ) -> FormOutcome {
        let done_count = posted_total_plus(request, "count", done_count as u64);
        let title = t("Working…");
        let content = html! {
            section.card.narrow {
                h1 { (title) }
                p role="status" { (tf("Objects processed so far: {count}. Leaving this page stops the operation.", &[("count", &format_number(done_count))])) }
                (form::render_post_form(&console_url(action, &[]), "continue", html! {
                    (self.hidden_fields()) (extra_fields) (hidden_input("do", action)) (hidden_input("count", &done_count.to_string()))
                    button { (t("Continue")) }
                }))
            }
        };
        FormOutcome::ShowPage(ConsolePage { title: title.to_owned(), content })
    }
}
