//! Fills a new mesh, by the demo requests that have `seed`.

use std::path::Path;

use anyhow::{Context, ensure};
use client::target::Target;
use project::Project;

use super::request::send;

/// Sends each service its seed requests, unless an earlier run on the same data has. `files` lives as long as that data.
pub(super) async fn send_once(project: &Project, target: &Target, files: &Path) -> anyhow::Result<()> {
    let marker = |service: &str| files.join(format!(".seeded-{service}"));
    let seeds = project.demo.seeds.iter().filter(|seed| project.service(seed.service()).is_ok());
    let due = Vec::from_iter(seeds.filter(|seed| !marker(seed.service()).exists()));
    for seed in &due {
        let context = || format!("the seed request `{}`", seed.title);
        let response = send(seed, target).await.with_context(context)?;
        let status = response.status();
        // A start that was interrupted may have created it already.
        let exists = status == reqwest::StatusCode::CONFLICT;
        ensure!(status.is_success() || exists, "{} got {status}: {}", context(), response.text().await?);
    }
    for seed in due {
        std::fs::write(marker(seed.service()), "").context("cannot record that the seed requests were sent")?;
    }
    Ok(())
}
