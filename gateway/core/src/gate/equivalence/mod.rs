//! Compares authorization with its predecessor on generated requests.
//!
//! `access`, `author`, `decide`, `evaluation`, `quota` and `responses` are copies of the previous code, in which only
//! the imports differ.

#![allow(dead_code, deprecated, unused_imports, reason = "the copies are verbatim")]

mod access;
mod author;
mod compare_test;
mod decide;
mod evaluation;
mod generate_test;
mod quota;
mod responses;

use cairn_gateway_policy::{Identity, Principal, Session};

use super::{Pass, abac, anonymous, check_owner, request_context};

/// Copies of the policy crate's private methods that `decide` uses.
trait PrincipalAccount<'a> {
    fn identity(&self) -> Option<&Identity<'a>>;

    fn account(&self) -> Option<&'a str> {
        self.identity().map(|identity| identity.account)
    }

    fn is_canonical(&self, id: &str) -> bool {
        !id.is_empty() && self.identity().is_some_and(|identity| identity.canonical_id == id)
    }
}

impl<'a> PrincipalAccount<'a> for Principal<'a> {
    fn identity(&self) -> Option<&Identity<'a>> {
        match self {
            Self::Anonymous | Self::Service(_) | Self::Federated(_) => None,
            Self::Root(identity) | Self::User(identity) | Self::Session(Session { of: identity, .. }) => Some(identity),
        }
    }
}
