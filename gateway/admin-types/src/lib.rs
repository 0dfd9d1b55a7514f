//! The responses of Cairn's admin API, shared by the server, the command line and the console. Field names are those of
//! the JSON, and never change. Every field has a default, so that a response of an older release can be read.

pub mod status;
