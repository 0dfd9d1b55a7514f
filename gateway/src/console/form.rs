//! Forms that change something. All of them are made by [`post`].

use maud::{Markup, html};

/// A form that is posted to an address of the console. `class` may be empty.
pub(super) fn post(action: &str, class: &str, fields: Markup) -> Markup {
    html! { form method="post" action=(action) class=[(!class.is_empty()).then_some(class)] { (fields) } }
}

/// A field that is sent along unseen.
pub(super) fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}
