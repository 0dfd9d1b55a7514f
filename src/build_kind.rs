//! Whether this binary is the release build or the quick build of `make run`.

/// `.cargo/quick.toml` sets the variable. Cargo's own debug build is no more optimized than the quick build.
const IS_QUICK_BUILD: bool = option_env!("CAIRN_QUICK_BUILD").is_some() || cfg!(debug_assertions);

/// Returns the line that marks a quick build. The packaging scripts look for it in the output of `cairn version`.
pub fn quick_build_notice() -> Option<&'static str> {
    IS_QUICK_BUILD.then_some("This is a quick build, for trials and tests. `make install` builds the faster release.")
}
