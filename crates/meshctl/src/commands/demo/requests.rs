//! The generic demo: sends the requests listed in `mesh.toml` and shows the flow that each one starts.

use std::fmt;
use std::time::Duration;

use anyhow::Context;
use serde::Serialize;
use testkit::wait;
use uuid::Uuid;

use crate::base::clock;
use crate::client::broker::Broker;
use crate::client::reader::Following;
use crate::commands::dev::mesh::DevMesh;
use crate::commands::flows;
use crate::commands::flows::exact::ExactTimeline;
use crate::commands::flows::fact::StoredFact;

use crate::base::outcome::Failure;
use crate::base::output::say;
use crate::client::target::Target;
use crate::project::permissions::OPERATOR;
use crate::project::{DemoRequest, FILE, Project};

/// If no event arrives within this time, the request is assumed to have published none.
const FIRST_EVENT_WITHIN: Duration = Duration::from_secs(3);
/// How long a request, and then its flow, may take on a busy machine.
const FINISHED_WITHIN: Duration = Duration::from_secs(30);

/// The flows that the requests started.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    requests: Vec<Sent>,
}

#[derive(Debug, Serialize)]
struct Sent {
    title: String,
    /// None for a request that published no event.
    timeline: Option<ExactTimeline>,
}

/// Rejects a project without demo requests, before anything is built.
pub(super) fn check(project: &Project) -> anyhow::Result<()> {
    if project.demo.is_shop() || !project.demo.requests.is_empty() {
        return Ok(());
    }
    Err(Failure::usage(format!("{FILE} lists no request: add [[demo.requests]] with title, service, path and body")))
}

pub(super) async fn send_all(project: &Project, mesh: &DevMesh) -> anyhow::Result<Report> {
    let target = mesh.target();
    let broker = Broker::connect(&target, OPERATOR).await?;
    let mut requests = Vec::new();
    for request in &project.demo.requests {
        say(format_args!("sending a request: {}", request.title));
        let mut events = Following::from_now_on(&broker, "evt.>").await?;
        send(request, &target).await.with_context(|| format!("the request `{}`", request.title))?;
        let timeline = match tokio::time::timeout(FIRST_EVENT_WITHIN, events.next()).await {
            Ok(first) => finished(&broker, StoredFact::read(&first?)?.metadata.correlation_id).await?,
            Err(_) => None,
        };
        requests.push(Sent { title: request.title.clone(), timeline });
    }
    Ok(Report { requests })
}

async fn send(request: &DemoRequest, target: &Target) -> anyhow::Result<()> {
    let method = request.method.as_deref().unwrap_or("POST").to_uppercase().parse().context("no such HTTP method")?;
    let url = format!("{}/{}", target.http_url(request.service())?, request.path.trim_start_matches('/'));
    let client = reqwest::Client::builder().no_proxy().timeout(FINISHED_WITHIN).build()?;
    let mut call = client.request(method, url).header("Idempotency-Key", clock::draw_id().to_string());
    if let Some(body) = &request.exact_body {
        call = call.json(body);
    }
    let response = call.send().await?;
    let status = response.status();
    anyhow::ensure!(status.is_success(), "{status}: {}", response.text().await.unwrap_or_default());
    Ok(())
}

/// Waits until the flow has no outstanding step and returns its timeline. On timeout, returns the timeline so far.
async fn finished(broker: &Broker, flow_id: Uuid) -> anyhow::Result<Option<ExactTimeline>> {
    let finished = wait::until("the end of the flow", FINISHED_WITHIN, || async {
        match flows::exact_timeline(broker, flow_id).await {
            Ok(Some(timeline)) if !timeline.state.is_open() => Ok(timeline),
            _ => Err("an open flow"),
        }
    });
    match finished.await {
        Ok(timeline) => Ok(Some(timeline)),
        Err(_) => flows::exact_timeline(broker, flow_id).await,
    }
}

impl Report {
    pub(super) fn flow_ids(&self) -> Vec<Uuid> {
        self.timelines().map(|timeline| timeline.flow_id).collect()
    }

    fn timelines(&self) -> impl Iterator<Item = &ExactTimeline> {
        self.requests.iter().filter_map(|sent| sent.timeline.as_ref())
    }
}

impl super::DemoResult for Report {
    fn all_right(&self) -> bool {
        self.timelines().next().is_some() && self.timelines().all(|timeline| timeline.finished)
    }

    fn worth_replaying(&self) -> Option<Uuid> {
        self.timelines().last().map(|timeline| timeline.flow_id)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, sent) in self.requests.iter().enumerate() {
            writeln!(f, "{}. {}\n", number + 1, sent.title.to_uppercase())?;
            match &sent.timeline {
                Some(timeline) => writeln!(f, "{timeline}")?,
                None => writeln!(f, "It published no event.\n")?,
            }
        }
        let finished = self.timelines().filter(|timeline| timeline.finished).count();
        writeln!(f, "{finished} of {} flows finished.", self.timelines().count())
    }
}
