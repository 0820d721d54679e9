//! Builds and links a new project with its tests for the platforms that no test runs on, so that a call which only Linux on x86-64 has
//! cannot get into the runtime or the test kit. A release builds `meshctl` for them anyway.

use std::process::Command;

use crate::portable::{Target, Toolchain};
use crate::tree;

const TARGETS: [Target; 2] = [Target::MacArm, Target::LinuxArm];
/// A profile without the optimised packages of `dev`, since nothing runs these programs.
const PROFILE: [(&str, &str); 4] = [("INHERITS", "release"), ("OPT_LEVEL", "0"), ("DEBUG", "false"), ("LTO", "off")];

pub(crate) fn run() -> anyhow::Result<()> {
    let scratch = sagamesh_testkit::scratch::dir("cross")?;
    tree::run(&mut tree::cargo(&["build", "--locked", "--workspace", "--bin", "meshctl"]))?;
    let mut init = Command::new(tree::target().join("debug/meshctl"));
    tree::output(init.args(["init", "travel", "--mesh"]).arg(tree::root()).current_dir(scratch.path()))?;

    let out = tree::target().join("cross");
    let mut cargo = Toolchain::install()?.cargo("build", &TARGETS, &[])?;
    cargo.args(["--workspace", "--all-targets", "--profile=cross", "--keep-going", "--target-dir"]).arg(&out);
    cargo.envs(PROFILE.map(|(name, value)| (format!("CARGO_PROFILE_CROSS_{name}"), value)));
    tree::run(cargo.current_dir(scratch.path().join("travel")))?;
    println!("built for {}, in {}", TARGETS.map(Target::triple).join(" and "), out.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::tree::{self, Tree};

    /// A path compiles on every system, so the build cannot show this.
    #[test]
    fn only_optional_parts_read_proc() {
        let tree = Tree::read().unwrap();
        let is_product = |path: &str| ["crates/", "services/"].iter().any(|folder| path.starts_with(folder));
        let readers =
            tree.rust().filter(|(path, text)| is_product(path) && !tree::is_test(path) && text.contains("\"/proc"));
        assert_eq!(
            readers.map(|(path, _)| path).collect::<Vec<_>>(),
            [
                "crates/mesh/src/base/metrics/usage.rs",
                "crates/sidecar/src/webhook/exposure.rs",
                "crates/testkit/src/disk.rs",
                "crates/testkit/src/process/limits.rs",
                "crates/testkit/src/process/tree.rs"
            ],
            "macOS has no /proc: use `sagamesh_testkit::process`"
        );
    }
}
