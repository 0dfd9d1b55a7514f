//! The drop-down menu of actions at the end of a table row.

use maud::{Markup, html};

use crate::icons;
use crate::language::tf;

/// Renders the menu for the bucket, folder or object `name`. `items` are links and buttons.
pub(crate) fn row_menu(name: &str, items: &Markup) -> Markup {
    html! {
        details.menu name="row-menu" {
            summary.tool aria-label=(tf("Actions for {name}", &[("name", &name)])) { (icons::MORE.svg()) }
            div { (items) }
        }
    }
}
