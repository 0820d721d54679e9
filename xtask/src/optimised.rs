//! The optimised build of the programs that a release ships.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::tree;

/// With these features, every program has the same build of the runtime and of its dependencies.
const FEATURES: &str = "sagamesh/shared-features,sagamesh/cron";

/// The `cargo rustc` that builds a program. Flags that the caller adds after `--` apply to the program alone.
pub(crate) fn build(program: &str) -> anyhow::Result<Command> {
    let package = if matches!(program, "meshctl" | "sidecar") { &format!("sagamesh-{program}") } else { program };
    let mut build = tree::cargo(&["rustc", "--locked", "--package", package, "--bin", program]);
    configure(&mut build)?;
    Ok(build)
}

/// Cargo's target directory. It is a separate one, so that this build does not invalidate the cache of `cargo build --release`.
pub(crate) fn target() -> PathBuf {
    tree::target().join("dist-build")
}

/// Adds the settings of an optimised build to a command of Cargo or maturin.
pub(crate) fn configure(build: &mut Command) -> anyhow::Result<()> {
    build.args(["--release", "--features", FEATURES, "--target-dir"]).arg(target());
    // The wrapper of `.ci/run` compiles with clippy, which turns some optimisations off.
    build.env_remove("RUSTC_WORKSPACE_WRAPPER");
    build.env("CARGO_ENCODED_RUSTFLAGS", hiding_flags("--remap-path-prefix")?.join("\x1f"));
    build.env("CFLAGS", format!("'{}'", hiding_flags("-ffile-prefix-map")?.join("' '")));
    build.env("CC_SHELL_ESCAPED_FLAGS", "1");
    // Backtraces name no lines, because line tables are five times the size of a program.
    build.env("CARGO_PROFILE_RELEASE_DEBUG", "false");
    // Each code generation unit has its own copy of inlined functions, so one unit gives the smallest program.
    build.env("CARGO_PROFILE_RELEASE_CODEGEN_UNITS", "1");
    Ok(())
}

/// A compiler's `flag` for each of the [`local_folders`].
fn hiding_flags(flag: &str) -> anyhow::Result<Vec<String>> {
    Ok(local_folders()?.iter().map(|(folder, name)| format!("{flag}={}={name}", folder.display())).collect())
}

/// The local folders that a panic message could name, each with its replacement.
pub(crate) fn local_folders() -> anyhow::Result<Vec<(PathBuf, &'static str)>> {
    let cargo_home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo_home = cargo_home.or_else(|| Some(std::env::home_dir()?.join(".cargo"))).context("there is no HOME")?;
    let sysroot = tree::output(Command::new("rustc").args(["--print", "sysroot"]))?;
    Ok(vec![
        (Path::new(sysroot.trim()).join("lib/rustlib"), "rustlib"),
        (cargo_home.join("registry"), "registry"),
        (tree::root(), "sagamesh"),
        (tree::target(), "target"),
    ])
}
