//! Runs the commands of a trial where they cannot see the checkout.

use std::ffi::OsStr;
use std::process::Command;

use crate::tree;

/// A command in a mount namespace of its own, without the checkout and the settings of its builds.
pub(super) fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--map-current-user", "--keep-caps"]);
    }
    command.args(["--mount", "sh", "-c", r#"mount -t tmpfs none "$0" && exec "$@""#]).arg(tree::root()).arg(program);
    tree::remove_variables(&mut command, &["CARGO", "MESH", "RUSTC_", "SQLX_"]);
    command
}
