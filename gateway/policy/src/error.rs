//! Errors in a policy document.

use std::fmt;

/// A policy validation error and its location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct PolicyError {
    /// The location of the error, such as `Statement[1].Condition.StringLike`. Empty for the policy as a whole.
    pub path: String,
    pub problem: String,
}

impl fmt::Display for PolicyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => write!(f, "the policy {}", self.problem),
            path => write!(f, "{path}: {}", self.problem),
        }
    }
}
