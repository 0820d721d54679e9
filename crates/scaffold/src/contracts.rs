//! Checks, documents and lists event contracts.
//!
//! It works from the files alone, in the layout of `events/README.md`, so contracts in another repository or language
//! get the same checks.

pub mod check;
mod docs;
mod list;
pub(crate) mod obstacles;
mod report;
pub(crate) mod waiver;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use client::declarations::{Contracts, Declarations, Sources};
use client::selection::Selection;
pub use docs::{FieldDoc, fields};
pub use project::contracts::compatible;
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
pub use report::Report;

/// The subcommands of `contracts` that read contracts.
#[derive(Debug, Clone, Subcommand)]
pub enum Verb {
    /// Print a Markdown reference of every event: its publishers, subscribers and fields
    Docs(Docs),
    /// List the schemas, or print one
    Schemas(Schemas),
}

/// The folders to read contracts from.
#[derive(Debug, Clone, Args)]
pub struct Folders {
    /// A folder with schemas/, catalogue/ and needs/; repeat it for projects that consume each other's events [default:
    /// the project's contracts, else those installed in the running mesh]
    #[arg(long, value_name = "DIR")]
    dir: Vec<PathBuf>,
}

/// The arguments of `contracts docs`.
#[derive(Debug, Clone, Args)]
pub struct Docs {
    /// Print an AsyncAPI document instead of Markdown
    #[arg(long)]
    asyncapi: bool,
    #[command(flatten)]
    folders: Folders,
}

/// The arguments of `contracts schemas`.
#[derive(Debug, Clone, Args)]
pub struct Schemas {
    /// Print the newest schema of this event, DOMAIN.EVENT or DOMAIN.EVENT.vMAJOR
    #[arg(value_name = "EVENT")]
    event: Option<String>,
    /// Add new files to schemas/lock.json; existing entries do not change
    #[arg(long, conflicts_with = "event")]
    lock: bool,
    #[command(flatten)]
    folders: Folders,
}

impl Verb {
    /// Runs the subcommand on the `--dir` folders, or else for the project or mesh that the command line selects.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        let (Self::Docs(Docs { folders: chosen, .. }) | Self::Schemas(Schemas { folders: chosen, .. })) = &self;
        let Contracts { own: files, others } = if chosen.dir.is_empty() {
            Sources::find(selection).await?.contracts()?
        } else {
            Contracts { own: named(&chosen.dir)?, others: Vec::new() }
        };
        require_some(&files)?;
        let together = [&files[..], &others[..]].concat();
        let roles = Declarations::of(&together)?.roles;
        let all = folders(&together)?;
        match self {
            Self::Docs(Docs { asyncapi: true, .. }) => {
                let titles: Vec<&str> = files.iter().map(|files| files.title.as_str()).collect();
                Format::Json.print(&list::Document(docs::asyncapi(&titles.join(", "), &all)))?;
            }
            Self::Docs(_) => format.print(&docs::page(&all, &roles))?,
            Self::Schemas(Schemas { lock: true, .. }) => return list::lock(&files, &all[..files.len()], format),
            Self::Schemas(schemas) => return list::run(&schemas, &all, format),
        }
        Ok(Outcome::Yes)
    }
}

fn named(paths: &[PathBuf]) -> anyhow::Result<Vec<ContractFiles>> {
    paths.iter().map(|path| ContractFiles::named(path)).collect()
}

fn folders(files: &[ContractFiles]) -> anyhow::Result<Vec<ContractFolder>> {
    files.iter().map(ContractFolder::of).collect()
}

fn require_some(own: &[ContractFiles]) -> anyhow::Result<()> {
    match own {
        [ContractFiles { path, files, .. }] if files.is_empty() => {
            Err(Failure::usage(format!("there are no contracts in {}: `meshctl sync` writes them", path.display())))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
