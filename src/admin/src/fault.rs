//! `cairn fault`.

use anyhow::{Result, bail};
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum Fault {
    /// List the fault rules.
    List,
}

pub async fn run(_command: Fault) -> Result<()> {
    bail!("not implemented")
}
