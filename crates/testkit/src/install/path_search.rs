//! Looks for programs that the machine already has.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::origin::{self, Origin};
use super::{Version, pinned_only};
use crate::error::Result;

/// The outcome of a search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// The first program that is new enough.
    Program { path: PathBuf, version: Version },
    /// There is none; `why` lists the ones that were passed over.
    Nothing { why: Option<String> },
}

impl Found {
    /// The program that the search finds, unless only pinned programs are wanted.
    pub(super) fn unless_pinned(search: impl FnOnce() -> Found) -> Found {
        if pinned_only() { Found::Nothing { why: Some("TESTKIT_SERVERS is \"pinned\"".to_owned()) } } else { search() }
    }

    /// The program that was found, or one of the first origin that yields it.
    pub(super) fn or_install(self, origins: &[&dyn Origin]) -> Result<PathBuf> {
        match self {
            Found::Program { path, .. } => Ok(path),
            Found::Nothing { why } => origin::first(origins, why.as_deref()),
        }
    }
}

pub(super) fn nats_server(oldest: Version) -> Found {
    first_usable(on_path("nats-server"), oldest, |_, _| None)
}

/// The first program of one of these names that is new enough.
#[cfg(feature = "tools")]
pub(super) fn any_of(programs: &[&str], oldest: Version) -> Found {
    first_usable(programs.iter().flat_map(|program| links_on_path(program)).collect(), oldest, |_, _| None)
}

/// A program of the same major version as `oldest`. `arguments` make it print its version.
#[cfg(feature = "tools")]
pub(super) fn same_major(program: &str, arguments: &[&str], oldest: Version) -> Found {
    let ask = |path: &Path| {
        let mut command = Command::new(path);
        command.args(arguments);
        Version::printed_by(command)
    };
    first_usable_by(ask, links_on_path(program), oldest, |_, version| {
        (version.major != oldest.major).then(|| format!("is {version}, not {}", oldest.major))
    })
}

/// PostgreSQL of any major version, or of one.
pub(super) fn postgres(oldest: Version, major: Option<u32>) -> Found {
    postgres_unless(oldest, |_, version| {
        major.filter(|major| *major != version.major).map(|major| format!("is {version}, not {major}"))
    })
}

/// PostgreSQL that was built with TLS: in any other, the default of `ssl_ciphers` is `none`.
pub(super) fn postgres_with_tls(oldest: Version) -> Found {
    postgres_unless(oldest, |postgres, _| {
        let settings = origin::run(Command::new(postgres).arg("--describe-config")).unwrap_or_default();
        let has_tls = settings.lines().any(|line| line.starts_with("ssl_ciphers\t") && !line.contains("\tnone\t"));
        (!has_tls).then(|| "was built without TLS".to_owned())
    })
}

/// Looks on the `PATH`, then where Debian, Red Hat and Homebrew keep the programs that they do not put there.
fn postgres_unless(oldest: Version, flaw: impl Fn(&Path, Version) -> Option<String>) -> Found {
    let mut candidates = on_path("postgres");
    candidates.extend(versioned(Path::new("/usr/lib/postgresql"), "", "bin/postgres"));
    candidates.extend(versioned(Path::new("/usr"), "pgsql-", "bin/postgres"));
    candidates.extend(versioned(Path::new("/opt/homebrew/opt"), "postgresql@", "bin/postgres"));
    first_usable(candidates, oldest, |postgres, version| {
        if postgres.with_file_name("initdb").exists() {
            flaw(postgres, version)
        } else {
            Some("has no initdb beside it".to_owned())
        }
    })
}

/// The programs of this name as the `PATH` has them. A version manager's link works only under its own name.
pub(super) fn links_on_path(program: &str) -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).map(|directory| directory.join(program)).filter(|file| file.is_file()).collect()
}

fn on_path(program: &str) -> Vec<PathBuf> {
    // The other programs of an installation are beside the file, not beside a link to it.
    links_on_path(program).iter().filter_map(|link| link.canonicalize().ok()).collect()
}

/// `root/prefixN/program` for every N, newest first.
fn versioned(root: &Path, prefix: &str, program: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(root).into_iter().flatten().flatten();
    let mut versions: Vec<(u32, PathBuf)> = entries
        .filter_map(|entry| {
            let name = entry.file_name();
            let version = name.to_str()?.strip_prefix(prefix)?.parse().ok()?;
            Some((version, entry.path().join(program)))
        })
        .filter(|(_, program)| program.is_file())
        .collect();
    versions.sort_by_key(|(version, _)| std::cmp::Reverse(*version));
    versions.into_iter().map(|(_, program)| program).collect()
}

fn first_usable(candidates: Vec<PathBuf>, oldest: Version, flaw: impl Fn(&Path, Version) -> Option<String>) -> Found {
    first_usable_by(Version::of, candidates, oldest, flaw)
}

fn first_usable_by(
    ask: impl Fn(&Path) -> Result<Version>,
    candidates: Vec<PathBuf>,
    oldest: Version,
    flaw: impl Fn(&Path, Version) -> Option<String>,
) -> Found {
    let mut passed_over: Vec<String> = Vec::new();
    for path in candidates {
        let why = match ask(&path) {
            Ok(version) if version < oldest => format!("is {version}, older than {oldest}"),
            Ok(version) => match flaw(&path, version) {
                None => return Found::Program { path, version },
                Some(why) => why,
            },
            Err(error) => format!("does not report its version ({error})"),
        };
        let reason = format!("{} {why}", path.display());
        if !passed_over.contains(&reason) {
            passed_over.push(reason);
        }
    }
    Found::Nothing { why: (!passed_over.is_empty()).then(|| passed_over.join("; ")) }
}

#[cfg(test)]
pub(super) mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Writes a program that prints `answer`.
    pub(crate) fn write_program(path: &Path, answer: &str) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let script = format!("#!/bin/sh\necho '{answer}'\n");
        // A shell writes the script. A child that another test forks would inherit our descriptor, and a file that is open for
        // writing cannot be run.
        let written = Command::new("sh").args(["-c", r#"printf %s "$0" >"$1""#, &script]).arg(path).status();
        assert!(written.unwrap().success());
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    #[test]
    fn skips_an_old_program_and_reports_why() {
        let dir = tempfile::tempdir().unwrap();
        let old = dir.path().join("old");
        let new = dir.path().join("new");
        write_program(&old, "nats-server: v2.9.25");
        write_program(&new, "nats-server: v2.15.1");
        let oldest = Version::new(2, 14, 0);

        let found = first_usable(vec![old.clone(), new.clone()], oldest, |_, _| None);
        assert_eq!(found, Found::Program { path: new, version: Version::new(2, 15, 1) });

        let Found::Nothing { why: Some(why) } = first_usable(vec![old.clone(), old], oldest, |_, _| None) else {
            panic!("an old server was taken");
        };
        assert!(why.ends_with("old is 2.9.25, older than 2.14"), "{why}");
    }

    #[test]
    fn takes_the_newest_of_several_installations_by_number() {
        let dir = tempfile::tempdir().unwrap();
        for version in ["9", "15", "18", "common"] {
            write_program(&dir.path().join(version).join("bin/postgres"), "postgres");
        }
        let found = versioned(dir.path(), "", "bin/postgres");
        let expected: Vec<PathBuf> =
            ["18", "15", "9"].iter().map(|v| dir.path().join(v).join("bin/postgres")).collect();
        assert_eq!(found, expected);
    }
}
