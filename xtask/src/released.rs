//! Records a release's stored data, so that later commits can be checked against it, and tests a rollout from that release.
//!
//! These tests read the recorded data:
//!
//! | tests | check that |
//! |---|---|
//! | `system_e2e upgrade::` | today's services start on the shop's stores, and today's `meshctl` reads the release's files and databases |
//! | `billing upgrade::` | a saga that the release began goes on |
//! | `system_marketplace upgrade::` | a half-finished join completes, and `explore.json` leads to the same endings |
//! | `system_libraries released::` | the release's libraries run beside today's sidecar, and its probes on today's libraries |
//! | `system_libraries incidents::released::` | rows that the release recorded as found are captured, and replay |
//! | `libraries upgrade::` | `meshctl upgrade` makes the release's generated projects like new ones |

use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;

use crate::tree;

/// The programs of a release that write its data.
const PROGRAMS: [&str; 6] = ["shop-under-test", "meshctl", "subscriptions", "checkout", "sellers", "payouts"];
/// The tests that run those programs, by test program and filter. They provide the load and the servers.
const RECORDERS: [(&str, &str); 3] =
    [("system_e2e", "upgrade::"), ("system_libraries", "released::"), ("libraries", "upgrade::")];

/// The test program that runs a release beside today's build.
pub(crate) const ROLLOUT: &str = "rollout";

/// Arguments of `cargo xtask released`.
#[derive(Debug, clap::Args)]
pub(crate) struct Released {
    what: Action,
    /// The commit or tag of the release
    commit: String,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Action {
    /// Record the stores and files that its programs write, and its libraries, as a folder of tests/released-data
    Data,
    /// Upgrade its shop to today's build, roll it back and upgrade it again, under load
    Rollout,
}

impl Released {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let release = Release::check_out(&self.commit)?;
        match self.what {
            Action::Data => record_data(&release),
            Action::Rollout => test_rollout(&release),
        }
    }
}

fn record_data(release: &Release) -> anyhow::Result<()> {
    tree::run(release.cargo(&["build", "--workspace"]).args(PROGRAMS.map(|name| format!("--bin={name}"))))?;
    for (program, filter) in RECORDERS {
        let mut test = tree::cargo(&["test", "--workspace", "--test", program, filter]);
        tree::run(test.env("RECORD_RELEASE", &release.folder))?;
    }
    crate::routines::record_release(&release.folder)
}

fn test_rollout(release: &Release) -> anyhow::Result<()> {
    tree::run(&mut release.cargo(&["build", "--workspace", "--bin=shop-under-test"]))?;
    let mut test = tree::cargo(&["test", "--workspace", "--test", ROLLOUT, "--", "--nocapture"]);
    tree::run(test.env("RELEASE_CHECKOUT", &release.folder))
}

/// The sources of a release.
struct Release {
    folder: PathBuf,
}

impl Release {
    /// Checks the commit out below the target directory, unless an earlier run has.
    fn check_out(revision: &str) -> anyhow::Result<Self> {
        let git = |arguments: &[&str]| tree::output(Command::new("git").args(arguments).current_dir(tree::root()));
        let commit =
            git(&["rev-parse", "--verify", "--short=7", "--end-of-options", &format!("{revision}^{{commit}}")]);
        let commit = commit.with_context(|| format!("`{revision}` is not a commit"))?.trim().to_owned();
        let folder = tree::target().join("released").join(&commit);
        if !folder.exists() {
            git(&["clone", "--quiet", "--shared", "--no-checkout", ".", &folder.to_string_lossy()])?;
            git(&["-C", &folder.to_string_lossy(), "checkout", "--quiet", "--detach", &commit])?;
        }
        Ok(Self { folder })
    }

    /// A Cargo command in the release's workspace that builds into [`Self::target`].
    fn cargo(&self, arguments: &[&str]) -> Command {
        let mut cargo = tree::cargo(arguments);
        cargo.current_dir(&self.folder).env("CARGO_TARGET_DIR", self.target());
        cargo
    }

    fn target(&self) -> PathBuf {
        self.folder.join("target")
    }
}
