//! Data directories: initialised once per build and account, copied for each server.

use std::fs::{self, Permissions};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::account::Account;
use crate::error::{Error, Result};
use crate::install::{PostgresPrograms, cache};
use crate::tls::TlsFiles;

/// The superuser of every server that is made here.
pub(super) const SUPERUSER: &str = "postgres";

/// Access rules: TCP needs a password; the socket, which is in a private directory, does not.
const HBA: &str = "local all all trust\nlocal replication all trust\nhost all all 127.0.0.1/32 password\n";

/// The same, with TLS and a certificate for every role but the one of the test bed.
const HBA_WITH_TLS: &str = "\
local all all trust
host all postgres 127.0.0.1/32 password
hostssl all all 127.0.0.1/32 password clientcert=verify-ca
";

/// Makes `data` a data directory that this server can run on, unless it is one already.
pub(super) fn prepare(
    data: &Path,
    programs: &PostgresPrograms,
    account: Option<&Account>,
    mutual_tls: bool,
) -> Result<()> {
    if account.is_some_and(|account| !account.may_enter(data.parent().unwrap_or(data))) {
        return Err(Error::Unusable(format!(
            "root runs PostgreSQL as another account, which cannot enter {}: choose a directory that every user may enter",
            data.display()
        )));
    }
    match fs::read_to_string(data.join("PG_VERSION")) {
        Ok(made_by) if made_by.trim() == programs.version.major.to_string() => {}
        Ok(made_by) => {
            return Err(Error::Unusable(format!(
                "{} was made by PostgreSQL {} and the one found is {}: run `rm -r {0}` to start afresh",
                data.display(),
                made_by.trim(),
                programs.version
            )));
        }
        Err(_) => {
            let template = template(programs, account)?;
            // Copy under another name, so that an interrupted copy is never mistaken for a data directory.
            let partial = data.with_extension("partial");
            let _ = fs::remove_dir_all(&partial);
            copy(&template, &partial, account)
                .and_then(|()| fs::rename(&partial, data))
                .map_err(Error::io(format!("make the data directory {}", data.display())))?;
        }
    }
    let hba = data.join("pg_hba.conf");
    fs::write(&hba, if mutual_tls { HBA_WITH_TLS } else { HBA }).map_err(Error::io(format!("write {}", hba.display())))
}

/// Removes the System V shared memory segment that a killed server leaks. Only the next server on the same data would remove
/// it, and a machine can hold just a few thousand.
pub(super) fn remove_remains(data: &Path) {
    // A server that shut down cleanly has removed this file.
    let Ok(left) = fs::read_to_string(data.join("postmaster.pid")) else { return };
    let segment = left.lines().nth(6).and_then(|line| line.split_whitespace().nth(1));
    if let Some(segment) = segment {
        // Best effort: 56 bytes are lost where there is no such program.
        let _ = Command::new("ipcrm").args(["-m", segment]).stderr(Stdio::null()).status();
    }
}

/// The directory that servers are copied from.
fn template(programs: &PostgresPrograms, account: Option<&Account>) -> Result<PathBuf> {
    let owner = account.map_or("self".to_owned(), |account| account.name.clone());
    cache::once(&format!("initdb-{}-{:016x}-{owner}", programs.version, build_of(programs)?), |partial| {
        own(partial, account).map_err(Error::io("hand the template over to the account that runs PostgreSQL"))?;
        let mut initdb = Command::new(programs.directory.join("initdb"));
        initdb.arg("--pgdata").arg(partial).args(["--username", SUPERUSER, "--encoding", "UTF8", "--locale", "C"]);
        initdb.args(["--auth", "trust", "--no-sync", "--no-instructions"]).current_dir("/");
        if let Some(account) = account {
            initdb.uid(account.uid).gid(account.gid);
        }
        let output = initdb.output().map_err(Error::io("run initdb"))?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(Error::Unusable(format!("initdb in {} failed: {}", partial.display(), stderr.trim())))
    })
}

/// Tells the builds of one version apart. A data directory has the collations of the build that made it, such as those of ICU.
fn build_of(programs: &PostgresPrograms) -> Result<u64> {
    let server = programs.directory.join("postgres");
    let file = fs::metadata(&server).map_err(Error::io(format!("look at {}", server.display())))?;
    let mut hasher = DefaultHasher::new();
    (server, file.len(), file.modified().ok()).hash(&mut hasher);
    Ok(hasher.finish())
}

/// Copies a data directory, giving every file to `account`.
pub(super) fn copy(from: &Path, to: &Path, account: Option<&Account>) -> std::io::Result<()> {
    crate::scratch::copy_folder(
        from,
        to,
        |copy| if copy.is_dir() { own(copy, account) } else { chown_to(copy, account) },
    )
}

/// Gives a directory to `account` alone.
pub(super) fn own(directory: &Path, account: Option<&Account>) -> std::io::Result<()> {
    fs::set_permissions(directory, Permissions::from_mode(0o700))?;
    chown_to(directory, account)
}

/// Makes certificates for a server that runs as `account`. PostgreSQL rejects a key that others can read.
pub(super) fn certificates(directory: &Path, account: Option<&Account>) -> Result<TlsFiles> {
    let files = TlsFiles::make(directory)?;
    fs::set_permissions(&files.server_key, Permissions::from_mode(0o600))
        .and_then(|()| chown_to(&files.server_key, account))
        .map_err(Error::io("guard the key of the server"))?;
    Ok(files)
}

fn chown_to(path: &Path, account: Option<&Account>) -> std::io::Result<()> {
    account.map_or(Ok(()), |account| chown(path, Some(account.uid), Some(account.gid)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::install::Version;

    #[test]
    fn two_builds_of_one_version_have_a_template_each() {
        let folder = tempfile::tempdir().unwrap();
        let programs = PostgresPrograms { directory: folder.path().to_owned(), version: Version::new(18, 6, 0) };
        let install = |content: &str| {
            fs::write(folder.path().join("postgres"), content).unwrap();
            build_of(&programs).unwrap()
        };
        let first = install("plain");
        assert_eq!(build_of(&programs).unwrap(), first);
        assert_ne!(install("with ICU"), first);
    }
}
