//! The selection of objects and folders to download, delete, copy or move, and its size.

use std::time::Duration;

use cairn_gateway_console_calls::call::Call;
use cairn_gateway_console_calls::listing::{Entry, decoded, list};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use cairn_gateway_protocol::operation::Version;
use http::Method;
use maud::{Markup, html};

use super::form::{self, hidden, total};
use super::formatting::size;
use super::language::{t, tf, tn};
use super::{ConsoleRequest, Done, Page, link, values};
use crate::language::grouped;

/// Counting stops after this many objects; the page then shows a lower bound.
const MAX_COUNTED: usize = 10_000;

/// How many selected names are shown, and (below) how many can be selected (the limit of one DeleteObjects request).
const MAX_SHOWN: usize = 10;
pub(crate) const MAX_SELECTED: usize = 1_000;

/// How long one request works before it returns a progress page.
pub(crate) const BATCH_DURATION: Duration = Duration::from_secs(3);

pub(crate) struct Selection {
    pub bucket: String,
    /// The folder in which the selection was made.
    pub folder: String,
    pub keys: Vec<String>,
    pub prefixes: Vec<String>,
    /// The view of the folder to return to.
    pub view: String,
}

impl Selection {
    /// Parses the selection from the posted form.
    ///
    /// # Errors
    /// `InvalidArgument` if the bucket or a name is empty, or if nothing or too much is selected.
    pub fn posted(visit: &ConsoleRequest) -> Result<Self, S3Error> {
        let [keys, prefixes] = ["key", "prefix"].map(|name| values(&visit.form, name).map(decoded).collect());
        let [bucket, view] = ["bucket", "view"].map(|name| visit.field(name).to_owned());
        let choice = Self { bucket, folder: decoded(visit.field("folder")), keys, prefixes, view };
        let names = choice.names();
        if choice.bucket.is_empty() || !(1..=MAX_SELECTED).contains(&names.len()) || names.contains(&"") {
            return Err(S3Error::with(Code::InvalidArgument, t("Nothing is selected.")));
        }
        // Without its slash, the folder `user1` would include `user10/`.
        if let Some(prefix) = choice.prefixes.iter().find(|prefix| !prefix.ends_with('/')) {
            return Err(S3Error::with(Code::InvalidArgument, t("A folder's name must end with a slash."))
                .detail("Prefix", prefix));
        }
        Ok(choice)
    }

    pub fn names(&self) -> Vec<&str> {
        self.prefixes.iter().chain(&self.keys).map(String::as_str).collect()
    }

    /// Renders the selection as hidden fields. Keys are percent-encoded, because browsers normalize line endings.
    pub fn fields(&self) -> Markup {
        html! {
            (hidden("bucket", &self.bucket)) (hidden("folder", &uri_encode(&self.folder))) (hidden("view", &self.view))
            @for key in &self.keys { (hidden("key", &uri_encode(key))) }
            @for prefix in &self.prefixes { (hidden("prefix", &uri_encode(prefix))) }
        }
    }

    /// Returns the URL of the folder, with the confirmation message named by `done`.
    pub fn back(&self, done: &str) -> String {
        link("objects", &[("bucket", &self.bucket), ("folder", &self.folder), ("view", &self.view), ("done", done)])
    }

    /// Returns to the folder with the confirmation message `message`, unless no object was processed. `done` is the
    /// number of objects that this request processed.
    pub fn finish(&self, visit: &ConsoleRequest, message: &str, done: usize) -> Done {
        Done::Next(self.back(if total(visit, "count", done as u64) == 0 { "no-objects" } else { message }))
    }

    /// Calls `each` with the selected objects that exist. Returns whether those were all: the scan ends after about
    /// [`MAX_COUNTED`] objects, and skips single keys that the user may not list.
    pub async fn scan(&self, visit: &ConsoleRequest, each: &mut (dyn FnMut(Entry) + Send)) -> Result<bool, S3Error> {
        let (mut objects, mut is_all) = (self.keys.len(), true);
        for key in &self.keys {
            // A key sorts before all longer keys with that prefix.
            match list(visit, &self.bucket, key, ("", 1, false)).await {
                Ok(listed) => listed.objects.into_iter().filter(|object| object.key == *key).for_each(&mut *each),
                Err(error) if error.code == Code::AccessDenied => is_all = false,
                Err(error) => return Err(error),
            }
        }
        for prefix in &self.prefixes {
            let mut next = String::new();
            loop {
                if objects >= MAX_COUNTED {
                    return Ok(false);
                }
                let listed = list(visit, &self.bucket, prefix, (&next, MAX_SELECTED, true)).await?;
                objects += listed.objects.len();
                for object in listed.objects {
                    // `each` may evaluate a large policy.
                    tokio::task::coop::consume_budget().await;
                    each(object);
                }
                next = listed.next;
                if next.is_empty() {
                    break;
                }
            }
        }
        Ok(is_all)
    }

    /// Checks that the user may delete all objects that [`Self::scan`] finds, with `If-Match` if `is_conditional`.
    ///
    /// # Errors
    /// `AccessDenied`, with the number of denied objects and the first of them.
    pub async fn check_deletable(&self, visit: &ConsoleRequest, is_conditional: bool) -> Result<(), S3Error> {
        let access = visit.access(Call::new(Method::POST, &self.bucket, "").with("delete", "")).await?;
        access.settings().await?;
        let (mut denied, mut first) = (0, None);
        let mut check = |object: Entry| {
            let etag = is_conditional.then_some(object.etag.as_str());
            if access.authorize_batch_entry_if_match("s3:DeleteObject", &object.key, &Version::Current, etag).is_err() {
                denied += 1;
                first.get_or_insert(object.key);
            }
        };
        self.scan(visit, &mut check).await?;
        let Some(key) = first else { return Ok(()) };
        let problem = tf(
            "Nothing was changed. Selected objects that you may not delete: {count}.",
            &[("count", &grouped(denied))],
        );
        // The audit log must show a denied deletion, not the listing that found it.
        let call = Call::new(Method::DELETE, &self.bucket, &key);
        let error = S3Error::with(Code::AccessDenied, problem).detail("Key", key);
        visit.recorded("DeleteObject", call, |_| std::future::ready(Err(error))).await.map(drop)
    }

    /// Returns the number of objects as text, and a rendered list of the selection with its total size.
    pub async fn count(&self, visit: &ConsoleRequest) -> Result<(String, Markup), S3Error> {
        let (mut objects, mut bytes) = (self.keys.len(), 0_u64);
        let mut add = |object: Entry| {
            objects += usize::from(!self.keys.contains(&object.key));
            bytes = bytes.saturating_add(object.size);
        };
        let is_all = self.scan(visit, &mut add).await?;
        let about = |amount: String| if is_all { amount } else { tf("at least {amount}", &[("amount", &amount)]) };
        let names = self.names();
        let list = html! {
            ul.plain {
                @for name in names.iter().take(MAX_SHOWN) { li { code { (name) } } }
                @if names.len() > MAX_SHOWN { li { (tf("and {count} more", &[("count", &(names.len() - MAX_SHOWN))])) } }
            }
            p { (tf("Total size: {size}.", &[("size", &about(size(bytes)))])) }
        };
        let number = tn("{count} object", "{count} objects", objects as u64);
        Ok((if self.prefixes.is_empty() { number } else { about(number) }, list))
    }

    /// Renders the progress page, which posts the selection to `action` again. `done` is the number of objects that
    /// this request processed, which is added to the total.
    pub fn progress_page(&self, visit: &ConsoleRequest, action: &str, done: usize, more: Markup) -> Done {
        let done = total(visit, "count", done as u64);
        let title = t("Working…");
        let content = html! {
            section.card.narrow {
                h1 { (title) }
                p role="status" { (tf("Objects processed so far: {count}. Leaving this page stops the operation.", &[("count", &grouped(done))])) }
                (form::post(&link(action, &[]), "continue", html! {
                    (self.fields()) (more) (hidden("do", action)) (hidden("count", &done.to_string()))
                    button { (t("Continue")) }
                }))
            }
        };
        Done::Show(Page { title: title.to_owned(), content })
    }
}
