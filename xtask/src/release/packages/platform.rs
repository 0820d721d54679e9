//! The names that npm and PyPI have for a target of Rust.

use std::path::Path;
use std::process::Command;

use anyhow::Context;
use serde_json::{Value, json};

use crate::tree;

#[derive(Debug, Clone, Copy)]
pub(super) struct Platform {
    /// Node's `process.platform`.
    system: &'static str,
    /// Node's `process.arch`.
    processor: &'static str,
    /// A wheel's platform tag. `GLIBC` stands for the version of that library which the program needs.
    wheel: &'static str,
}

/// The versions of macOS are the oldest that Rust supports for each.
const TARGETS: [(&str, Platform); 4] = [
    ("x86_64-unknown-linux-gnu", Platform { system: "linux", processor: "x64", wheel: "manylinux_GLIBC_x86_64" }),
    ("aarch64-unknown-linux-gnu", Platform { system: "linux", processor: "arm64", wheel: "manylinux_GLIBC_aarch64" }),
    ("x86_64-apple-darwin", Platform { system: "darwin", processor: "x64", wheel: "macosx_10_12_x86_64" }),
    ("aarch64-apple-darwin", Platform { system: "darwin", processor: "arm64", wheel: "macosx_11_0_arm64" }),
];

impl Platform {
    pub(super) fn host() -> anyhow::Result<Self> {
        let host = tree::output(Command::new("rustc").args(["--print", "host-tuple"]))?;
        let found = TARGETS.iter().find(|(target, _)| *target == host.trim());
        Ok(found.with_context(|| format!("add {} to the targets in {}", host.trim(), file!()))?.1)
    }

    pub(super) fn npm_package(self, name: &str) -> String {
        format!("{name}-{}-{}", self.system, self.processor)
    }

    /// The fields of `package.json` by which npm skips the packages of other platforms.
    pub(super) fn npm_constraints(self) -> Value {
        let mut fields = json!({ "os": [self.system], "cpu": [self.processor], "preferUnplugged": true });
        if self.system == "linux" {
            fields["libc"] = json!(["glibc"]);
        }
        fields
    }

    pub(super) fn wheel_tag(self, program: &Path) -> anyhow::Result<String> {
        if self.system != "linux" {
            return Ok(self.wheel.to_owned());
        }
        let versions = tree::output(Command::new("readelf").args(["--version-info", "--wide"]).arg(program))?;
        let minor = newest_glibc(&versions).with_context(|| format!("{} does not use glibc", program.display()))?;
        Ok(self.wheel.replace("GLIBC", &format!("2_{minor}")))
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
}
