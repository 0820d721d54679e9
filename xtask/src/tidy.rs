//! Checks the repository rules that the compiler cannot. Each rule is a function from the tree to a list of violations.

mod documents;
mod guarded;
mod layers;
mod manifest;
mod metadata;
mod rust;
mod shipped;
mod sql;
mod timing;
mod transactions;
mod variables;

use std::fmt;
use std::panic::resume_unwind;

use crate::suite::tiers::SystemPrograms;
use crate::tree::Tree;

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

pub(crate) fn run() -> anyhow::Result<()> {
    let tree = Tree::read()?;
    let findings = check(&tree)?;
    for finding in &findings {
        println!("{finding}");
    }
    anyhow::ensure!(findings.is_empty(), "{} violations of the tidy rules", findings.len());
    println!("tidy: {} files", tree.files.len());
    Ok(())
}

fn check(tree: &Tree) -> anyhow::Result<Vec<Finding>> {
    let system = SystemPrograms::read()?;
    let members = metadata::member_folders()?;
    let shipped = shipped::check()?;
    let rules: [&(dyn Fn() -> Vec<Finding> + Sync); _] = [
        &|| shipped.clone(),
        &|| manifest::check(tree, &members),
        &|| rust::check(tree),
        &|| layers::check(tree),
        &|| guarded::check(tree),
        &|| sql::check(tree),
        &|| transactions::check(tree),
        &|| timing::check(tree, &system),
        &|| documents::check(tree),
        &|| variables::check(tree),
    ];
    // Several rules parse every source, which takes seconds.
    Ok(std::thread::scope(|scope| {
        let running = rules.map(|rule| scope.spawn(rule));
        running.into_iter().flat_map(|rule| rule.join().unwrap_or_else(|panic| resume_unwind(panic))).collect()
    }))
}
