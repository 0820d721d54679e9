//! The platforms that a release has programs for, and their names in Rust, in npm and in PyPI.

use serde_json::{Value, json};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    LinuxX86,
    LinuxArm,
    MacArm,
}

impl Target {
    pub(crate) const ALL: [Self; 3] = [Self::LinuxX86, Self::LinuxArm, Self::MacArm];

    /// The platform that this machine builds for.
    pub(crate) const HOST: Self = cfg_select! {
        target_os = "macos" => Self::MacArm,
        target_arch = "aarch64" => Self::LinuxArm,
        _ => Self::LinuxX86,
    };

    pub(crate) fn triple(self) -> &'static str {
        match self {
            Self::LinuxX86 => "x86_64-unknown-linux-gnu",
            Self::LinuxArm => "aarch64-unknown-linux-gnu",
            Self::MacArm => "aarch64-apple-darwin",
        }
    }

    pub(crate) fn is_linux(self) -> bool {
        self != Self::MacArm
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

    /// The platform tag of a release's wheel, which names the oldest system that its program runs on.
    pub(crate) fn wheel_tag(self) -> &'static str {
        match self {
            Self::LinuxX86 => "manylinux_2_28_x86_64",
            Self::LinuxArm => "manylinux_2_28_aarch64",
            Self::MacArm => "macosx_13_0_arm64",
        }
    }
}
