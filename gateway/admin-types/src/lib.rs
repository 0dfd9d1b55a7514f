//! The routes, requests and responses of Cairn's admin, history and grants APIs, shared by the server, the command line
//! and the console. `docs/reference/openapi.json` is generated from this crate.
//!
//! Field names are those of the JSON, and never change. A response without a required field is an error, so a field
//! that an older release lacks is optional or has a default. Sizes are in bytes, and times are in RFC 3339 format.

/// Gives each type the traits of a request or response body.
macro_rules! bodies {
    ($($item:item)*) => {$(
        #[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        $item
    )*};
}

/// Defines an enum whose variants are these strings, in JSON and when displayed.
macro_rules! keywords {
    ($(#[$attribute:meta])* $name:ident { $($(#[$note:meta])* $variant:ident = $text:literal),* $(,)? }) => {
        bodies! {
            $(#[$attribute])*
            #[derive(Copy, Eq)]
            pub enum $name { $($(#[$note])* #[serde(rename = $text)] $variant),* }
        }

        impl $name {
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $text),* }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                formatter.pad(self.name())
            }
        }
    };
}

pub mod backup;
pub mod call;
pub mod chunks;
pub mod client_settings;
pub mod deleted_buckets;
pub mod faults;
pub mod history;
pub mod identities;
#[cfg(test)]
mod openapi_test;
pub mod replication;
pub mod routes;
pub mod settings;
pub mod site;
pub mod status;
pub mod trace;
pub mod usage;
