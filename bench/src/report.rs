//! Collects and prints results: medians with their spread, and ratios within a run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};

use crate::machine::Machine;

/// The values of one measurement, one per run. A run that failed or left it out has none.
#[derive(Debug, Clone)]
pub(crate) struct Series {
    name: String,
    values: Vec<Option<f64>>,
}

/// One line of a result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) median: f64,
    pub(crate) min: f64,
    pub(crate) max: f64,
    /// One for each run that measured it, in their order.
    pub(crate) runs: Vec<f64>,
}

/// The results of one benchmark.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Section {
    pub(crate) title: String,
    /// The commit that was checked out.
    pub(crate) build: String,
    pub(crate) machine: String,
    pub(crate) figures: Vec<Figure>,
}

/// The results file: the latest results of each benchmark.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Results {
    /// By the benchmark's name: `Sagas`, `Latency`.
    pub(crate) benchmarks: BTreeMap<String, Section>,
}

/// Collects results and prints them as a table.
#[derive(Default)]
pub(crate) struct Report {
    sections: Vec<(String, Section)>,
    /// The results file, if one was asked for.
    file: Option<PathBuf>,
    /// The commit that was checked out at the start.
    build: String,
}

impl Series {
    pub(crate) fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), values: Vec::new() }
    }

    pub(crate) fn of(name: impl Into<String>, values: impl IntoIterator<Item = impl Into<Option<f64>>>) -> Self {
        Self { name: name.into(), values: values.into_iter().map(Into::into).collect() }
    }

    pub(crate) fn push(&mut self, value: f64) {
        self.values.push(Some(value));
    }

    /// The ratio of two series, run by run, since only figures of the same run are comparable.
    fn ratio(name: &str, over: &Self, under: &Self) -> Self {
        let values = over.values.iter().zip(&under.values).map(|(&over, &under)| Some(over? / under?)).collect();
        Self { name: name.to_owned(), values }
    }

    fn figure(&self) -> Figure {
        let runs: Vec<f64> = self.values.iter().flatten().copied().collect();
        let mut sorted = runs.clone();
        sorted.sort_by(f64::total_cmp);
        let at = |index: usize| sorted.get(index).copied().unwrap_or(f64::NAN);
        let median = f64::midpoint(at(sorted.len().saturating_sub(1) / 2), at(sorted.len() / 2));
        Figure { name: self.name.clone(), median, min: at(0), max: at(sorted.len().saturating_sub(1)), runs }
    }
}

impl Report {
    pub(crate) fn new(file: Option<PathBuf>) -> Self {
        Self { sections: Vec::new(), file, build: commit().unwrap_or_else(|| "unknown".to_owned()) }
    }

    /// Begins the results of a benchmark, in place of any that it has so far. The title begins with its name and a colon.
    pub(crate) fn section(&mut self, title: &str) {
        println!("\n{title}");
        let (name, title) = title.split_once(": ").unwrap_or((title, title));
        self.sections.retain(|(earlier, _)| earlier != name);
        self.sections.push((name.to_owned(), Section { title: title.to_owned(), ..Section::default() }));
    }

    /// The ratio of each run.
    pub(crate) fn ratio(&mut self, name: &str, over: &Series, under: &Series) {
        self.series(&Series::ratio(name, over, under));
    }

    pub(crate) fn series(&mut self, series: &Series) {
        let figure = series.figure();
        if figure.runs.is_empty() {
            return;
        }
        let Figure { name, median, min, max, .. } = &figure;
        println!("  {name:<72} {median:>10.2}  ({min:.2} - {max:.2})");
        if let Some((_, section)) = self.sections.last_mut() {
            section.figures.push(figure);
        }
    }

    #[cfg(test)]
    pub(crate) fn figures(&self) -> impl Iterator<Item = &Figure> {
        self.sections.iter().flat_map(|(_, section)| &section.figures)
    }

    /// Writes the results to the file, replacing earlier results of the same benchmarks.
    pub(crate) async fn save(&self) -> anyhow::Result<()> {
        let Some(path) = &self.file else { return Ok(()) };
        let machine = Machine::this().await?;
        let mut results = if path.exists() { Results::read(path)? } else { Results::default() };
        for (name, section) in self.sections.iter().cloned() {
            results
                .benchmarks
                .insert(name, Section { build: self.build.clone(), machine: machine.to_string(), ..section });
        }
        std::fs::write(path, serde_json::to_string_pretty(&results)? + "\n")
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

impl Section {
    /// The figure named `system: measure`.
    pub(crate) fn cell(&self, system: &str, measure: &str) -> Option<&Figure> {
        self.figures.iter().find(|figure| figure.name.split_once(": ") == Some((system, measure)))
    }

    /// Says what was measured, how often, and on which build and machine.
    pub(crate) fn caption(&self) -> String {
        let Self { title, build, machine, figures, .. } = self;
        let runs = figures.iter().map(|figure| figure.runs.len()).max().unwrap_or_default();
        format!("{runs} {}: {title}.\nCommit {build} on {machine}.", if runs == 1 { "run" } else { "runs" })
    }
}

/// The commit of the checkout; `None` in an archive.
fn commit() -> Option<String> {
    let mut git = std::process::Command::new("git");
    let output = git.args(["-C", env!("CARGO_MANIFEST_DIR"), "rev-parse", "--short", "HEAD"]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl Results {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_str(&text).with_context(|| format!("{} holds no results", path.display()))
    }
}
