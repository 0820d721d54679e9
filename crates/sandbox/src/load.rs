//! `--load`: SQL that fills the database of a service after its migrations.

use std::fs::File;
use std::io::Read;
use std::path::PathBuf;
use std::process::Stdio;
use std::str::FromStr;

use anyhow::Context;
use cli_base::outcome::Failure;
use project::Project;
use sagamesh_testkit::Postgres;
use tokio::process::Command;

/// The bytes of a file that its fingerprint covers, besides its length. A dump's header has the time at which it was taken.
const FINGERPRINT_BYTES: u64 = 1 << 20;

/// A file for the database of a service.
#[derive(Debug, Clone)]
pub struct Load {
    /// The service whose database it fills.
    pub service: String,
    pub(crate) file: PathBuf,
}

impl FromStr for Load {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (service, file) = text.split_once('=').ok_or("expected SERVICE=FILE")?;
        Ok(Self { service: service.to_owned(), file: file.into() })
    }
}

impl Load {
    /// Fails with a usage error unless the service has a database and the file can be read.
    pub fn check(&self, project: &Project) -> anyhow::Result<()> {
        if !project.service(&self.service)?.database {
            return Err(Failure::usage(format!("{} has no database for {}", self.service, self.file.display())));
        }
        self.open().map(drop)
    }

    pub(crate) fn open(&self) -> anyhow::Result<File> {
        File::open(&self.file).map_err(|error| Failure::usage(format!("cannot read {}: {error}", self.file.display())))
    }

    /// Tells this file from others. A pipe, which can be read only once, has an empty fingerprint.
    pub(crate) fn fingerprint(&self) -> anyhow::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        if self.file.is_file() {
            bytes.extend(self.file.metadata()?.len().to_be_bytes());
            self.open()?.take(FINGERPRINT_BYTES).read_to_end(&mut bytes)?;
        }
        Ok(bytes)
    }

    /// Runs the SQL file with psql, so that pg_dump output works unchanged.
    pub async fn run(&self, postgres: &Postgres, url: &str) -> anyhow::Result<()> {
        let mut psql = Command::new(postgres.programs().join("psql"));
        psql.args(["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", "--single-transaction", "--dbname", url]);
        psql.arg("--file").arg(&self.file).env_clear().env("PGCLIENTENCODING", "UTF8");
        let ended = psql.stdin(Stdio::null()).kill_on_drop(true).output().await.context("cannot run psql")?;
        if ended.status.success() {
            return Ok(());
        }
        Err(Failure::usage(format!("--load {}: {}", self.service, String::from_utf8_lossy(&ended.stderr).trim_end())))
    }
}
