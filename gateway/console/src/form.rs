//! Forms that change state. All are built by [`render_post_form`] or [`detached_form`], which add the CSRF token.

use cairn_gateway_console_calls::call::ConsoleRequest;
use maud::{Markup, html};

tokio::task_local! {
    /// The CSRF token of the login whose request is being handled.
    pub static CSRF_TOKEN: String;
}

/// Renders a form that posts to a console URL. `class` may be empty.
pub(crate) fn render_post_form(action: &str, class: &str, fields: Markup) -> Markup {
    html! { form method="post" action=(action) class=[(!class.is_empty()).then_some(class)] { (csrf_field()) (fields) } }
}

/// Renders a form for buttons elsewhere on the page, which name its `id` and their own `formaction`.
pub(crate) fn detached_form(id: &str, fields: Markup) -> Markup {
    html! { form method="post" id=(id) { (csrf_field()) (fields) } }
}

fn csrf_field() -> Markup {
    CSRF_TOKEN.try_with(|token| hidden_input("csrf", token)).unwrap_or_default()
}

/// Renders a hidden field.
pub(crate) fn hidden_input(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

/// Adds `increment` to the running total that the previous progress page posted in `field`.
pub(crate) fn posted_total_plus(request: &ConsoleRequest, field: &str, increment: u64) -> u64 {
    request.form_field_or_empty(field).parse().unwrap_or(0_u64).saturating_add(increment)
}
