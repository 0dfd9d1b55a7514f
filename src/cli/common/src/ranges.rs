//! MinIO's notation for a range of directories, such as `data{1...4}`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

/// Maximum number of directories that one argument may expand to.
const MAX_EXPANDED_DIRECTORIES: usize = 1_024;

/// Returns the directories that `argument` names. One that names an existing directory is taken literally.
///
/// # Errors
/// A range is malformed.
pub fn expand_directory_ranges(argument: &Path) -> Result<Vec<PathBuf>> {
    let Some(text) = argument.to_str().filter(|_| !argument.is_dir()) else { return Ok(vec![argument.to_owned()]) };
    let expanded = expand_argument(text).with_context(|| format!("invalid data directory {text}"))?;
    Ok(expanded.into_iter().map(PathBuf::from).collect())
}

/// Expands every `{FIRST...LAST}` in `text`. A bound with a leading zero pads the numbers to its width. Braces without
/// two dots between them are ordinary characters.
fn expand_argument(text: &str) -> Result<Vec<String>> {
    let mut names = vec![String::new()];
    for segment in text.split_inclusive('}') {
        let braces = segment.strip_suffix('}').and_then(|segment| segment.rsplit_once('{'));
        let Some((prefix, range)) = braces.filter(|(_, range)| range.contains("..")) else {
            names.iter_mut().for_each(|name| name.push_str(segment));
            continue;
        };
        let number = |text: &str| text.parse::<u32>().ok().filter(|_| !text.starts_with('+'));
        let (from, to) = range.split_once("...").unwrap_or_default();
        let (Some(first), Some(last)) = (number(from), number(to)) else {
            bail!("write a range as two numbers with three dots between them, such as {{1...4}}");
        };
        ensure!(first <= last, "the range {{{range}}} must ascend");
        let count = names.len() as u64 * (u64::from(last - first) + 1);
        ensure!(
            count <= MAX_EXPANDED_DIRECTORIES as u64,
            "it expands to more than {MAX_EXPANDED_DIRECTORIES} directories"
        );
        let padded = [from, to].into_iter().filter(|bound| bound.len() > 1 && bound.starts_with('0'));
        let width = padded.map(str::len).max().unwrap_or(0).min(MAX_EXPANDED_DIRECTORIES);
        names =
            names.iter().flat_map(|name| (first..=last).map(move |n| format!("{name}{prefix}{n:0width$}"))).collect();
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_expand_in_order() {
        for (text, expanded) in [
            ("data{1...3}", "data1 data2 data3"),
            ("d{08...10}/x", "d08/x d09/x d10/x"),
            ("d{0...1}", "d0 d1"),
            ("{1...2}/{a}/{5...6}", "1/{a}/5 1/{a}/6 2/{a}/5 2/{a}/6"),
            ("../plain}{", "../plain}{"),
        ] {
            assert_eq!(expand_argument(text).unwrap().join(" "), expanded);
        }
    }

    #[test]
    fn malformed_and_huge_ranges_are_refused() {
        for text in ["d{1..4}", "d{4...1}", "d{a...d}", "d{1....4}", "d{...}", "d{0...4294967295}", "{1...99}{1...99}"]
        {
            assert!(expand_argument(text).is_err(), "{text}");
        }
    }
}
