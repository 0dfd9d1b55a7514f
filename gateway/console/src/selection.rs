//! The selection of objects and folders to download, delete, copy or move, and its size.

use std::time::Duration;

use cairn_gateway_console_calls::listing::{decoded, list};
use cairn_gateway_protocol::auth::sign::uri_encode;
use cairn_gateway_protocol::error::{Code, S3Error};
use maud::{Markup, html};

use super::form::{self, hidden};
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
    pub fn posted(visit: &ConsoleRequest<'_>) -> Result<Self, S3Error> {
        let [keys, prefixes] = ["key", "prefix"].map(|name| values(&visit.form, name).map(decoded).collect());
        let [bucket, view] = ["bucket", "view"].map(|name| visit.field(name).to_owned());
        let choice = Self { bucket, folder: decoded(visit.field("folder")), keys, prefixes, view };
        let names = choice.names();
        if choice.bucket.is_empty() || !(1..=MAX_SELECTED).contains(&names.len()) || names.contains(&"") {
            return Err(S3Error::with(Code::InvalidArgument, t("Nothing is selected.")));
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

    /// Returns the number of objects as text, and a rendered list of the selection.
    pub async fn count(&self, visit: &ConsoleRequest<'_>) -> Result<(String, Markup), S3Error> {
        let (mut objects, mut bytes, mut is_all) = (self.keys.len(), 0, true);
        'counting: for prefix in &self.prefixes {
            let mut next = String::new();
            loop {
                if objects >= MAX_COUNTED {
                    is_all = false;
                    break 'counting;
                }
                let listed = list(visit, &self.bucket, prefix, (&next, MAX_SELECTED, true)).await?;
                objects += listed.objects.len();
                bytes += listed.objects.iter().map(|object| object.size).sum::<u64>();
                next = listed.next;
                if next.is_empty() {
                    break;
                }
            }
        }
        let about = |amount: String| if is_all { amount } else { tf("at least {amount}", &[("amount", &amount)]) };
        let names = self.names();
        let list = html! {
            ul.plain {
                @for name in names.iter().take(MAX_SHOWN) { li { code { (name) } } }
                @if names.len() > MAX_SHOWN { li { (tf("and {count} more", &[("count", &(names.len() - MAX_SHOWN))])) } }
            }
            @if !self.prefixes.is_empty() { p { (tf("The folders contain {size}.", &[("size", &about(size(bytes)))])) } }
        };
        Ok((about(tn("{count} object", "{count} objects", objects as u64)), list))
    }

    /// Renders the progress page, which posts the selection to `action` again. `done` is the number of objects that
    /// this request processed, which is added to the total.
    pub fn progress_page(&self, visit: &ConsoleRequest<'_>, action: &str, done: usize, more: Markup) -> Done {
        let done = visit.field("count").parse().unwrap_or(0_u64).saturating_add(done as u64);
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
