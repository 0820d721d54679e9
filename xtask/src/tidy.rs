//! Checks the repository rules that the compiler cannot. Each rule is a function from the tree to a list of violations.

mod arrows;
mod budget;
mod documents;
mod guarded;
mod layers;
mod manifest;
mod manual;
mod metadata;
mod rust;
mod shipped;
mod sql;
mod timing;
mod transactions;
mod variables;
mod vocabulary;
mod words;

use std::fmt;
use std::panic::resume_unwind;

use crate::suite::tiers::SystemPrograms;
use crate::tree::Tree;
use budget::Ratchet;
use metadata::Graph;

/// Arguments of `cargo xtask tidy`.
#[derive(Debug, clap::Args)]
pub(crate) struct Tidy {
    /// Lower the limits in xtask/ratchet.json to the current sizes; never raises or adds one
    #[arg(long)]
    tighten: bool,
}

/// One violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Finding {
    path: String,
    /// 0 if the finding applies to the whole file.
    line: usize,
    problem: String,
}

impl Finding {
    fn new(path: &str, line: usize, problem: impl Into<String>) -> Self {
        Self { path: path.to_owned(), line, problem: problem.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.path, self.problem),
            line => write!(f, "{}:{line}: {}", self.path, self.problem),
        }
    }
}

impl Tidy {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let tree = Tree::read()?;
        if self.tighten {
            Ratchet::read(&tree)?.tightened(&tree).write()?;
        }
        let findings = check(&Tree::read()?, &Graph::read()?)?;
        findings.iter().for_each(|finding| println!("{finding}"));
        anyhow::ensure!(findings.is_empty(), "{} violations of the tidy rules", findings.len());
        println!("tidy: {} files", tree.files.len());
        Ok(())
    }
}

fn check(tree: &Tree, graph: &Graph) -> anyhow::Result<Vec<Finding>> {
    let ratchet = Ratchet::read(tree)?;
    let system = SystemPrograms::read()?;
    let sidecar = metadata::built_into("sagamesh-sidecar")?;
    let rules: [&(dyn Fn() -> Vec<Finding> + Sync); _] = [
        &|| arrows::check(graph),
        &|| shipped::check_shop(graph),
        &|| shipped::check_sidecar(&sidecar),
        &|| manifest::check(tree, graph),
        &|| rust::check(tree),
        &|| layers::check(tree),
        &|| guarded::check(tree),
        &|| budget::check(tree, &ratchet),
        &|| words::check(tree),
        &|| vocabulary::check(tree),
        &|| sql::check(tree),
        &|| transactions::check(tree),
        &|| timing::check(tree, &system),
        &|| documents::check(tree),
        &|| manual::check(tree),
        &|| variables::check(tree),
    ];
    // Several rules parse every source, which takes seconds.
    Ok(std::thread::scope(|scope| {
        let running = rules.map(|rule| scope.spawn(rule));
        running.into_iter().flat_map(|rule| rule.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
    }))
}
