//! Programs of another release of Debian than the machine's. Each runs on that release's libraries, the C library included.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::entries;
use super::origin::run;

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// Unpacks a package and its libraries under `root`, and writes the launcher `root/program`.
pub(super) fn unpack(codename: &str, package: &str, program: &str, root: &Path) -> Result<(), String> {
    let state = tempfile::tempdir().map_err(|error| format!("no directory for the download: {error}"))?;
    let state = state.path();
    let source = format!("deb [signed-by={KEYRING}] {} {codename} main\n", mirror()?);
    fs::write(state.join("sources.list"), source)
        .and_then(|()| fs::write(state.join("status"), ""))
        .and_then(|()| fs::create_dir(state.join("lists")))
        .map_err(|error| format!("the settings of apt cannot be written: {error}"))?;
    run(apt("apt-get", state).args(["--quiet", "update"]))?;
    let depends = run(apt("apt-cache", state).args(["depends", "--important", package]))?;
    let libraries = depends.split_whitespace().filter(|word| word.starts_with("lib"));
    let plan = run(apt("apt-get", state).args(["install", "--simulate", "--no-install-recommends"]).args(libraries))?;
    let needed = plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next());
    let libraries = needed.filter(|name| name.contains("lib"));
    run(apt("apt-get", state).args(["download", package]).args(libraries).current_dir(state))?;
    for archive in entries(state).iter().filter(|file| file.extension().is_some_and(|extension| extension == "deb")) {
        run(Command::new("dpkg-deb").arg("-x").arg(archive).arg(root))?;
    }
    let place = if root.join("usr/sbin").join(program).exists() { "usr/sbin" } else { "usr/bin" };
    let processor = std::env::consts::ARCH;
    let launcher = format!(
        "#!/bin/sh\nroot=${{0%/*}}\nlibraries=$root/usr/lib/{processor}-linux-gnu\n\
         exec \"$libraries\"/ld-linux*.so.* --library-path \"$libraries\" \"$root/{place}/{program}\" \"$@\"\n"
    );
    fs::write(root.join(program), launcher).map_err(|error| format!("the launcher cannot be written: {error}"))
}

/// The archive that the machine gets Debian from.
fn mirror() -> Result<String, String> {
    let listed = run(Command::new("apt-get").args(["indextargets", "--format", "$(REPO_URI)", "Label: Debian"]))?;
    listed.lines().next().map(str::to_owned).ok_or_else(|| "apt knows no archive of Debian".to_owned())
}

/// An apt command that sees only the sources in `state`, and treats no package as installed.
fn apt(program: &str, state: &Path) -> Command {
    let mut command = Command::new(program);
    for (setting, name) in [
        ("Dir::Etc::SourceList", "sources.list"),
        ("Dir::Etc::SourceParts", "lists"),
        ("Dir::State::status", "status"),
        ("Dir::State::Lists", "lists"),
        ("Dir::Cache", "."),
    ] {
        command.arg("-o").arg(format!("{setting}={}", state.join(name).display()));
    }
    // Root's apt would hand a download to an account that cannot enter our directories.
    command.args(["-o", "APT::Sandbox::User=root"]);
    command
}
