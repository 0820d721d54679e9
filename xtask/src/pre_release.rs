//! The slow checks of packaging, which the tests leave out. A release runs all of them, and CI those whose inputs have changed.

use std::time::Instant;

use crate::changes::{self, git};
use crate::steps::{self, Step, clippy, own};
use crate::tree;

/// Without a base commit, the newest commits are those made within this many seconds before `HEAD`.
const NEWEST_WITHIN: u64 = 3 * 3_600;

/// The test programs that these checks run, and neither tier of tests.
pub(crate) const TEST_PROGRAMS: [&str; 8] =
    ["scaffold", "tour", "oscar", "nest", "library_projects", "incident", "sample", "publish"];

struct Check {
    step: Step,
    /// The beginnings of the paths that the check is about. The code that it only compiles is covered by the tests.
    inputs: &'static [&'static str],
}

const CHECKS: [Check; 15] = [
    Check {
        step: ("query metadata", || own(&["sqlx-prepare", "--check"])),
        inputs: &[
            "migrations/",
            "crates/mesh/.sqlx/",
            "services/orders/.sqlx/",
            "services/payments/.sqlx/",
            "services/inventory/.sqlx/",
            "xtask/src/sqlx_prepare",
        ],
    },
    Check {
        step: ("an image", || own(&["image", "--trial"])),
        inputs: &[".dockerignore", "Dockerfile", "helm/mesh-common/", "xtask/src/image"],
    },
    Check {
        step: ("the images of generated projects", || own(&["image", "--generated"])),
        inputs: &[
            "crates/scaffold/templates/python/package/Dockerfile.in",
            "crates/scaffold/templates/typescript/package/Dockerfile.in",
        ],
    },
    Check {
        step: ("the archive, the npm packages and the wheels", || own(&["packages", "--debug", "--trial"])),
        inputs: &[
            ".github/install.sh",
            "LICENSE",
            "crates/scaffold/src/generate/library/vendor",
            "crates/scaffold/templates/python/",
            "crates/scaffold/templates/typescript/",
            "helm/mesh/Chart.yaml",
            "helm/service/Chart.yaml",
            "helm/shop/Chart.yaml",
            "libraries/python/pyproject.toml",
            "libraries/runners/",
            "libraries/typescript/package.json",
            "libraries/typescript/tsconfig.build.json",
            "xtask/src/dist",
            "xtask/src/release/packages",
        ],
    },
    Check { step: ("lints of the orchestrators in Rust", orchestrators), inputs: &["bench/orchestrators/rust/"] },
    Check {
        step: ("a new project and the tutorial", || {
            test("scaffold", &["--test-threads=2", "--skip", "production::", "--skip", "existing::"])
        }),
        inputs: &[
            "crates/macros/",
            "crates/scaffold/src/generate",
            "crates/scaffold/src/sync",
            "crates/scaffold/templates/",
            "crates/meshctl/tests/scaffold",
            "docs/tutorial",
        ],
    },
    Check {
        step: ("existing applications", || test("scaffold", &["--test-threads=2", "existing::"])),
        inputs: &[
            "crates/scaffold/src/generate/application",
            "crates/scaffold/src/generate/library/vendor",
            "crates/scaffold/templates/application/",
            "crates/meshctl/tests/scaffold/existing",
            "libraries/python/pyproject.toml",
            "libraries/python/src/sagamesh/alembic.py",
            "libraries/python/src/sagamesh/testing/_server.py",
            "libraries/typescript/package.json",
            "libraries/typescript/src/testing/meshctl.ts",
        ],
    },
    Check {
        // Its three tests mostly wait.
        step: ("a new project in production", || test("scaffold", &["--test-threads=3", "production::"])),
        inputs: &[
            "crates/mesh/src/postgres/",
            "crates/meshctl/tests/scaffold/production",
            "libraries/python/src/",
            "libraries/typescript/src/",
        ],
    },
    Check {
        step: ("the tour and the README", || test("tour", &[])),
        inputs: &["README.md", "crates/meshctl/tests/tour.rs", "docs/tour.md", "events/src/", "services/"],
    },
    Check {
        step: ("an application that we did not write", || test("oscar", &[])),
        inputs: &["crates/meshctl/tests/oscar.rs", "examples/oscar/", "libraries/python/src/"],
    },
    Check {
        step: ("projects in TypeScript and Python", || test("library_projects", &["--test-threads=3"])),
        inputs: &[
            "crates/scaffold/src/contracts",
            "crates/scaffold/src/generate",
            "crates/scaffold/templates/",
            "crates/explore/src/",
            "docs/guides/teams.md",
            "libraries/",
            "tests/libraries/projects/",
            "tests/projects/contested/",
        ],
    },
    Check {
        step: ("an application on NestJS", || test("nest", &[])),
        inputs: &[
            "crates/meshctl/tests/nest.rs",
            "examples/nest/",
            "libraries/typescript/src/adapters/typeorm",
            "libraries/typescript/src/mounts/",
        ],
    },
    Check {
        step: ("an incident in the observer", || test("incident", &[])),
        inputs: &["crates/protocol/src/", "crates/observer/", "tests/observer/incident.rs", "tests/rig/src/browser.rs"],
    },
    Check {
        step: ("a sample of the chaos suite", || test("sample", &["--test-threads=2"])),
        inputs: &["tests/chaos/"],
    },
    Check {
        step: ("publishing to registries", || test("publish", &[])),
        inputs: &["xtask/src/release/crates/publish.sh.in", "xtask/src/release/publish.rs", "xtask/tests/publish"],
    },
];

/// Runs every check, until one fails.
pub(crate) fn run_all() -> anyhow::Result<()> {
    steps::run(CHECKS.iter().map(|check| &check.step))
}

/// Runs the checks whose inputs have changed after the commit `since`, or else in the newest commits, and begins none after the
/// `deadline`. Names the others.
pub(crate) fn run_touched(since: Option<&str>, deadline: Option<Instant>) -> anyhow::Result<()> {
    let base = since.map_or_else(before_the_newest_commits, |since| Ok(Some(since.to_owned())))?;
    let changed = base.as_ref().map(|base| changes::since(&tree::root(), base)).transpose()?;
    if changed.is_none() {
        println!("\n== the history does not show what has changed, so every pre-release check is selected");
    }
    for check in &CHECKS {
        let (title, _) = check.step;
        if changed.as_ref().is_some_and(|changed| !check.is_touched(changed.iter().map(String::as_str))) {
            println!("== not run, as no change since {} selects it: {title}", base.as_deref().unwrap_or_default());
        } else if deadline.is_some_and(|deadline| Instant::now() > deadline) {
            println!("== NOT RUN, as the time is up, although a change selects it: {title}");
        } else {
            steps::run([&check.step])?;
        }
    }
    Ok(())
}

impl Check {
    fn is_touched<'a>(&self, changed: impl IntoIterator<Item = &'a str>) -> bool {
        changed.into_iter().any(|path| self.inputs.iter().any(|input| path.starts_with(input)))
    }
}

/// `None` in a clone that is too shallow to have such a commit.
fn before_the_newest_commits() -> anyhow::Result<Option<String>> {
    let head: u64 = git(&["log", "-1", "--format=%ct"])?.trim().parse()?;
    let before = format!("--min-age={}", head.saturating_sub(NEWEST_WITHIN));
    Ok(git(&["rev-list", "-1", "--first-parent", "--abbrev-commit", &before, "HEAD"])?
        .lines()
        .next()
        .map(str::to_owned))
}

/// Runs a test program that has `test = false` in its manifest.
fn test(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    tree::run(tree::cargo(&["test", "--workspace", "--locked", "--test", program, "--"]).args(arguments))
}

fn orchestrators() -> anyhow::Result<()> {
    let manifest = "--manifest-path=bench/orchestrators/rust/Cargo.toml";
    tree::run(&mut tree::cargo(&["fmt", "--check", manifest]))?;
    clippy(&format!("{manifest} --target-dir=target"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_selects_the_checks_whose_inputs_it_touches() {
        let selected = |changed: &[&str]| -> Vec<&str> {
            let touched = CHECKS.iter().filter(|check| check.is_touched(changed.iter().copied()));
            touched.map(|check| check.step.0).collect()
        };
        assert_eq!(selected(&["crates/mesh/src/lib.rs", "docs/Dockerfile.md", ""]), [""; 0]);
        assert_eq!(
            selected(&["docs/tutorial.md", "xtask/src/image.rs"]),
            ["an image", "a new project and the tutorial"]
        );
    }

    /// After a file is moved, its check would never run again.
    #[test]
    fn every_input_exists() {
        let paths = tree::paths().unwrap();
        for input in CHECKS.iter().flat_map(|check| check.inputs) {
            assert!(paths.iter().any(|path| path.starts_with(input)), "{input}");
        }
    }
}
