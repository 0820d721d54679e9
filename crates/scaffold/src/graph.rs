//! `graph`: draws the publishers and subscribers in the catalogue, with the defects of the graph.

pub mod check;
mod draw;
pub mod model;
mod paths;
mod text;

use std::fmt;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use client::declarations::{Declarations, Sources};
use client::selection::Selection;
use project::catalogue::{self, Catalogue};
use serde::Serialize;

pub use check::{Finding, Severity};
pub use model::Graph;
pub(crate) use text::word;

/// The arguments of `graph`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "`meshctl check --help` explains the findings.")]
pub struct Draw {
    /// A folder with one SERVICE.json for each service, from any repository; may be repeated [default: the project's
    /// catalogue, plus the pulled ones and those of the other owners in its running mesh]
    #[arg(long, value_name = "DIR")]
    catalogue: Vec<PathBuf>,
    /// The output format; --json is the same as json
    #[arg(long, value_enum, default_value_t = Shape::Text)]
    format: Shape,
}

/// The output format of the graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shape {
    /// Plain text, grouped by service
    Text,
    /// A flowchart for Markdown
    Mermaid,
    /// For Graphviz
    Dot,
    /// Nodes, edges, cycles and findings
    Json,
}

/// A Mermaid or Graphviz drawing, which is always printed as text.
struct Drawn(String);

impl Draw {
    /// Draws the `--catalogue` folders, or else the project or mesh that the command line selects.
    ///
    /// # Errors
    /// When the catalogue cannot be read.
    pub async fn run(self, selection: &Selection, format: Format) -> anyhow::Result<Outcome> {
        if self.catalogue.is_empty() {
            return self.draw_from(&Sources::find_with_others(selection, false).await?, format);
        }
        let mut named = Declarations::default();
        named.catalogue = Catalogue::load(&self.catalogue)?;
        for folder in &self.catalogue {
            named.roles.merge(catalogue::roles(folder)?);
        }
        self.draw(&named, Declarations::default(), format)
    }

    fn draw_from(&self, sources: &Sources, format: Format) -> anyhow::Result<Outcome> {
        let contracts = sources.contracts()?;
        // Unlike the contracts of a mesh, the pulled folders may lack the teams that they depend on.
        let pulled = Vec::from_iter(contracts.others.iter().filter(|files| files.path.is_dir()).cloned());
        self.draw(&contracts.declarations()?, Declarations::of(&pulled)?, format)
    }

    fn draw(&self, declarations: &Declarations, pulled: Declarations, format: Format) -> anyhow::Result<Outcome> {
        let Declarations { catalogue, roles, .. } = declarations;
        if catalogue.services.is_empty() {
            return Err(Failure::usage("the project has no catalogue yet: `meshctl sync` writes it"));
        }
        let graph = Graph::new(catalogue);
        let findings = check::without_theirs(catalogue.clone(), roles, pulled);
        match self.format {
            Shape::Json => Format::Json.print(&GraphWithFindings { graph: &graph, findings: &findings })?,
            Shape::Text => format.print(&GraphWithFindings { graph: &graph, findings: &findings })?,
            Shape::Mermaid => Format::Text.print(&Drawn(draw::mermaid(&graph)))?,
            Shape::Dot => Format::Text.print(&Drawn(draw::dot(&graph)))?,
        }
        Ok(Outcome::Yes)
    }
}

/// The graph and its findings.
#[derive(Serialize)]
struct GraphWithFindings<'a> {
    #[serde(flatten)]
    graph: &'a Graph,
    findings: &'a [Finding],
}

impl fmt::Display for GraphWithFindings<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.graph)?;
        text::findings(f, self.findings)
    }
}

impl Serialize for Drawn {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl fmt::Display for Drawn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests;
