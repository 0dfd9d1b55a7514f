//! The choice between undoing all changes and restoring only missing objects.
//!
//! Each mode has its own form actions. An older gateway behind the same load balancer refuses an unknown action, but it
//! would ignore an extra field, and delete the newer objects.

use maud::{Markup, html};

use crate::language::t;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoreMode {
    /// Also overwrites changed objects and deletes added ones.
    Everything,
    MissingOnly,
}

impl RestoreMode {
    /// Renders the button that starts the dry run.
    pub fn plan_button(self) -> Markup {
        match self {
            Self::Everything => html! { button.main name="do" value="plan" { (t("Undo these changes…")) } },
            Self::MissingOnly => {
                html! { button name="do" value="plan-missing" { (t("Restore only what is missing…")) } }
            }
        }
    }

    /// Renders the button that starts the restore.
    pub fn restore_button(self, label: &str) -> Markup {
        match self {
            Self::Everything => html! { button.bad name="do" value="restore" { (label) } },
            Self::MissingOnly => html! { button.main name="do" value="restore-missing" { (label) } },
        }
    }
}
