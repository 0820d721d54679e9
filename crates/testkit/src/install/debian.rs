//! Packages of Debian and Ubuntu. They are unpacked, not installed: that would take root, and may start a server.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::origin::{self, Origin, run};
use super::{POSTGRES_OLDEST, Version, cache, entries, open_to_all, path_search};
use crate::error::{Error, Result};

/// Debian's PostgreSQL reads the system's time zones, and without this one refuses every client that asks for it.
const UTC: &str = "/usr/share/zoneinfo/UTC";
/// The libraries of PostgreSQL's just-in-time compiler, which are several times the server. It runs without them.
const JIT_LIBRARIES: [&str; 2] = ["libllvm", "libz3"];
/// Root's apt would hand a download to an account that cannot enter our directories.
const AS_CALLER: [&str; 2] = ["-o", "APT::Sandbox::User=root"];

/// `apt-get`, with the machine's package lists or with private ones.
pub(super) struct Apt {
    own_lists: Option<TempDir>,
}

impl Apt {
    /// With the lists that the machine has.
    pub(super) fn machine() -> Apt {
        Apt { own_lists: None }
    }

    /// With lists that are fetched now, which needs no root. The machine's may name a version that the archive has replaced.
    #[cfg(feature = "tools")]
    pub(super) fn fresh() -> Result<Apt, String> {
        let lists = tempfile::tempdir().map_err(|error| format!("no directory for the lists of packages: {error}"))?;
        let apt = Apt { own_lists: Some(lists) };
        run(apt.get().args(["--quiet", "update"]))?;
        Ok(apt)
    }

    /// The packages that installing `package` would add to this machine.
    pub(super) fn missing(&self, package: &str) -> Result<Vec<String>, String> {
        let simulate = || run(self.get().args(["install", "--simulate", "--no-install-recommends", package]));
        let plan = simulate().or_else(|_| {
            // A fresh machine has no list of packages yet.
            run(self.get().args(["--quiet", "update"]))?;
            simulate()
        })?;
        Ok(plan.lines().filter_map(|line| line.strip_prefix("Inst ")?.split(' ').next()).map(str::to_owned).collect())
    }

    /// Extracts these packages under `root`.
    pub(super) fn unpack(&self, packages: &[String], root: &Path) -> Result<(), String> {
        let downloads = tempfile::tempdir().map_err(|error| format!("no directory for the download: {error}"))?;
        run(self.get().args(AS_CALLER).arg("download").args(packages).current_dir(downloads.path()))?;
        for archive in entries(downloads.path()) {
            run(Command::new("dpkg-deb").arg("-x").arg(archive).arg(root))?;
        }
        Ok(())
    }

    fn get(&self) -> Command {
        let mut command = Command::new("apt-get");
        if let Some(lists) = &self.own_lists {
            for directory in ["Dir::State::Lists", "Dir::Cache"] {
                command.arg("-o").arg(format!("{directory}={}", lists.path().display()));
            }
            command.args(AS_CALLER);
        }
        command
    }
}

/// The distribution's PostgreSQL: one major version, or the one that the package `postgresql` stands for.
pub(super) struct Postgres {
    pub(super) major: Option<u32>,
}

impl Origin for Postgres {
    fn cached(&self) -> Option<PathBuf> {
        cache::existing(&self.name()).map(|place| place.join("bin/postgres"))
    }

    fn is_available(&self) -> bool {
        !path_search::links_on_path("apt-get").is_empty() && Path::new(UTC).exists()
    }

    fn install(&self, why: Option<&str>) -> Result<PathBuf> {
        let place = cache::once(&self.name(), |partial| {
            origin::announce("PostgreSQL", "the distribution's packages", why);
            let major = self.download(partial).map_err(|why| {
                Error::Unavailable(format!("{} could not be taken from the distribution ({why})", self.package()))
            })?;
            write_launchers(partial, major).map_err(Error::io("write the launchers of PostgreSQL"))?;
            open_to_all(partial)?;
            // A program that does not run here must not get into the cache, where it would hide the next source.
            ["postgres", "initdb"].iter().try_for_each(|name| Version::of(&partial.join("bin").join(name)).map(drop))
        })?;
        Ok(place.join("bin/postgres"))
    }
}

impl Postgres {
    fn package(&self) -> String {
        self.major.map_or("postgresql".to_owned(), |major| format!("postgresql-{major}"))
    }

    fn name(&self) -> String {
        format!("debian-{}", self.package())
    }

    /// Unpacks the server, its clients and the libraries that the machine lacks, and returns the major version.
    fn download(&self, root: &Path) -> Result<u32, String> {
        let mut packages = Apt::machine().missing(&self.package())?;
        let major = self.major.map_or_else(default_major, Ok)?;
        if major < POSTGRES_OLDEST.major {
            return Err(format!("it is {major}, older than {}", POSTGRES_OLDEST.major));
        }
        packages.retain(|name| name.starts_with("lib") && !JIT_LIBRARIES.iter().any(|jit| name.starts_with(jit)));
        packages.extend([format!("postgresql-{major}"), format!("postgresql-client-{major}")]);
        Apt::machine().unpack(&packages, root)?;
        // Newer packages come without it.
        let _ = fs::remove_file(root.join(format!("usr/lib/postgresql/{major}/lib/llvmjit.so")));
        Ok(major)
    }
}

fn default_major() -> Result<u32, String> {
    let depends = run(Command::new("apt-cache").args(["depends", "postgresql"]))?;
    let major = depends.split_whitespace().find_map(|word| word.strip_prefix("postgresql-")?.parse().ok());
    major.ok_or_else(|| "the package names no server".to_owned())
}

/// Writes a script in `root/bin` for each program, which points it at the libraries that were unpacked with it.
fn write_launchers(root: &Path, major: u32) -> std::io::Result<()> {
    let processor = std::env::consts::ARCH;
    let programs = format!("usr/lib/postgresql/{major}/bin");
    let script = format!(
        "#!/bin/sh\nroot=${{0%/*}}/..\n\
         export LD_LIBRARY_PATH=\"$root/usr/lib/{processor}-linux-gnu:$root/lib/{processor}-linux-gnu\"\n\
         exec \"$root/{programs}/${{0##*/}}\" \"$@\"\n"
    );
    fs::create_dir_all(root.join("bin"))?;
    for program in entries(&root.join(&programs)) {
        let launcher = root.join("bin").join(program.file_name().unwrap_or_default());
        fs::write(&launcher, &script)?;
        fs::set_permissions(&launcher, Permissions::from_mode(0o755))?;
    }
    Ok(())
}
