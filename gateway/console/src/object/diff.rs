//! Renders the line-by-line difference between two texts.

use std::time::{Duration, Instant};

use maud::{Markup, html};
use similar::algorithms::{Capture, Replace, myers};
use similar::udiff::UnifiedHunkHeader;
use similar::{ChangeTag, DiffableStr, group_diff_ops};

/// The time limit for comparing two texts. After it, the diff settles for a result that may not be minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(100);

/// Unchanged lines shown before and after each change.
const CONTEXT_LINES: usize = 3;

/// Renders a unified diff. Blocks for up to [`DIFF_TIMEOUT`].
pub(super) fn render_diff(old: &str, new: &str) -> Markup {
    let old = old.tokenize_lines();
    let new = new.tokenize_lines();
    // `TextDiff` would compile all of the library's algorithms into this crate, and more than double its size.
    let mut hook = Replace::new(Capture::new());
    let deadline = Some(Instant::now() + DIFF_TIMEOUT);
    let Ok(()) = myers::diff_deadline_raw(&mut hook, &old, 0..old.len(), &new, 0..new.len(), deadline);
    html! {
        figure.preview { pre.diff tabindex="0" {
            @for hunk in group_diff_ops(hook.into_inner().into_ops(), CONTEXT_LINES) {
                span.hint { (UnifiedHunkHeader::new(&hunk).to_string()) }
                @for change in hunk.iter().flat_map(|operation| operation.iter_changes(&old, &new)) {
                    @match change.tag() {
                        ChangeTag::Equal => span { "  " (change.value()) },
                        ChangeTag::Delete => del { "- " (change.value()) },
                        ChangeTag::Insert => ins { "+ " (change.value()) },
                    }
                }
            }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_changes_get_a_hunk_each_and_markup_stays_text() {
        let old: String = (1..=20).map(|number| format!("line {number}\n")).collect();
        let new = old.replace("line 2\n", "<b>\n").replace("line 19\n", "");
        let page = render_diff(&old, &new).into_string();
        for expected in [
            "@@ -1,5 +1,5 @@</span><span>  line 1\n</span><del>- line 2\n</del><ins>+ &lt;b&gt;\n</ins>",
            "<span>  line 5\n</span><span class=\"hint\">@@ -16,5 +16,4 @@",
            "<del>- line 19\n</del><span>  line 20\n</span>",
        ] {
            assert!(page.contains(expected), "{page}");
        }
    }
}
