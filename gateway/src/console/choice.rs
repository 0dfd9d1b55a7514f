//! The objects and folders that somebody has chosen to delete, copy or move, and how much that is.

use std::time::Duration;

use maud::{Markup, html};

use super::form::{self, hidden};
use super::language::{t, tf, tn};
use super::listing::{decoded, list};
use super::words::{grouped, size};
use super::{Done, Page, Visit, link, values};
use crate::auth::sign::uri_encode;
use crate::error::{Code, S3Error};

/// How many objects are counted before it is enough to say that there are more.
const COUNTED: usize = 10_000;

/// How many names are shown, and how many can be chosen: S3 deletes no more at once.
const SHOWN: usize = 10;
pub(super) const AT_ONCE: usize = 1_000;

/// How long work goes on before the page tells how far it is.
pub(super) const TURN: Duration = Duration::from_secs(3);

pub(super) struct Choice {
    pub bucket: String,
    /// In which they were chosen.
    pub folder: String,
    pub keys: Vec<String>,
    pub prefixes: Vec<String>,
}

impl Choice {
    /// # Errors
    /// `InvalidArgument`.
    pub fn posted(visit: &Visit<'_>) -> Result<Self, S3Error> {
        let [keys, prefixes] = ["key", "prefix"].map(|name| values(&visit.form, name).map(decoded).collect());
        let choice =
            Self { bucket: visit.field("bucket").to_owned(), folder: decoded(visit.field("folder")), keys, prefixes };
        let names = choice.names();
        if choice.bucket.is_empty() || !(1..=AT_ONCE).contains(&names.len()) || names.contains(&"") {
            return Err(S3Error::with(Code::InvalidArgument, t("Nothing was chosen.")));
        }
        Ok(choice)
    }

    pub fn names(&self) -> Vec<&str> {
        self.prefixes.iter().chain(&self.keys).map(String::as_str).collect()
    }

    /// Keys are percent-encoded, because browsers change the ends of lines in what they post.
    pub fn fields(&self) -> Markup {
        html! {
            (hidden("bucket", &self.bucket)) (hidden("folder", &uri_encode(&self.folder)))
            @for key in &self.keys { (hidden("key", &uri_encode(key))) }
            @for prefix in &self.prefixes { (hidden("prefix", &uri_encode(prefix))) }
        }
    }

    /// The address of the folder, where it says that this was done.
    pub fn back(&self, done: &str) -> String {
        link("objects", &[("bucket", &self.bucket), ("folder", &self.folder), ("done", done)])
    }

    /// How many objects it is, in words, and a list of what was chosen.
    pub async fn count(&self, visit: &Visit<'_>) -> Result<(String, Markup), S3Error> {
        let (mut objects, mut bytes, mut is_all) = (self.keys.len(), 0, true);
        'counting: for prefix in &self.prefixes {
            let mut next = String::new();
            loop {
                if objects >= COUNTED {
                    is_all = false;
                    break 'counting;
                }
                let listed = list(visit, &self.bucket, prefix, (&next, AT_ONCE, true)).await?;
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
                @for name in names.iter().take(SHOWN) { li { code { (name) } } }
                @if names.len() > SHOWN { li { (tf("and {count} more", &[("count", &(names.len() - SHOWN))])) } }
            }
            @if !self.prefixes.is_empty() { p { (tf("The folders hold {size}.", &[("size", &about(size(bytes)))])) } }
        };
        Ok((about(tn("{count} object", "{count} objects", objects as u64)), list))
    }

    /// The page between two turns, which posts the choice to `action` again. `done` objects were seen to in this turn.
    pub fn go_on(&self, visit: &Visit<'_>, action: &str, done: usize, more: Markup) -> Done {
        let done = visit.field("count").parse().unwrap_or(0_u64).saturating_add(done as u64);
        let title = t("Working…");
        let content = html! {
            section.card.narrow {
                h1 { (title) }
                p role="status" { (tf("Objects done so far: {count}. Leaving this page stops the work.", &[("count", &grouped(done))])) }
                (form::post(&link(action, &[]), "continue", html! {
                    (self.fields()) (more) (hidden("do", action)) (hidden("count", &done.to_string()))
                    button { (t("Go on")) }
                }))
            }
        };
        Done::Show(Page { title: title.to_owned(), content })
    }
}
