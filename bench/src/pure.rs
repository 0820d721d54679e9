//! Imports the results of the microbenchmarks in `benches/pure.rs` from criterion's files.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, ensure};
use serde::Deserialize;

use crate::report::{Report, Series};

/// The remedy for missing criterion files.
const FIRST: &str = "run `cargo xtask bench pure` first";

/// The file `new/sample.json` of a benchmark.
#[derive(Deserialize)]
struct Samples {
    /// The iterations of each sample.
    iters: Vec<f64>,
    /// Nanoseconds of each sample.
    times: Vec<f64>,
}

/// Reports criterion's latest results.
pub(crate) fn measured(report: &mut Report) -> anyhow::Result<()> {
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    // This program is in `target/PROFILE`, and criterion writes to `target/criterion`.
    let target = program.ancestors().nth(2).context("this program is not in a target directory")?;
    let benchmarks = read(&target.join("criterion"))?;
    report.section("Pure: what happens to an event where no server is involved, a sample for each run");
    for (name, samples) in benchmarks {
        let mut series = Series::new(format!("{name}, ns"));
        samples.into_iter().for_each(|sample| series.push(sample));
        report.series(&series);
    }
    Ok(())
}

/// Nanoseconds per iteration of each benchmark, for each of its samples.
fn read(folder: &Path) -> anyhow::Result<BTreeMap<String, Vec<f64>>> {
    let entries = std::fs::read_dir(folder).with_context(|| format!("cannot read {}: {FIRST}", folder.display()))?;
    let mut benchmarks = BTreeMap::new();
    for entry in entries {
        let entry = entry?;
        let file = entry.path().join("new").join("sample.json");
        // Skip criterion's report folders.
        if !file.exists() {
            continue;
        }
        let text = std::fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let Samples { iters, times } =
            serde_json::from_str(&text).with_context(|| format!("{} holds no samples", file.display()))?;
        let samples = times.iter().zip(&iters).map(|(time, often)| time / often).collect();
        benchmarks.insert(entry.file_name().to_string_lossy().into_owned(), samples);
    }
    ensure!(!benchmarks.is_empty(), "{} holds no benchmarks: {FIRST}", folder.display());
    Ok(benchmarks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_samples_time_is_divided_by_its_iterations() {
        let folder = tempfile::tempdir().unwrap();
        assert!(read(folder.path()).is_err(), "nothing was measured");
        let new = folder.path().join("write a body").join("new");
        std::fs::create_dir_all(&new).unwrap();
        std::fs::create_dir(folder.path().join("report")).unwrap();
        let text = r#"{"sampling_mode":"Linear","iters":[10.0,20.0],"times":[5000.0,8000.0]}"#;
        std::fs::write(new.join("sample.json"), text).unwrap();
        assert_eq!(read(folder.path()).unwrap(), BTreeMap::from([("write a body".to_owned(), vec![500.0, 400.0])]));
    }
}
