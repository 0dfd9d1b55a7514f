//! Forms that change state. All are built by [`post`] or [`detached`], which add the CSRF token.

use cairn_gateway_console_calls::call::ConsoleRequest;
use maud::{Markup, html};

tokio::task_local! {
    /// The CSRF token of the login whose request is being handled.
    pub static CSRF_TOKEN: String;
}

/// Renders a form that posts to a console URL. `class` may be empty.
pub(crate) fn post(action: &str, class: &str, fields: Markup) -> Markup {
    html! { form method="post" action=(action) class=[(!class.is_empty()).then_some(class)] { (token()) (fields) } }
}

/// Renders a form for buttons elsewhere on the page, which name its `id` and their own `formaction`.
pub(crate) fn detached(id: &str, fields: Markup) -> Markup {
    html! { form method="post" id=(id) { (token()) (fields) } }
}

fn token() -> Markup {
    CSRF_TOKEN.try_with(|token| hidden("csrf", token)).unwrap_or_default()
}

/// Renders a hidden field.
pub(crate) fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

/// Adds `more` to the running total that the previous progress page posted in `field`.
pub(crate) fn total(visit: &ConsoleRequest, field: &str, more: u64) -> u64 {
    visit.field(field).parse().unwrap_or(0_u64).saturating_add(more)
}
