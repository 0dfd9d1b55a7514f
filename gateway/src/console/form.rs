//! Forms that change something. All of them are made by [`post`].

use maud::{Markup, html};

tokio::task_local! {
    /// That of the login whose request is being answered.
    pub(crate) static CSRF_TOKEN: String;
}

/// A form that is posted to an address of the console. `class` may be empty.
pub(super) fn post(action: &str, class: &str, fields: Markup) -> Markup {
    let token = CSRF_TOKEN.try_with(|token| hidden("csrf", token)).unwrap_or_default();
    html! { form method="post" action=(action) class=[(!class.is_empty()).then_some(class)] { (token) (fields) } }
}

/// A field that is sent along unseen.
pub(super) fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}
