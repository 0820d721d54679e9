//! `--from`: restores a service's database from a dump, before its migrations run.
//!
//! The dump's SQL runs as the owner of the database. The superuser only creates the roles and the extensions that the dump names,
//! and applies its settings.

mod contents;
mod database;
mod restore;
mod template;

use std::io::Read;
use std::path::Path;
use std::str::FromStr;

use cli_base::outcome::Failure;
use cli_base::output::{Escaped, say};
use project::Project;
use sagamesh_testkit::Postgres;

use crate::load::Load;
use restore::Archive;
pub(crate) use template::Template;

/// The first bytes of a dump in the custom format.
const MAGIC: [u8; 5] = *b"PGDMP";
/// The most parts of a dump that are named as not restored.
const SHOWN_MAX: usize = 5;

/// A dump of a service's database.
#[derive(Debug, Clone)]
pub struct Dump(pub(crate) Load);

impl FromStr for Dump {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

impl Dump {
    /// The service whose database it fills.
    pub fn service(&self) -> &str {
        &self.0.service
    }

    /// Fails with a usage error unless the service has a database, and the file is a dump in the custom format.
    pub fn check(&self, project: &Project) -> anyhow::Result<()> {
        self.0.check(project)?;
        let mut first = [0; MAGIC.len()];
        if self.0.file.is_file() && self.0.open()?.read_exact(&mut first).is_ok() && first == MAGIC {
            return Ok(());
        }
        Err(self.unusable(
            "it is no file in pg_dump's custom format, and a plain dump can run commands on this machine: \
             dump the database with `pg_dump --format=custom`",
        ))
    }

    fn unusable(&self, why: &str) -> anyhow::Error {
        Failure::usage(format!("{}: {why}", self.0.file.display()))
    }

    /// Creates `database`, and restores the dump into it.
    pub(crate) async fn restore(
        &self,
        postgres: &Postgres,
        database: &str,
        scratch: &Path,
    ) -> anyhow::Result<Template> {
        let service = self.service();
        let file = self.0.file.display();
        say(format_args!("restoring {service} from {file}"));
        let mut template = Template::restore(&Archive { dump: self, postgres, scratch }, database).await?;
        if template.roles.serving != template.roles.owner {
            say(format_args!("{service} runs as the role {}, which owns no table", template.roles.serving));
        }
        let more = template.not_restored.len().saturating_sub(SHOWN_MAX);
        template.not_restored.truncate(SHOWN_MAX);
        for missing in &template.not_restored {
            say(format_args!("a part of {file} was not restored: {}", Escaped(&missing.what)));
        }
        if more > 0 {
            say(format_args!("and {more} more"));
        }
        Ok(template)
    }
}
