//! Lists the supported image platforms, and configures cross-compilation for them.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use clap::ValueEnum;

use crate::target::Target;
use crate::tree;

/// A platform, named as in OCI images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Platform {
    #[value(name = "linux/amd64")]
    Amd64,
    #[value(name = "linux/arm64")]
    Arm64,
}

impl Platform {
    /// The platform of this machine.
    pub(crate) fn host() -> Platform {
        if cfg!(target_arch = "aarch64") { Platform::Arm64 } else { Platform::Amd64 }
    }

    /// The architecture, as passed to the `Dockerfile`.
    pub(crate) fn processor(self) -> &'static str {
        match self {
            Platform::Amd64 => "amd64",
            Platform::Arm64 => "arm64",
        }
    }

    /// Several platforms as one comma-separated argument.
    pub(super) fn list(platforms: &[Platform]) -> String {
        platforms.iter().map(|platform| format!("linux/{}", platform.processor())).collect::<Vec<_>>().join(",")
    }

    fn target(self) -> Target {
        match self {
            Platform::Amd64 => Target::LinuxX86,
            Platform::Arm64 => Target::LinuxArm,
        }
    }

    /// The cross-compiler that has this platform's static glibc.
    ///
    /// # Errors
    /// If it is missing; the error names the command that installs it on Debian.
    fn compiler(self) -> anyhow::Result<&'static str> {
        let (compiler, packages) = match self {
            Platform::Amd64 => ("x86_64-linux-gnu-gcc", "gcc-x86-64-linux-gnu libc6-dev-amd64-cross"),
            Platform::Arm64 => ("aarch64-linux-gnu-gcc", "gcc-aarch64-linux-gnu libc6-dev-arm64-cross"),
        };
        let answer = Command::new(compiler).arg("--version").output();
        answer.with_context(|| format!("there is no {compiler}: run `sudo apt-get install -y {packages}`"))?;
        Ok(compiler)
    }

    /// Configures a build, including the C code of dependencies, for this platform. Returns the output subfolder of Cargo's
    /// target directory.
    ///
    /// # Errors
    /// If the Rust target or the cross-compiler is missing; the error names the command that installs it.
    pub(super) fn aim(self, build: &mut Command) -> anyhow::Result<&'static str> {
        if self == Platform::host() {
            return Ok("");
        }
        let target = self.target().triple();
        let compiler = self.compiler()?;
        let mut library = Command::new("rustc");
        library.args(["--print", "target-libdir", "--target", target]).current_dir(tree::root());
        let library = PathBuf::from(tree::output(&mut library)?.trim());
        ensure!(library.is_dir(), "Rust has no library for {target}: run `rustup target add {target}`");
        let variable = target.replace('-', "_");
        build.env(format!("CC_{variable}"), compiler);
        build.env(format!("CARGO_TARGET_{}_LINKER", variable.to_uppercase()), compiler);
        build.args(["--target", target]);
        Ok(target)
    }
}
