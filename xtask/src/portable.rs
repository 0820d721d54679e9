//! The toolchain that builds for every platform of a release, with the same result on whatever Linux it runs.
//!
//! Rust comes from conda-forge. Zig is the C compiler and the linker, because it has the C library of macOS and old versions of glibc.

mod apple;
mod target;

use std::path::PathBuf;
use std::process::Command;

use sagamesh_testkit::install;

use crate::tree;
pub(crate) use target::Target;

const ZIG: &str = "cargo-zigbuild==0.24.1\nziglang==0.15.2\n";
const TRIPLES: [&str; 3] = [Target::LinuxX86.triple(), Target::LinuxArm.triple(), Target::MacArm.triple()];

pub(crate) struct Toolchain {
    /// The folder with Rust's programs.
    rust: PathBuf,
    /// The folder with the Python packages of Zig.
    zig: PathBuf,
    /// The folder with our declarations of Apple's SDK.
    apple: PathBuf,
}

impl Toolchain {
    pub(crate) fn install() -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let rust = runtime.block_on(install::rust_with_targets(&TRIPLES))?;
        let zig = runtime.block_on(install::python_packages(ZIG))?;
        let apple = tree::target().join("apple");
        apple::write_declarations(&apple)?;
        Ok(Self { rust, zig, apple })
    }

    /// A command of Cargo that compiles for `targets` with these flags of rustc, and without the settings of this machine's builds.
    pub(crate) fn cargo(&self, subcommand: &str, targets: &[Target], flags: &[String]) -> anyhow::Result<Command> {
        let mut cargo = Command::new(self.zig.join("bin/cargo-zigbuild"));
        // The toolchain is the newest that has the libraries of all targets, and may be older than `rust-version`.
        cargo.args([subcommand, "--ignore-rust-version"]).args(targets.iter().map(|target| target.flag()));
        tree::remove_variables(&mut cargo, &["CARGO_PKG_", "CARGO_MANIFEST_", "RUSTC_"]);
        let path = std::env::var_os("PATH").unwrap_or_default();
        cargo.env("PATH", std::env::join_paths([self.rust.clone()].into_iter().chain(std::env::split_paths(&path)))?);
        cargo.env("CARGO", self.rust.join("cargo")).env("PYTHONPATH", &self.zig);
        let apple = self.apple.display();
        cargo.env("CFLAGS_aarch64_apple_darwin", format!("'-I{apple}'")).env("CC_SHELL_ESCAPED_FLAGS", "1");
        cargo.env("CARGO_ENCODED_RUSTFLAGS", [flags, &[format!("-Lframework={apple}")]].concat().join("\x1f"));
        cargo.current_dir(tree::root());
        Ok(cargo)
    }
}
