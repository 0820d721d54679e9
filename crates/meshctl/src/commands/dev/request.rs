//! Sends a request of `mesh.toml` to its service.

use std::time::Duration;

use anyhow::Context;
use cli_base::clock;
use client::target::Target;
use project::DemoRequest;

const ANSWERED_WITHIN: Duration = Duration::from_secs(30);

pub(crate) async fn send(request: &DemoRequest, target: &Target) -> anyhow::Result<reqwest::Response> {
    let method = request.method.as_deref().unwrap_or("POST").to_uppercase().parse().context("no such HTTP method")?;
    let url = format!("{}/{}", target.http_url(request.service())?, request.path.trim_start_matches('/'));
    let client = reqwest::Client::builder().no_proxy().timeout(ANSWERED_WITHIN).build()?;
    let mut call = client.request(method, url).header("Idempotency-Key", clock::draw_id().to_string());
    if let Some(body) = &request.exact_body {
        call = call.json(body);
    }
    // These replace the headers above.
    Ok(call.headers(request.headers.0.clone()).send().await?)
}
