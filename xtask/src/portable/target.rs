//! The platforms that a release has programs for, and their names in Rust, in npm and in PyPI.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::tree;

/// A release's programs run on glibc 2.28, which RHEL 8 and Debian 10 have.
const GLIBC_MINOR: u32 = 28;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    LinuxX86,
    LinuxArm,
    MacArm,
}

impl Target {
    pub(crate) const ALL: [Self; 3] = [Self::LinuxX86, Self::LinuxArm, Self::MacArm];

    /// This machine. Releases are built on Linux.
    pub(crate) const HOST: Self = if cfg!(target_arch = "aarch64") { Self::LinuxArm } else { Self::LinuxX86 };

    pub(crate) const fn triple(self) -> &'static str {
        match self {
            Self::LinuxX86 => "x86_64-unknown-linux-gnu",
            Self::LinuxArm => "aarch64-unknown-linux-gnu",
            Self::MacArm => "aarch64-apple-darwin",
        }
    }

    pub(crate) fn is_linux(self) -> bool {
        self != Self::MacArm
    }

    /// The flag with which cargo-zigbuild builds for it.
    pub(crate) fn flag(self) -> String {
        let glibc = if self.is_linux() { format!(".2.{GLIBC_MINOR}") } else { String::new() };
        format!("--target={}{glibc}", self.triple())
    }

    /// The end of its archive's name.
    pub(crate) fn archive(self) -> &'static str {
        match self {
            Self::LinuxX86 => "x86_64-linux",
            Self::LinuxArm => "aarch64-linux",
            Self::MacArm => "aarch64-macos",
        }
    }

    /// The values of `process.platform` and `process.arch` in Node.js.
    fn in_node(self) -> (&'static str, &'static str) {
        match self {
            Self::LinuxX86 => ("linux", "x64"),
            Self::LinuxArm => ("linux", "arm64"),
            Self::MacArm => ("darwin", "arm64"),
        }
    }

    pub(crate) fn npm_package(self, name: &str) -> String {
        let (system, processor) = self.in_node();
        format!("{name}-{system}-{processor}")
    }

    /// The fields of `package.json` by which npm skips the packages of other platforms.
    pub(crate) fn npm_constraints(self) -> Value {
        let (system, processor) = self.in_node();
        let mut fields = json!({ "os": [system], "cpu": [processor], "preferUnplugged": true });
        if self.is_linux() {
            fields["libc"] = json!(["glibc"]);
        }
        fields
    }

    /// The platform tag of a release's wheel.
    pub(crate) fn wheel_tag(self) -> String {
        self.wheel_tag_with(GLIBC_MINOR)
    }

    /// The platform tag of a wheel with this program. A debug build needs a newer glibc than a release.
    pub(crate) fn wheel_tag_of(self, program: &Path) -> anyhow::Result<String> {
        Ok(self.wheel_tag_with(self.glibc_of(program)?))
    }

    fn wheel_tag_with(self, glibc_minor: u32) -> String {
        match self {
            Self::LinuxX86 => format!("manylinux_2_{glibc_minor}_x86_64"),
            Self::LinuxArm => format!("manylinux_2_{glibc_minor}_aarch64"),
            // The pinned Zig links for macOS 13.
            Self::MacArm => "macosx_13_0_arm64".to_owned(),
        }
    }

    /// Fails if a program would not start on the oldest glibc that a release promises.
    pub(crate) fn check_glibc(self, program: &Path) -> anyhow::Result<()> {
        let needed = self.glibc_of(program)?;
        ensure!(needed == GLIBC_MINOR, "{} needs glibc 2.{needed}, and may need 2.{GLIBC_MINOR}", program.display());
        Ok(())
    }

    /// The minor version of glibc that a program needs, or that of a release if it needs less or none.
    fn glibc_of(self, program: &Path) -> anyhow::Result<u32> {
        if !self.is_linux() {
            return Ok(GLIBC_MINOR);
        }
        let versions = tree::output(Command::new("readelf").args(["--version-info", "--wide"]).arg(program))
            .with_context(|| format!("cannot tell which glibc {} needs", program.display()))?;
        Ok(newest_glibc(&versions).unwrap_or_default().max(GLIBC_MINOR))
    }
}

/// The highest minor version of glibc 2 that `readelf` has listed.
fn newest_glibc(versions: &str) -> Option<u32> {
    let minor = |rest: &str| rest.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok();
    versions.split("GLIBC_2.").skip(1).filter_map(minor).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_glibc_are_compared_as_numbers() {
        assert_eq!(newest_glibc("2 (GLIBC_2.2.5) 3 (GCC_4.2.0)\n Name: GLIBC_2.34  Flags\n(GLIBC_2.9)"), Some(34));
        assert_eq!(newest_glibc("No version information found in this file."), None);
    }

    /// A program that is linked against glibc 2.34 or newer needs at least that version for its start.
    #[test]
    #[cfg(target_os = "linux")]
    fn a_program_of_the_machines_own_toolchain_is_refused_and_its_wheel_says_what_it_needs() {
        let own = std::env::current_exe().unwrap();
        let refusal = Target::HOST.check_glibc(&own).unwrap_err().to_string();
        assert!(refusal.ends_with("and may need 2.28"), "{refusal}");
        assert_ne!(Target::HOST.wheel_tag_of(&own).unwrap(), Target::HOST.wheel_tag());
    }
}
