//! Links libstdc++ and libgcc's arithmetic statically, so that the binary runs on systems with an older GCC.
//!
//! The unwinder still comes from `libgcc_s.so`. Its symbols are decades old, and a static copy would need glibc 2.35.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=src/build.rs");
    if !env::var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu")) {
        return Ok(());
    }
    let Some((archive, directory)) = find_library("libstdc++.a").zip(env::var_os("OUT_DIR")) else {
        println!(
            "cargo::warning=libstdc++.a is not installed, so the binary needs this system's libstdc++ or a newer one"
        );
        return Ok(());
    };
    // rustc passes `-lstdc++` and `-lgcc_s`. These linker scripts come earlier on the search path than the libraries.
    let directory = Path::new(&directory);
    fs::write(directory.join("libstdc++.a"), format!("INPUT(\"{}\")", archive.display()))?;
    fs::write(directory.join("libgcc_s.a"), "GROUP(-lgcc -l:libgcc_s.so.1)")?;
    println!("cargo::rerun-if-changed={}", archive.display());
    println!("cargo::rustc-link-arg-bins=-L{}", directory.display());
    Ok(())
}

fn find_library(name: &str) -> Option<PathBuf> {
    let linker = env::var_os("RUSTC_LINKER").unwrap_or_else(|| "cc".into());
    let output = Command::new(linker).arg(format!("-print-file-name={name}")).output().ok()?;
    Some(PathBuf::from(str::from_utf8(&output.stdout).ok()?.trim())).filter(|path| path.is_absolute())
}
