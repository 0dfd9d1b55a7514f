//! The page that asks before a posted form deletes or overwrites something.

use maud::{Markup, html};

use crate::form::{self, hidden};
use crate::language::t;
use crate::{ConsoleRequest, Done, Page};

/// Returns whether the form was posted from the page of [`ask`].
pub(crate) fn is_given(visit: &ConsoleRequest) -> bool {
    visit.form.has("confirmed")
}

/// Shows the `consequences` of the posted form, with a button labelled `action` that posts it to `url` again.
pub(crate) fn ask(visit: &ConsoleRequest, url: &str, action: &str, consequences: &Markup) -> Done {
    let content = html! {
        section.card.narrow {
            h1 { (action) "?" }
            (consequences)
            (form::post(url, "row", html! {
                @for (name, value) in visit.form.0.iter().filter(|(name, _)| name != "csrf") { (hidden(name, value)) }
                button.bad name="confirmed" value="1" { (action) }
                a.button.quiet href=(url) { (t("Cancel")) }
            }))
        }
    };
    Done::Show(Page { title: action.to_owned(), content })
}
