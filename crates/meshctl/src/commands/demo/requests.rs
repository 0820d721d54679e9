//! Sends the requests listed in `mesh.toml` and shows the flow that each one starts.

use std::fmt;
use std::time::Duration;

use ::flows::{RecordedEvent, display_name};
use anyhow::Context;
use cli_base::outcome::Failure;
use cli_base::output::say;
use client::broker::Broker;
use client::declarations::{self, Declarations};
use client::reader::Following;
use client::target::Target;
use client::{STREAM, consumers};
use project::permissions::OPERATOR;
use project::{DemoRequest, FILE, Project};
use sagamesh_testkit::wait;
use sandbox::judge;
use sandbox::teams::{self, Names, Teams};
use serde::Serialize;
use uuid::Uuid;

use super::events;
use super::timers::{Timer, Timers};
use crate::commands::dev::mesh::DevMesh;
use crate::commands::dev::publish::publish;
use crate::commands::dev::request::send;
use crate::commands::flows;
use crate::commands::flows::exact::ExactTimeline;

/// If no event arrives within this time, the request is assumed to have published none.
const FIRST_EVENT_WITHIN: Duration = Duration::from_secs(3);
/// How long to wait for the services to handle all events, before a flow is read.
const HANDLED_WITHIN: Duration = Duration::from_secs(5);
/// How long a request, and then its flow, may take on a busy machine.
const FINISHED_WITHIN: Duration = Duration::from_secs(30);

/// A flow that needs another team or a distant timer has gone as far as it can once no event has come for this long.
const QUIET_FOR: Duration = Duration::from_secs(1);

/// The most scheduled events that are made due for one refused request. A recurring event would never run out.
const TIMERS_MAX: usize = 5;

pub(super) struct DemoRun {
    pub(super) report: Report,
    /// Whether every flow ended as it should.
    pub(super) passed: bool,
    pub(super) flows: Vec<Uuid>,
}

/// The flows that the requests started.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    requests: Vec<Sent>,
    /// The failed deliveries of the flows that need another team. Such a flow has no end that would show them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failures: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Sent {
    title: String,
    /// None for a request that published no event.
    timeline: Option<ExactTimeline>,
    /// Whether its flow rests until someone outside acts.
    rests: bool,
    /// The other teams' services without which its flow cannot be followed further.
    #[serde(skip_serializing_if = "Names::is_empty")]
    needs: Names,
}

/// Rejects a project without demo requests, or with an event that breaks its contract, before anything is built.
pub(super) fn check(project: &Project) -> anyhow::Result<()> {
    if !project.demo.requests.is_empty() {
        return project.demo.requests.iter().try_for_each(|step| events::of_step(project, step, None).map(drop));
    }
    Err(Failure::usage(format!(
        "{FILE} lists no request: add [[demo.requests]] with title, service, path and body, or with title and another team's event"
    )))
}

pub(super) async fn send_all(project: &Project, mesh: &DevMesh) -> anyhow::Result<DemoRun> {
    let broker = Broker::connect(&mesh.target(), OPERATOR).await?;
    let driver = Driver {
        target: mesh.target(),
        declarations: declarations::of_mesh(&broker, Some(project)).await?,
        teams: Teams::of(project, &project.catalogue()?)?,
        timers: Timers::of(project, mesh),
        broker,
    };
    let mut report = Report { requests: Vec::new(), failures: Vec::new() };
    for request in &project.demo.requests {
        let mut sent = Sent { title: request.title.clone(), timeline: None, rests: false, needs: Names::new() };
        let previous = report.requests.last().and_then(|sent| sent.timeline.as_ref());
        let continued = report.flow_named_in(request).or(previous);
        if let Some(event) = &request.after {
            let passed = driver.pass_named_timer(continued, event).await;
            passed.with_context(|| format!("{FILE}: the step `{}`", request.title))?;
        }
        let flow_id = if let Some(event) = events::of_step(project, request, previous)? {
            say(format_args!("publishing an event: {}", request.title));
            let flow = report.flow_with_key(&event.checked_key()?);
            Some(publish(mesh.record(None), event, flow.map(Into::into)).await?.flow_id)
        } else {
            say(format_args!("sending a request: {}", request.title));
            driver.request(request, continued).await.with_context(|| format!("the request `{}`", request.title))?
        };
        if let Some(flow_id) = flow_id {
            match halt(&driver, flow_id).await {
                Some(Halt::Rests) => sent.rests = true,
                Some(Halt::Needs(services)) => sent.needs = services,
                Some(Halt::Ended | Halt::AwaitsTimer) | None => {}
            }
            sent.timeline = flows::exact_timeline(&driver.broker, flow_id, &driver.declarations).await?;
        }
        report.requests.push(sent);
    }
    let last_of_each = report.last_of_each_flow();
    let flows: Vec<Uuid> = last_of_each.iter().map(|(timeline, _)| timeline.flow_id).collect();
    let have_halted =
        last_of_each.iter().all(|(timeline, sent)| timeline.finished || sent.rests || !sent.needs.is_empty());
    let partial = last_of_each.iter().filter(|(_, sent)| !sent.needs.is_empty());
    let partial = Vec::from_iter(partial.map(|(timeline, _)| timeline.flow_id));
    if !partial.is_empty() {
        report.failures =
            super::captured(mesh, project, &partial).await?.flows.iter().flat_map(judge::failures).collect();
    }
    let passed = !flows.is_empty() && have_halted && report.failures.is_empty();
    Ok(DemoRun { report, passed, flows })
}

/// Takes the flows of a running demo from one step to the next.
struct Driver {
    target: Target,
    broker: Broker,
    declarations: Declarations,
    teams: Teams,
    timers: Timers,
}

impl Driver {
    /// Sends a request, and returns the flow of its event. While it is refused, time passes in the flow that it continues.
    async fn request(&self, request: &DemoRequest, continued: Option<&ExactTimeline>) -> anyhow::Result<Option<Uuid>> {
        let mut refusals = Vec::new();
        loop {
            let mut events = Following::from_now_on(&self.broker, "evt.>").await?;
            let response = send(request, &self.target).await?;
            let status = response.status();
            if status.is_success() {
                return tokio::time::timeout(FIRST_EVENT_WITHIN, requested_flow(&mut events)).await.ok().transpose();
            }
            refusals.push(format!("{status}: {}", response.text().await.unwrap_or_default()));
            if let Some(flow) = continued.filter(|_| status.is_client_error() && refusals.len() <= TIMERS_MAX)
                && let Some(timer) = self.timers.next(flow, None).await?
            {
                self.pass(timer, flow.flow_id).await?;
            } else {
                refusals.dedup();
                anyhow::bail!("{}", refusals.join("; after a scheduled event, "));
            }
        }
    }

    /// Passes the timer that a step names in `after`, unless it has fallen due by itself.
    async fn pass_named_timer(&self, flow: Option<&ExactTimeline>, event: &str) -> anyhow::Result<()> {
        let unknown =
            || Failure::usage(format!("`after` names {event:?}, but its flow has scheduled no such DOMAIN.EVENT"));
        let flow = flow.ok_or_else(unknown)?;
        if let Some(timer) = self.timers.next(flow, Some(event)).await? {
            return self.pass(timer, flow.flow_id).await;
        }
        halt(self, flow.flow_id).await;
        let now = flows::exact_timeline(&self.broker, flow.flow_id, &self.declarations).await?;
        now.filter(|timeline| timeline.has(event)).map(drop).ok_or_else(unknown)
    }

    /// Makes a scheduled event due, and waits until its flow has come to a halt again.
    async fn pass(&self, mut timer: Timer, flow_id: Uuid) -> anyhow::Result<()> {
        let name = display_name(&timer.event);
        say(format_args!("skipping the time until {name}"));
        let mut events = Following::from_now_on(&self.broker, &format!("evt.{}.>", timer.event)).await?;
        timer.make_due().await?;
        // It may have fallen due by itself a moment ago, so its absence is no error.
        tokio::time::timeout(FINISHED_WITHIN, events.next()).await.ok().transpose()?;
        halt(self, flow_id).await;
        Ok(())
    }
}

/// The flow of the next event that a request has published. Those of subscribers belong to earlier requests.
async fn requested_flow(events: &mut Following) -> anyhow::Result<Uuid> {
    loop {
        let metadata = RecordedEvent::read(&events.next().await?)?.metadata;
        if metadata.causation_id.is_none() {
            return Ok(metadata.correlation_id);
        }
    }
}

/// How a flow has come to a halt.
#[derive(Debug, PartialEq, Eq)]
enum Halt {
    Ended,
    Rests,
    /// It waits for a scheduled event that is not due soon.
    AwaitsTimer,
    /// The rest of it is up to these services of other teams.
    Needs(Names),
}

/// Waits until a flow has come to a halt and all events are handled; `None` if that takes too long.
///
/// Without declared steps, a flow counts as finished while its subscribers may still add to it.
async fn halt(Driver { broker, declarations, teams, timers, .. }: &Driver, flow_id: Uuid) -> Option<Halt> {
    let halted = wait::until("the end of the flow", FINISHED_WITHIN, || async {
        // A consumer that no process serves must not hold up the demo.
        let _ = wait::until("all events to be handled", HANDLED_WITHIN, || all_handled(broker)).await;
        let Ok(Some(timeline)) = flows::exact_timeline(broker, flow_id, declarations).await else {
            return Err("no timeline".to_owned());
        };
        let events = Names::from_iter(timeline.events.iter().map(|event| event.qualified_name().to_owned()));
        let is_foreign = timeline.kind.is_none()
            && timeline.events.first().is_some_and(|first| teams.is_absent(first.qualified_name()));
        if !timeline.state.is_open() && !is_foreign {
            return Ok(Halt::Ended);
        }
        let may_rest = declarations.roles.rests.iter().any(|event| timeline.has(event));
        if may_rest && flows::rests(broker, flow_id, declarations).await.unwrap_or(false) {
            return Ok(Halt::Rests);
        }
        let needed = if is_foreign { teams.involved(&events) } else { teams.awaited(&events) };
        let awaits_timer = async {
            let next = timers.next(&timeline, None).await.ok().flatten();
            next.is_some_and(|timer| !timer.is_due_within(FINISHED_WITHIN))
                && flows::rests(broker, flow_id, declarations).await.unwrap_or(false)
        };
        if !needed.is_empty() || awaits_timer.await {
            // An event of the last handler may still be in its outbox.
            tokio::time::sleep(QUIET_FOR).await;
            all_handled(broker).await?;
            let later = flows::exact_timeline(broker, flow_id, declarations).await.ok().flatten();
            if later.is_some_and(|later| later.events.len() == timeline.events.len()) {
                return Ok(if needed.is_empty() { Halt::AwaitsTimer } else { Halt::Needs(needed) });
            }
        }
        Err("an open flow".to_owned())
    });
    halted.await.ok()
}

/// Succeeds if every service has handled all its events, and else says which has not.
async fn all_handled(broker: &Broker) -> Result<(), String> {
    let consumers = consumers::infos(broker, STREAM).await.map_err(|error| format!("{error:#}"))?;
    let busy = consumers.iter().find(|consumer| consumer.durable_name().is_some() && consumer.backlog() > 0);
    busy.map_or(Ok(()), |consumer| Err(format!("{} is at work", consumer.name)))
}

impl Report {
    /// The latest flow that has an event with this key.
    fn flow_with_key(&self, key: &str) -> Option<Uuid> {
        let mut timelines = self.requests.iter().filter_map(|sent| sent.timeline.as_ref());
        timelines
            .rfind(|timeline| timeline.events.iter().any(|event| event.key == key))
            .map(|timeline| timeline.flow_id)
    }

    /// The latest flow whose key is a segment of a request's path, or a text in its body.
    fn flow_named_in(&self, request: &DemoRequest) -> Option<&ExactTimeline> {
        let body = request.exact_body.as_ref().map(ToString::to_string).unwrap_or_default();
        let words = Vec::from_iter(request.path.split(['/', '?']).chain(body.split('"')));
        let mut timelines = self.requests.iter().filter_map(|sent| sent.timeline.as_ref());
        timelines.rfind(|timeline| timeline.events.first().is_some_and(|first| words.contains(&first.key.as_str())))
    }

    /// Each flow as its last request has left it, with that request. A later request may continue a flow.
    fn last_of_each_flow(&self) -> Vec<(&ExactTimeline, &Sent)> {
        let mut flows: Vec<(&ExactTimeline, &Sent)> = Vec::new();
        for sent in &self.requests {
            let Some(timeline) = &sent.timeline else { continue };
            flows.retain(|(earlier, _)| earlier.flow_id != timeline.flow_id);
            flows.push((timeline, sent));
        }
        flows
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
        let flows = self.last_of_each_flow();
        let finished = flows.iter().filter(|(timeline, _)| timeline.finished).count();
        write!(f, "{finished} of {} flows finished.", flows.len())?;
        match flows.iter().filter(|(_, sent)| sent.rests).count() {
            0 => writeln!(f),
            1 => writeln!(f, " 1 rests until someone outside acts."),
            resting => writeln!(f, " {resting} rest until someone outside acts."),
        }?;
        for (timeline, sent) in flows.iter().filter(|(_, sent)| !sent.needs.is_empty()) {
            writeln!(f, "The rest of flow {} {}.", timeline.flow_id, teams::needs(&sent.needs))?;
        }
        self.failures.iter().try_for_each(|failure| writeln!(f, "FAILED: {failure}"))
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
