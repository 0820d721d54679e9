//! The generic demo: sends the requests listed in `mesh.toml` and shows the flow that each one starts.

use std::fmt;
use std::time::Duration;

use ::flows::RecordedEvent;
use anyhow::Context;
use serde::Serialize;
use testkit::wait;
use uuid::Uuid;

use crate::base::clock;
use crate::base::outcome::Failure;
use crate::base::output::say;
use crate::client::broker::Broker;
use crate::client::reader::Following;
use crate::client::target::Target;
use crate::commands::demo_run::DemoRun;
use crate::commands::dev::mesh::DevMesh;
use crate::commands::flows;
use crate::commands::flows::exact::ExactTimeline;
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

pub(super) async fn send_all(project: &Project, mesh: &DevMesh) -> anyhow::Result<DemoRun<Report>> {
    let target = mesh.target();
    let broker = Broker::connect(&target, OPERATOR).await?;
    let mut requests = Vec::new();
    for request in &project.demo.requests {
        say(format_args!("sending a request: {}", request.title));
        let mut events = Following::from_now_on(&broker, "evt.>").await?;
        send(request, &target).await.with_context(|| format!("the request `{}`", request.title))?;
        let timeline = match tokio::time::timeout(FIRST_EVENT_WITHIN, events.next()).await {
            Ok(first) => finished(&broker, RecordedEvent::read(&first?)?.metadata.correlation_id).await?,
            Err(_) => None,
        };
        requests.push(Sent { title: request.title.clone(), timeline });
    }
    let report = Report { requests };
    let flows: Vec<Uuid> = report.timelines().map(|timeline| timeline.flow_id).collect();
    let passed = !flows.is_empty() && report.timelines().all(|timeline| timeline.finished);
    Ok(DemoRun { report, passed, to_replay: flows.last().copied(), flows })
}

async fn send(request: &DemoRequest, target: &Target) -> anyhow::Result<()> {
    let method = request.method.as_deref().unwrap_or("POST").to_uppercase().parse().context("no such HTTP method")?;
    let url = format!("{}/{}", target.http_url(request.service())?, request.path.trim_start_matches('/'));
    let client = reqwest::Client::builder().no_proxy().timeout(FINISHED_WITHIN).build()?;
    let mut call = client.request(method, url).header("Idempotency-Key", clock::draw_id().to_string());
    if let Some(body) = &request.exact_body {
        call = call.json(body);
    }
    // These replace the headers above.
    let response = call.headers(request.headers.0.clone()).send().await?;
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
    fn timelines(&self) -> impl Iterator<Item = &ExactTimeline> {
        self.requests.iter().filter_map(|sent| sent.timeline.as_ref())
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

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;
    use serde_json::json;

    use super::*;

    fn project(headers: &str) -> anyhow::Result<Project> {
        let folder = tempfile::tempdir()?;
        let request = format!("[[demo.requests]]\ntitle = 't'\nservice = 'trips'\npath = '/'\nheaders = {headers}");
        std::fs::write(folder.path().join(FILE), format!("project.name = 'p'\n[services.trips]\n{request}"))?;
        Project::load(folder.path())
    }

    #[tokio::test]
    async fn a_request_sends_its_headers_in_place_of_the_defaults() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let trips = json!([{ "http_url": format!("http://{}", listener.local_addr().unwrap()), "pid": 1 }]);
        let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
        let router = axum::Router::new().fallback(async move |headers: HeaderMap| sender.send(headers).unwrap());
        tokio::spawn(axum::serve(listener, router).into_future());
        let nats = json!({ "url": "", "monitor_url": "", "operator_creds": "" });
        let record = serde_json::from_value(json!({ "pid": 1, "nats": nats, "services": { "trips": trips } })).unwrap();

        let project = project("{ X-Tenant = 'acme', idempotency-key = 'mine' }").unwrap();
        send(&project.demo.requests[0], &Target::of_run(record, "a test")).await.unwrap();
        let headers = received.recv().await.unwrap();
        assert_eq!(headers["x-tenant"], "acme");
        assert_eq!(Vec::from_iter(headers.get_all("idempotency-key")), ["mine"]);
    }

    #[test]
    fn an_invalid_header_is_refused_at_its_line() {
        for (headers, expected) in
            [("{ 'a b' = 'c' }", ":7: \"a b\" cannot name"), ("{ a = \"b\\n\" }", ":7: the header a has")]
        {
            let error = project(headers).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
