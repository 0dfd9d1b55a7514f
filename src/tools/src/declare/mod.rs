//! `cairn apply` and `cairn export`.

use anyhow::{Result, bail};
use clap::Args;

#[derive(Debug, Args)]
pub struct Apply {}

#[derive(Debug, Args)]
pub struct Export {}

pub async fn apply(_arguments: Apply) -> Result<()> {
    bail!("not implemented")
}

pub async fn export(_arguments: Export) -> Result<()> {
    bail!("not implemented")
}
