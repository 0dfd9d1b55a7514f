//! The page that asks before a posted form deletes or overwrites something.

use maud::{Markup, html};

use crate::form::{self, hidden_input};
use crate::language::t;
use crate::{ConsolePage, ConsoleRequest, FormOutcome};

/// Returns whether the form was posted from the page of [`confirmation_page`].
pub(crate) fn is_confirmed(request: &ConsoleRequest) -> bool {
    request.form.has("confirmed")
}

/// Shows the `consequences` of the posted form, with a button labelled `action` that posts it to `url` again.
pub(crate) fn confirmation_page(
    request: &ConsoleRequest,
    url: &str,
    action: &str,
    consequences: &Markup,
) -> FormOutcome {
    let content = html! {
        section.card.narrow {
            h1 { (action) "?" }
            (consequences)
            (form::render_post_form(url, "row", html! {
                @for (name, value) in request.form.0.iter().filter(|(name, _)| name != "csrf") { (hidden_input(name, value)) }
                button.bad name="confirmed" value="1" { (action) }
                a.button.quiet href=(url) { (t("Cancel")) }
            }))
        }
    };
    FormOutcome::ShowPage(ConsolePage { title: action.to_owned(), content })
}
