//! Tools that only distributions package: from the `PATH`, or out of a package of Debian.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::debian::Apt;
use super::{Version, cache, entries, open_to_all, origin, path_search, release};
use crate::error::{Error, Result};
use crate::process::Program;

/// A program that a package has in `/usr/bin` or `/usr/sbin`.
pub(super) struct Packaged {
    pub(super) package: &'static str,
    pub(super) program: &'static str,
    /// The oldest version that the tests were run with. It is a minimum, because distributions ship different versions for years.
    pub(super) oldest: Version,
    /// The argument with which it prints its version.
    pub(super) version_flag: &'static str,
    /// Whether it needs libraries that a machine may not have.
    pub(super) links: bool,
    /// Another source of the program, for error messages.
    pub(super) elsewhere: &'static str,
}

/// A program with the libraries that came with it.
#[derive(Clone, Debug)]
pub struct Tool {
    program: PathBuf,
    libraries: PathBuf,
}

impl Tool {
    /// A program that finds its libraries itself.
    pub(super) fn self_contained(program: PathBuf) -> Tool {
        Tool { program, libraries: PathBuf::new() }
    }

    /// The program, to be given its arguments.
    #[must_use]
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        if self.libraries.is_dir() {
            command.env("LD_LIBRARY_PATH", &self.libraries);
        }
        command
    }

    /// The tool as a [`Program`] for a test to spawn.
    pub(crate) fn program(&self, name: &str) -> Program {
        let program = Program::new(name, &self.program);
        if self.libraries.is_dir() { program.env("LD_LIBRARY_PATH", &self.libraries) } else { program }
    }
}

impl Packaged {
    /// The one on the `PATH`, or the one of the package where that is missing or too old.
    pub(super) fn find(&self) -> Result<Tool> {
        let files = path_search::links_on_path(self.program).into_iter();
        let mut tools = files.map(Tool::self_contained);
        if let Some(tool) = tools.find(|tool| self.check(tool).is_ok()) {
            return Ok(tool);
        }
        let place = cache::once(self.program, |partial| {
            eprintln!("testkit: taking {} out of the package {}, once", self.program, self.package);
            self.unpack(partial)
        })?;
        let tool = Tool { program: place.join(self.program), libraries: place.join("lib") };
        self.check(&tool)?;
        Ok(tool)
    }

    /// The program of a later release of Debian than the machine's.
    pub(super) fn find_in_release(&self, codename: &str) -> Result<Tool> {
        let tool_in = |place: &Path| Tool { program: place.join(self.program), libraries: PathBuf::new() };
        let place = cache::once(&format!("debian-{codename}-{}", self.package), |partial| {
            eprintln!("testkit: taking {} out of the package of Debian {codename}, once", self.program);
            release::unpack(codename, self.package, self.program, partial).map_err(|why| {
                Error::Unavailable(format!(
                    "{} {} or newer could not be taken from Debian {codename} ({why}): put it on the PATH, and try again",
                    self.program, self.oldest
                ))
            })?;
            open_to_all(partial)?;
            // A program that does not run here must not get into the cache.
            self.check(&tool_in(partial))
        })?;
        Ok(tool_in(&place))
    }

    /// Whether a program is new enough.
    fn check(&self, tool: &Tool) -> Result<()> {
        let mut ask = tool.command();
        ask.arg(self.version_flag);
        let version = Version::printed_by(ask)?;
        let oldest = self.oldest;
        if version >= oldest {
            return Ok(());
        }
        Err(Error::Unavailable(format!(
            "{} is {version}, older than {oldest}: put {} on the PATH, and try again",
            tool.program.display(),
            self.elsewhere
        )))
    }

    fn unpack(&self, into: &Path) -> Result<()> {
        let unpacked = tempfile::tempdir().map_err(Error::io("make a directory for the download"))?;
        let packages = self.packages()?;
        Apt::machine().unpack(&packages, unpacked.path()).map_err(|why| self.unavailable(&why))?;
        let places = ["usr/bin", "usr/sbin"].map(|place| unpacked.path().join(place).join(self.program));
        let program = places.iter().find(|place| place.is_file());
        let program = program.ok_or_else(|| self.unavailable("the package has no such program"))?;
        // Another process makes the copy. A child that another thread forks would inherit our descriptor, and a file that is open
        // for writing cannot be run.
        origin::run(Command::new("cp").arg(program).arg(into)).map_err(|why| self.unavailable(&why))?;
        let libraries = into.join("lib");
        fs::create_dir(&libraries).map_err(Error::io("make a directory for libraries"))?;
        let homes = entries(&unpacked.path().join("usr/lib")).into_iter().filter(|home| home.is_dir());
        for library in homes.flat_map(|home| entries(&home)).filter(|file| file.is_file()) {
            let name = library.file_name().unwrap_or_default();
            fs::copy(&library, libraries.join(name)).map_err(Error::io(format!("copy {}", library.display())))?;
        }
        Ok(())
    }

    /// The package, and the libraries of it that the machine does not have.
    fn packages(&self) -> Result<Vec<String>> {
        let mut wanted = Apt::machine().missing(self.package).map_err(|why| self.unavailable(&why))?;
        wanted.retain(|name| name == self.package || (self.links && name.starts_with("lib")));
        if wanted.is_empty() { Err(self.unavailable("there is no such package")) } else { Ok(wanted) }
    }

    fn unavailable(&self, why: &str) -> Error {
        Error::Unavailable(format!(
            "there is no {} on the PATH and none in the package {} ({why}): run `sudo apt-get update`, or put {} on the PATH, \
             and try again",
            self.program, self.package, self.elsewhere
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::install::path_search::tests::write_program;

    #[test]
    fn a_program_that_is_too_old_is_refused_with_its_version_and_the_remedy() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("promtool");
        write_program(&program, "promtool, version 2.42.1+ds (branch: debian/sid)");
        let tool = Tool { program, libraries: PathBuf::new() };
        let wanted = |oldest| Packaged {
            package: "prometheus",
            program: "promtool",
            oldest,
            version_flag: "--version",
            links: false,
            elsewhere: "a newer one",
        };
        wanted(Version::new(2, 42, 0)).check(&tool).unwrap();
        let refused = wanted(Version::new(2, 43, 0)).check(&tool).unwrap_err().to_string();
        assert!(
            refused.ends_with("is 2.42.1, older than 2.43: put a newer one on the PATH, and try again"),
            "{refused}"
        );
    }
}
