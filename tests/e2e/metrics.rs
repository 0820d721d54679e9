//! Checks that running services export every metric and label that the alerts and dashboards query.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use acceptance::shop::{Method, Request, Service, Workload};
use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{run, shop};

/// The reference page that lists every metric.
const DOCUMENTED: &str = include_str!("../../docs/metrics.md");
/// The labels that Prometheus adds when it scrapes, and the bucket label of histograms.
const EXTERNAL_LABELS: [&str; 4] = ["namespace", "job", "pod", "le"];

#[test]
fn alerts_and_dashboards_query_only_exported_metrics() -> Result<()> {
    run(async {
        // The expiry of certificates is exported only with TLS.
        let shop = shop("metrics").secured().start().await?;
        let workload = Workload::prepare(&shop).await?;
        shop.end(&workload.place_each(&shop).await?).await?;
        let mut shown: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for service in Service::ALL {
            let text = shop.send(&Request::new(service, Method::GET, "/metrics")).await?.text;
            for (name, labels) in text.lines().filter_map(series) {
                shown.entry(name).or_default().extend(labels);
            }
        }
        let asked = expressions()?;
        ensure!(asked.len() > 50, "only {} expressions", asked.len());
        let mut found = BTreeSet::new();
        for (origin, expression) in &asked {
            let names: Vec<&str> = words(expression).into_iter().filter(|word| is_metric(word)).collect();
            ensure!(!names.is_empty(), "{origin} asks for no metric: {expression}");
            for name in &names {
                ensure!(shown.contains_key(*name), "{origin} asks for {name}, which no service shows");
            }
            let known: BTreeSet<&str> = names.iter().flat_map(|name| &shown[*name]).map(String::as_str).collect();
            for label in selected(expression) {
                ensure!(
                    known.contains(label) || EXTERNAL_LABELS.contains(&label),
                    "{origin} selects by {label}, which none of {names:?} has"
                );
            }
            found.extend(names);
        }
        ensure!(found.len() > 20, "{found:?}");
        shop.finish().await
    })
}

/// Parses a line of the exposition format into the series name and its label names.
fn series(line: &str) -> Option<(String, Vec<String>)> {
    let (series, _) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    Some((name.to_owned(), selected(&format!("{{{labels}")).into_iter().map(str::to_owned).collect()))
}

/// Every PromQL expression in the Helm charts, with the name of its file.
fn expressions() -> Result<Vec<(String, String)>> {
    let charts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../helm");
    let mut found = Vec::new();
    for folder in ["mesh/files/alerts", "service/files/alerts", "mesh/files/dashboards"] {
        for file in fs::read_dir(charts.join(folder))? {
            let path = file?.path();
            // These rules read the observer's metrics, not a service's.
            if path.ends_with("alerts/observer") {
                continue;
            }
            let text = fs::read_to_string(&path)?;
            let origin = path.file_name().context("a file without a name")?.to_string_lossy().into_owned();
            if let Some(rule) = text.lines().find_map(|line| line.strip_prefix("expr: ")) {
                // The chart replaces this placeholder with a selector for the service.
                found.push((origin, rule.replace(" {{- .select -}} ", "job=\"orders\"")));
                continue;
            }
            let dashboard: Value = serde_json::from_str(&text)?;
            let panels = dashboard["panels"].as_array().into_iter().flatten();
            for target in panels.flat_map(|panel| panel["targets"].as_array()).flatten() {
                found.push((
                    origin.clone(),
                    target["expr"].as_str().context("a panel without an expression")?.to_owned(),
                ));
            }
        }
    }
    Ok(found)
}

fn is_metric(word: &str) -> bool {
    let parts = ["_bucket", "_sum", "_count"].iter().filter_map(|part| word.strip_suffix(part));
    parts.chain([word]).any(|name| DOCUMENTED.contains(&format!("\n| `{name}` |")))
}

fn words(expression: &str) -> Vec<&str> {
    expression.split(|character: char| !character.is_ascii_alphanumeric() && character != '_').collect()
}

/// The label names in an expression's selectors.
fn selected(expression: &str) -> Vec<&str> {
    let selectors = expression.split('{').skip(1).filter_map(|part| part.split('}').next());
    let conditions = selectors.flat_map(|selector| selector.split(['=', '~', '!']).map(str::trim_end));
    let labels = conditions.filter_map(|part| part.rsplit([',', ' ']).next());
    labels
        .filter(|label| !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'))
        .collect()
}
