//! Tells which test programs and files belong to the system tier.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;

use crate::tree;

/// How the name of a system program begins. `.cargo/run` leaves such programs their real time limits.
const PREFIX: &str = "system_";

/// The command that runs a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// `cargo test --workspace`
    Quick,
    /// `cargo xtask system`
    System,
}

/// The root file of each system program, from the root of the repository, by the program's name.
#[derive(Debug, Default)]
pub(crate) struct SystemPrograms(BTreeMap<String, PathBuf>);

impl SystemPrograms {
    /// Fails if a test program would run in both tiers, or in neither and not before a release.
    pub(crate) fn read() -> anyhow::Result<Self> {
        let metadata = tree::output(&mut tree::cargo(&["metadata", "--format-version", "1", "--no-deps"]))?;
        Self::from_metadata(&serde_json::from_str(&metadata).context("cargo's metadata cannot be read")?)
    }

    fn from_metadata(metadata: &Value) -> anyhow::Result<Self> {
        let root = metadata["workspace_root"].as_str().unwrap_or_default();
        let packages = metadata["packages"].as_array().into_iter().flatten();
        let targets = packages.flat_map(|package| package["targets"].as_array().into_iter().flatten());
        let mut programs = BTreeMap::new();
        for target in targets.filter(|target| target["kind"][0] == "test") {
            let name = target["name"].as_str().unwrap_or_default();
            let is_quick = target["test"] == true;
            if name.starts_with(PREFIX) {
                anyhow::ensure!(!is_quick, "the system program `{name}` needs `test = false` in its manifest");
                let file = Path::new(target["src_path"].as_str().unwrap_or_default()).strip_prefix(root)?;
                // Cargo leaves the `..` in the path of a program that lies outside its package.
                let twin = programs.insert(name.to_owned(), tree::beside("", &file.to_string_lossy()).into());
                anyhow::ensure!(twin.is_none(), "two packages have a system program `{name}`: rename one");
            } else {
                anyhow::ensure!(
                    is_quick || crate::pre_release::TEST_PROGRAMS.contains(&name) || name == crate::released::ROLLOUT,
                    "no command runs the test program `{name}`: call it `{PREFIX}{name}`, or remove its `test = false`"
                );
            }
        }
        Ok(Self(programs))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The tier whose programs have the tests in this file.
    pub(crate) fn tier_of(&self, file: &str) -> Tier {
        let contains_it = |root: &PathBuf| {
            let folder = if root.ends_with("main.rs") { root.with_file_name("") } else { root.with_extension("") };
            root == Path::new(file) || Path::new(file).starts_with(folder)
        };
        if self.0.values().any(contains_it) { Tier::System } else { Tier::Quick }
    }

    #[cfg(test)]
    pub(crate) fn of<const N: usize>(programs: [(&str, &str); N]) -> Self {
        Self(programs.map(|(name, file)| (name.to_owned(), file.into())).into())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use serde_json::json;

    use super::*;

    fn programs(name: &str, test: bool) -> Result<Vec<String>, String> {
        let target = json!({ "kind": ["test"], "name": name, "test": test, "src_path": "/repository/a/tests/b.rs" });
        let metadata = json!({ "workspace_root": "/repository", "packages": [{ "targets": [target] }] });
        let programs = SystemPrograms::from_metadata(&metadata).map_err(|error| error.to_string())?;
        Ok(programs.names().map(str::to_owned).collect())
    }

    #[test]
    fn every_test_program_is_run_by_exactly_one_command() {
        assert_eq!(programs("system_kills", false).unwrap(), ["system_kills"]);
        assert_eq!(programs("kills", true).unwrap(), [""; 0]);
        assert_eq!(programs("scaffold", false).unwrap(), [""; 0]);
        assert!(programs("system_kills", true).unwrap_err().contains("needs `test = false`"));
        assert!(programs("kills", false).unwrap_err().starts_with("no command runs the test program `kills`"));
    }

    #[test]
    fn a_system_program_has_its_root_file_and_the_folder_of_its_modules() {
        let programs = SystemPrograms::of([("system_a", "a/system/main.rs"), ("system_b", "b/dev.rs")]);
        for file in ["a/system/main.rs", "a/system/relay/kills.rs", "b/dev.rs", "b/dev/browser.rs"] {
            assert_eq!(programs.tier_of(file), Tier::System, "{file}");
        }
        for file in ["a/systematic/main.rs", "b/commands.rs"] {
            assert_eq!(programs.tier_of(file), Tier::Quick, "{file}");
        }
    }

    #[test]
    fn a_system_program_may_lie_outside_its_package() {
        let target = json!({ "kind": ["test"], "name": "system_a", "src_path": "/repository/a/../tests/a/main.rs" });
        let metadata = json!({ "workspace_root": "/repository", "packages": [{ "targets": [target] }] });
        assert_eq!(SystemPrograms::from_metadata(&metadata).unwrap().tier_of("tests/a/kills.rs"), Tier::System);
    }

    /// `cargo mesh dev` and the chaos suite must not get leases of an hour.
    #[test]
    fn only_quick_test_programs_are_started_patient() {
        let target = sagamesh_testkit::scratch::dir("target").unwrap();
        let is_patient = |program: &str| {
            let program = tree::with_folder(target.path().join(program)).unwrap();
            std::os::unix::fs::symlink("/bin/bash", &program).unwrap();
            let mut runner = Command::new(tree::root().join(".cargo/run"));
            runner.env_remove("TESTKIT_PATIENT").arg(program).args(["-c", "echo \"$TESTKIT_PATIENT\""]);
            tree::output(&mut runner).unwrap() == "1\n"
        };
        assert!(is_patient("debug/build/mesh/0123/out/runtime-0123"));
        for name in
            crate::pre_release::TEST_PROGRAMS.into_iter().chain(["system_e2e", "promises", crate::released::ROLLOUT])
        {
            assert!(!is_patient(&format!("debug/build/mesh/0123/out/{name}-0123")), "{name}");
        }
        assert!(!is_patient("debug/meshctl"));
    }
}
