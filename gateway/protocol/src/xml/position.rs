//! Tracks a reader's position in a document, so that `MalformedXML` can name the element at fault.

use std::fmt;

use crate::error::{Code, S3Error};

/// Longer element names are cut to this many bytes in messages.
const MAX_NAME_LEN: usize = 64;

/// The path to the element that was most recently opened or closed, such as `Delete/Object[2]/Size`.
#[derive(Default)]
pub(super) struct ElementPath {
    /// Each element's name, and its position among consecutive siblings of that name.
    path: Vec<(String, usize)>,
    /// Whether the last element of the path has been closed. A closed element stays in the path, because its text is
    /// validated afterwards and an error must still name it.
    is_closed: bool,
}

impl ElementPath {
    pub(super) fn open(&mut self, name: &str) {
        let name = &name[..name.floor_char_boundary(MAX_NAME_LEN)];
        let sibling = if std::mem::take(&mut self.is_closed) { self.path.pop() } else { None };
        self.path.push(match sibling {
            Some((sibling, number)) if sibling == name => (sibling, number + 1),
            _ => (name.to_owned(), 1),
        });
    }

    pub(super) fn close(&mut self) {
        if std::mem::replace(&mut self.is_closed, true) {
            self.path.pop();
        }
    }

    /// Adds this position to a `MalformedXML` error that has no message of its own.
    pub(super) fn annotate_error(&self, error: S3Error) -> S3Error {
        match error {
            S3Error { code: Code::MalformedXML, message: None, .. } if self.path.is_empty() => {
                malformed_because("the body must be one XML element, encoded in UTF-8")
            }
            S3Error { code: Code::MalformedXML, message: None, .. } => invalid_element_error(self),
            error => error,
        }
    }
}

impl fmt::Display for ElementPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (depth, (name, number)) in self.path.iter().enumerate() {
            write!(f, "{}{name}", if depth == 0 { "" } else { "/" })?;
            if *number > 1 {
                write!(f, "[{number}]")?;
            }
        }
        Ok(())
    }
}

/// Returns `MalformedXML` with S3's message, followed by `problem`.
pub fn malformed_because(problem: impl fmt::Display) -> S3Error {
    S3Error::with_message(Code::MalformedXML, format!("{}: {problem}", Code::MalformedXML.message()))
}

/// Returns `MalformedXML` that names the element at `path` as invalid.
pub fn invalid_element_error(path: impl fmt::Display) -> S3Error {
    malformed_because(format_args!("the element {path} is unexpected, repeated, incomplete or has an invalid value"))
}

/// `MalformedXML` for an element that occurs more than `limit` times.
pub fn too_many_elements_error(element: &str, limit: usize) -> S3Error {
    malformed_because(format_args!("at most {limit} {element} elements are allowed"))
}
