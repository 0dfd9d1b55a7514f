//! `cairn completions` and `cairn man`, which are generated from the definition of the command line.

use std::path::Path;

use anyhow::Context;
use cairn_cli_client::ClientOutput;
use clap_complete::Shell;

use crate::help;

/// Prints the completion script for `shell`, and returns the exit status.
pub fn print_completions(shell: Shell) -> u8 {
    // Buffer the script, because the generator panics on write errors.
    let out = ClientOutput::default();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut help::build_command(), "cairn", &mut script);
    out.write_to_stdout(&script);
    out.report_and_get_exit_status(Ok(()))
}

/// Writes the man pages of all commands to `directory`, and returns the exit status.
pub fn write_man_pages(directory: &Path) -> u8 {
    ClientOutput::default().report_and_get_exit_status(
        std::fs::create_dir_all(directory)
            .and_then(|()| clap_mangen::generate_to(help::build_command(), directory))
            .with_context(|| format!("cannot write to {}", directory.display())),
    )
}
