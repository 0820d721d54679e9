//! Builds and links for the platforms that no test runs on, so that a call which only Linux has cannot get into a release.

mod apple;

use std::path::Path;
use std::process::Command;

use testkit::install;

use crate::tree;

const TARGETS: [&str; 2] = ["aarch64-apple-darwin", "aarch64-unknown-linux-gnu"];
/// Zig is the C compiler and the linker, and has the C library of both systems.
const ZIG: &str = "cargo-zigbuild==0.24.1\nziglang==0.15.2\n";
/// A profile without the optimised packages of `dev`, since nothing runs these programs.
const PROFILE: [(&str, &str); 4] = [("INHERITS", "release"), ("OPT_LEVEL", "0"), ("DEBUG", "false"), ("LTO", "off")];

pub(crate) fn run() -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let rust = runtime.block_on(install::rust_with_targets(&TARGETS))?;
    let zig = runtime.block_on(install::python_packages(ZIG))?;
    let out = tree::target().join("cross");
    apple::write_declarations(&out.join("apple"))?;
    let build =
        |folder: &Path, selection: &[&str]| tree::run(cargo(&rust, &zig, &out)?.args(selection).current_dir(folder));
    build(&tree::root(), &["--locked", "--package=meshctl"])?;

    let scratch = testkit::scratch::dir("cross")?;
    let project = scratch.path().join("travel");
    tree::run(&mut tree::cargo(&["build", "--locked", "--workspace", "--bin", "meshctl"]))?;
    let mut init = Command::new(tree::target().join("debug/meshctl"));
    tree::output(init.args(["init", "travel", "--mesh"]).arg(tree::root()).current_dir(scratch.path()))?;
    build(&project, &["--workspace", "--all-targets"])?;
    println!("built for {}, in {}", TARGETS.join(" and "), out.display());
    Ok(())
}

/// A build for all targets, with the toolchain in `rust` and none of the settings of this machine's own builds.
fn cargo(rust: &Path, zig: &Path, out: &Path) -> anyhow::Result<Command> {
    let mut cargo = Command::new(zig.join("bin/cargo-zigbuild"));
    // The toolchain is the newest that has both libraries, and may be older than `rust-version`.
    cargo.args(["build", "--profile=cross", "--ignore-rust-version", "--keep-going"]);
    cargo.args(TARGETS.map(|target| format!("--target={target}"))).arg("--target-dir").arg(out);
    tree::remove_variables(&mut cargo, &["CARGO_PKG_", "CARGO_MANIFEST_", "RUSTC_"]);
    let path = std::env::var_os("PATH").unwrap_or_default();
    cargo.env("PATH", std::env::join_paths([rust.to_owned()].into_iter().chain(std::env::split_paths(&path)))?);
    cargo.env("CARGO", rust.join("cargo")).env("PYTHONPATH", zig);
    cargo.envs(PROFILE.map(|(name, value)| (format!("CARGO_PROFILE_CROSS_{name}"), value)));
    let apple = out.join("apple").display().to_string();
    cargo.env("CFLAGS_aarch64_apple_darwin", format!("'-I{apple}'")).env("CC_SHELL_ESCAPED_FLAGS", "1");
    let frameworks = format!("-Lframework={apple}");
    cargo.arg("--config").arg(format!("target.aarch64-apple-darwin.rustflags = [{frameworks:?}]"));
    Ok(cargo)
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
                "crates/testkit/src/disk.rs",
                "crates/testkit/src/process/limits.rs"
            ],
            "macOS has no /proc: use `testkit::process`"
        );
    }
}
